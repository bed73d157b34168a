//! Many clients of one cluster: none of them pays for the others. Most are clients of the library, in this process.

use crate::caches::disk_cache::bytes;
use holdfast_meta::config::{MetaConfig, ReadFrom};
use holdfast_meta::url::MetaUrl;
use holdfast_meta::{MetaApi, MetaClient, Notice};
use holdfast_proto::pb;
use holdfast_tests::admin::{http_get, runtime};
use holdfast_tests::cluster::{Cluster, Shape};
use holdfast_tests::crowd;
use holdfast_tests::files::{object_count, write_alone};
use holdfast_tests::mount::Mount;
use holdfast_tests::process::wait_for;
use holdfast_volume::{Options, Volume};
use serde_json::Value;
use std::fs;
use std::time::Duration;

pub const BYTES: usize = 300_000;

pub fn one_node() -> Cluster {
    Cluster::start_as(Shape { node_count: 1, ..Shape::without_sync() })
}

pub fn open(meta: &str, choose: impl Fn(Options) -> Options) -> Volume {
    runtime().block_on(Volume::open(choose(Options::new(meta).expect("a URL")))).expect("opens")
}

pub fn status(cluster: &Cluster, meta: &str) -> Value {
    serde_json::from_str(&cluster.holdfast(&["status", meta]).ok("status").stdout).expect("JSON")
}

fn metrics(cluster: &Cluster) -> String {
    http_get(cluster.node(cluster.leader()).admin_port, "/metrics")
}

pub fn wait_for_objects(cluster: &Cluster, volume: &str, count: usize) {
    wait_for("the objects to be deleted", || (object_count(&cluster.bucket(volume)) == count).then_some(()));
}

#[test]
fn jobs_go_to_the_one_client_that_takes_them_and_status_says_if_none_does() {
    let cluster = one_node();
    let meta = cluster.format("jobs");
    let mut others: Vec<_> = (0..10).map(|_| open(&meta, |options| options.read_only(true))).collect();
    others.push(open(&meta, |options| options.background_jobs(false)));
    let writer = Mount::start_with(&meta, &["--no-bgjob"]);
    write_alone(writer.path("f"), bytes(BYTES, 1));
    assert_eq!(status(&cluster, &meta)["waiting_jobs"], Value::Null);
    fs::remove_file(writer.path("f")).expect("removes");

    let waiting = || Some(status(&cluster, &meta)["waiting_jobs"].clone()).filter(|jobs| !jobs.is_null());
    let jobs = wait_for("jobs that wait", waiting);
    assert_eq!((jobs["deleting"].as_bool(), jobs["packing"].as_bool()), (Some(true), Some(false)));
    let series = "holdfast_metad_jobs_waiting_since_timestamp_seconds{volume=\"jobs\"} ";
    assert!(metrics(&cluster).contains(series));
    assert_eq!(object_count(&cluster.bucket("jobs")), 1);

    others.push(open(&meta, |options| options));
    wait_for_objects(&cluster, "jobs", 0);
    wait_for("the end of the wait", || waiting().is_none().then_some(()));
    assert!(!metrics(&cluster).contains(series));
}

#[test]
fn a_job_moves_on_from_a_client_that_makes_no_progress() {
    let cluster = one_node();
    let meta = cluster.format("jobs");
    let writer = open(&meta, |options| options.background_jobs(false));
    runtime().block_on(writer.write("f", bytes(BYTES, 1))).expect("writes");
    runtime().block_on(writer.remove_file("f")).expect("removes");
    wait_for("jobs that wait", || (!status(&cluster, &meta)["waiting_jobs"].is_null()).then_some(()));

    // This client offers to do the jobs, and drops them.
    let idler = crowd::with_client(&meta, |client| async { client });
    let mut pushes = idler.take_pushes().expect("pushes");
    idler.notify(Notice::Jobs(pb::TakenJobs::All));
    wait_for("the job", || matches!(pushes.try_recv().ok()?.event, Some(pb::push::Event::Reclaim(_))).then_some(()));
    let _worker = open(&meta, |options| options);
    wait_for_objects(&cluster, "jobs", 0);
}

/// How many mutations of this kind the leader has answered.
pub fn count_of(cluster: &Cluster, op: &str) -> u64 {
    let (text, series) = (metrics(cluster), format!("holdfast_metad_operation_seconds_count{{op=\"{op}\"}} "));
    text.lines().find_map(|line| line.strip_prefix(&series)).map_or(0, |count| count.parse().expect("a count"))
}

pub fn wait_for_orphans(cluster: &Cluster, meta: &str, count: u64) {
    wait_for("orphans to be freed", || (status(cluster, meta)["orphans"] == count).then_some(()));
}

#[test]
fn a_removal_costs_mutations_only_for_the_client_that_has_the_file_open() {
    let cluster = one_node();
    let meta = cluster.format("fleet");
    let clients: Vec<_> = (0..50).map(|_| open(&meta, |options| options)).collect();
    let (writer, holder) = (&clients[0], &clients[1]);
    let replace = |content: u8| {
        runtime().block_on(writer.write("new", vec![content; 10])).expect("writes");
        runtime().block_on(writer.rename("new", "status")).expect("renames");
    };
    (0..10).for_each(replace);
    wait_for_orphans(&cluster, &meta, 0);
    assert_eq!(count_of(&cluster, "hold"), 0);

    let file = runtime().block_on(holder.open_file("status")).expect("opens");
    (10..20).for_each(replace);
    wait_for_orphans(&cluster, &meta, 1);
    assert_eq!(runtime().block_on(file.read_at(0, 99)).expect("reads"), vec![9; 10]);
    runtime().block_on(file.close()).expect("closes");
    wait_for_orphans(&cluster, &meta, 0);
    // On a busy machine, a mutation may be sent again.
    assert!((1..5).contains(&count_of(&cluster, "hold")));
    assert!((1..25).contains(&count_of(&cluster, "reclaim")), "at most one for each of the 19 files");
}

#[test]
fn a_new_leader_frees_nothing_before_clients_with_and_without_an_interest_have_answered() {
    let cluster = Cluster::start();
    let meta = cluster.format("fleet");
    let [writer, holder] = [(); 2].map(|()| open(&meta, |options| options));
    // It may read from followers, so it declares no interest. It answers with a mutation, but not yet.
    let url = MetaUrl::from_arg_or_env(Some(&meta)).expect("a URL");
    let config = MetaConfig { read_from: ReadFrom::Any, ..MetaConfig::new(&url, None) };
    let reader = runtime().block_on(MetaClient::connect(config)).expect("connects");
    runtime().block_on(reader.open_session("fleet", "test", "none")).expect("opens");
    for (seed, name) in [(1, "held"), (2, "held-by-reader"), (3, "free")] {
        runtime().block_on(writer.write(name, bytes(BYTES, seed))).expect("writes");
    }
    let file = runtime().block_on(holder.open_file("held")).expect("opens");
    let ino = runtime().block_on(writer.metadata("held-by-reader")).expect("is there").ino;
    for name in ["held", "held-by-reader", "free"] {
        runtime().block_on(writer.remove_file(name)).expect("removes");
    }
    wait_for("the hold", || (count_of(&cluster, "hold") > 0).then_some(()));

    let leader = cluster.leader();
    cluster.kill(leader);
    let mut pushes = reader.take_pushes().expect("pushes");
    let is_whole = |push: pb::Push| match push.event {
        Some(pb::push::Event::Orphaned(question)) if question.inos.len() == 3 => Some(question.through_index),
        _ => None,
    };
    let through_index = wait_for("a question about all files", || is_whole(pushes.try_recv().ok()?));
    assert_eq!(status(&cluster, &meta)["orphans"], 3);
    let creds = pb::Creds::default();
    runtime().block_on(reader.mutate(&creds, pb::HoldOp { through_index, inos: vec![ino] })).expect("holds");
    wait_for_objects(&cluster, "fleet", 2);
    assert!(runtime().block_on(file.read_at(0, BYTES)).expect("reads") == bytes(BYTES, 1));
    runtime().block_on(reader.query(&creds, pb::GetattrQuery { ino })).expect("is still there");

    runtime().block_on(file.close()).expect("closes");
    runtime().block_on(reader.close_session()).expect("closes");
    wait_for_objects(&cluster, "fleet", 0);
    cluster.start_node(leader);
}

#[test]
fn an_owner_loses_nothing_while_its_steps_wait_for_a_slow_cluster() {
    let env = vec![("HOLDFAST_METAD_RESERVE_MIB".to_owned(), "8".to_owned())];
    let cluster = Cluster::start_as(Shape { node_count: 1, disk_mib: Some(160), torn: true, env, ..Shape::default() });
    let meta = cluster.format("slow");
    let (owner, other) = (Mount::start_with(&meta, &["--writeback"]), Mount::start(&meta));
    let make = |number: usize| fs::create_dir(owner.path(&format!("d/{number}"))).expect("makes");
    fs::create_dir(owner.path("d")).expect("makes");
    (0..10).for_each(make);
    fs::File::open(owner.path("d")).and_then(|dir| dir.sync_all()).expect("syncs");

    // One batch takes longer than an owner may be silent, and a second one waits behind it in the mount.
    let disk = cluster.node(1).disk();
    disk.slow_down(Duration::from_secs(3));
    for number in [10, 11] {
        make(number);
        std::thread::sleep(Duration::from_millis(200));
    }
    std::thread::scope(|scope| {
        scope.spawn(|| disk.slow_down(Duration::ZERO));
        assert_eq!(fs::read_dir(other.path("d")).expect("lists").count(), 12);
    });
    assert!(owner.asked_count(&["ahead"]) > 0);
    assert!(!cluster.node(1).log().contains("did not return a directory in time"));
}

#[test]
fn only_clients_that_have_seen_a_file_are_asked_about_it() {
    let cluster = one_node();
    let meta = cluster.format("fleet");
    let writer = open(&meta, |options| options);
    let clients: Vec<_> = (0..50).map(|_| crowd::with_client(&meta, |client| async { client })).collect();
    let mut pushes: Vec<_> = clients.iter().map(|client| client.take_pushes().expect("pushes")).collect();
    for name in ["seen", "unseen"] {
        runtime().block_on(writer.write(name, Vec::new())).expect("writes");
    }
    let look = |at: usize, name: &'static str| {
        let lookup = pb::LookupQuery { parent: holdfast_proto::ROOT_INO, name: name.into() };
        runtime().block_on(clients[at].query(&pb::Creds::default(), lookup)).ok()?.reply.attr
    };
    // Each has declared its interest before this answer.
    assert!((0..50).all(|at| look(at, "absent").is_none()));
    let seen = look(7, "seen").expect("is there").ino;
    for name in ["seen", "unseen"] {
        runtime().block_on(writer.remove_file(name)).expect("removes");
    }
    // None of the fifty ever answers.
    wait_for_orphans(&cluster, &meta, 1);
    let mut asked = Vec::new();
    wait_for("the question", || {
        for (at, pushes) in pushes.iter_mut().enumerate() {
            while let Ok(push) = pushes.try_recv() {
                if let Some(pb::push::Event::Orphaned(question)) = push.event {
                    asked.push((at, question.inos));
                }
            }
        }
        (!asked.is_empty()).then_some(())
    });
    assert_eq!(asked, [(7, vec![seen])]);
}

#[test]
fn bench_fleet_runs_all_its_scenes_and_leaves_nothing() {
    let env = vec![("HOLDFAST_METAD_SESSION_LEASE_S".to_owned(), "8".to_owned())];
    let cluster = Cluster::start_as(Shape { node_count: 1, env, ..Shape::without_sync() });
    let meta = cluster.format("fleet");
    let ended = cluster.holdfast(&["bench-fleet", &meta, "--clients", "50", "--secs", "1", "--json"]).ok("bench-fleet");
    let figures: Value = serde_json::from_str(&ended.stdout).expect("JSON");
    for scene in ["start", "rest", "writer", "readers", "deaths"] {
        assert_eq!([&figures[scene]["errors"], &figures[scene]["elections"]], [0.0, 0.0], "{scene}: {figures}");
    }
    assert_eq!(figures["deaths"]["died"], 5.0);
    assert!(figures["readers"]["list_p50_ms"].as_f64() > Some(0.0));
    assert_eq!(status(&cluster, &meta)["used_inodes"], status(&cluster, &cluster.format("empty"))["used_inodes"]);
    cluster.holdfast(&["bench-fleet", &meta, "--clients", "1"]).refused(2, "--clients");
}
