//! The compiled part of the Python package: blocking calls of `holdfast-volume`. `holdfast/_core.pyi` has their types,
//! and the Python files beside it have everything that users see.

// Only the interpreter has the symbols that it needs.
#![cfg(not(test))]

mod call;
mod exit;
mod file;
mod log;
mod options;
mod records;
mod volume;
mod watch;

use pyo3::prelude::*;

/// Lets a test see that a panic is an exception.
#[pyfunction]
fn panic(py: Python<'_>) -> PyResult<()> {
    call::run(py, None, async { panic!("on request") })
}

#[pymodule(name = "_core")]
fn core(module: &Bound<'_, PyModule>) -> PyResult<()> {
    module.add("VERSION", env!("CARGO_PKG_VERSION"))?;
    module.add("ScanAgain", module.py().get_type::<call::ScanAgain>())?;
    module.add_function(wrap_pyfunction!(panic, module)?)?;
    module.add_function(wrap_pyfunction!(call::stop_other_threads, module)?)?;
    module.add_function(wrap_pyfunction!(exit::fail_at_exit, module)?)?;
    module.add_function(wrap_pyfunction!(log::log_to, module)?)?;
    module.add_class::<volume::Volume>()?;
    module.add_class::<file::File>()?;
    module.add_class::<watch::Watch>()
}
