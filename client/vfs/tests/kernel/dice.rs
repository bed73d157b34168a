//! The choices and delays of a run. A run has one thread and a paused clock, so its seed decides everything.

use crate::os;
use std::cell::{Cell, RefCell};
use std::time::Duration;
use tokio::time::Instant;

thread_local! {
    static STATE: Cell<u64> = const { Cell::new(0) };
    static BEGAN: Cell<Option<Instant>> = const { Cell::new(None) };
    /// Whether the clock of `std` follows each timer. Otherwise only `sleep` moves it.
    static IS_CLOCK_EXACT: Cell<bool> = const { Cell::new(false) };
    /// None: the run keeps no trace.
    pub static TRACE: RefCell<Option<Vec<String>>> = const { RefCell::new(None) };
}

pub fn begin(seed: u64) {
    STATE.set(os::hash_of(&seed.to_le_bytes()));
    BEGAN.set(Some(Instant::now()));
}

pub fn below(bound: usize) -> usize {
    STATE.set(os::mix(STATE.get()));
    (STATE.get() % bound.max(1) as u64) as usize
}

pub fn one_in(count: usize) -> bool {
    below(count) == 0
}

pub fn pick<T: Copy>(choices: &[T]) -> T {
    choices[below(choices.len())]
}

fn elapsed() -> Duration {
    BEGAN.get().map_or(Duration::ZERO, |began| began.elapsed())
}

pub async fn sleep(millis_max: usize) {
    tokio::time::sleep(Duration::from_millis(below(millis_max + 1) as u64)).await;
    os::set_clock(elapsed().as_nanos() as u64);
}

/// For runs with code whose safety depends on the clock of `std`, as that of an owner does.
pub fn keep_clock_exact() {
    IS_CLOCK_EXACT.set(true);
    on_wake_up();
}

/// The runtime calls it whenever its clock may have jumped.
pub fn on_wake_up() {
    if IS_CLOCK_EXACT.get() {
        os::set_clock(elapsed().as_nanos() as u64);
    }
}

/// A thread may lose its core here.
pub async fn pause() {
    match below(16) {
        0 => sleep(12).await,
        1..4 => sleep(1).await,
        4..7 => tokio::task::yield_now().await,
        _ => {}
    }
}

pub fn trace(line: std::fmt::Arguments<'_>) {
    TRACE
        .with_borrow_mut(|trace| trace.as_mut().map(|lines| lines.push(format!("{:5} {line}", elapsed().as_millis()))));
}
