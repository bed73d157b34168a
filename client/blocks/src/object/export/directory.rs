//! A local directory as a target. A file gets its name when it is whole and synced. The mark is an extended attribute,
//! which outlasts a write, so it is sealed with the file's size and time.

use super::mark::Seal;
use super::modes::{self, Folder};
use super::{Content, Found, Inspected, Keys, Mark, PART_BYTES, Target, folders, inspected, keys, too_long};
use crate::object::permissions::Permissions;
use crate::object::source::Listing;
use crate::object::{ObjectError, aside};
use async_trait::async_trait;
use holdfast_common::random;
use holdfast_daemon::text::printable::AsPrintable;
use nix::errno::Errno;
use nix::unistd::{Whence, lseek};
use std::ffi::{CStr, CString};
use std::fs::{self, DirBuilder, File, Metadata};
use std::io::{self, ErrorKind};
use std::ops::Range;
use std::os::fd::AsRawFd;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::{DirBuilderExt, FileExt, MetadataExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};

const MARK: &CStr = c"user.holdfast.export";
/// PATH_MAX, without room for the name of a draft.
const PATH_BYTES_MAX: usize = 4000;
/// A run of so many zeros becomes a hole.
static ZEROS: [u8; 1 << 20] = [0; 1 << 20];

#[derive(Clone)]
pub struct Directory(Arc<Shared>);

struct Shared {
    top: PathBuf,
    syncs: bool,
    seal: Seal,
    keeps_marks: AtomicBool,
}

/// A file that is being written. It has no name if the filesystem can do that, so that `kill -9` leaves nothing.
struct Draft {
    file: File,
    /// Keeps the paths valid.
    folder: Folder,
    /// Beside the final name.
    name: PathBuf,
    has_name: bool,
}

impl Draft {
    fn new(folder: Folder) -> io::Result<Draft> {
        let name = folder.path(&format!(".holdfast-draft-{:016x}", random::number()));
        let private = || File::options().write(true).mode(0o600).clone();
        match private().custom_flags(libc::O_TMPFILE).open(folder.path(".")) {
            Ok(file) => Ok(Draft { file, folder, name, has_name: false }),
            Err(_) => Ok(Draft { file: private().create_new(true).open(&name)?, folder, name, has_name: true }),
        }
    }

    fn write(&self, offset: u64, bytes: &[u8]) -> io::Result<()> {
        let runs = (offset..).step_by(ZEROS.len()).zip(bytes.chunks(ZEROS.len()));
        runs.filter(|(_, run)| **run != ZEROS).try_for_each(|(offset, run)| self.file.write_all_at(run, offset))
    }

    fn publish(mut self, name: &str) -> io::Result<()> {
        let path = &self.folder.path(name);
        if !self.has_name {
            let (own, follow) =
                (format!("/proc/self/fd/{}", self.file.as_raw_fd()), nix::fcntl::AtFlags::AT_SYMLINK_FOLLOW);
            let link = |to| nix::unistd::linkat(nix::fcntl::AT_FDCWD, own.as_str(), nix::fcntl::AT_FDCWD, to, follow);
            match link(path) {
                // Only a rename replaces.
                Err(nix::errno::Errno::EEXIST) => link(&self.name)?,
                linked => return Ok(linked?),
            }
            self.has_name = true;
        }
        fs::rename(&self.name, path)?;
        self.has_name = false;
        Ok(())
    }
}

impl Drop for Draft {
    fn drop(&mut self) {
        if self.has_name {
            let _ = fs::remove_file(&self.name);
        }
    }
}

fn failed(path: &Path, error: &io::Error) -> ObjectError {
    ObjectError::refused(format!("{}: {error}", path.printable()))
}

/// None: there is no such file.
fn unless_missing<T>(answer: io::Result<T>) -> io::Result<Option<T>> {
    match answer {
        Err(error) if matches!(error.kind(), ErrorKind::NotFound | ErrorKind::NotADirectory) => Ok(None),
        answer => answer.map(Some),
    }
}

fn state(meta: &Metadata) -> String {
    if meta.is_dir() { String::new() } else { format!("{} {} {}", meta.len(), meta.mtime(), meta.mtime_nsec()) }
}

impl Shared {
    fn find(&self, key: &str, path: &Path) -> io::Result<Inspected> {
        let Some(meta) = unless_missing(fs::symlink_metadata(path))? else { return Ok(None) };
        let (name, mut text) = (CString::new(path.as_os_str().as_bytes())?, [0_u8; 256]);
        // SAFETY: both names end with a zero, and the buffer has the length that is given.
        let len = unsafe { libc::lgetxattr(name.as_ptr(), MARK.as_ptr(), text.as_mut_ptr().cast(), text.len()) };
        let text = String::from_utf8_lossy(&text[..usize::try_from(len).unwrap_or_default()]);
        Ok(Some(inspected(&self.seal, key, meta.len(), &state(&meta), &text)))
    }

    fn set_mark(&self, key: &str, file: &File, mark: Mark) -> io::Result<()> {
        let text = self.seal.text(key, &state(&file.metadata()?), mark);
        // SAFETY: the file is open, the name ends with a zero, and the value has the length that is given.
        if unsafe { libc::fsetxattr(file.as_raw_fd(), MARK.as_ptr(), text.as_ptr().cast(), text.len(), 0) } == 0 {
            return Ok(());
        }
        let error = io::Error::last_os_error();
        if error.raw_os_error() != Some(libc::EOPNOTSUPP) {
            return Err(error);
        }
        self.keeps_marks.store(false, Relaxed);
        Ok(())
    }

    /// Makes the folders of a key that are missing, and returns the last one. Only its owner enters a new top, because
    /// the tree may be from below a private directory.
    fn make_folders(&self, key: &str, way: &[Permissions]) -> io::Result<Folder> {
        DirBuilder::new().recursive(true).mode(0o700).create(&self.top)?;
        let mut above = Folder::open(&self.top, "")?;
        for (depth, (folder, name)) in folders(key).skip(1).zip(key.split('/')).enumerate() {
            match DirBuilder::new().mode(0o700).create(above.path(name)) {
                Ok(()) => {
                    let made = above.entry(name)?;
                    self.set_mark(folder, &made, Mark::default())?;
                    way.get(depth).map_or(Ok(()), |wanted| modes::set(&made, *wanted))?;
                }
                Err(error) if error.kind() == ErrorKind::AlreadyExists => {}
                Err(error) => return Err(error),
            }
            above = above.enter(name)?;
        }
        Ok(above)
    }

    fn draft(&self, key: &str, way: &[Permissions]) -> io::Result<Draft> {
        let existing = Folder::above(&self.top, key).map(|(folder, _)| folder);
        Draft::new(existing.or_else(|_| self.make_folders(key, way))?)
    }

    fn entry(&self, key: &str) -> io::Result<File> {
        let (folder, name) = Folder::above(&self.top, key)?;
        folder.entry(name)
    }

    fn set_permissions(&self, key: &str, path: &Path, wanted: Permissions) -> io::Result<()> {
        let is_folder = key.ends_with('/');
        let Some(meta) = unless_missing(fs::symlink_metadata(path.components().as_path()))? else { return Ok(()) };
        // Something else may have the name, until a file or a deletion replaces it.
        if modes::of(&meta) == wanted || !(if is_folder { meta.is_dir() } else { meta.is_file() }) {
            return Ok(());
        }
        let is_foreign = is_folder && self.find(key, path)?.is_none_or(|(found, _)| found.mark.is_none());
        let file = self.entry(key)?;
        if is_foreign { modes::narrow(&file, wanted) } else { modes::set(&file, wanted) }
    }
}

impl Directory {
    pub fn new(top: PathBuf, syncs: bool, seal: Seal) -> Directory {
        Directory(Arc::new(Shared { top, syncs, seal, keeps_marks: AtomicBool::new(true) }))
    }

    /// Does blocking work on the file of a key.
    async fn with<T: Send + 'static>(
        &self,
        key: &str,
        work: impl FnOnce(&Shared, &str, &Path) -> io::Result<T> + Send + 'static,
    ) -> Result<T, ObjectError> {
        let (shared, key, path) = (self.0.clone(), key.to_owned(), self.0.top.join(key));
        aside(move || work(&shared, &key, &path).map_err(|error| failed(&path, &error))).await?
    }
}

/// The next part from an offset on that may have data, or that reaches `hole_end_max`. The last part is never skipped:
/// its read tells whether the file has changed.
async fn next_part(content: &dyn Content, from: u64, hole_end_max: u64) -> Option<Range<u64>> {
    let last = content.size().checked_sub(1).filter(|last| from <= *last)?;
    let data = content.hole_end(from).await.min(hole_end_max).clamp(from, last);
    let start = data - data % PART_BYTES;
    Some(start..content.size().min(start + PART_BYTES))
}

/// As `Content::hole_end`.
fn hole_end(file: &File, offset: u64) -> u64 {
    match lseek(file, offset as i64, Whence::SeekData) {
        Err(Errno::ENXIO) => u64::MAX,
        found => found.map_or(offset, |data| data as u64),
    }
}

#[async_trait]
impl Target for Directory {
    fn objection(&self, key: &str, _size: u64) -> Option<String> {
        too_long(key, PATH_BYTES_MAX.saturating_sub(self.0.top.as_os_str().len()))
    }

    /// A symbolic link is listed like an object, and never followed.
    fn list<'a>(&'a self, folder: &str) -> Keys<'a> {
        keys(Listing::of_directory(&self.0.top, folder))
    }

    async fn find(&self, key: &str) -> Result<Option<Found>, ObjectError> {
        Ok(self.inspect(key).await?.map(|(found, _)| found))
    }

    async fn inspect(&self, key: &str) -> Result<Inspected, ObjectError> {
        self.with(key, Shared::find).await
    }

    async fn put(&self, key: &str, content: Arc<dyn Content>, mark: Mark) -> Result<(), ObjectError> {
        let size = content.size();
        let way = content.way().to_vec();
        let own = way.last().copied();
        let mut draft = self.with(key, move |shared, key, _| shared.draft(key, &way)).await?;
        let mut from = 0;
        while let Some(range) = next_part(&*content, from, u64::MAX).await {
            from = range.end;
            let (offset, bytes) = (range.start, content.read(range).await?);
            draft = self.with(key, move |_, _, _| draft.write(offset, &bytes).map(|()| draft)).await?;
        }
        let finish = move |shared: &Shared, key: &str, _: &Path| {
            draft.file.set_len(size)?;
            shared.set_mark(key, &draft.file, mark)?;
            own.map_or(Ok(()), |wanted| modes::set(&draft.file, wanted))?;
            if shared.syncs {
                draft.file.sync_all()?;
            }
            draft.publish(key.rsplit('/').next().unwrap_or(key))
        };
        self.with(key, finish).await
    }

    async fn put_folder(&self, key: &str, way: &[Permissions]) -> Result<(), ObjectError> {
        let way = way.to_vec();
        self.with(key, move |shared, key, _| shared.make_folders(key, &way).map(drop)).await
    }

    async fn set_permissions(&self, key: &str, wanted: Permissions) -> Result<(), ObjectError> {
        self.with(key, move |shared, key, path| shared.set_permissions(key, path, wanted)).await
    }

    async fn top(&self) -> Result<Option<Permissions>, ObjectError> {
        let found = self.with("", |_, _, top| unless_missing(fs::metadata(top))).await?;
        Ok(Some(found.as_ref().map_or(Permissions { uid: 0, gid: 0, mode: 0o700 }, modes::of)))
    }

    async fn delete(&self, key: &str) -> Result<bool, ObjectError> {
        let remove = |shared: &Shared, key: &str| {
            let (folder, name) = Folder::above(&shared.top, key)?;
            if key.ends_with('/') { fs::remove_dir(folder.path(name)) } else { fs::remove_file(folder.path(name)) }
        };
        let delete = move |shared: &Shared, key: &str, _: &Path| match remove(shared, key) {
            Err(error) if error.kind() == ErrorKind::DirectoryNotEmpty => Ok(false),
            removed => unless_missing(removed).map(|_| true),
        };
        self.with(key, delete).await
    }

    async fn has(&self, key: &str, content: &dyn Content) -> Result<bool, ObjectError> {
        if !self.with(key, |_, _, path| fs::symlink_metadata(path)).await?.is_file() {
            return Ok(false);
        }
        let (mut from, mut own_hole_end) = (0, 0);
        while let Some(range) = next_part(content, from, own_hole_end).await {
            from = range.end;
            let (offset, wanted) = (range.start, content.read(range).await?);
            let compare = move |_: &Shared, _: &str, path: &Path| {
                let mut found = vec![0; wanted.len()];
                let is_same = |file: &File| file.read_exact_at(&mut found, offset).is_ok() && found == wanted;
                Ok(File::open(path).ok().filter(is_same).map(|file| hole_end(&file, from)))
            };
            let Some(end) = self.with(key, compare).await? else { return Ok(false) };
            own_hole_end = end;
        }
        Ok(true)
    }

    async fn remark(&self, key: &str, mark: Mark) -> Result<(), ObjectError> {
        self.with(key, move |shared, key, _| shared.set_mark(key, &shared.entry(key)?, mark)).await
    }

    fn keeps_marks(&self) -> bool {
        self.0.keeps_marks.load(Relaxed)
    }

    /// The files are synced already, and this saves their names. It also makes the top of an empty tree.
    async fn sync(&self) -> Result<(), ObjectError> {
        let sync = |shared: &Shared, key: &str, top: &Path| {
            shared.make_folders(key, &[])?;
            if shared.syncs { Ok(nix::unistd::syncfs(File::open(top)?)?) } else { Ok(()) }
        };
        self.with("", sync).await
    }
}
