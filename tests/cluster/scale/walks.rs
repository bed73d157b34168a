//! Commands and requests that take a whole tree ask for many names at once. These tests count, and time nothing.

use holdfast_proto::faults::AS_RELEASED;
use holdfast_tests::admin::http_get;
use holdfast_tests::cluster::{Cluster, Shape};
use holdfast_tests::gateway::Gateway;
use holdfast_tests::mount::Mount;
use holdfast_tests::process;
use holdfast_tests::proxy::Proxy;
use holdfast_tests::scene::Scene;
use std::fs;
use std::io::{BufRead, BufReader};
use std::path::Path;
use std::process::{Command, Stdio};
use std::time::Duration;

const DIRS: u64 = 200;
const FILES: u64 = 2 * DIRS;
const QUERIES: &str = "reads_total";
const COMMITS: &str = "proposals_total";

/// `DIRS` directories in ten others, each with two files of three bytes.
fn grow(top: &Path) {
    for number in 0..DIRS {
        let dir = top.join(format!("{}/{number}", number % 10));
        fs::create_dir_all(&dir).expect("makes");
        ["a", "b"].iter().for_each(|name| fs::write(dir.join(name), "old").expect("writes"));
    }
}

/// The tree is $A/d, on a mount that has not seen it yet.
fn scene(flags: &str) -> Scene {
    let mut scene = Scene::start(flags);
    let writer = Mount::start_with(&scene.meta, &["--writeback"]);
    grow(&writer.path("d"));
    writer.umount_when_idle();
    scene.mount("");
    scene
}

/// By how much a counter of the only node rises.
fn rise(cluster: &Cluster, name: &str, work: impl FnOnce()) -> u64 {
    let count = || {
        let page = http_get(cluster.node(1).admin_port, "/metrics");
        let count = page.lines().find_map(|line| line.strip_prefix(&format!("holdfast_metad_{name} ")));
        count.map_or(0, |count| count.parse::<u64>().expect("a number"))
    };
    let before = count();
    work();
    let risen = count() - before;
    process::report(&format!("{name}: {risen}"));
    risen
}

fn cost(scene: &Scene, name: &str, script: &str) -> u64 {
    rise(&scene.cluster, name, || drop(scene.sh(script)))
}

#[test]
fn diff_asks_less_than_once_for_each_directory() {
    let scene = scene("");
    scene.sh(r#"deep=$(printf 'x/%.0s' {1..70}); mkdir -p $A/d/$deep; holdfast clone $A/d $A/e
        rm -r $A/e/3/13; chmod 600 $A/e/9/199/b; touch $A/e/${deep}new
        printf '%s\n' "+ ${deep}new" '- 3/13/' '- 3/13/a' '- 3/13/b' 'M 9/199/b  (mode)' | sort >expected"#);
    assert!(cost(&scene, QUERIES, "holdfast diff $A/d $A/e >listed; sort listed | cmp - expected") < DIRS);
    // The mount does not walk for a root without privileges.
    let weak = "setpriv --bounding-set -dac_override,-dac_read_search holdfast diff $A/d $A/e | cmp - listed";
    assert!(cost(&scene, QUERIES, weak) > 2 * DIRS);
}

#[test]
fn diff_goes_on_behind_its_last_name_after_a_remount() {
    let scene = scene("");
    scene.sh(r#"mkdir $A/empty $A/e; for n in 1 2 3 4; do holdfast clone $A/d $A/e/$(printf '%0200d' $n); done"#);
    let mount = &scene.mounts[0];
    let mut diff = process::command("holdfast");
    diff.arg("diff").args([mount.path("empty"), mount.path("e")]).stdout(Stdio::piped());
    let mut diff = process::spawn(diff).expect("starts");
    let mut lines = BufReader::new(diff.stdout.take().expect("a pipe")).lines().map(|line| line.expect("reads"));
    // The rest does not fit into the pipe.
    let first = lines.next();
    mount.remount(&[]).ok("remount");
    let all: Vec<String> = first.into_iter().chain(lines).collect();
    assert!(diff.wait().expect("ends").success());
    assert_eq!(all, scene.sh("holdfast diff $A/empty $A/e").stdout.lines().collect::<Vec<_>>());
    assert_eq!(all.len() as u64, 4 * (11 + DIRS + FILES));
}

#[test]
fn warmup_costs_less_than_a_request_and_a_query_for_each_file() {
    let scene = scene("--inline-max 0");
    let script = "works holdfast warmup --json $A/d; says '\"files\": 400'; says '\"cached_bytes\": 1200'";
    assert!(cost(&scene, QUERIES, script) < FILES / 4);
    let kinds = ["lookup", "getattr", "open", "opendir", "read", "readdir", "ioctl", "release"];
    let requests: u64 = kinds.iter().map(|kind| scene.mounts[0].request_count(kind)).sum();
    assert!(requests < FILES / 4, "{requests}");
    let gets = scene.mounts[0].object_count("get");
    scene.sh("cat $A/d/*/*/* >/dev/null");
    assert_eq!(scene.mounts[0].object_count("get"), gets);
}

#[test]
fn warmup_leaves_alone_what_its_caller_may_not_read() {
    let scene = scene("--inline-max 0");
    scene.sh(
        r#"chmod 755 $A; chmod 600 $A/d/1/1/a; chmod 700 $A/d/2/2; chmod 744 $A/d/3/3; holdfast warmup --evict $A/d
        fails 1 setpriv --reuid 1000 --regid 1000 --clear-groups holdfast warmup $A/d
        for path in 1/1/a 2/2 3/3/a; do says "$path: Permission denied"; done; says '395 files'
        works holdfast warmup --check --json $A/d/{1/1/a,2/2,3/3}; says '"cached_bytes": 0'"#,
    );
}

#[test]
fn a_quota_takes_many_directories_in_one_commit() {
    let scene = scene("");
    assert!(cost(&scene, COMMITS, "works holdfast quota set /d --inodes 1000; says '610 of 1000'") < DIRS / 4);
}

#[test]
fn an_unchanged_export_asks_less_than_once_for_each_file() {
    let scene = scene("--inline-max 0");
    let export = "works holdfast export /d --storage file --bucket $PWD/out --delete";
    scene.sh(export);
    assert!(cost(&scene, QUERIES, export) < FILES);
    scene.sh(&format!("echo new >$A/d/1/1/a; rm $A/d/2/2/a; {export}; diff -r -x '.holdfast*' $A/d out"));
}

#[test]
fn rmr_asks_less_than_once_for_each_directory() {
    let scene = scene("");
    assert!(cost(&scene, QUERIES, "holdfast rmr $A/d; [ ! -e $A/d ]") < DIRS / 2);
}

#[test]
fn trees_are_walked_on_a_cluster_of_the_release_before() {
    let cluster = Cluster::prepare(Shape { node_count: 1, unverified: true, ..Shape::without_sync() });
    let usual = cluster.command(1);
    let mut command = Command::new(process::bin_dir().join("metad-faulty"));
    process::copy_env(&usual, &mut command);
    command.args(usual.get_args()).env(AS_RELEASED, "yes");
    cluster.launch(1, command);
    cluster.wait_ready();
    let meta = cluster.format("vol");
    let mut scene =
        Scene { mounts: Vec::new(), cluster, meta, dir: process::scratch_dir("scene"), variables: Vec::new() };
    scene.mount("");
    grow(&scene.mounts[0].path("d"));
    scene.sh(r#"holdfast clone $A/d $A/e; rm $A/e/1/1/a; [ "$(holdfast diff $A/d $A/e)" = '- 1/1/a' ]
        works holdfast warmup $A/d; says '400 files'; works holdfast quota set /d --inodes 1000; says '610 of 1000'
        holdfast export /d --storage file --bucket $PWD/out; holdfast rmr $A/d; [ ! -e $A/d ]; diff -r {$A/e,out}/2"#);
    assert_ne!(scene.mounts[0].asked_count(&["listings"]), 0);
}

/// A volume behind a proxy that counts round trips, and a mount that is near.
struct Far {
    home: Mount,
    meta: String,
    proxy: Proxy,
    _cluster: Cluster,
}

impl Far {
    fn start() -> Far {
        let proxy = Proxy::start(0);
        let shape = Shape { node_count: 1, advertise: Some(vec![proxy.port]), ..Shape::without_sync() };
        let cluster = Cluster::prepare(shape);
        proxy.aim(cluster.node(1).port);
        cluster.start_node(1);
        cluster.wait_ready();
        let home = Mount::start(&cluster.format("vol"));
        proxy.delay(Duration::from_millis(20));
        Far { home, meta: format!("holdfast://127.0.0.1:{}/vol", proxy.port), proxy, _cluster: cluster }
    }

    fn rounds(&self, work: impl FnOnce()) -> u64 {
        let before = self.proxy.round_count();
        work();
        let rounds = self.proxy.round_count() - before;
        process::report(&format!("{rounds} round trips"));
        rounds
    }
}

#[test]
fn webdav_lists_and_deletes_many_names_in_each_round_trip() {
    let far = Far::start();
    let prop = |number| format!(r#"[["urn:x",null,"n","<n xmlns='urn:x'>{number}</n>"]]"#);
    fs::create_dir(far.home.path("flat")).expect("makes");
    for number in 0..DIRS {
        let file = far.home.path(&format!("flat/{number}"));
        fs::write(&file, "").expect("writes");
        let mut set = Command::new("setfattr");
        set.args(["-n", "user.webdav", "-v", &prop(number)]).arg(file);
        process::run(set).ok("setfattr");
    }
    grow(&far.home.path("d"));
    let gateway = Gateway::webdav(&far.meta, &[]);
    let list = || {
        let listed = gateway.ask("PROPFIND /flat/", &["-H", "Depth: 1"]).is(207);
        let has_own =
            |member: &str| member.split_once('<').is_some_and(|(name, rest)| rest.contains(&format!(">{name}</n>")));
        assert_eq!(listed.body.split("<D:href>/flat/").skip(2).filter(|member| has_own(member)).count() as u64, DIRS);
    };
    assert!(far.rounds(list) < DIRS / 2);
    assert!(far.rounds(|| drop(gateway.ask("DELETE /d/", &[]).is(204))) < DIRS);
    assert!(!far.home.path("d").exists());
}

#[test]
fn a_webdav_delete_removes_no_snapshot_and_names_what_stays() {
    let mut scene = Scene::start("");
    scene.mount("");
    scene.sh(
        "mkdir -p $A/d/{open,source}; touch $A/d/{open,source}/f; holdfast clone --read-only $A/d/source $A/d/kept",
    );
    let answer = Gateway::webdav(&scene.meta, &[]).ask("DELETE /d/", &[]).is(207);
    assert_eq!(answer.all("D:href"), ["/d/kept/f"]);
    scene.sh(r#"[ "$(cd $A/d; echo */*)" = kept/f ]"#);
}

#[test]
fn incomplete_uploads_are_listed_in_few_round_trips() {
    const UPLOADS: u64 = 60;
    let far = Far::start();
    let gateway = Gateway::s3(&far.meta, &[]);
    let begin = || drop(gateway.ask("POST /film?uploads=", &[]).is(200));
    std::thread::scope(|scope| (0..UPLOADS).for_each(|_| drop(scope.spawn(begin))));
    gateway.stop();
    let other = Gateway::s3(&far.meta, &[]);
    let list = || assert_eq!(other.ask("GET /?uploads=", &[]).is(200).all("UploadId").len() as u64, UPLOADS);
    assert!(far.rounds(list) < UPLOADS / 2);
}

#[test]
fn copied_parts_are_joined_in_few_round_trips() {
    const PARTS: usize = 60;
    const PART_BYTES: usize = 5 << 20;
    let far = Far::start();
    let source: Vec<u8> = (0..PART_BYTES + PARTS).map(|at| at as u8).collect();
    fs::write(far.home.path("source"), &source).expect("writes");
    let gateway = Gateway::s3(&far.meta, &[]);
    let id = gateway.ask("POST /joined?uploads=", &[]).all("UploadId").remove(0);
    let copy = |number: usize| {
        let range = format!("x-amz-copy-source-range: bytes={number}-{}", number + PART_BYTES - 1);
        let request = format!("PUT /joined?partNumber={number}&uploadId={id}");
        gateway.ask(&request, &["-H", &gateway.copy_source("source"), "-H", &range]).is(200);
    };
    std::thread::scope(|scope| (1..=PARTS).for_each(|number| drop(scope.spawn(move || copy(number)))));
    let list: String = (1..=PARTS).map(|number| format!("<Part><PartNumber>{number}</PartNumber></Part>")).collect();
    let body = format!("<CompleteMultipartUpload>{list}</CompleteMultipartUpload>");
    let complete = || drop(gateway.ask(&format!("POST /joined?uploadId={id}"), &["-d", &body]).is(200));
    assert!(far.rounds(complete) < PARTS as u64);
    let joined = fs::File::open(far.home.path("joined")).expect("opens");
    assert_eq!(joined.metadata().expect("is there").len() as usize, PARTS * PART_BYTES);
    for number in 1..=PARTS {
        let mut first = [0];
        std::os::unix::fs::FileExt::read_exact_at(&joined, &mut first, ((number - 1) * PART_BYTES) as u64)
            .expect("reads");
        assert_eq!(first, [number as u8]);
    }
}
