//! A descriptor that stays open reads the commits of other mounts within a second of the simulated clock.

use crate::calls::{File, Read};
use crate::server::Thread;
use crate::{dice, os, start_machines};
use std::time::Duration;

const PROMISED: Duration = Duration::from_secs(1);

async fn run(seed: u64) {
    dice::begin(seed);
    let (machines, thread) = (start_machines(2).await, |number| Thread { number, is_hidden: false });
    let writer = File::open(&machines[0], thread(1), libc::O_RDWR).await;
    let commit = async |cell| {
        writer.write(Some(0), &[cell], false).await;
        writer.fsync().await;
    };
    commit(1).await;
    let reader = File::open(&machines[1], thread(101), libc::O_RDONLY).await;
    for cell in (1..12).step_by(2) {
        // A mapping asks for no attributes, so only the follower can have dropped its page.
        assert_eq!(reader.read(Read::Mapped, 0..1).await, Some(vec![cell]), "seed {seed}");
        // The second commit may come while the mount deals with the first.
        commit(cell + 1).await;
        dice::sleep(dice::pick(&[0, 30, 600])).await;
        reader.read(Read::Mapped, 0..1).await;
        commit(cell + 2).await;
        tokio::time::sleep(PROMISED).await;
    }
}

#[test]
fn an_open_file_shows_each_commit_of_another_mount_within_a_second() {
    for seed in 1..=100 {
        os::set_clock(0);
        let runtime = tokio::runtime::Builder::new_current_thread().enable_time().start_paused(true).build();
        runtime.expect("a runtime").block_on(run(seed));
    }
}
