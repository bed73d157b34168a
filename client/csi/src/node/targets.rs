//! Targets: the places at which the kubelet wants volumes. Each is a bind mount of a directory. A file for each says
//! what belongs there, so that it can be put there again when its mount had to be made anew.

use crate::mounts::{self, Mounts, device_at};
use holdfast_fuse::table;
use nix::errno::Errno;
use nix::fcntl::{OFlag, OpenHow, ResolveFlag, open, openat2};
use nix::mount::{MntFlags, umount2};
use nix::sys::stat::Mode;
use serde::{Deserialize, Serialize};
use std::ffi::CString;
use std::fs;
use std::io;
use std::os::fd::{AsRawFd, FromRawFd, OwnedFd};
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::{MetadataExt, PermissionsExt};
use std::path::{Path, PathBuf};

/// A directory of a mount at a place.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Target {
    pub path: PathBuf,
    /// Key of the mount.
    pub mount: String,
    /// Path in the mounted volume. Empty: all of it.
    pub directory: String,
    pub read_only: bool,
    /// Digest of the Secret that the kubelet has last sent for it.
    #[serde(default)]
    pub certificate: String,
}

/// The files, below a directory.
#[derive(Clone, Debug)]
pub struct Targets(pub PathBuf);

impl Targets {
    fn file(&self, path: &Path) -> PathBuf {
        self.0.join(format!("{}.json", mounts::digest(&path.to_string_lossy())))
    }

    /// What is at a place. None: nothing is mounted there.
    ///
    /// # Errors
    /// /proc cannot be read.
    pub fn get(&self, path: &Path) -> io::Result<Option<Target>> {
        let read = || serde_json::from_slice(&fs::read(self.file(path)).ok()?).ok();
        Ok(if is_mounted(path)? { read() } else { None })
    }

    /// # Errors
    /// The directory cannot be read.
    pub fn all(&self) -> io::Result<Vec<Target>> {
        let mut found = Vec::new();
        for entry in fs::read_dir(&self.0)? {
            // A file that is being written, or was cut off, counts for nothing.
            found.extend(fs::read(entry?.path()).ok().and_then(|text| serde_json::from_slice(&text).ok()));
        }
        Ok(found)
    }

    /// Puts a directory at its place.
    ///
    /// # Errors
    /// ENOENT: the volume has no such directory. Or the kernel refuses.
    pub fn add(&self, target: &Target, mounts: &Mounts) -> io::Result<()> {
        let source = open_source(mounts, target)?;
        if !is_mounted(&target.path)? {
            fs::create_dir_all(&target.path)?;
        }
        self.note(target)?;
        bind(&source, target)
    }

    pub fn note(&self, target: &Target) -> io::Result<()> {
        mounts::write(&self.file(&target.path), &serde_json::to_string(target)?)
    }

    /// Takes away whatever is at a place, and the place itself.
    ///
    /// # Errors
    /// The kernel refuses.
    pub fn remove(&self, path: &Path) -> io::Result<()> {
        while is_mounted(path)? {
            umount2(path, MntFlags::MNT_DETACH | MntFlags::UMOUNT_NOFOLLOW)?;
        }
        match fs::remove_dir(path) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
            _ => {}
        }
        mounts::remove(&self.file(path))
    }

    /// Puts directories at their places again whose mounts were made anew. Forgets places that were unmounted by
    /// others, as at a reboot. Returns what is left.
    ///
    /// # Errors
    /// The directory or /proc cannot be read.
    pub(crate) fn look_after(&self, mounts: &Mounts) -> io::Result<Vec<Target>> {
        let table = table::read().map_err(io::Error::other)?;
        let device = |path: &Path| device_at(&table, path);
        let mut left = Vec::new();
        for target in self.all()? {
            let Some(found) = device(&target.path) else {
                mounts::remove(&self.file(&target.path))?;
                continue;
            };
            let entry = mounts.entry(&target.mount);
            if device(&entry.mount_point()).is_some_and(|wanted| wanted != found) {
                tracing::info!(path = %target.path.display(), "the volume's mount is new: putting it there again");
                if let Err(error) = open_source(mounts, &target).and_then(|source| bind(&source, &target)) {
                    tracing::error!(path = %target.path.display(), %error, "cannot put the volume there again");
                }
            }
            left.push(target);
        }
        Ok(left)
    }
}

/// Lets a group write to a directory that belongs to the group of root: the `fsGroup` of the first pod that has one.
/// New files get the same group. Files that are there keep theirs, because other pods may use them.
///
/// # Errors
/// ENOENT: the volume has no such directory.
pub(crate) fn give_to(group: u32, target: &Target, mounts: &Mounts) -> io::Result<()> {
    // The root of a volume belongs to all who mount it.
    if target.read_only || target.directory.is_empty() {
        return Ok(());
    }
    let source = open_source(mounts, target)?;
    // This thread has descriptors of its own (`on_mounts`).
    let path = format!("/proc/thread-self/fd/{}", source.as_raw_fd());
    let give = || {
        let found = fs::metadata(&path)?;
        if found.gid() != 0 || group == 0 {
            return Ok(());
        }
        std::os::unix::fs::chown(&path, None, Some(group))?;
        fs::set_permissions(&path, fs::Permissions::from_mode(found.mode() & 0o7777 | 0o2070))
    };
    // The volume's certificate may allow reading only, and such a pod needs no group.
    if let Err::<(), io::Error>(error) = give() {
        tracing::warn!(path = %target.path.display(), group, %error, "cannot give the volume to the pod's fsGroup");
    }
    Ok(())
}

fn is_mounted(path: &Path) -> io::Result<bool> {
    Ok(device_at(&table::read().map_err(io::Error::other)?, path).is_some())
}

/// The directory that belongs at a place. Its path is one in the volume, so it leads nowhere else: pods can put links
/// to files of this machine there.
fn open_source(mounts: &Mounts, target: &Target) -> io::Result<OwnedFd> {
    let flags = OFlag::O_PATH | OFlag::O_DIRECTORY | OFlag::O_CLOEXEC;
    let root = open(&mounts.entry(&target.mount).mount_point(), flags, Mode::empty())?;
    let within = ResolveFlag::RESOLVE_BENEATH | ResolveFlag::RESOLVE_NO_SYMLINKS;
    let directory = if target.directory.is_empty() { "." } else { &target.directory };
    let opened = openat2(&root, directory, OpenHow::new().flags(flags).resolve(within));
    opened.map_err(|error| match error {
        Errno::ENOTDIR | Errno::ELOOP => io::ErrorKind::NotFound.into(),
        error => error.into(),
    })
}

/// Binds a directory on top of whatever is at its place. So containers that have the place in their own mount namespace
/// see the new mount too, if they ask for mountPropagation HostToContainer.
///
/// The new mount is no peer of the one that it shows. Otherwise the next one on top of it would also appear there, and
/// at all other places of the same directory. That must be done before it gets its place, because containers follow
/// the mount as it was then. mount(2) cannot do that, but these calls can (Linux 5.12).
fn bind(source: &OwnedFd, target: &Target) -> io::Result<()> {
    let place = CString::new(target.path.as_os_str().as_bytes())?;
    let done = |result: libc::c_long| if result < 0 { Err(io::Error::last_os_error()) } else { Ok(result) };
    // SAFETY: the string ends with a zero, and the kernel returns a new descriptor.
    let tree = unsafe {
        let flags = libc::OPEN_TREE_CLONE | libc::OPEN_TREE_CLOEXEC | libc::AT_EMPTY_PATH as u32;
        OwnedFd::from_raw_fd(done(libc::syscall(libc::SYS_open_tree, source.as_raw_fd(), c"".as_ptr(), flags))? as i32)
    };
    let attr_set = if target.read_only { libc::MOUNT_ATTR_RDONLY } else { 0 };
    for propagation in [libc::MS_PRIVATE, libc::MS_SHARED] {
        let change = libc::mount_attr { attr_set, attr_clr: 0, propagation, userns_fd: 0 };
        let (fd, size) = (tree.as_raw_fd(), size_of_val(&change));
        // SAFETY: `change` has the size that is given.
        let changed = unsafe {
            libc::syscall(libc::SYS_mount_setattr, fd, c"".as_ptr(), libc::AT_EMPTY_PATH, &raw const change, size)
        };
        done(changed)?;
    }
    let (fd, flags) = (tree.as_raw_fd(), libc::MOVE_MOUNT_F_EMPTY_PATH);
    // SAFETY: both strings end with a zero.
    let moved = unsafe { libc::syscall(libc::SYS_move_mount, fd, c"".as_ptr(), libc::AT_FDCWD, place.as_ptr(), flags) };
    done(moved).map(drop)
}
