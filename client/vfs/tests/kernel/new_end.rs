//! Short runs in which several processes meet at the new end of a file, just when another machine shortens it. The
//! general runs reach these races too seldom.

use crate::calls::{File, Lock, Read, setattr};
use crate::dice::{self, one_in, pick};
use crate::inode::Inode;
use crate::server::{PAGE, Thread};
use crate::{run_seeds, start_machines};
use futures::future::join_all;
use holdfast_proto::limits::LOCK_LAST_BYTE;
use holdfast_proto::pb::LockMode;
use std::cell::Cell;
use std::sync::Arc;
use std::time::Duration;

const NEW_END: usize = PAGE / 2;
/// Until the mount follows the open files.
const REST: Duration = Duration::from_secs(1);

fn thread(number: u32) -> Thread {
    Thread { number, is_hidden: false }
}

/// Two machines, and a file of one page that some readers have open on the second.
async fn start() -> (Vec<Arc<Inode>>, Vec<File>) {
    let machines = start_machines(2).await;
    let writer = File::open(&machines[0], thread(1), libc::O_RDWR).await;
    writer.write(Some(0), &[1; PAGE], false).await;
    writer.close().await;
    let readers = join_all((101..105).map(|number| File::open(&machines[1], thread(number), libc::O_RDONLY))).await;
    tokio::time::sleep(REST).await;
    (machines, readers)
}

async fn read_beside_others() {
    let (machines, readers) = start().await;
    let follow = async |reader: &File| {
        for _ in 0..6 {
            reader.read(Read::Plain, PAGE..2 * PAGE).await;
        }
    };
    let read = async {
        dice::sleep(10).await;
        let cells = readers[0].read(Read::Sendfile, 0..PAGE).await.expect("reads");
        assert!(!cells.contains(&0), "zeros: {cells:?}");
    };
    tokio::join!(read, join_all(readers[1..].iter().map(follow)), setattr(&machines[0], thread(1), Some(NEW_END)));
}

/// The end moves up and down within the second page, which the kernel then reads alone.
async fn read_a_later_page() {
    let (machines, readers) = start().await;
    let writer = File::open(&machines[0], thread(1), libc::O_RDWR).await;
    let is_over = Cell::new(false);
    let resize = async {
        for _ in 0..4 {
            writer.write(Some(PAGE), &[1; PAGE], false).await;
            writer.fsync().await;
            dice::sleep(pick(&[3, 200])).await;
            setattr(&machines[0], thread(1), Some(PAGE + NEW_END)).await;
            dice::sleep(pick(&[3, 200])).await;
        }
        is_over.set(true);
    };
    let read = async |reader: &File| {
        while !is_over.get() {
            if one_in(2) {
                reader.fstat().await;
            }
            let way = pick(&[Read::Plain, Read::Sendfile, Read::Direct]);
            let cells = reader.read(way, 0..2 * PAGE).await.expect("reads");
            assert!(!cells.contains(&0), "zeros: {cells:?}");
            dice::sleep(30).await;
        }
    };
    tokio::join!(resize, join_all(readers.iter().map(read)));
}

/// Other threads have just changed the file. The lock must leave no doubt that they have taken their replies.
async fn read_under_a_lock() {
    let (machines, readers) = start().await;
    for number in [98, 99] {
        let writer = File::open(&machines[1], thread(number), libc::O_RDWR).await;
        writer.write(Some(0), &[1], false).await;
        if one_in(2) {
            setattr(&machines[1], thread(number), Some(PAGE - 1)).await;
        }
        writer.close().await;
    }
    if one_in(2) {
        setattr(&machines[1], thread(97), None).await;
    }
    setattr(&machines[0], thread(1), Some(NEW_END)).await;
    readers[0].lock(Lock::Flock, LockMode::Shared, &(0..=LOCK_LAST_BYTE)).await;
    assert_eq!(readers[0].read(Read::Mapped, 0..NEW_END).await, Some(vec![1; NEW_END]), "SIGBUS");
}

/// The mount cannot tell that both calls come from one thread.
async fn read_back_in_hiding() {
    let machines = start_machines(2).await;
    let first = File::open(&machines[0], thread(1), libc::O_RDWR).await;
    first.write(Some(0), &[1; 2 * PAGE], false).await;
    first.close().await;
    let file = File::open(&machines[1], Thread { number: 100, is_hidden: true }, libc::O_RDWR).await;
    setattr(&machines[0], thread(1), Some(PAGE + NEW_END)).await;
    file.fsync().await;
    file.write(Some(PAGE), &[2], false).await;
    assert_eq!(file.read(Read::Plain, PAGE - 1..2 * PAGE).await, Some(vec![1, 2, 1]));
}

async fn write_beside_readers() {
    let (machines, readers) = start().await;
    let writer = File::open(&machines[1], thread(100), libc::O_RDWR).await;
    setattr(&machines[0], thread(1), Some(NEW_END)).await;
    let read = async |reader: &File| {
        dice::sleep(10).await;
        reader.fstat().await;
        reader.read(pick(&[Read::Plain, Read::Sendfile]), 0..2 * PAGE).await;
    };
    let cell = pick(&[0, 2, 2, 2]);
    let write = async {
        if one_in(2) {
            writer.lock(Lock::Flock, LockMode::Exclusive, &(0..=LOCK_LAST_BYTE)).await;
        } else {
            writer.fstat().await;
        }
        writer.write(Some(NEW_END), &[cell], false).await;
        writer.fsync().await;
    };
    tokio::join!(join_all(readers.iter().map(read)), write);
    let checker = File::open(&machines[0], thread(1), libc::O_RDONLY).await;
    assert_eq!(checker.read(Read::Direct, NEW_END..PAGE).await, Some(vec![cell]), "a lost write");
}

/// The kernel clears the tail of the page for a reader, while a write without a lock refers to that page.
async fn write_beside_an_opener(write_delay: Duration) {
    let (machines, readers) = start().await;
    machines[1].state.lock().write_delay = write_delay;
    let writer = File::open(&machines[1], thread(100), libc::O_RDWR).await;
    setattr(&machines[0], thread(1), Some(NEW_END)).await;
    let open = async {
        readers[0].fstat().await;
        File::open(&machines[1], thread(101), libc::O_RDONLY).await
    };
    let write = async {
        dice::sleep(10).await;
        writer.write(Some(0), &[2; PAGE], false).await;
        writer.fsync().await;
    };
    tokio::join!(open, write);
    let checker = File::open(&machines[0], thread(1), libc::O_RDONLY).await;
    assert_eq!(checker.read(Read::Direct, 0..PAGE).await, Some(vec![2; PAGE]), "a lost write");
}

async fn write_zeros_in_turns() {
    let (machines, readers) = start().await;
    let first = File::open(&machines[1], thread(99), libc::O_RDWR).await;
    let second = File::open(&machines[1], thread(100), libc::O_RDWR).await;
    setattr(&machines[0], thread(1), Some(NEW_END)).await;
    readers[0].fstat().await;
    let writes = [first.write(Some(NEW_END), &[0], false), second.write(Some(NEW_END + 1), &[0], false)];
    join_all(writes).await;
    assert_eq!(readers[0].read(Read::Plain, NEW_END..PAGE).await, Some(vec![0, 0]));
}

#[test]
fn a_reply_with_the_old_size_brings_a_reader_no_zeros() {
    run_seeds(|| Box::pin(read_beside_others()), 500);
}

#[test]
fn a_machine_that_only_reads_gets_no_zeros_in_a_later_page() {
    run_seeds(|| Box::pin(read_a_later_page()), 300);
}

#[test]
fn finished_changes_of_other_threads_interrupt_no_holder_of_a_lock() {
    run_seeds(|| Box::pin(read_under_a_lock()), 100);
}

#[test]
fn a_hidden_program_reads_back_its_write_to_a_later_page_in_one_call() {
    run_seeds(|| Box::pin(read_back_in_hiding()), 50);
}

#[test]
fn a_reader_that_lowers_the_size_clears_no_write() {
    run_seeds(|| Box::pin(write_beside_readers()), 500);
}

#[test]
fn a_request_that_overtakes_a_cleared_write_does_not_hide_it() {
    run_seeds(|| Box::pin(write_beside_an_opener(Duration::ZERO)), 2000);
}

#[test]
fn a_stat_that_gives_up_waiting_for_a_slow_write_does_not_clear_it() {
    run_seeds(|| Box::pin(write_beside_an_opener(2 * REST)), 20);
}

#[test]
fn two_writers_of_zeros_do_not_starve_each_other() {
    run_seeds(|| Box::pin(write_zeros_in_turns()), 50);
}
