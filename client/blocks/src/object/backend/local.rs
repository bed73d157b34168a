//! A directory as an object store (`file`), with one file for each object.
//!
//! A put is durable when it returns: the file's data is synced, then its name, unless `no_sync` is set. `prepare`
//! creates the volume's directory with a marker file. Without the marker, every operation fails: then the disk is not
//! mounted, or the directory was moved. That must not look like lost objects, and must not start a second tree.
//!
//! A put writes the file under its own name. A retry writes a new file beside that one and renames it, because a file
//! whose sync has failed once cannot be trusted. Objects of 1 MiB and more bypass the page cache (`O_DIRECT`) where the
//! filesystem can do that: on two cores, the copy costs more than the disk. A crash may leave torn or uncommitted
//! objects, which no file shows.

use crate::buffer::{ALIGN, AlignedBuf, is_aligned};
use crate::object::interface::{Backend, NotDeleted, Object, Page, PageToken, Put, PutMode};
use crate::object::privacy::{self, MARKER};
use crate::object::{Body, Cause, ObjectError, sizes};
use async_trait::async_trait;
use bytes::Bytes;
use holdfast_daemon::process::task;
use holdfast_proto::crash_points::{Point, crash_point};
use std::fs::{self, File, OpenOptions};
use std::io;
use std::ops::Range;
use std::os::unix::fs::{FileExt, OpenOptionsExt};
use std::path::{Component, Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

/// Objects from this size on bypass the page cache (O_DIRECT), if the filesystem can do it. On two cores the copy costs
/// more than the disk, and the data is already in the client's cache and the kernel's.
const DIRECT_BYTES_MIN: usize = 1 << 20;

#[derive(Clone, Debug)]
pub struct LocalStore {
    root: Arc<PathBuf>,
    sync: bool,
}

impl LocalStore {
    /// `root` is the volume's directory: bucket and prefix.
    pub fn new(root: PathBuf, sync: bool) -> Self {
        LocalStore { root: Arc::new(root), sync }
    }

    async fn blocking<T: Send + 'static>(
        &self,
        work: impl FnOnce(&LocalStore) -> Result<T, ObjectError> + Send + 'static,
    ) -> Result<T, ObjectError> {
        let store = self.clone();
        task::spawn_for_store(move || work(&store))
            .await
            .map_err(|error| ObjectError::unavailable(format!("local store task: {error}")))?
    }

    /// Refuses a key that leaves the root, although our own keys never do.
    fn path(&self, key: &str) -> Result<PathBuf, ObjectError> {
        let relative = Path::new(key);
        if !relative.components().all(|part| matches!(part, Component::Normal(_))) {
            return Err(ObjectError::refused(format!("object name {key:?} is not a plain path")));
        }
        Ok(self.root.join(relative))
    }

    fn check_marker(&self) -> Result<(), ObjectError> {
        let Err(error) = fs::symlink_metadata(self.root.join(MARKER)) else { return Ok(()) };
        let root = self.root.display();
        let text =
            format!("the bucket directory {root} has vanished (its marker {MARKER}: {error}): is its disk mounted?");
        let is_denied = error.kind() == io::ErrorKind::PermissionDenied;
        Err(if is_denied { ObjectError::refused(text) } else { ObjectError::new(Cause::NoDirectory, text) })
    }

    /// The error for a missing object. If the whole bucket is missing, the error says that.
    fn not_found(&self, key: &str) -> ObjectError {
        self.check_marker().err().unwrap_or_else(|| ObjectError::NotFound(key.to_string()))
    }

    /// As `failed`, for an object that is read. If the directory is there, a failure of the disk is about this object.
    fn unreadable(&self, what: &str, path: &Path, error: io::Error) -> ObjectError {
        let is_damage = matches!(error.raw_os_error(), Some(libc::EIO | libc::EUCLEAN | libc::EBADMSG | libc::EISDIR));
        match self.failed(what, path, error) {
            failure if is_damage && failure.cause().is_none() => failure.with_cause(Cause::Corrupt),
            failure => failure,
        }
    }

    /// As `error_of`, unless the error is that of a bare mount point.
    fn failed(&self, what: &str, path: &Path, error: io::Error) -> ObjectError {
        self.check_marker().err().filter(ObjectError::is_outage).unwrap_or_else(|| error_of(what, path, error))
    }

    /// Creates and syncs the directories above an object.
    fn make_parents(&self, parent: &Path) -> Result<(), ObjectError> {
        let mut missing = Vec::new();
        let mut at = parent;
        while at != self.root.as_path() && !at.is_dir() {
            missing.push(at);
            match at.parent() {
                Some(up) => at = up,
                None => break,
            }
        }
        for dir in missing.into_iter().rev() {
            match fs::create_dir(dir) {
                Ok(()) => {}
                Err(error) if error.kind() == io::ErrorKind::AlreadyExists => {}
                Err(error) => return Err(self.failed("make directory", dir, error)),
            }
            // Also if another task has just created it: that task may not have synced it yet.
            self.sync_dir(dir.parent().unwrap_or(dir))?;
        }
        Ok(())
    }

    fn sync_dir(&self, dir: &Path) -> Result<(), ObjectError> {
        if !self.sync {
            return Ok(());
        }
        File::open(dir).and_then(|file| file.sync_all()).map_err(|error| self.failed("sync directory", dir, error))
    }

    fn put_blocking(&self, key: &str, body: &Body, mode: PutMode) -> Result<Put, ObjectError> {
        let path = self.path(key)?;
        let parent = path.parent().unwrap_or(&self.root).to_path_buf();
        let put = || match mode {
            PutMode::Replace => self.put_at(&path, &parent, body).map(|()| Put::Stored),
            PutMode::Create => self.put_new_at(&path, &parent, body),
            PutMode::CreateInPlace => self.create_at(&path, &parent, body),
        };
        match put() {
            Err(error) if error.kind() == io::ErrorKind::NotFound => {
                self.check_marker()?;
                self.make_parents(&parent)?;
                put().map_err(|error| self.failed("write", &path, error))
            }
            other => other.map_err(|error| self.failed("write", &path, error)),
        }
    }

    /// The first put of a key writes the file in place, which costs one journal commit. If the name exists, an earlier
    /// attempt failed or hangs. Then a new file replaces the old one, because a file whose sync has failed cannot be
    /// trusted.
    fn put_at(&self, path: &Path, parent: &Path, body: &Body) -> io::Result<()> {
        match self.create_at(path, parent, body)? {
            Put::Stored => Ok(()),
            Put::Exists => self.replace_at(path, parent, body),
        }
    }

    fn create_at(&self, path: &Path, parent: &Path, body: &Body) -> io::Result<Put> {
        let file = match OpenOptions::new().write(true).create_new(true).open(path) {
            Ok(file) => file,
            Err(error) if error.kind() == io::ErrorKind::AlreadyExists => return Ok(Put::Exists),
            Err(error) => return Err(error),
        };
        crash_point(Point::ObjectCreated);
        // A part of it would keep the last room of a full disk. Not removed: a later attempt may have the name.
        self.fill(&file, path, body).inspect_err(|_| drop(file.set_len(0)))?;
        crash_point(Point::ObjectFilled);
        self.sync_name(parent).map(|()| Put::Stored)
    }

    fn replace_at(&self, path: &Path, parent: &Path, body: &Body) -> io::Result<()> {
        let temporary = temporary_in(parent);
        let file = OpenOptions::new().write(true).create_new(true).open(&temporary)?;
        let result = self.fill(&file, &temporary, body).and_then(|()| fs::rename(&temporary, path));
        if result.is_err() {
            let _ = fs::remove_file(&temporary);
        }
        result?;
        self.sync_name(parent)
    }

    /// The object appears as a whole, and link(2) replaces nothing.
    fn put_new_at(&self, path: &Path, parent: &Path, body: &Body) -> io::Result<Put> {
        let temporary = temporary_in(parent);
        let file = OpenOptions::new().write(true).create_new(true).open(&temporary)?;
        let linked = self.fill(&file, &temporary, body).and_then(|()| fs::hard_link(&temporary, path));
        fs::remove_file(&temporary)?;
        let put = match linked {
            Err(error) if error.kind() == io::ErrorKind::AlreadyExists => Put::Exists,
            linked => linked.map(|()| Put::Stored)?,
        };
        // Also the name that another put has just made must be durable.
        self.sync_name(parent).map(|()| put)
    }

    fn fill(&self, file: &File, path: &Path, Body { bytes, tail }: &Body) -> io::Result<()> {
        let direct_len = write_direct(path, bytes)?;
        file.write_all_at(&bytes[direct_len..], direct_len as u64)?;
        file.write_all_at(tail, bytes.len() as u64)?;
        if self.sync { file.sync_data() } else { Ok(()) }
    }

    fn sync_name(&self, parent: &Path) -> io::Result<()> {
        if self.sync { File::open(parent)?.sync_all() } else { Ok(()) }
    }

    /// Gives the file a second name, which takes no space. An object never changes, so the copies do not affect each
    /// other. If the file exists, its disk is mounted, and directories may be made without a look at the marker.
    fn copy_blocking(&self, from: &str, to: &str) -> Result<(), ObjectError> {
        let (_, size) = self.open_object(from)?;
        let (old, new) = (self.path(from)?, self.path(to)?);
        let parent = new.parent().unwrap_or(&self.root);
        self.make_parents(parent)?;
        match fs::hard_link(&old, &new) {
            Ok(()) => self.sync_dir(parent),
            // Another attempt was successful, and its reply came too late.
            Err(error) if error.kind() == io::ErrorKind::AlreadyExists => self.sync_dir(parent),
            // Not every filesystem has links, or as many.
            Err(_) => {
                let body = self.get_blocking(from, Some(0..size))?;
                self.replace_at(&new, parent, &body.into()).map_err(|error| self.failed("write", &new, error))
            }
        }
    }

    fn open_object(&self, key: &str) -> Result<(File, u64), ObjectError> {
        let path = self.path(key)?;
        let opened = File::open(&path).and_then(|file| file.metadata().map(|meta| (file, meta.len())));
        opened.map_err(|error| match error.kind() {
            io::ErrorKind::NotFound => self.not_found(key),
            _ => self.unreadable("read", &path, error),
        })
    }

    fn get_blocking(&self, key: &str, range: Option<Range<u64>>) -> Result<Bytes, ObjectError> {
        let (file, size) = self.open_object(key)?;
        let range = range.map_or(0..size, |range| range.start..range.end.min(size));
        if range.start > range.end {
            return Err(ObjectError::refused(format!("object {key} has {size} bytes, asked for {range:?}")));
        }
        if range.end - range.start > sizes::bytes_max(key) {
            return Err(ObjectError::refused(format!(
                "object {key} has {size} bytes, more than any object of Holdfast"
            )));
        }
        let len = (range.end - range.start) as usize;
        if range.start == 0 && len >= DIRECT_BYTES_MIN {
            // After any failure, the normal read below tries again and reports the error.
            if let Some(body) = self.path(key).ok().and_then(|path| read_direct(&path, len)) {
                return Ok(body);
            }
        }
        let mut body = vec![0_u8; len];
        file.read_exact_at(&mut body, range.start).map_err(|error| self.unreadable("read", Path::new(key), error))?;
        Ok(body.into())
    }

    fn delete_blocking(&self, key: &str) -> Result<(), ObjectError> {
        let path = self.path(key)?;
        match fs::remove_file(&path) {
            Ok(()) => Ok(()),
            // Only if the bucket is there, the object is really gone. Otherwise it would stay for ever.
            Err(error) if error.kind() == io::ErrorKind::NotFound => self.check_marker(),
            Err(error) => Err(self.failed("delete", &path, error)),
        }
    }

    /// One directory, without the marker and unfinished files. If it does not exist, the bucket must.
    fn list_blocking(&self, dir: &Path) -> Result<Page, ObjectError> {
        self.check_marker()?;
        let mut page = Page::default();
        let entries = match fs::read_dir(dir) {
            Ok(entries) => entries,
            Err(error) if error.kind() == io::ErrorKind::NotFound => return self.check_marker().map(|()| page),
            Err(error) => return Err(self.failed("list", dir, error)),
        };
        for entry in entries {
            let entry = entry.map_err(|error| self.failed("list", dir, error))?;
            if entry.file_name().as_encoded_bytes().starts_with(b".") {
                continue;
            }
            let path = entry.path();
            match entry.metadata() {
                Ok(meta) if meta.is_dir() => page.next.push(path.into()),
                Ok(meta) => {
                    let key = path.strip_prefix(self.root.as_path()).unwrap_or(&path).to_string_lossy().into_owned();
                    page.objects.push(Object { key, size: meta.len(), is_archived: false });
                }
                Err(error) if error.kind() == io::ErrorKind::NotFound => {}
                Err(error) => return Err(self.failed("list", &path, error)),
            }
        }
        Ok(page)
    }

    fn prepare_blocking(&self) -> Result<(), ObjectError> {
        privacy::create(&self.root).map_err(|error| error_of("make directory", &self.root, error))?;
        let marker = self.root.join(MARKER);
        let text = "A Holdfast volume keeps its objects here. Without this file its mounts refuse to write.\n";
        let file = File::create(&marker).map_err(|error| error_of("make", &marker, error))?;
        self.fill(&file, &marker, &Bytes::from(text).into()).map_err(|error| error_of("write", &marker, error))?;
        for dir in self.root.ancestors().take(3).filter(|dir| !dir.as_os_str().is_empty()) {
            self.sync_dir(dir)?;
        }
        Ok(())
    }
}

fn error_of(what: &str, path: &Path, error: io::Error) -> ObjectError {
    let text = format!("{what} {}: {error}", path.display());
    let classified = match error.kind() {
        io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded => ObjectError::new(Cause::Full, text),
        io::ErrorKind::PermissionDenied | io::ErrorKind::ReadOnlyFilesystem | io::ErrorKind::NotADirectory => {
            ObjectError::refused(text)
        }
        _ => ObjectError::unavailable(text),
    };
    classified.with_source(error)
}

fn open_direct(path: &Path, options: &mut OpenOptions) -> io::Result<File> {
    options.custom_flags(libc::O_DIRECT).open(path)
}

/// Writes as much of `body` as direct IO can, and returns the length. 0 if the filesystem or the buffer is not
/// suitable.
fn write_direct(path: &Path, body: &[u8]) -> io::Result<usize> {
    if body.len() < DIRECT_BYTES_MIN || !is_aligned(body) {
        return Ok(0);
    }
    let Ok(file) = open_direct(path, OpenOptions::new().write(true)) else { return Ok(0) };
    let len = body.len() / ALIGN * ALIGN;
    match file.write_all_at(&body[..len], 0) {
        Ok(()) => Ok(len),
        Err(error) if error.kind() == io::ErrorKind::InvalidInput => Ok(0),
        Err(error) => Err(error),
    }
}

/// Reads the first `len` bytes with direct IO. None if that fails.
fn read_direct(path: &Path, len: usize) -> Option<Bytes> {
    let file = open_direct(path, OpenOptions::new().read(true)).ok()?;
    let mut body = AlignedBuf::for_reading(len.next_multiple_of(ALIGN));
    let mut at = 0;
    while at < len {
        // Only the last read of a file may end between two boundaries.
        match file.read_at(&mut body.as_mut_slice()[at..], at as u64).ok()? {
            n if n > 0 && (n % ALIGN == 0 || at + n >= len) => at += n,
            _ => return None,
        }
    }
    Some(body.freeze().slice(..len))
}

fn temporary_in(dir: &Path) -> PathBuf {
    static NEXT: AtomicU64 = AtomicU64::new(0);
    dir.join(format!(".tmp-{}-{}", std::process::id(), NEXT.fetch_add(1, Relaxed)))
}

#[async_trait]
impl Backend for LocalStore {
    async fn put(&self, key: &str, body: Body, mode: PutMode) -> Result<Put, ObjectError> {
        let key = key.to_string();
        self.blocking(move |store| store.put_blocking(&key, &body, mode)).await
    }

    async fn get(&self, key: &str, range: Option<Range<u64>>) -> Result<Bytes, ObjectError> {
        let key = key.to_string();
        self.blocking(move |store| store.get_blocking(&key, range)).await
    }

    async fn copy(&self, from: &str, to: &str) -> Result<(), ObjectError> {
        let (from, to) = (from.to_string(), to.to_string());
        self.blocking(move |store| store.copy_blocking(&from, &to)).await
    }

    async fn head(&self, key: &str) -> Result<u64, ObjectError> {
        let key = key.to_string();
        self.blocking(move |store| store.open_object(&key).map(|(_, size)| size)).await
    }

    async fn delete(&self, keys: &[String]) -> Result<Option<NotDeleted>, ObjectError> {
        let keys = keys.to_vec();
        self.blocking(move |store| keys.iter().try_for_each(|key| store.delete_blocking(key))).await?;
        Ok(None)
    }

    async fn list_page(&self, folder: &str, token: Option<&PageToken>) -> Result<Page, ObjectError> {
        let dir = match token {
            Some(dir) => dir.into(),
            None => self.path(folder.trim_matches('/'))?,
        };
        self.blocking(move |store| store.list_blocking(&dir)).await
    }

    async fn prepare(&self) -> Result<(), ObjectError> {
        self.blocking(LocalStore::prepare_blocking).await
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::object::Store;

    fn store_at(root: PathBuf) -> Store {
        Store::without_retries(Arc::new(LocalStore::new(root, true)))
    }

    async fn prepared(dir: &Path) -> Store {
        let store = store_at(dir.join("bucket/vol-0"));
        store.prepare().await.expect("prepare");
        store
    }

    #[tokio::test]
    async fn a_bucket_that_vanished_is_refused_and_not_made_again() {
        let dir = tempfile::tempdir().expect("tempdir");
        let store = prepared(dir.path()).await;
        store.put("chunks/0/0/1_0_1", Bytes::from_static(b"x")).await.expect("put");
        let bucket = dir.path().join("bucket");
        let away = dir.path().join("away");
        fs::rename(&bucket, &away).expect("rename");

        for error in [
            store.put("chunks/0/0/2_0_1", Bytes::from_static(b"y")).await.expect_err("put"),
            store.get("chunks/0/0/1_0_1").await.expect_err("get"),
            store.delete("chunks/0/0/1_0_1").await.expect_err("delete"),
            store.list("").await.expect_err("list"),
        ] {
            assert!(matches!(&error, ObjectError::Refused(why) if why.to_string().contains("vanished")), "{error}");
        }
        assert!(!bucket.exists());

        fs::rename(&away, &bucket).expect("rename back");
        assert_eq!(store.get("chunks/0/0/1_0_1").await, Ok(Bytes::from_static(b"x")));
        store.put("chunks/0/0/2_0_1", Bytes::from_static(b"y")).await.expect("put again");
    }

    #[tokio::test]
    async fn a_second_put_replaces_what_a_failed_one_left() {
        let dir = tempfile::tempdir().expect("tempdir");
        let store = prepared(dir.path()).await;
        let path = dir.path().join("bucket/vol-0/chunks/0/0");
        fs::create_dir_all(&path).expect("mkdir");
        fs::write(path.join("1_0_3"), b"a").expect("a torn write");
        store.put("chunks/0/0/1_0_3", Bytes::from_static(b"abc")).await.expect("put");
        assert_eq!(store.get("chunks/0/0/1_0_3").await, Ok(Bytes::from_static(b"abc")));
        assert_eq!(store.list("chunks").await, Ok(vec![("chunks/0/0/1_0_3".to_string(), 3)]));
    }

    #[tokio::test]
    async fn large_objects_of_any_length_and_alignment_come_back_as_they_were() {
        let dir = tempfile::tempdir().expect("tempdir");
        let store = prepared(dir.path()).await;
        for (n, len) in [DIRECT_BYTES_MIN - 1, DIRECT_BYTES_MIN, DIRECT_BYTES_MIN + 1, 3 * DIRECT_BYTES_MIN + 5000]
            .into_iter()
            .enumerate()
        {
            let mut body = AlignedBuf::for_reading(len + 1);
            body.as_mut_slice().iter_mut().enumerate().for_each(|(at, byte)| *byte = ((at * 7) >> 3) as u8);
            let body = body.freeze();
            for (kind, body) in [("aligned", body.slice(..len)), ("not aligned", body.slice(1..))] {
                let key = format!("chunks/0/0/{n}_{kind}");
                store.put(&key, body.clone()).await.expect("put");
                assert!(store.get(&key).await.expect("get") == body, "{len} bytes, {kind}");
                let range = store.get_range(&key, 5..len as u64).await.expect("get range");
                assert!(range == body.slice(5..), "{len} bytes, {kind}");
            }
        }
    }

    #[tokio::test]
    async fn a_copy_stays_when_the_original_goes() {
        let dir = tempfile::tempdir().expect("tempdir");
        let old = prepared(dir.path()).await;
        old.put("chunks/0/0/1_0_3", Bytes::from_static(b"abc")).await.expect("put");
        let bucket = store_at(dir.path().join("bucket"));
        for _ in 0..2 {
            bucket.copy("vol-0/chunks/0/0/1_0_3", "vol-1/chunks/0/0/1_0_3").await.expect("copy");
        }
        old.delete("chunks/0/0/1_0_3").await.expect("delete");
        assert_eq!(bucket.get("vol-1/chunks/0/0/1_0_3").await, Ok(Bytes::from_static(b"abc")));
        let gone = bucket.copy("vol-0/chunks/0/0/1_0_3", "vol-2/chunks/0/0/1_0_3").await;
        assert!(matches!(gone, Err(ObjectError::NotFound(_) | ObjectError::Refused(_))), "{gone:?}");
    }

    #[tokio::test]
    async fn a_name_that_leaves_the_root_is_refused() {
        let dir = tempfile::tempdir().expect("tempdir");
        let store = prepared(dir.path()).await;
        assert!(matches!(store.get("../x").await, Err(ObjectError::Refused(_))));
        assert!(matches!(store.get("/etc/passwd").await, Err(ObjectError::Refused(_))));
    }
}
