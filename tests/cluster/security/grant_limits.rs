//! A grant holds on every path through a real node: steps, streams, and questions about volumes. It costs an honest
//! mount nothing that it has acknowledged. rules/src/grants_judge tries all requests on the rules alone.

use crate::security::access::{certificates, format, tls, tls_flags};
use crate::security::grants::{cluster, mount};
use crate::security::tls::{holdfast, leader};
use futures::StreamExt;
use holdfast_common::error::ClientError;
use holdfast_meta::MetaClient;
use holdfast_meta::config::MetaConfig;
use holdfast_meta::transport::channel::endpoint;
use holdfast_meta::url::MetaUrl;
use holdfast_proto::faults::AS_RELEASED;
use holdfast_proto::pb::upkeep_client::UpkeepClient;
use holdfast_proto::version;
use holdfast_proto::{Ask, FsErrno, Op, pb};
use holdfast_tests::admin::runtime;
use holdfast_tests::cluster::{Cluster, Shape};
use holdfast_tests::mount::Mount;
use holdfast_tests::process;
use holdfast_tests::tls::env_of_nodes;
use std::fs;
use std::os::fd::AsRawFd;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::Duration;
use tonic::transport::Channel;

/// The same as `cluster`, at the feature level of the release before.
fn cluster_before_the_new_level() -> (PathBuf, Cluster, String) {
    let dir = certificates(&["team"]);
    let shape = Shape { node_count: 1, env: env_of_nodes(&dir), unverified: true, ..Shape::without_sync() };
    let cluster = Cluster::prepare(shape);
    let usual = cluster.command(1);
    let mut command = Command::new(process::bin_dir().join("metad-faulty"));
    process::copy_env(&usual, &mut command);
    command.args(usual.get_args()).env(AS_RELEASED, "yes");
    cluster.launch(1, command);
    let meta = cluster.meta("photos");
    leader(&dir, &meta);
    format(&dir, &cluster, "photos").ok("format");
    (dir, cluster, meta)
}

/// Makes /a and /b, and limits `team` to /a. Returns an administrator's mount.
fn limit_team(dir: &Path, meta: &str) -> Mount {
    let whole = mount(dir, meta, "admin", "subdir=/");
    fs::create_dir(whole.path("a")).expect("makes");
    fs::create_dir(whole.path("b")).expect("makes");
    holdfast(dir, Some("admin"), &["access", "grant", meta, "team", "--subdir", "/a"]).ok("grant");
    holdfast(dir, Some("admin"), &["access", "enforce", meta, "--yes"]).ok("enforce");
    whole
}

async fn client(dir: &Path, meta: &str, name: &str) -> MetaClient {
    let url = MetaUrl::from_arg_or_env(Some(meta)).expect("META");
    MetaClient::connect(MetaConfig::new(&url, Some(tls(dir, name)))).await.expect("connects")
}

async fn channel(dir: &Path, cluster: &Cluster, name: &str) -> Channel {
    endpoint(&cluster.node(1).addr(), Some(&tls(dir, name))).expect("an address").connect().await.expect("connects")
}

fn steps_obey_the_grant((dir, _cluster, meta): (PathBuf, Cluster, String)) {
    let whole = limit_team(&dir, &meta);
    let [inside, outside] = ["a", "b"].map(|name| fs::metadata(whole.path(name)).expect("is there").ino());
    // A read long ago changes nothing, so only the grant can refuse this step.
    let step = |ino| {
        let read = pb::TouchAtimesOp { reads: vec![pb::AtimeRead { ino, age_ms: 1 << 40, relative: false }] };
        pb::Step {
            mutation: Some(pb::Mutation { op: Some(read.into_wire()), ..Default::default() }),
            ..Default::default()
        }
    };
    runtime().block_on(async {
        let client = client(&dir, &meta, "team").await;
        client.open_session("photos", "test", "none").await.expect("opens");
        let creds = pb::Creds::default();
        let owner = client.mutate(&creds, pb::OwnOp { ino: inside }).await.expect("owns").reply.owner;
        let steps = vec![step(inside), step(outside), step(inside)];
        let ahead = pb::AheadOp { owner, steps, returned: Vec::new(), quotas: vec![outside] };
        let reply = client.mutate(&creds, ahead).await.expect("is an owner").reply;
        assert_eq!((reply.done, reply.later), (1, false));
        assert_eq!(reply.allowance.expect("an allowance").quotas, []);
        client.close_session().await.expect("closes");
    });
}

#[test]
fn a_step_beyond_the_grant_is_refused() {
    steps_obey_the_grant(cluster(&["team"]));
}

#[test]
fn a_step_beyond_the_grant_is_refused_before_the_level_is_raised() {
    steps_obey_the_grant(cluster_before_the_new_level());
}

/// Makes entries in two directories by turns, until `stop`. Counts those that were acknowledged.
fn write_by_turns(dirs: [&fs::File; 2], counts: &[AtomicUsize; 2], stop: &AtomicBool) {
    while !stop.load(Ordering::Relaxed) {
        for (dir, count) in dirs.iter().zip(counts) {
            let path = format!("/proc/self/fd/{}/{}", dir.as_raw_fd(), count.load(Ordering::Relaxed));
            if fs::create_dir(path).is_ok() {
                count.fetch_add(1, Ordering::Relaxed);
            }
        }
        std::thread::sleep(Duration::from_millis(5));
    }
}

fn a_move_costs_a_writeback_mount_nothing((dir, _cluster, meta): (PathBuf, Cluster, String)) {
    let whole = limit_team(&dir, &meta);
    let flags = tls_flags(&dir, "team");
    let flags: Vec<_> = flags.iter().map(String::as_str).chain(["--writeback"]).collect();
    let team = Mount::start_with(&meta, &flags);
    fs::create_dir_all(team.path("leaves/deep")).expect("makes");
    fs::create_dir(team.path("stays")).expect("makes");
    fs::write(team.path("stays/large"), vec![7; 1 << 20]).expect("writes");
    let dirs = ["leaves/deep", "stays"].map(|name| fs::File::open(team.path(name)).expect("opens"));
    let counts = [AtomicUsize::new(0), AtomicUsize::new(0)];
    let stop = AtomicBool::new(false);
    let moved = std::thread::scope(|scope| {
        scope.spawn(|| write_by_turns([&dirs[0], &dirs[1]], &counts, &stop));
        process::wait_for("work ahead", || (counts[0].load(Ordering::Relaxed) > 20).then_some(()));
        let moved = fs::rename(whole.path("a/leaves"), whole.path("b/leaves"));
        let count = counts[1].load(Ordering::Relaxed);
        process::wait_for("more work", || (counts[1].load(Ordering::Relaxed) > count + 20).then_some(()));
        stop.store(true, Ordering::Relaxed);
        moved
    });
    moved.expect("moves");
    dirs[1].sync_all().expect("nothing is lost");
    assert!(team.asked_count(&["ahead"]) > 20, "the mount has not worked ahead");
    let found = ["b/leaves/deep", "a/stays"].map(|name| fs::read_dir(whole.path(name)).expect("lists").count());
    let [left, stayed] = counts.map(AtomicUsize::into_inner);
    assert_eq!(found, [left, stayed + 1]);
    assert!(left < stayed, "the mount has gone on outside its grant");
    assert_eq!(fs::read(whole.path("a/stays/large")).expect("reads").len(), 1 << 20);
    assert!(!team.log_text().contains("is lost"), "{}", team.log_text());
}

#[test]
fn a_directory_leaves_a_grant_with_all_that_was_acknowledged_in_it() {
    a_move_costs_a_writeback_mount_nothing(cluster(&["team"]));
}

#[test]
fn a_directory_leaves_a_grant_whole_before_the_level_is_raised() {
    a_move_costs_a_writeback_mount_nothing(cluster_before_the_new_level());
}

#[test]
fn a_dump_that_follows_ends_with_its_grant() {
    let (dir, cluster, meta) = cluster(&["team"]);
    let admin = |args: &[&str]| holdfast(&dir, Some("admin"), args).ok("an administrator's command");
    let whole = mount(&dir, &meta, "admin", "subdir=/");
    admin(&["access", "grant", &meta, "team", "--admin"]);
    admin(&["access", "enforce", &meta, "--yes"]);
    let mut frames = runtime().block_on(async {
        let request = pb::DumpRequest { volume: "photos".into(), follow: true, ..Default::default() };
        let mut upkeep = UpkeepClient::new(channel(&dir, &cluster, "team").await);
        let mut frames = upkeep.dump(request).await.expect("begins").into_inner();
        while !frames.message().await.expect("a frame").expect("a frame").is_end {}
        frames
    });
    admin(&["access", "revoke", &meta, "team", "--all"]);
    fs::write(whole.path("secret"), b"").expect("writes");
    let end = loop {
        match runtime().block_on(frames.message()) {
            Ok(frame) => assert!(!frame.expect("a frame").pairs.iter().any(|pair| pair.key.ends_with(b"secret"))),
            Err(status) => break status,
        }
    };
    assert_eq!(end.code(), tonic::Code::PermissionDenied, "{end}");
}

#[test]
fn a_client_cannot_ask_for_credentials_in_the_name_of_another() {
    let (dir, cluster, meta) = cluster(&["team"]);
    holdfast(&dir, Some("admin"), &["access", "enforce", &meta, "--yes"]).ok("enforce");
    let ask = Some(pb::VolumeQuery { name: "photos".into(), without_sessions: false }.into_wire());
    let query = pb::Query { session: 1, identity: "admin/admin".into(), ask, ..Default::default() };
    let frame = pb::ClientFrame {
        hello: Some(version::hello()),
        requests: vec![pb::Request { id: 1, body: Some(pb::request::Body::Query(query)) }],
        ..Default::default()
    };
    let result = runtime().block_on(async {
        let mut node = pb::meta_client::MetaClient::new(channel(&dir, &cluster, "team").await);
        let frames = futures::stream::iter([frame]).chain(futures::stream::pending());
        let mut answers = node.attach(frames).await.expect("attaches").into_inner();
        loop {
            if let Some(response) = answers.message().await.expect("a frame").expect("a frame").responses.pop() {
                break response.result;
            }
        }
    });
    assert_eq!(result, Some(pb::response::Result::Errno(FsErrno::Access.number())));
}

#[test]
fn a_limited_client_sees_only_its_own_hosts_and_mount_points() {
    let (dir, _cluster, meta) = cluster(&["team"]);
    let whole = limit_team(&dir, &meta);
    let team = mount(&dir, &meta, "team", "subdir=/");
    let shows = |name: &str| {
        let status = holdfast(&dir, Some(name), &["status", &meta]).ok("status").stdout;
        [&*whole.dir.to_string_lossy(), &*team.dir.to_string_lossy(), "\"hidden\""].map(|text| status.contains(text))
    };
    assert_eq!(shows("team"), [false, true, true]);
    assert_eq!(shows("admin"), [true, true, false]);
}

#[test]
fn a_session_ends_with_a_grant_that_lasted_only_a_moment() {
    let (dir, cluster, meta) = cluster(&["team"]);
    holdfast(&dir, Some("admin"), &["access", "enforce", &meta, "--yes"]).ok("enforce");
    // The leader notes the grants once a second.
    std::thread::sleep(Duration::from_millis(1500));
    let client = runtime().block_on(async {
        let mut admin = pb::admin_client::AdminClient::new(channel(&dir, &cluster, "admin").await);
        let client = client(&dir, &meta, "team").await;
        let grant = Some(pb::Grant { client: "team".into(), ..Default::default() });
        admin.grant_access(pb::GrantAccessOp { grant }).await.expect("grants");
        client.open_session("photos", "test", "none").await.expect("opens");
        admin.revoke_access(pb::RevokeAccessOp { client: "team".into(), volume: None }).await.expect("revokes");
        client
    });
    process::wait_for("the session to end", || {
        let answer = runtime().block_on(client.query(&pb::Creds::default(), pb::GetattrQuery { ino: 1 }));
        matches!(answer, Err(ClientError::SessionLost | ClientError::Refused(FsErrno::Access))).then_some(())
    });
}
