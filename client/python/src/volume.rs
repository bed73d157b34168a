//! An open volume, with its calls on paths.

use crate::call::{exception, run};
use crate::file::{Copies, File};
use crate::options;
use crate::records::{Stat, stat, time};
use crate::watch::Watch;
use holdfast_volume::{Error, OpenOptions, Wanted};
use pyo3::prelude::*;
use pyo3::types::{PyBytes, PyDict};
use std::ffi::OsString;
use std::path::PathBuf;

#[pyclass(frozen, module = "holdfast._core")]
pub struct Volume(holdfast_volume::Volume, Copies);

#[pymethods]
impl Volume {
    #[new]
    fn new(py: Python<'_>, meta: Option<&str>, options: &Bound<'_, PyDict>) -> PyResult<Volume> {
        run(py, None, holdfast_volume::Volume::open(options::of(meta, options)?))
            .map(|volume| Volume(volume, Copies::default()))
    }

    fn close(&self, py: Python<'_>) -> PyResult<()> {
        run(py, None, self.0.close())
    }

    fn is_same(&self, other: &Volume) -> bool {
        self.0.is_same(&other.0)
    }

    /// Of a past state, in seconds since 1970.
    fn time(&self) -> Option<u64> {
        Some(self.0.time()?.duration_since(std::time::UNIX_EPOCH).ok()?.as_secs())
    }

    /// `flags` are those of open(2).
    fn open(&self, py: Python<'_>, path: PathBuf, flags: i32) -> PyResult<File> {
        let (has, access) = (|flag| flags & flag != 0, flags & libc::O_ACCMODE);
        let options = OpenOptions::new().read(access != libc::O_WRONLY).write(access != libc::O_RDONLY);
        let options = options.append(has(libc::O_APPEND)).truncate(has(libc::O_TRUNC));
        let options = options.create(has(libc::O_CREAT)).create_new(has(libc::O_EXCL));
        let file = run(py, Some(&path), self.0.open_with(&path, options))?;
        Ok(File::new(file, path, self.1.clone()))
    }

    fn open_unnamed(&self, py: Python<'_>, dir: PathBuf) -> PyResult<File> {
        let file = run(py, Some(&dir), self.0.create_unnamed(&dir))?;
        Ok(File::new(file, dir, self.1.clone()))
    }

    /// An exception takes the place of what cannot be read.
    fn read_many(&self, py: Python<'_>, ranges: Vec<(PathBuf, i64, Option<i64>)>) -> PyResult<Vec<Py<PyAny>>> {
        let wanted: Vec<_> = ranges.iter().map(|(path, start, end)| Wanted::range(path, *start, *end)).collect();
        let read = run(py, None, async { Ok(self.0.read_many(&wanted).await) })?;
        let one = |(read, (path, ..)): (Result<bytes::Bytes, Error>, &(PathBuf, _, _))| match read {
            Ok(bytes) => PyBytes::new(py, &bytes).into_any().unbind(),
            Err(error) => exception(&error, Some(path)).into_value(py).into_any(),
        };
        Ok(read.into_iter().zip(&ranges).map(one).collect())
    }

    fn stat(&self, py: Python<'_>, path: PathBuf, follows: bool) -> PyResult<Stat> {
        let call = async { if follows { self.0.metadata(&path).await } else { self.0.symlink_metadata(&path).await } };
        run(py, Some(&path), call).map(stat)
    }

    fn entries(&self, py: Python<'_>, path: PathBuf) -> PyResult<Vec<(OsString, Option<Stat>)>> {
        let entries = run(py, Some(&path), async { self.0.read_dir(&path).await?.sorted().await })?;
        Ok(entries.into_iter().map(|entry| (entry.name, entry.metadata.map(stat))).collect())
    }

    fn mkdir(&self, py: Python<'_>, path: PathBuf, parents: bool) -> PyResult<()> {
        let call = async { if parents { self.0.create_dir_all(&path).await } else { self.0.create_dir(&path).await } };
        run(py, Some(&path), call)
    }

    fn remove(&self, py: Python<'_>, path: PathBuf) -> PyResult<()> {
        run(py, Some(&path), self.0.remove_file(&path))
    }

    fn rmdir(&self, py: Python<'_>, path: PathBuf, all: bool) -> PyResult<()> {
        let call = async { if all { self.0.remove_dir_all(&path).await } else { self.0.remove_dir(&path).await } };
        run(py, Some(&path), call)
    }

    fn rename(&self, py: Python<'_>, from: PathBuf, to: PathBuf, replaces: bool) -> PyResult<()> {
        let call =
            async { if replaces { self.0.rename(&from, &to).await } else { self.0.rename_new(&from, &to).await } };
        run(py, Some(&from), call)
    }

    fn link(&self, py: Python<'_>, from: PathBuf, to: PathBuf) -> PyResult<()> {
        run(py, Some(&from), self.0.hard_link(&from, &to))
    }

    fn symlink(&self, py: Python<'_>, target: PathBuf, path: PathBuf) -> PyResult<()> {
        run(py, Some(&path), self.0.symlink(&target, &path))
    }

    fn readlink(&self, py: Python<'_>, path: PathBuf) -> PyResult<OsString> {
        run(py, Some(&path), self.0.read_link(&path)).map(OsString::from)
    }

    fn copy(&self, py: Python<'_>, from: PathBuf, to: PathBuf) -> PyResult<u64> {
        run(py, Some(&from), self.0.copy(&from, &to))
    }

    fn clone_tree(&self, py: Python<'_>, from: PathBuf, to: PathBuf, read_only: bool) -> PyResult<u64> {
        let call =
            async { if read_only { self.0.snapshot(&from, &to).await } else { self.0.clone_tree(&from, &to).await } };
        run(py, Some(&from), call)
    }

    fn chmod(&self, py: Python<'_>, path: PathBuf, mode: u32) -> PyResult<()> {
        run(py, Some(&path), self.0.set_mode(&path, mode))
    }

    fn chown(&self, py: Python<'_>, path: PathBuf, uid: Option<u32>, gid: Option<u32>) -> PyResult<()> {
        run(py, Some(&path), self.0.set_owner(&path, uid, gid))
    }

    fn utime(&self, py: Python<'_>, path: PathBuf, nanos: Option<[i64; 2]>) -> PyResult<()> {
        match nanos.map(|nanos| nanos.map(time)) {
            Some([accessed, modified]) => run(py, Some(&path), self.0.set_times(&path, Some(accessed), Some(modified))),
            None => run(py, Some(&path), self.0.touch(&path)),
        }
    }

    fn getxattr(&self, py: Python<'_>, path: PathBuf, name: OsString) -> PyResult<Vec<u8>> {
        let call = async { self.0.xattr(&path, name).await?.ok_or(holdfast_volume::Errno::NoData.into()) };
        run(py, Some(&path), call).map(Vec::from)
    }

    fn listxattr(&self, py: Python<'_>, path: PathBuf) -> PyResult<Vec<OsString>> {
        run(py, Some(&path), self.0.xattr_names(&path))
    }

    /// None removes it.
    fn setxattr(&self, py: Python<'_>, path: PathBuf, name: OsString, value: Option<Vec<u8>>) -> PyResult<()> {
        match value {
            Some(value) => run(py, Some(&path), self.0.set_xattr(&path, name, value)),
            None => run(py, Some(&path), self.0.remove_xattr(&path, name)),
        }
    }

    fn usage(&self, py: Python<'_>, path: PathBuf) -> PyResult<[u64; 4]> {
        let usage = run(py, Some(&path), self.0.usage(&path))?;
        Ok([usage.bytes, usage.free_bytes, usage.inodes, usage.free_inodes])
    }

    fn watch(&self, py: Python<'_>, path: PathBuf, since: &str) -> PyResult<Watch> {
        run(py, Some(&path), async { self.0.watch(&path, since.parse()?).await }).map(Watch::new)
    }
}
