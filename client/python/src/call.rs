//! Runs a call of the library for Python: without the GIL, awake for signals, and with exceptions for its errors. No
//! thread of the runtime ever takes the GIL, so a busy interpreter cannot make the cluster wait.

use crate::exit::Gate;
use holdfast_volume::Error;
use parking_lot::Mutex;
use pyo3::exceptions::{PyOSError, PyRuntimeError, PyValueError};
use pyo3::prelude::*;
use std::ffi::OsString;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::Path;
use std::time::Duration;
use tokio::runtime::{Builder, Runtime};

pyo3::create_exception!(holdfast, ScanAgain, PyOSError, "The change log does not have all changes behind a cursor.");

/// Ctrl-C takes at most so long.
const SIGNALS_EVERY: Duration = Duration::from_millis(50);
/// Many workers of one program each have a runtime.
const THREADS_MAX: usize = 8;

/// What a fork does not inherit.
struct Process {
    pid: u32,
    runtime: Runtime,
    gate: Gate,
}

/// It is locked only with the GIL, which a fork holds too.
static PROCESS: Mutex<Option<&'static Process>> = Mutex::new(None);

fn process(_: Python<'_>) -> PyResult<&'static Process> {
    let (mut known, pid) = (PROCESS.lock(), std::process::id());
    if let Some(process) = known.filter(|process| process.pid == pid) {
        return Ok(process);
    }
    let count = std::thread::available_parallelism().map_or(1, usize::from).min(THREADS_MAX);
    let runtime = Builder::new_multi_thread().worker_threads(count).thread_name("holdfast").enable_all().build()?;
    Ok(*known.insert(Box::leak(Box::new(Process { pid, runtime, gate: Gate::default() }))))
}

/// No call of another thread returns from now on.
#[pyfunction]
pub fn stop_other_threads(py: Python<'_>) -> PyResult<()> {
    process(py).map(|process| process.gate.close(py))
}

/// `path` goes into an `OSError`. A change that a signal interrupts may still happen.
pub fn run<T: Send>(
    py: Python<'_>,
    path: Option<&Path>,
    call: impl Future<Output = Result<T, Error>> + Send,
) -> PyResult<T> {
    let (Process { runtime, gate, .. }, mut call) = (process(py)?, Box::pin(call));
    // What the call drops may need its runtime.
    let give_up = |call| {
        let _entered = runtime.enter();
        drop(call);
    };
    loop {
        let (stepped, rest, pass) = py.detach(move || {
            let step = || runtime.block_on(async { tokio::time::timeout(SIGNALS_EVERY, call.as_mut()).await });
            let stepped = catch_unwind(AssertUnwindSafe(step));
            let Some(pass) = gate.pass() else {
                // The close of the volume may need a lock that the call holds.
                give_up(call);
                loop {
                    std::thread::park();
                }
            };
            (stepped, call, pass)
        });
        drop(pass);
        call = rest;
        match stepped {
            Ok(Ok(done)) => return done.map_err(|error| exception(&error, path)),
            Ok(Err(_)) => {
                if let Err(signal) = py.check_signals() {
                    give_up(call);
                    return Err(signal);
                }
            }
            Err(panic) => {
                let text = panic.downcast_ref::<String>().map(String::as_str).or(panic.downcast_ref::<&str>().copied());
                return Err(PyRuntimeError::new_err(format!("a bug in Holdfast: {}", text.unwrap_or("a panic"))));
            }
        }
    }
}

/// Python chooses the subclass of `OSError` by the number.
pub fn exception(error: &Error, path: Option<&Path>) -> PyErr {
    let (mut text, path) = (error.to_string(), path.map(OsString::from));
    let number = match error {
        Error::InvalidUrl(_) | Error::InvalidOptions(_) | Error::Closed => return PyValueError::new_err(text),
        Error::ScanAgain => return ScanAgain::new_err((libc::ESTALE, text)),
        Error::Refused(errno) => {
            let said = std::io::Error::from_raw_os_error(errno.number() as i32).to_string();
            text = said.split(" (os error").next().unwrap_or_default().to_owned();
            errno.number() as i32
        }
        Error::Subdir { errno, .. } => errno.number() as i32,
        Error::NoSuchVolume(_) | Error::GrantIsGone(_) => libc::ENOENT,
        Error::NotGranted(_) | Error::Key(_) => libc::EACCES,
        Error::Unavailable(_) => libc::ETIMEDOUT,
        Error::NoChangeLog => libc::EOPNOTSUPP,
        Error::Inherited => libc::EBADF,
        _ => libc::EIO,
    };
    PyOSError::new_err((number, text, path))
}
