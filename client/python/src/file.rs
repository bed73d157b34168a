//! An open file, without a position.

use crate::call::{exception, run};
use crate::records::{Stat, stat};
use holdfast_volume::{Errno, Error};
use parking_lot::Mutex;
use pyo3::buffer::PyBuffer;
use pyo3::exceptions::PyBufferError;
use pyo3::prelude::*;
use pyo3::types::PyBytes;
use std::path::PathBuf;
use std::sync::Arc;
use tokio::sync::Semaphore;

/// Bytes of a caller's buffer that are copied at once for a write.
const WRITE_BYTES: usize = 4 << 20;
/// All threads together have copied at most so much that the volume has not taken yet.
const COPIED_BYTES_MAX: usize = 4 * WRITE_BYTES;
/// A smaller write waits for no other.
const PERMIT_BYTES: usize = 64 << 10;

/// Bounds the memory of the writes that wait for room in the buffers of one volume.
#[derive(Clone)]
pub struct Copies(Arc<Semaphore>);

impl Default for Copies {
    fn default() -> Copies {
        Copies(Arc::new(Semaphore::new(COPIED_BYTES_MAX / PERMIT_BYTES)))
    }
}

#[pyclass(frozen, module = "holdfast._core")]
pub struct File {
    /// None: it is closed. Locked only with the GIL.
    file: Mutex<Option<Arc<holdfast_volume::File>>>,
    path: PathBuf,
    copies: Copies,
}

impl File {
    pub fn new(file: holdfast_volume::File, path: PathBuf, copies: Copies) -> File {
        File { file: Mutex::new(Some(file.into())), path, copies }
    }

    fn get(&self) -> PyResult<Arc<holdfast_volume::File>> {
        self.file.lock().clone().ok_or_else(|| exception(&Errno::BadF.into(), Some(&self.path)))
    }

    fn run<T: Send>(&self, py: Python<'_>, call: impl Future<Output = Result<T, Error>> + Send) -> PyResult<T> {
        run(py, Some(&self.path), call)
    }
}

fn contiguous(buffer: &PyBuffer<u8>) -> PyResult<(*mut u8, usize)> {
    match buffer.len_bytes() {
        _ if !buffer.is_c_contiguous() => Err(PyBufferError::new_err("the buffer is not contiguous")),
        0 => Ok((std::ptr::dangling_mut(), 0)),
        len => Ok((buffer.buf_ptr().cast(), len)),
    }
}

#[pymethods]
impl File {
    fn read<'py>(&self, py: Python<'py>, offset: u64, len: usize) -> PyResult<Bound<'py, PyBytes>> {
        let (file, mut count) = (self.get()?, 0);
        let mut known = self.known_len()?;
        if offset >= known && len > 0 {
            // Another client may have appended.
            known = self.run(py, file.metadata())?.len;
        }
        let len = len.min(known.saturating_sub(offset) as usize);
        let fill = |buffer: &mut [u8]| self.run(py, file.read_into(offset, buffer)).map(|filled| count = filled);
        let bytes = PyBytes::new_with(py, len, fill)?;
        Ok(if count == len { bytes } else { PyBytes::new(py, &bytes.as_bytes()[..count]) })
    }

    fn read_into(&self, py: Python<'_>, offset: u64, buffer: PyBuffer<u8>) -> PyResult<usize> {
        if buffer.readonly() {
            return Err(PyBufferError::new_err("the buffer is read-only"));
        }
        let (start, len) = contiguous(&buffer)?;
        // SAFETY: the buffer is writable, and Python neither moves nor frees it while `buffer` lives.
        let room = unsafe { std::slice::from_raw_parts_mut(start, len) };
        self.run(py, self.get()?.read_into(offset, room))
    }

    /// Copies the bytes, because their upload outlives the call. An append goes in one piece as far as it can.
    fn write(&self, py: Python<'_>, offset: u64, buffer: PyBuffer<u8>) -> PyResult<usize> {
        let (file, (start, len)) = (self.get()?, contiguous(&buffer)?);
        // SAFETY: Python neither moves nor frees the buffer while `buffer` lives.
        let data = unsafe { std::slice::from_raw_parts(start, len) };
        self.run(py, async {
            // Fails after a fork, where threads of the parent may have the permits.
            file.known_len()?;
            for (at, part) in (offset..).step_by(WRITE_BYTES).zip(data.chunks(WRITE_BYTES)) {
                let _permit = self.copies.0.acquire_many((part.len() / PERMIT_BYTES) as u32).await;
                file.write_at(at, part.to_vec()).await?;
            }
            Ok(len)
        })
    }

    fn ino(&self) -> PyResult<u64> {
        Ok(self.get()?.ino())
    }

    fn known_len(&self) -> PyResult<u64> {
        self.get()?.known_len().map_err(|error| exception(&error, Some(&self.path)))
    }

    fn stat(&self, py: Python<'_>) -> PyResult<Stat> {
        self.run(py, self.get()?.metadata()).map(stat)
    }

    fn truncate(&self, py: Python<'_>, len: u64) -> PyResult<()> {
        self.run(py, self.get()?.set_len(len))
    }

    fn sync(&self, py: Python<'_>) -> PyResult<()> {
        self.run(py, self.get()?.sync())
    }

    fn lock(&self, py: Python<'_>, shared: bool, waits: bool) -> PyResult<bool> {
        let file = self.get()?;
        match (shared, waits) {
            (false, true) => self.run(py, file.lock()).map(|()| true),
            (true, true) => self.run(py, file.lock_shared()).map(|()| true),
            (false, false) => self.run(py, file.try_lock()),
            (true, false) => self.run(py, file.try_lock_shared()),
        }
    }

    fn unlock(&self, py: Python<'_>) -> PyResult<()> {
        self.run(py, self.get()?.unlock())
    }

    fn publish(&self, py: Python<'_>, path: PathBuf, replaces: bool) -> PyResult<()> {
        let file = self.get()?;
        run(py, Some(&path), async { if replaces { file.publish(&path).await } else { file.publish_new(&path).await } })
    }

    fn take_rights_of(&self, py: Python<'_>, path: PathBuf) -> PyResult<()> {
        run(py, Some(&path), self.get()?.take_rights_of(&path))
    }

    /// If another thread still uses the file, this saves the data, and the end of that call closes it.
    fn close(&self, py: Python<'_>, is_finished: bool) -> PyResult<()> {
        let Some(file) = self.file.lock().take() else { return Ok(()) };
        if !is_finished {
            file.leave_unfinished();
        }
        match Arc::try_unwrap(file) {
            Ok(file) if is_finished => self.run(py, file.close()),
            Ok(file) => self.run(py, file.discard()),
            Err(shared) => self.run(py, shared.sync()),
        }
    }
}
