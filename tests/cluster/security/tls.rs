//! Mutual TLS, with certificates made by the commands of docs/operate/by-hand.md. Nodes, command line and mounts work
//! with it, also after the leader's death. A client without a certificate of the CA learns nothing.

use holdfast_tests::admin;
use holdfast_tests::cluster::{Cluster, Shape};
use holdfast_tests::mount::{Mount, is_mounted};
use holdfast_tests::process::{self, Ended, Leftover};
use holdfast_tests::shim::Shim;
use holdfast_tests::tls::{env_of_nodes, make_certificates};
use std::path::{Path, PathBuf};
use std::time::Duration;

pub fn holdfast(dir: &Path, certificate: Option<&str>, args: &[&str]) -> Ended {
    let mut command = process::command("holdfast");
    command.env("HOLDFAST_TLS_CA", dir.join("ca.pem")).args(args);
    if let Some(name) = certificate {
        command.env("HOLDFAST_TLS_CERT", dir.join(format!("{name}.pem")));
        command.env("HOLDFAST_TLS_KEY", dir.join(format!("{name}.key")));
    }
    process::run(command)
}

pub fn leader(dir: &Path, meta: &str) -> u64 {
    process::wait_for("a leader", || {
        let said = holdfast(dir, Some("client"), &["cluster", "status", meta, "--json"]);
        let json: serde_json::Value = serde_json::from_str(&said.stdout).ok()?;
        json["leader"].as_u64().filter(|&leader| leader != 0)
    })
}

pub fn start(dir: &Path) -> Cluster {
    let cluster = Cluster::prepare(Shape { env: env_of_nodes(dir), unverified: true, ..Shape::default() });
    cluster.ids().into_iter().for_each(|id| cluster.start_node(id));
    cluster
}

#[test]
fn with_certificates_everything_works_and_without_one_nothing() {
    let dir = process::scratch_dir("tls");
    make_certificates(&dir, &["127.0.0.1".to_owned()]);
    let strangers = process::scratch_dir("strangers");
    make_certificates(&strangers, &["127.0.0.1".to_owned()]);
    let cluster = start(&dir);
    let meta = cluster.meta("secret");
    leader(&dir, &meta);

    let bucket = cluster.bucket("secret");
    std::fs::create_dir_all(&bucket).expect("bucket");
    let bucket = bucket.to_string_lossy().into_owned();
    let format = ["format", &meta, "--storage", "file", "--bucket", &bucket, "--no-sync"];
    // Without TLS; with a CA but no certificate; with a certificate of another CA.
    cluster.holdfast(&format).refused(1, "does it want tls");
    holdfast(&dir, None, &format).refused(2, "tls-cert");
    let client = |kind: &str| strangers.join(format!("client.{kind}")).to_string_lossy().into_owned();
    let (cert, key) = (client("pem"), client("key"));
    let foreign = [&format[..], &["--tls-cert", &cert, "--tls-key", &key]].concat();
    holdfast(&dir, None, &foreign).refused(1, "certificate|tls");
    holdfast(&dir, Some("client"), &format).ok("format with a certificate");

    let point = process::scratch_dir("mnt");
    process::register(Leftover::Mount(point.clone()));
    let at = |name: &str| -> PathBuf { point.join(name) };
    let mount_point = point.to_string_lossy().into_owned();
    holdfast(&dir, Some("client"), &["mount", &meta, &mount_point, "-d"]).ok("mount with a certificate");
    assert!(is_mounted(&point));
    std::fs::write(at("before"), b"one").expect("write");
    cluster.kill(leader(&dir, &meta));
    std::fs::write(at("after"), b"two").expect("write after the leader's death");
    assert_eq!(
        (std::fs::read(at("before")).unwrap(), std::fs::read(at("after")).unwrap()),
        (b"one".into(), b"two".into())
    );
    holdfast(&dir, Some("client"), &["umount", &mount_point]).ok("umount");
    // The harness has no certificate for this cluster. So the test itself verifies the state at the end.
    cluster.holdfast(&["cluster", "verify", &meta]).refused(1, "no metadata node");
    let verified = holdfast(&dir, Some("client"), &["cluster", "verify", &meta]).ok("verify with a certificate");
    assert!(verified.stdout.contains("sound, and equal at log index"), "{}", verified.stdout);
}

/// Replaces the mount's certificate with the client certificate of `authority`, and sends SIGHUP.
fn renew(mount: &Mount, dir: &Path, authority: &Path) {
    for kind in ["pem", "key"] {
        std::fs::copy(authority.join(format!("client.{kind}")), dir.join(format!("mount.{kind}"))).expect("copy");
    }
    let reloads = || mount.log_text().matches("SIGHUP").count();
    let before = reloads();
    process::signal(mount.pid().expect("the mount's process"), libc::SIGHUP);
    process::wait_for("the mount to read its files", || (reloads() > before).then_some(()));
}

#[test]
fn a_mount_connects_with_renewed_certificates_after_sighup() {
    let (dir, strangers) = (process::scratch_dir("tls"), process::scratch_dir("strangers"));
    make_certificates(&dir, &["127.0.0.1".to_owned()]);
    make_certificates(&strangers, &["127.0.0.1".to_owned()]);
    let cluster = start(&dir);
    let meta = cluster.meta("renewed");
    leader(&dir, &meta);
    let bucket = cluster.bucket("renewed").to_string_lossy().into_owned();
    std::fs::create_dir_all(&bucket).expect("bucket");
    holdfast(&dir, Some("client"), &["format", &meta, "--storage", "file", "--bucket", &bucket, "--no-sync"])
        .ok("format");
    std::fs::copy(dir.join("client.pem"), dir.join("mount.pem")).expect("copy");
    std::fs::copy(dir.join("client.key"), dir.join("mount.key")).expect("copy");
    let [ca, cert, key] =
        ["ca.pem", "mount.pem", "mount.key"].map(|name| dir.join(name).to_string_lossy().into_owned());
    let mount = Mount::start_with(&meta, &["--tls-ca", &ca, "--tls-cert", &cert, "--tls-key", &key]);

    renew(&mount, &dir, &strangers);
    std::fs::write(mount.path("before"), b"").expect("the existing connection must go on");
    cluster.kill(leader(&dir, &meta));
    let after = mount.path("after");
    let writer = std::thread::spawn(move || std::fs::write(after, b"renewed"));
    std::thread::sleep(Duration::from_secs(2));
    assert!(!writer.is_finished(), "the nodes took a certificate of another authority");

    renew(&mount, &dir, &dir);
    writer.join().expect("thread").expect("write with the renewed certificate");
}

/// The environment that makes a program use the certificate `name` from `dir`.
fn certificates(program: &str, dir: &Path, name: &str) -> Vec<(String, PathBuf)> {
    let files = [("CA", "ca.pem".to_owned()), ("CERT", format!("{name}.pem")), ("KEY", format!("{name}.key"))];
    files.map(|(what, file)| (format!("{program}_TLS_{what}"), dir.join(file))).to_vec()
}

#[test]
fn who_refuses_whose_certificate_is_said_with_the_reason() {
    let (dir, strangers) = (process::scratch_dir("tls"), process::scratch_dir("strangers"));
    make_certificates(&dir, &["127.0.0.1".to_owned()]);
    make_certificates(&strangers, &["127.0.0.1".to_owned()]);
    let cluster = start(&dir);
    let meta = cluster.meta("x");
    leader(&dir, &meta);
    let shim = Shim::new(&dir, 1..=1);
    let status = |env: Vec<(String, PathBuf)>, meta: &str, clock_years: i64| {
        shim.set_clocks(1, clock_years * 365 * 86_400 * 1_000_000_000, 1.0);
        let mut command = process::command("holdfast");
        command.args(["cluster", "status", meta]).envs(env);
        command.envs(shim.env("1"));
        process::run(command)
    };
    let own = || certificates("HOLDFAST", &dir, "client");
    let foreign = || certificates("HOLDFAST", &strangers, "client");
    let with = |mut env: Vec<(String, PathBuf)>, at: usize, other: Vec<(String, PathBuf)>| {
        env[at] = other[at].clone();
        env
    };
    status(own(), &meta, 0).ok("status with a certificate");
    // This case comes first, because a node logs one refusal in ten seconds.
    let unknown = with(foreign(), 0, own());
    status(unknown, &meta, 0).refused(1, "refuses the certificate of this client: another authority");
    for command in [&["status", meta.as_str()][..], &["access", "list", &meta]] {
        let mut refused = process::command("holdfast");
        refused.args(command).envs(foreign());
        process::run(refused).refused(1, "TLS fails with every metadata node");
    }
    status(foreign(), &meta, 0).refused(1, "shows a certificate that this client refuses: another authority");
    status(own(), &meta, 200).refused(1, "this client refuses: it expired on 20");
    status(own(), &meta, -20).refused(1, "this client refuses: it is valid from 20");
    status(own(), &meta.replace("127.0.0.1", "localhost"), 0).refused(1, "not for localhost");
    status(with(own(), 2, foreign()), &meta, 0).refused(1, "do not belong together");
    let log = || cluster.ids().into_iter().map(|id| cluster.node(id).log()).collect::<String>();
    assert!(log().contains("shows a certificate that this node refuses: another authority"), "{}", log());

    // A node with a certificate of another CA still remembers its leader, but must not follow it.
    cluster.terminate(3);
    let before = cluster.node(3).log().len();
    let mut command = cluster.command(3);
    command.envs(certificates("HOLDFAST_METAD", &strangers, "meta1.example.net"));
    command.stderr(std::fs::File::options().append(true).open(cluster.node(3).log_path()).expect("log"));
    let mut node = process::spawn(command).expect("start metad");
    let said = || cluster.node(3).log()[before..].to_owned();
    process::wait_for("the reason", || said().contains("ERROR").then_some(()));
    std::thread::sleep(std::time::Duration::from_secs(2));
    process::wait_for("/ready to name the certificates", || {
        let ready = admin::http_get(cluster.node(3).admin_port, "/ready");
        (ready.contains("not ready") && ready.contains("each of nodes 1, 2") && ready.contains("another authority"))
            .then_some(())
    });
    node.kill().and_then(|()| node.wait()).expect("end metad");
    assert!(said().contains("certificate") && said().contains("another authority"), "{}", said());
    assert!(!said().contains("follows the leader"), "{}", said());
}
