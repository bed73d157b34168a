//! Many clients of one cluster: none of them pays for the others. Most are clients of the library, in this process.

use crate::disk_cache::bytes;
use crate::take_turn;
use holdfast::meta::MetaApi;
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

const BYTES: usize = 300_000;

fn one_node() -> Cluster {
    Cluster::start_as(Shape { node_count: 1, ..Shape::without_sync() })
}

fn open(meta: &str, choose: impl Fn(Options) -> Options) -> Volume {
    runtime().block_on(Volume::open(choose(Options::new(meta).expect("a URL")))).expect("opens")
}

fn status(cluster: &Cluster, meta: &str) -> Value {
    serde_json::from_str(&cluster.holdfast(&["status", meta]).ok("status").stdout).expect("JSON")
}

fn metrics(cluster: &Cluster) -> String {
    http_get(cluster.node(cluster.leader()).admin_port, "/metrics")
}

fn wait_for_objects(cluster: &Cluster, volume: &str, count: usize) {
    wait_for("the objects to be deleted", || (object_count(&cluster.bucket(volume)) == count).then_some(()));
}

#[test]
fn jobs_go_to_the_one_client_that_takes_them_and_status_says_if_none_does() {
    let _turn = take_turn();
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
    let _turn = take_turn();
    let cluster = one_node();
    let meta = cluster.format("jobs");
    let writer = open(&meta, |options| options.background_jobs(false));
    runtime().block_on(writer.write("f", bytes(BYTES, 1))).expect("writes");
    runtime().block_on(writer.remove_file("f")).expect("removes");
    wait_for("jobs that wait", || (!status(&cluster, &meta)["waiting_jobs"].is_null()).then_some(()));

    // This client offers to do the jobs, and drops them.
    let idler = crowd::with_client(&meta, |client| async { client });
    let mut pushes = idler.take_pushes().expect("pushes");
    idler.offer_jobs(pb::TakenJobs::All);
    wait_for("the job", || matches!(pushes.try_recv().ok()?.event, Some(pb::push::Event::Reclaim(_))).then_some(()));
    let _worker = open(&meta, |options| options);
    wait_for_objects(&cluster, "jobs", 0);
}
