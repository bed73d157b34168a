//! The mount drops attributes while the kernel takes a short read. With `--attr-cache`, one truncation causes both.

use crate::calls::{File, setattr};
use crate::server::{PAGE, Route, Thread};
use crate::{dice, os, start_machines};
use std::time::Duration;

/// False: the truncation has dropped the attributes before the read.
async fn run(seed: u64) -> bool {
    dice::begin(seed);
    let (machines, thread) = (start_machines(2).await, |number| Thread { number, is_hidden: false });
    let (inode, server) = (&machines[1], &machines[1].server);
    let writer = File::open(&machines[0], thread(1), libc::O_RDWR).await;
    writer.write(Some(0), &[1; 2 * PAGE], false).await;
    writer.close().await;
    let reader = File::open(inode, thread(101), libc::O_RDONLY).await;
    let attr = server.vfs.getattr_for_kernel(thread(101).caller(), server.ino, false).await.expect("it exists");
    tokio::time::sleep(Duration::from_secs(1)).await;
    let version = inode.state.lock().attr_version;
    setattr(&machines[0], thread(1), Some(1)).await;
    server.vfs.may_cache_attr(&attr);

    let read = server.read(thread(101), reader.fh, Route::Pages, 0, 2 * PAGE).await;
    if read != Some(vec![1]) {
        return false;
    }
    let at_read = inode.state.lock().attr_version;
    server.vfs.drop_kernel_attr(server.ino);
    assert_eq!(inode.state.lock().attr_version, at_read, "seed {seed}: the kernel would show zeros");
    if at_read != version {
        return false;
    }
    tokio::time::sleep(Duration::from_secs(1)).await;
    assert!(inode.state.lock().attr_version > version, "seed {seed}: the attributes stay");
    true
}

#[test]
fn a_drop_of_attributes_does_not_overtake_a_short_read() {
    let races = (1..=100).filter(|seed| {
        os::set_clock(0);
        let runtime = tokio::runtime::Builder::new_current_thread().enable_time().start_paused(true).build();
        runtime.expect("a runtime").block_on(run(*seed))
    });
    assert!(races.count() > 0);
}
