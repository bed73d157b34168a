//! `holdfast cluster verify` on idle and busy nodes, with a node that is down, and with a node whose state has lost a
//! key. The harness makes the same check at the end of each test, which is tested here too.

use holdfast_rules::store::keys;
use holdfast_tests::admin;
use holdfast_tests::cluster::{Cluster, Shape};
use holdfast_tests::mount::Mount;
use holdfast_tests::process::{self, spawn_with_own_fds};
use metad::store::image_dir::ImageDir;
use serde_json::Value;
use std::os::unix::fs::MetadataExt;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

fn json(text: &str) -> Value {
    serde_json::from_str(text).unwrap_or_else(|error| panic!("{error}: {text}"))
}

#[test]
fn a_cluster_is_found_sound_and_equal_also_with_a_node_down() {
    let cluster = Cluster::start_as(Shape::without_sync());
    let meta = cluster.format("v");
    let mount = Mount::start(&meta);
    std::fs::write(mount.path("f"), b"x").unwrap();
    let said = cluster.holdfast(&["cluster", "verify", &meta]).ok("verify").stdout;
    assert!(said.lines().last().unwrap().starts_with("sound, and equal at log index "), "{said}");
    let all = json(&cluster.holdfast(&["cluster", "verify", &meta, "--json"]).ok("verify --json").stdout);
    assert_eq!((&all["equal"], &all["sound"]), (&Value::Bool(true), &Value::Bool(true)));
    let nodes = all["nodes"].as_array().expect("nodes");
    assert_eq!(nodes.len(), 3);
    assert!(nodes.iter().all(|node| node["digest"] == nodes[0]["digest"] && node["kinds"]["INODE"] == 2), "{all}");

    let away = cluster.follower();
    cluster.kill(away);
    let said = cluster.holdfast(&["cluster", "verify", &meta]).ok("verify with a node down").stdout;
    assert!(said.contains(&format!("not reachable: {}", cluster.node(away).addr())), "{said}");
    assert_eq!(cluster.verify().len(), 2);
}

#[test]
fn a_node_does_one_verification_at_a_time_and_says_so() {
    let cluster = Cluster::start_as(Shape { node_count: 1, ..Shape::without_sync() });
    let addr = cluster.node(1).addr();
    // The first request stays busy by waiting for this index, which does not come. Then it verifies the current state.
    let never = 1 << 40;
    let both = futures::future::join(admin::verify(&addr, never), admin::verify(&addr, never));
    let (one, two) = admin::runtime().block_on(both);
    let (done, refused) = if one.is_ok() { (one, two) } else { (two, one) };
    assert!(done.expect("the first one ends").applied < never);
    let refused = refused.expect_err("the other one is refused");
    assert!(refused.contains("a verification is under way on this node"), "{refused}");
    cluster.verify();
}

#[test]
fn nodes_at_work_are_compared_at_one_log_index() {
    let cluster = Cluster::start_as(Shape::without_sync());
    let meta = cluster.format("busy");
    let mount = Mount::start(&meta);
    let done = Arc::new(AtomicBool::new(false));
    let (dir, end) = (mount.dir.clone(), done.clone());
    let worker = spawn_with_own_fds(move || {
        let mut count = 0_u64;
        while !end.load(Ordering::Relaxed) {
            std::fs::write(dir.join(format!("f{}", count % 100)), count.to_string()).unwrap();
            count += 1;
        }
        count
    });
    let verified_index = || {
        let said = cluster.holdfast(&["cluster", "verify", &meta, "--json"]).ok("verify under load").stdout;
        json(&said)["index"].as_u64().expect("one index")
    };
    process::wait_for("the load to begin", || mount.path("f0").exists().then_some(()));
    let mut last = verified_index();
    for _ in 0..2 {
        last = process::wait_for("the log index to grow", || Some(verified_index()).filter(|index| *index > last));
    }
    done.store(true, Ordering::Relaxed);
    assert!(worker.join().unwrap() > 0);
}

#[test]
fn a_node_that_lost_a_key_is_named_by_the_command_and_by_the_harness() {
    let cluster = Cluster::start_as(Shape { unverified: true, ..Shape::without_sync() });
    let meta = cluster.format("lost");
    let mount = Mount::start(&meta);
    std::fs::write(mount.path("victim"), b"x").unwrap();
    let ino = std::fs::metadata(mount.path("victim")).unwrap().ino();
    // Verifying drains the whole state into the image, so the log cannot restore the deleted key.
    cluster.verify();
    let bad = cluster.follower();
    cluster.terminate(bad);
    let (image, _) = ImageDir::open(&cluster.node(bad).data_dir().join("image"), 1 << 20).expect("the image opens");
    image.image.write_batch([(&*keys::inode(1, ino), None)].into_iter()).expect("loses a key");
    image.image.flush().expect("stays lost");
    drop(image);
    cluster.start_node(bad);
    cluster.wait_ready();

    let said = cluster.holdfast(&["cluster", "verify", &meta]).refused(1, "the states differ at log index");
    assert!(said.stderr.contains(&format!("node {bad}: ")), "{}", said.stderr);
    let problem = format!("volume 1: an entry in 1 names {ino}, not such a thing");
    assert!(said.stdout.contains(&format!("node {bad}: {problem}")), "{}", said.stdout);
    let wrong = cluster.try_verify().expect_err("the harness sees it too");
    assert!(wrong.contains(&format!("metad {bad}: {problem}")) && wrong.contains("differ at log index"), "{wrong}");
    // Only the image is wrong, not the log. Without an image, the node builds a new one.
    cluster.terminate(bad);
    std::fs::remove_dir_all(cluster.node(bad).data_dir().join("image")).expect("remove the image");
    cluster.start_node(bad);
    process::wait_for("the node to be sound again", || cluster.try_verify().ok());
}
