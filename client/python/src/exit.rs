//! The end of the interpreter. Python ends a daemon thread that asks for the GIL afterwards with pthread_exit(3), whose
//! unwinding crashes in the frames of a library that has its own unwinder. So such a thread never asks.

use pyo3::prelude::*;
use std::sync::OnceLock;
use std::sync::atomic::{AtomicUsize, Ordering::SeqCst};
use std::thread::{self, ThreadId};
use std::time::Duration;

/// Python's own exit code for buffered output that it cannot write at its end.
const UNSAVED: i32 = 120;

/// Threads pass it on their way back to the interpreter.
#[derive(Default)]
pub struct Gate {
    /// The thread that ends the interpreter. No other one passes.
    closed_by: OnceLock<ThreadId>,
    /// Threads that have passed, and wait for the GIL.
    passing: AtomicUsize,
}

/// Drop it with the GIL.
pub struct Pass<'a>(&'a Gate);

impl Drop for Pass<'_> {
    fn drop(&mut self) {
        self.0.passing.fetch_sub(1, SeqCst);
    }
}

impl Gate {
    pub fn pass(&self) -> Option<Pass<'_>> {
        self.passing.fetch_add(1, SeqCst);
        let pass = Pass(self);
        self.closed_by.get().is_none_or(|closer| *closer == thread::current().id()).then_some(pass)
    }

    pub fn close(&self, py: Python<'_>) {
        self.closed_by.get_or_init(|| thread::current().id());
        std::sync::atomic::fence(SeqCst);
        while self.passing.load(SeqCst) > 0 {
            py.detach(|| thread::sleep(Duration::from_millis(1)));
        }
    }
}

/// Makes the exit code say that data was lost, after the interpreter has ended as usual.
#[pyfunction]
pub fn fail_at_exit(_py: Python<'_>) {
    extern "C" fn fail() {
        std::process::exit(UNSAVED);
    }
    // SAFETY: this thread has the GIL, and `fail` uses nothing of Python.
    unsafe { pyo3::ffi::Py_AtExit(Some(fail)) };
}
