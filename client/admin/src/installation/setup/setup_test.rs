//! Tests of later runs of `setup`: what they change, and what they keep.

use super::*;

fn given(nodes: &str) -> Vec<String> {
    nodes.split(' ').map(str::to_owned).collect()
}

#[test]
fn a_configuration_is_the_example_with_the_names_of_the_machines() {
    let made = configuration(2, &given("a.example.net b.example.net:9000 10.0.0.3")).expect("nodes");
    for line in [
        "id = 2",
        "listen = \"[::]:9000\"",
        "advertise = \"b.example.net:9000\"",
        "init = false",
        "secrets-key = \"/etc/holdfast/secrets.key\"",
        "1 = \"a.example.net:9460\"",
        "2 = \"b.example.net:9000\"",
        "3 = \"10.0.0.3:9460\"",
    ] {
        assert_eq!(made.lines().filter(|made| *made == line).count(), 1, "{line} in {made}");
    }
}

#[test]
fn what_makes_no_cluster_is_refused() {
    for (nodes, why) in [("a b", "survive no more"), ("a a b", "twice"), ("a:0", "not HOST"), ("a/b", "not HOST")] {
        let refused = nodes::parse(&given(nodes)).expect_err(nodes).to_string();
        assert!(refused.contains(why), "{refused}");
    }
}

#[test]
fn a_node_that_was_alone_gets_the_new_peers_and_keeps_its_other_settings() {
    let dir = tempfile::tempdir().expect("directory");
    let run = |nodes| set_up(dir.path(), &given(nodes), &[], &crate::operator::Unattended).expect("sets up");
    let edited = |nodes| format!("memory-mib = 512\n{}", configuration(1, &given(nodes)).expect("nodes"));
    let file = dir.path().join("a/metad.toml");
    run("a");
    std::fs::write(&file, edited("a").replace('\n', "\r\n")).expect("writes");
    for _ in 0..2 {
        run("a b c");
        assert_eq!(read(&file).expect("reads"), edited("a b c"));
    }
}

#[test]
fn a_second_run_keeps_keys_and_configurations() {
    let dir = tempfile::tempdir().expect("directory");
    let dir = dir.path().join("s");
    let run = || set_up(&dir, &given("meta1"), &[], &crate::operator::Unattended);
    run().expect("first");
    let read = |name: &str| std::fs::read_to_string(dir.join(name)).expect("reads");
    std::fs::write(dir.join("meta1/metad.toml"), "changed").expect("writes");
    let kept = ["authority/ca.pem", "meta1/node.key", "authority/secrets.key", "client/client.key"];
    let before = kept.map(read);
    let certificate = read("admin/admin.pem");
    run().expect("second");
    assert_eq!(kept.map(read), before);
    assert_eq!(read("meta1/metad.toml"), "changed");
    assert_ne!(read("admin/admin.pem"), certificate);
}

struct Dir(tempfile::TempDir);

impl Dir {
    fn of(nodes: &str) -> Dir {
        let dir = Dir(tempfile::tempdir().expect("directory"));
        dir.run(nodes);
        dir
    }

    fn run(&self, nodes: &str) {
        set_up(self.0.path(), &given(nodes), &[], &crate::operator::Unattended).expect("sets up");
    }

    fn at(&self, name: &str) -> PathBuf {
        self.0.path().join(name)
    }

    fn text(&self, name: &str) -> String {
        read(&self.at(name)).expect("reads")
    }

    /// Returns the new text.
    fn edit(&self, name: &str, old: &str, new: &str) -> String {
        std::fs::write(self.at(name), self.text(name).replace(old, new)).expect("writes");
        self.text(name)
    }

    /// The id and the peers of a node.
    fn members(&self, node: &str) -> String {
        let text = self.text(&format!("{node}/metad.toml")).replace([' ', '"'], "").replace(":9460", "");
        let lines = text.lines().filter(|line| line.starts_with("id=") || line.starts_with(char::is_numeric));
        lines.collect::<Vec<_>>().join(" ")
    }
}

#[test]
fn peers_follow_the_nodes_and_each_node_keeps_its_id() {
    let dir = Dir::of("a b c");
    for (nodes, node, members) in [
        ("a d c", "a", "id=1 1=a 2=d 3=c"),
        ("c a d", "c", "id=3 1=a 2=d 3=c"),
        ("a d b", "b", "id=3 1=a 2=d 3=b"),
        ("a d b e f", "d", "id=2 1=a 2=d 3=b 4=e 5=f"),
        ("a b f", "f", "id=5 1=a 3=b 5=f"),
        ("a b g", "g", "id=2 1=a 2=g 3=b"),
    ] {
        dir.run(nodes);
        assert_eq!(dir.members(node), members, "{nodes}");
        let addrs: Vec<_> = members.split(' ').skip(1).map(|peer| format!("{}:9460", &peer[2..])).collect();
        let cluster = format!("={}\n", addrs.join(","));
        assert!(dir.text("client/client.env").contains(&cluster), "{nodes}");
    }
}

#[test]
fn a_renewal_keeps_what_the_operator_has_edited() {
    let dir = Dir::of("a b c");
    let names = ["a/metad.toml", "client/client.env", "admin/client.env", "b/secrets.key.default"];
    let edited = [
        dir.edit(names[0], "\"b:9460\"", "'10.0.0.2:9460' # the fast network"),
        dir.edit(names[1], "/client.", "/viewer."),
        dir.edit(names[2], "a:9460,b:9460,c:9460", "meta.example.net:9460"),
        dir.edit("b/secrets.key", "\n", "\n# changed\n"),
    ];
    for _ in 0..2 {
        dir.run("a b c");
        assert_eq!(names.map(|name| dir.text(name)), edited);
        assert!(!dir.at("b/secrets.key").exists(), "a copy of the directory would replace the node's key");
    }
}

#[test]
fn a_renewal_renews_all_that_was_issued_with_its_hosts_and_keys() {
    let dir = Dir::of("a");
    let authority = Authority { dir: dir.at("authority") };
    let owner = |text| Identity::parse(text).expect("an identity");
    let own = |text| set_up(dir.0.path(), &given("a"), &[owner(text)], &crate::operator::Unattended);
    own("client/web1").expect("sets up");
    assert!(["client/a", "client/authority", "client/..", "admin/web1"].into_iter().all(|taken| own(taken).is_err()));
    authority.issue(&owner("node/a"), &given("a a.example.net 10.0.0.1 ::1"), 1).expect("issues");
    authority.issue(&owner("monitor/prometheus"), &[], 1).expect("issues");
    authority.issue(&owner("client/viewer"), &[], 2000).expect("issues");
    std::fs::remove_file(dir.at("authority/viewer.key")).expect("removes");
    let names = ["a/node.pem", "authority/prometheus.pem", "authority/viewer.pem", "web1/client.pem"];
    let all = || names.map(|name| authority::read(&dir.at(name)).expect("reads"));
    let before = all();
    dir.run("a");
    for (old, new) in before.iter().zip(&all()) {
        assert!(old != new && certificate::ends(new) >= certificate::ends(old).max(certificate::ends(&before[3])));
        assert_eq!((certificate::key_id(old), Identity::of(old)), (certificate::key_id(new), Identity::of(new)));
    }
    assert_eq!(authority::subject::Subject::of(&all()[0]).expect("reads").hosts, given("a a.example.net 10.0.0.1 ::1"));
}
