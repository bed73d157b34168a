//! Readers without a lock follow a log that grows, and that another machine may shorten. Their server is replaced
//! meanwhile. Nobody writes a zero or leaves a hole, so each zero is a fault.

use crate::calls::{File, Read, setattr};
use crate::dice::{self, below, one_in, pick};
use crate::inode::{Inode, Linux};
use crate::server::{PAGE, Thread};
use crate::{KERNELS, PACES, run_seed, run_seeds, start_drawn_machines, writeback};
use futures::future::join_all;
use libc::{O_APPEND, O_RDONLY, O_RDWR, O_WRONLY};
use std::cell::Cell;
use std::sync::Arc;
use std::time::Duration;

/// The file never has fewer cells.
const FLOOR: usize = PAGE + 1;
const APPENDS: usize = 12;
const ALL_CELLS: std::ops::Range<usize> = 0..FLOOR + 3 * APPENDS;
const HANGS_AFTER: Duration = Duration::from_secs(200);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Shape {
    /// The readers' machine appends through the pages, and nobody shortens the file.
    Local,
    /// The other machine appends and shortens.
    Readers,
    /// The readers' machine appends past the pages.
    Log,
    /// It appends through the pages. Reads may fail.
    Wild,
}

struct Scene {
    shape: Shape,
    there: Arc<Inode>,
    here: Arc<Inode>,
    is_hidden: bool,
    is_over: Cell<bool>,
}

impl Scene {
    fn thread(&self, inode: &Inode, number: u32) -> Thread {
        Thread { number: 100 * inode.machine as u32 + number, is_hidden: self.is_hidden }
    }

    async fn open(&self, inode: &Arc<Inode>, number: u32, flags: i32) -> File {
        File::open(inode, self.thread(inode, number), flags).await
    }

    async fn append(&self, log: File) {
        let rest = pick(&[0, 5, 40]);
        for cell in 2..2 + APPENDS {
            log.inode.server.client().sometimes_earn_directory().await;
            log.write(None, &vec![cell as u16; 1 + below(3)], false).await;
            if one_in(2) {
                log.fsync().await;
            }
            dice::sleep(rest).await;
        }
        log.close().await;
        self.is_over.set(true);
    }

    /// It alone shortens the file, so each zero that it reads past the pages was stored.
    async fn rotate(&self) {
        let file = self.open(&self.there, 3, O_RDONLY).await;
        while self.shape != Shape::Local && !self.is_over.get() {
            let size = file.fstat().await;
            let cells = file.read(Read::Direct, ALL_CELLS).await.expect("reads");
            assert!(!cells.contains(&0), "stored zeros: {cells:?}");
            if size > FLOOR {
                setattr(&self.there, self.thread(&self.there, 3), Some(FLOOR + below(size - FLOOR))).await;
            }
            dice::sleep(pick(&[5, 60])).await;
        }
    }

    async fn read(&self, number: u32, mut file: File) {
        let rest = pick(&[3, 30]);
        while !self.is_over.get() {
            match below(8) {
                0 => _ = file.fstat().await,
                1 => _ = file.seek_end().await,
                2 if number == 10 => {
                    file.close().await;
                    file = self.open(&self.here, number, O_RDONLY).await;
                }
                3 if self.shape != Shape::Local => self.here.state.lock().reclaim(),
                _ => {}
            }
            let way = pick(&[Read::Plain, Read::Sendfile, Read::Mapped]);
            match file.read(way, if way == Read::Mapped { 0..FLOOR } else { ALL_CELLS }).await {
                Some(cells) => assert!(cells.len() >= FLOOR && !cells.contains(&0), "{number} got zeros: {cells:?}"),
                None => assert_eq!(self.shape, Shape::Wild, "{number} got EIO"),
            }
            dice::sleep(rest).await;
        }
    }

    async fn hand_over(&self) {
        for _ in 0..if self.shape == Shape::Local { 0 } else { below(4) } {
            dice::sleep(150).await;
            self.here.server.hand_over(&self.here).await;
        }
    }
}

async fn run(shape: Shape, has_writeback: fn() -> bool) {
    let kernels = if shape == Shape::Local { &[Linux::V7_3] } else { KERNELS };
    let machines = start_drawn_machines(2, kernels, PACES, has_writeback).await;
    let is_hidden = one_in(4);
    dice::trace(format_args!("hidden threads: {is_hidden}"));
    let scene =
        Scene { shape, there: machines[0].clone(), here: machines[1].clone(), is_hidden, is_over: false.into() };
    scene.here.state.lock().stalls_readers = shape == Shape::Local;
    let writers = if shape == Shape::Readers { &scene.there } else { &scene.here };
    writers.server.client().earn_directory().await;
    let first = scene.open(writers, 1, O_RDWR).await;
    first.write(Some(0), &[1; FLOOR], false).await;
    first.close().await;
    let readers = join_all((10..13).map(|number| scene.open(&scene.here, number, O_RDONLY))).await;
    // Until the first handle is released.
    tokio::time::sleep(Duration::from_secs(1)).await;
    let log = scene.open(writers, 2, O_APPEND | if shape == Shape::Log { O_WRONLY } else { O_RDWR }).await;
    let reads = join_all((10..).zip(readers).map(|(number, file)| scene.read(number, file)));
    let all = async { tokio::join!(scene.append(log), scene.rotate(), scene.hand_over(), reads) };
    tokio::time::timeout(HANGS_AFTER, all).await.expect("a hang");
}

#[test]
fn a_follower_of_a_local_log_gets_no_zeros() {
    run_seeds(|| Box::pin(run(Shape::Local, writeback::draw)), 100);
}

#[test]
fn a_machine_that_only_reads_a_rotated_log_gets_neither_zeros_nor_errors() {
    run_seeds(|| Box::pin(run(Shape::Readers, writeback::draw)), 100);
}

#[test]
fn a_reader_beside_direct_appends_to_a_rotated_log_gets_neither_zeros_nor_errors() {
    run_seeds(|| Box::pin(run(Shape::Log, writeback::draw)), 100);
    // A hand-over while a held fill blocks an append, and a first fill that meets a notification.
    for seed in [494, 1886] {
        assert_eq!(run_seed(|| Box::pin(run(Shape::Log, || false)), seed, false).0, None, "HOLDFAST_SEED={seed}");
    }
}

#[test]
fn a_reader_beside_unlocked_appends_through_the_pages_gets_no_zeros() {
    run_seeds(|| Box::pin(run(Shape::Wild, writeback::draw)), 50);
}
