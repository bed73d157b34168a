//! A place in the change log of a volume.

use crate::call::run;
use crate::records::nanos;
use pyo3::prelude::*;
use std::ffi::OsString;
use std::time::Duration;

/// The fields of `holdfast.Change`.
type Change = (&'static str, OsString, Option<OsString>, bool, Option<&'static str>, u64, u64, i128, String);

#[pyclass(module = "holdfast._core")]
pub struct Watch(holdfast_volume::Watch);

impl Watch {
    pub fn new(watch: holdfast_volume::Watch) -> Watch {
        Watch(watch)
    }
}

#[pymethods]
impl Watch {
    fn cursor(&self) -> String {
        self.0.cursor().to_string()
    }

    /// Empty if the log has no further change after `seconds`.
    fn next(&mut self, py: Python<'_>, seconds: Option<f64>) -> PyResult<Vec<Change>> {
        let patience = seconds.and_then(|seconds| Duration::try_from_secs_f64(seconds.max(0.0)).ok());
        let changes = run(py, None, self.0.changes_within(patience.unwrap_or(Duration::MAX)))?;
        let fields = |of: holdfast_volume::Change| {
            let (from, file_type) = (of.from.map(OsString::from), of.file_type.map(|file_type| file_type.name()));
            (
                of.kind.name(),
                of.path.into(),
                from,
                of.whole,
                file_type,
                of.len,
                of.ino,
                nanos(of.time),
                of.cursor.to_string(),
            )
        };
        Ok(changes.into_iter().map(fields).collect())
    }
}
