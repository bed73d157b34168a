//! An outage that is longer than programs wait.

use holdfast_tests::cluster::{Cluster, Shape};
use holdfast_tests::mount::Mount;
use std::fs::File;
use std::io::Write;
use std::time::Duration;

/// More than a commit takes along, so it is an object.
const BYTES: usize = 300_000;
/// The second fsync asks the cluster within this time.
const ASKS_WITHIN: Duration = Duration::from_secs(1);

/// The first fsync gives up after a minute, but its commit is still on its way. So the second must not commit the same
/// objects again: what the first one had named would be deleted.
#[test]
fn data_whose_fsync_failed_is_committed_once_and_stays() {
    let env = vec![("HOLDFAST_METAD_SESSION_LEASE_S".to_owned(), "600".to_owned())];
    let cluster = Cluster::start_as(Shape { env, ..Shape::without_sync() });
    let meta = cluster.format("v");
    let (mount, other) = (Mount::start(&meta), Mount::start(&meta));
    let mut file = File::create(mount.path("f")).expect("makes");
    file.write_all(&[7; BYTES]).expect("writes");
    let nodes = cluster.running();
    nodes.iter().for_each(|&id| cluster.pause(id));
    file.sync_all().expect_err("nobody answers");
    let again = std::thread::spawn(move || file.sync_all());
    std::thread::sleep(ASKS_WITHIN);
    nodes.iter().for_each(|&id| cluster.resume(id));
    again.join().expect("no panic").expect("the data is kept for this one");
    assert_eq!(mount.asked_count(&["commit_write"]), 1);
    assert!(std::fs::read(other.path("f")).expect("reads") == [7; BYTES]);
}
