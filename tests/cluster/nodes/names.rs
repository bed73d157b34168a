//! Nodes that are known by host names, or only through a load balancer. Bad DNS must not stop a running cluster.

use holdfast_tests::cluster::{Cluster, Shape};
use holdfast_tests::mount::Mount;
use holdfast_tests::name_server::Fault;
use holdfast_tests::net::{Net, Rule};
use holdfast_tests::oracle::Load;
use holdfast_tests::process::{self, Ended, wait_for};
use std::net::{Shutdown, TcpListener, TcpStream};

/// Three nodes with names, and a network namespace for one client.
fn with_names() -> Cluster {
    Cluster::start_as(Shape { partitions: true, names: true, clients: 1, ..Shape::default() })
}

fn on_client(cluster: &Cluster, args: &[&str]) -> Ended {
    let mut command = process::command("holdfast");
    command.args(args);
    process::run(cluster.net().inside(Net::client(0), &command))
}

#[test]
fn a_failover_needs_no_dns_and_the_logs_name_its_failure() {
    let cluster = with_names();
    let meta = cluster.format("v");
    let mount = Mount::start_as(&meta, &[], |command| cluster.net().inside(Net::client(0), &command));
    let load = Load::start(&mount.dir, 1);
    load.wait_progress(5);
    let leader = cluster.leader();

    cluster.net().name_server().set_fault(Some(Fault::Failing));
    cluster.kill(leader);

    load.wait_progress(10);
    let successor = cluster.leader();
    wait_for("the log to name DNS", || cluster.node(successor).log().contains("DNS lookup failed").then_some(()));
    let status = cluster.holdfast(&["cluster", "status", &meta]).stdout;
    assert!(status.contains(&format!("DNS lookup of {} failed", cluster.node(leader).name)), "{status}");
    on_client(&cluster, &["cluster", "status", &meta]).refused(1, "DNS lookup of");
    cluster.net().name_server().set_fault(None);
    cluster.bring_back(&[leader]);
    let evidence = load.stop();
    evidence.no_errors();
    evidence.verify(&mount.dir);
}

#[test]
fn names_with_addresses_that_nobody_has_still_make_a_cluster() {
    let cluster = Cluster::prepare(Shape { partitions: true, names: true, clients: 1, ..Shape::without_sync() });
    cluster.net().name_server().set_fault(Some(Fault::StaleAddresses));

    cluster.start_founders();

    on_client(&cluster, &["cluster", "wait", &cluster.meta(""), "--timeout", "50"]).ok("cluster wait");
    for id in cluster.ids() {
        assert!(!cluster.node(id).log().contains("cannot open a connection"), "{}", cluster.node(id).log());
    }
}

/// Passes each connection on to `backend`, as a balancer does that keeps a client with one node.
fn start_balancer(host: &str, backend: String) -> String {
    let listener = TcpListener::bind((host, 0)).expect("a port");
    let addr = listener.local_addr().expect("an address").to_string();
    let copy = |from: &TcpStream, to: &TcpStream| {
        let mut from = from.try_clone().expect("a descriptor");
        let mut to = to.try_clone().expect("a descriptor");
        std::thread::spawn(move || {
            // Either end may leave at any time.
            let _ = std::io::copy(&mut from, &mut to);
            let _ = to.shutdown(Shutdown::Both);
        });
    };
    std::thread::spawn(move || {
        for client in listener.incoming().flatten() {
            let Ok(node) = TcpStream::connect(&backend) else { continue };
            copy(&client, &node);
            copy(&node, &client);
        }
    });
    addr
}

#[test]
fn behind_a_load_balancer_the_status_shows_all_nodes_and_a_mount_works() {
    let cluster = Cluster::start_as(Shape { partitions: true, clients: 1, ..Shape::without_sync() });
    cluster.format("v");
    let follower = cluster.follower();
    let balancer = start_balancer(&cluster.net().outside(), cluster.node(follower).addr());
    let meta = format!("holdfast://{balancer}/v");

    cluster.net().apply(Net::client(0), &Rule::apart_from(&cluster.ids()));

    on_client(&cluster, &["cluster", "wait", &meta, "--timeout", "50"]).ok("cluster wait");
    let status = on_client(&cluster, &["cluster", "status", &meta, "--json"]).ok("cluster status");
    let status: serde_json::Value = serde_json::from_str(&status.stdout).expect("JSON");
    let nodes = status["nodes"].as_array().expect("a list of nodes");
    assert!(status["leader"].is_u64() && nodes.len() == 3, "{status:#}");
    assert!(nodes.iter().all(|node| node["reachable"] == true), "{status:#}");
    let mount = Mount::start_as(&meta, &[], |command| cluster.net().inside(Net::client(0), &command));
    std::fs::write(mount.path("file"), "through the balancer").expect("writes");
}
