//! The part of the volume that a caller's mount namespace shows. Containers and systemd hide files by mounting
//! something over them, and the cluster knows nothing of that.
//!
//! Invariant: a directory counts as shown only if the caller's mount table has a mount of it, or of a directory above
//! it. So a caller gains nothing by a chroot(2) or an unmount that shortens its table.
//!
//! An ioctl does not say through which bind mount it has come. So a path that is covered in one of them counts as
//! covered in all.

use super::rights::Rights;
use crate::process;
use crate::process::mounts::{self, MountLine};
use crate::{Caller, Device, attr_of, path};
use bytes::Bytes;
use holdfast_common::Ino;
use holdfast_common::error::ClientError;
use holdfast_meta::{Meta, own_creds};
use holdfast_proto::limits::MOVE_DEPTH_MAX;
use holdfast_proto::{FsErrno, ROOT_INO, pb};
use std::collections::{HashMap, HashSet};
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};

#[derive(Debug, Default)]
pub(crate) struct Namespace {
    /// The inodes that are mounted somewhere.
    roots: HashSet<u64>,
    /// The inodes that lie under another mount.
    covered: HashSet<u64>,
    /// The names of those, each with its directory.
    covered_names: HashSet<(u64, Bytes)>,
    /// The directories that have a covered inode below them.
    above_mounts: HashSet<u64>,
}

/// Paths from the root of this filesystem.
#[derive(Debug, Default, PartialEq, Eq)]
struct Layout {
    roots: Vec<PathBuf>,
    covered: Vec<PathBuf>,
}

impl Layout {
    fn of(table: &[MountLine], device: Device) -> Layout {
        let own = || table.iter().filter(|mount| mount.device == device);
        let own_by_id: HashMap<u64, &MountLine> = own().map(|mount| (mount.id, mount)).collect();
        let mut covered = Vec::new();
        let mut buried_ids = HashSet::new();
        for mount in table.iter().filter(|mount| mount.id != mount.parent) {
            let Some(parent) = own_by_id.get(&mount.parent) else { continue };
            let below = mount.point.strip_prefix(&parent.point).unwrap_or(Path::new(""));
            let path = parent.root.join(below);
            // A bind mount of a path on itself only changes its flags.
            if mount.device == device && mount.root == path {
                continue;
            }
            if path == parent.root {
                buried_ids.insert(parent.id);
            }
            covered.push(path);
        }
        let roots = own().filter(|mount| !buried_ids.contains(&mount.id)).map(|mount| mount.root.clone()).collect();
        Layout { roots, covered }
    }
}

/// The inodes along a path.
struct Way {
    /// The directories before its end. If the path does not exist, they end with the last one that does.
    dirs: Vec<u64>,
    end: Option<u64>,
}

impl Way {
    async fn follow(meta: &Meta, from: u64, names: &[Bytes]) -> Result<Way, ClientError> {
        let mut dirs = Vec::new();
        let mut at = from;
        for name in names {
            dirs.push(at);
            match meta.query(&own_creds(), pb::LookupQuery { parent: at, name: name.clone() }).await {
                Err(ClientError::Refused(_)) => return Ok(Way { dirs, end: None }),
                found => at = attr_of(found?.reply)?.ino,
            }
        }
        Ok(Way { dirs, end: Some(at) })
    }
}

impl Namespace {
    /// `root` and `device` are those of this mount. Without a device, there is no kernel and no namespace.
    /// None: /proc does not show the caller.
    pub async fn of(
        caller: &Caller,
        meta: &Meta,
        root: Ino,
        device: Option<Device>,
    ) -> Result<Option<Namespace>, ClientError> {
        let whole = || Namespace { roots: [ROOT_INO].into(), ..Namespace::default() };
        // An administrator could unmount whatever hides a file.
        let Some(device) = device.filter(|_| !Rights::of(caller).is_administrator()) else { return Ok(Some(whole())) };
        let text = process::has_own_proc().then(|| process::mount_table(caller.pid).ok()).flatten();
        let Some(table) = text.and_then(|text| mounts::parse(&text)) else {
            // Root of the host must be able to take snapshots on a mount that runs in a container.
            return Ok((caller.uid == 0 && caller.may_have_privileges()).then(whole));
        };
        let layout = Layout::of(&table, device);
        let mut namespace = Namespace::default();
        for path in layout.roots.iter().collect::<HashSet<_>>() {
            let names = path::names(path.as_os_str().as_bytes());
            namespace.roots.extend(Way::follow(meta, root.get(), &names).await?.end);
        }
        for path in layout.covered {
            let names = path::names(path.as_os_str().as_bytes());
            let way = Way::follow(meta, root.get(), &names).await?;
            if let Some(dir) = way.dirs.last() {
                namespace.covered_names.insert((*dir, names[way.dirs.len() - 1].clone()));
            }
            namespace.covered.extend(way.end);
            namespace.above_mounts.extend(way.dirs);
        }
        Ok(Some(namespace))
    }

    /// Whether an inode is shown. `is_dir_shown` says that of its directory.
    pub fn shows(&self, ino: u64, is_dir_shown: bool) -> bool {
        self.roots.contains(&ino) || (is_dir_shown && !self.covered.contains(&ino))
    }

    /// Whether all of the mount with this `root` is shown.
    pub fn shows_all(&self, root: Ino) -> bool {
        !self.covers_anything() && (self.roots.contains(&ROOT_INO) || self.roots.contains(&root.get()))
    }

    pub fn covers_anything(&self) -> bool {
        !self.covered.is_empty() || !self.above_mounts.is_empty()
    }

    pub fn covers_name(&self, dir: u64, name: &Bytes) -> bool {
        self.covered_names.contains(&(dir, name.clone()))
    }

    pub fn has_mounts_below(&self, dir: u64) -> bool {
        self.above_mounts.contains(&dir)
    }

    /// Whether a path below a directory passes a mount point, ends at one, or has one below it.
    pub async fn meets_mounts(&self, meta: &Meta, dir: u64, path: &[u8]) -> Result<bool, ClientError> {
        if !self.has_mounts_below(dir) {
            return Ok(false);
        }
        let names = path::names(path);
        let way = Way::follow(meta, dir, &names).await?;
        let passes_one = way.dirs.iter().zip(&names).any(|(dir, name)| self.covers_name(*dir, name));
        Ok(passes_one || way.end.is_some_and(|end| self.has_mounts_below(end)))
    }

    /// Whether a directory is shown. It asks about nothing above the mount's `root`, where a grant may end.
    pub async fn shows_dir(&self, meta: &Meta, root: Ino, dir: u64) -> Result<bool, ClientError> {
        let mut at = dir;
        for _ in 0..=MOVE_DEPTH_MAX {
            if self.roots.contains(&at) {
                return Ok(true);
            }
            if self.covered.contains(&at) || at == root.get() || at == ROOT_INO {
                return Ok(false);
            }
            at = attr_of(meta.query(&own_creds(), pb::GetattrQuery { ino: at }).await?.reply)?.parent;
        }
        Err(FsErrno::Loop.into())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::ffi::OsStr;

    fn layout(table: &[u8]) -> Layout {
        Layout::of(&mounts::parse(table).expect("parses"), Device { major: 0, minor: 50 })
    }

    fn paths(paths: &[&[u8]]) -> Vec<PathBuf> {
        paths.iter().map(|path| OsStr::from_bytes(path).into()).collect()
    }

    #[test]
    fn a_mask_in_a_bind_mount_covers_a_path_of_the_filesystem() {
        let found = layout(b"1 1 8:1 / / rw\n2 1 0:50 /ann/job /box rw\n3 2 0:5 /null /box/a\\040\xff rw\n");
        assert_eq!(found, Layout { roots: paths(&[b"/ann/job"]), covered: paths(&[b"/ann/job/a \xff"]) });
    }

    #[test]
    fn a_bind_mount_on_itself_covers_nothing_but_a_mask_on_that_does() {
        let bound = b"2 1 0:50 / /mnt rw\n3 2 0:50 /d /mnt/d ro\n";
        assert_eq!(layout(bound), Layout { roots: paths(&[b"/", b"/d"]), covered: Vec::new() });
        let masked = [&bound[..], b"4 3 0:60 / /mnt/d rw\n"].concat();
        assert_eq!(layout(&masked), Layout { roots: paths(&[b"/"]), covered: paths(&[b"/d"]) });
    }
}
