//! The kernel's cache of attributes: after a lock, fstat(2) shows each link that an earlier holder has made.

use crate::calls::{self, File, Lock};
use crate::dice::{self, one_in, pick};
use crate::server::Thread;
use crate::{KERNELS, PACES, run_seeds, start_machines_with};
use holdfast_proto::limits::LOCK_LAST_BYTE;
use holdfast_proto::pb::LockMode;
use std::cell::Cell;

const TURNS: usize = 6;

async fn run() {
    let machines = start_machines_with(2, KERNELS, PACES).await;
    let links_count = Cell::new(1);
    let take_turns = async |machine: usize, number: u32| {
        let inode = &machines[machine];
        let thread = Thread { number: 100 * machine as u32 + number, is_hidden: false };
        for _ in 0..TURNS {
            dice::sleep(pick(&[0, 10, 150])).await;
            let created = if one_in(2) { File::create(inode, thread).await } else { None };
            let file = match created {
                Some(file) => file,
                None => File::open(inode, thread, libc::O_RDWR).await,
            };
            file.lock(Lock::Flock, LockMode::Exclusive, &(0..=LOCK_LAST_BYTE)).await;
            assert_eq!(file.links_count().await, links_count.get(), "old attributes after a lock");
            calls::link(inode, thread).await;
            links_count.set(links_count.get() + 1);
            file.close().await;
        }
    };
    tokio::join!(take_turns(0, 1), take_turns(0, 2), take_turns(1, 1));
}

#[test]
fn after_a_lock_fstat_shows_all_earlier_changes() {
    run_seeds(|| Box::pin(run()), 200);
}
