//! A rolling upgrade: nodes that behave as the release before are replaced one by one, while a mount works.
//! tests/suites/upgrade.sh does the same with that release's own programs.

use holdfast_proto::faults::AS_RELEASED;
use holdfast_proto::version::levels;
use holdfast_tests::cluster::{Cluster, Shape};
use holdfast_tests::mount::Mount;
use holdfast_tests::process;
use std::fs;

fn start_as_released(cluster: &Cluster, id: u64) {
    let mut command = cluster.command(id);
    command.env(AS_RELEASED, "yes");
    cluster.launch(id, command);
}

fn level(cluster: &Cluster) -> u32 {
    process::wait_for("the leader's status", || cluster.status(cluster.leader_now()?).ok()).level
}

#[test]
fn nodes_are_upgraded_one_by_one_and_the_way_back_ends_with_the_new_level() {
    process::use_faulty_binaries();
    let env = vec![("HOLDFAST_METAD_UPGRADE_HOLD_S".to_owned(), "1".to_owned())];
    let cluster = Cluster::prepare(Shape { env, ..Shape::default() });
    (1..=3).for_each(|id| start_as_released(&cluster, id));
    cluster.wait_ready();
    let mount = Mount::start(&cluster.format("v"));
    let write = |name: &str| fs::write(mount.path(name), name).expect("writes");
    write("before");

    // One node is upgraded, goes back, and is upgraded again.
    cluster.terminate(2);
    cluster.start_node(2);
    cluster.wait_ready();
    write("with one new node");
    cluster.terminate(2);
    start_as_released(&cluster, 2);
    cluster.wait_ready();
    assert_eq!(level(&cluster), levels().newest - 1);
    cluster.terminate(2);
    cluster.start_node(2);
    cluster.wait_ready();
    for id in [1, 3] {
        cluster.kill(id);
        write("without a node");
        cluster.start_node(id);
        cluster.wait_ready();
    }
    process::wait_for("the level to rise", || (level(&cluster) == levels().newest).then_some(()));
    write("after");

    for id in 1..=3 {
        cluster.terminate(id);
        start_as_released(&cluster, id);
        assert_eq!(cluster.wait_ended(id), Some(1));
        assert!(cluster.node(id).log().contains("start a newer metad"), "{}", cluster.node(id).log());
        cluster.start_node(id);
        cluster.wait_ready();
    }
    // With an empty disk it cannot know the level. The others refuse it.
    cluster.terminate(3);
    cluster.wipe(3);
    start_as_released(&cluster, 3);
    process::wait_for("the refusal", || cluster.node(3).log().contains("upgrade that node").then_some(()));
    cluster.kill(3);
    cluster.start_node(3);
    cluster.wait_voters();
    for name in ["before", "with one new node", "without a node", "after"] {
        assert_eq!(fs::read_to_string(mount.path(name)).expect("reads"), name);
    }
}
