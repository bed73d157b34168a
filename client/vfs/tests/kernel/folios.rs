//! Two machines change their own parts of one folio or of one page through mappings.

use crate::calls::{File, Lock, Read};
use crate::inode::Linux;
use crate::server::{Cell, PAGE, Thread, bytes_of};
use crate::{KERNELS, PACES, dice, run_seeds, start_machines_with};
use holdfast_proto::pb::LockMode;

const TURNS: Cell = 5;

async fn run() {
    let machines = start_machines_with(2, &[Linux::V7_4], PACES).await;
    let open = async |machine: usize, flags| {
        File::open(&machines[machine], Thread { number: 100 * machine as u32 + 1, is_hidden: false }, flags).await
    };
    let first = open(0, libc::O_RDWR).await;
    first.write(Some(0), &[1; 2 * PAGE], false).await;
    first.close().await;
    let count = async |machine: usize| {
        let reader = open(machine, libc::O_RDONLY).await;
        reader.read(Read::Plain, 0..2 * PAGE).await;
        let file = open(machine, libc::O_RDWR).await;
        let at = machine * PAGE;
        let page = bytes_of(at)..=bytes_of(at + PAGE) - 1;
        for turn in 1..=TURNS {
            file.lock(Lock::Fcntl, LockMode::Exclusive, &page).await;
            let cells = file.read(Read::Mapped, 0..2 * PAGE).await.expect("reads");
            assert_eq!(cells[at], turn, "a lost store");
            file.store(at, turn + 1).await.expect("stores");
            dice::sleep(dice::pick(&[0, 20, 400])).await;
            file.fsync().await;
            file.lock(Lock::Fcntl, LockMode::Unlock, &page).await;
        }
    };
    tokio::join!(count(0), count(1));
}

#[test]
fn a_store_into_a_large_folio_overwrites_no_page_of_another_machine() {
    run_seeds(|| Box::pin(run()), 100);
}

/// Each machine changes every other cell, without a lock. Values come back, as those of a flag do.
async fn share_pages() {
    let machines = start_machines_with(2, KERNELS, PACES).await;
    let open = async |machine: usize| {
        let thread = Thread { number: 100 * machine as u32 + 1, is_hidden: false };
        File::open(&machines[machine], thread, libc::O_RDWR).await
    };
    let first = open(0).await;
    first.write(Some(0), &[1; 2 * PAGE], false).await;
    first.close().await;
    let work = async |machine: usize| {
        let mut file = open(machine).await;
        let mut own = [1; PAGE];
        for _ in 0..3 * TURNS {
            let index = dice::below(PAGE);
            own[index] = dice::pick(&[0, 1, 2, 3]);
            file.store(2 * index + machine, own[index]).await.expect("stores");
            dice::sleep(dice::pick(&[0, 0, 20, 400])).await;
            match dice::below(6) {
                0 => file.fsync().await,
                1 => file.inode.write_back().await,
                2 => _ = file.fstat().await,
                3 => {
                    file.close().await;
                    file = open(machine).await;
                }
                _ => {}
            }
        }
        file.close().await;
        own
    };
    let (even, odd) = tokio::join!(work(0), work(1));
    let expected: Vec<Cell> = even.into_iter().zip(odd).flat_map(<[Cell; 2]>::from).collect();
    for machine in 0..machines.len() {
        assert_eq!(open(machine).await.read(Read::Plain, 0..2 * PAGE).await, Some(expected.clone()), "a lost store");
    }
}

#[test]
fn a_store_overwrites_no_bytes_of_another_machine_in_its_page() {
    run_seeds(|| Box::pin(share_pages()), 200);
}
