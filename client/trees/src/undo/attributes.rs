//! The owner, mode, times and extended attributes that an inode had, and how much of them a user can give back.
//!
//! Invariant: where a user cannot give an inode its owner or group, nobody else gains a permission or a privilege.

use super::id_map::IdMap;
use super::past::Past;
use holdfast_proto::acl::{Acl, Tag};
use holdfast_proto::limits::XATTR_VALUE_BYTES_MAX;
use holdfast_proto::pb::{self, Digest, FileKind};
use holdfast_proto::xattr::{ACL_ACCESS, is_acl};
use nix::errno::Errno;
use nix::fcntl::AT_FDCWD;
use nix::sys::stat::{UtimensatFlags, utimensat};
use nix::sys::time::TimeSpec;
use nix::unistd::{getegid, geteuid, getgroups};
use std::collections::BTreeMap;
use std::ffi::CString;
use std::fs::{self, Metadata, Permissions};
use std::io;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::{MetadataExt, PermissionsExt, chown};
use std::path::Path;

type Xattrs = BTreeMap<Vec<u8>, Vec<u8>>;

/// What stat(2) shows for an id that a user namespace does not map.
const OVERFLOW_ID: u32 = 65_534;

/// Who runs the command.
pub struct User {
    pub uid: u32,
    groups: Vec<u32>,
    pub is_root: bool,
    sees_trusted: bool,
    uids: IdMap,
    gids: IdMap,
}

impl User {
    pub fn of(opened: &pb::PastOpened) -> User {
        let groups = getgroups().unwrap_or_default().into_iter().chain([getegid()]).map(|gid| gid.as_raw()).collect();
        let is_root = opened.is_root && geteuid().is_root();
        User {
            uid: geteuid().as_raw(),
            groups,
            is_root,
            sees_trusted: opened.sees_trusted,
            uids: IdMap::parse(&opened.uid_map),
            gids: IdMap::parse(&opened.gid_map),
        }
    }

    /// Whether the user may set the mode and the times of an inode.
    pub fn owns(&self, inode: &Metadata) -> bool {
        self.is_root || inode.uid() == self.uid
    }

    /// Whether the user can make an inode with these ids of the volume.
    pub fn may_give(&self, uid: u32, gid: u32) -> bool {
        self.uids.is_identity() && (self.is_root || (uid == self.uid && self.groups.contains(&gid)))
    }

    /// An ACL as getxattr(2) would show it in the user's namespace.
    fn shown_acl(&self, value: &[u8]) -> Option<Vec<u8>> {
        let shown = |tag| match tag {
            Tag::User(uid) => Tag::User(self.uids.inside(uid).unwrap_or(u32::MAX)),
            Tag::Group(gid) => Tag::Group(self.gids.inside(gid).unwrap_or(u32::MAX)),
            other => other,
        };
        let acl = Acl::parse(value).ok().flatten().filter(|_| !self.uids.is_identity())?;
        Some(acl.map_tags(shown).encode())
    }

    /// Labels of SELinux come from the machine's policy.
    fn restores(&self, name: &[u8]) -> bool {
        match name {
            b"security.selinux" => false,
            _ if name.starts_with(b"security.") => self.is_root,
            _ if name.starts_with(b"trusted.") => self.sees_trusted,
            _ => true,
        }
    }
}

#[derive(Clone)]
pub struct Attributes {
    pub attr: pb::Attr,
    /// Of a symbolic link.
    pub target: Vec<u8>,
    xattrs: Xattrs,
}

impl Attributes {
    /// # Errors
    /// Also: the user could not read the inode.
    pub fn read(past: &Past, of: &Digest, user: &User) -> io::Result<Attributes> {
        let entry = past.entry(of)?;
        let mut attr = entry.attr.unwrap_or_default();
        attr.uid = user.uids.inside(attr.uid).unwrap_or(OVERFLOW_ID);
        attr.gid = user.gids.inside(attr.gid).unwrap_or(OVERFLOW_ID);
        let mut xattrs = if attr.xattrs == 0 { Xattrs::new() } else { past.xattrs(of)? };
        xattrs.retain(|name, _| user.restores(name));
        for (_, value) in xattrs.iter_mut().filter(|(name, _)| is_acl(name)) {
            if let Some(shown) = user.shown_acl(value) {
                *value = shown;
            }
        }
        Ok(Attributes { attr, target: entry.target.into(), xattrs })
    }

    /// Takes the owner and the group of an inode of the present, where the past does not know them.
    pub fn keep_owner_of(&mut self, live: &Metadata) {
        self.attr.uid = live.uid();
        self.attr.gid = live.gid();
    }

    /// What this user can make of an inode of the present.
    fn within_reach(&self, live: &Metadata, user: &User) -> Attributes {
        let mut wanted = self.clone();
        if user.is_root {
            return wanted;
        }
        let attr = &mut wanted.attr;
        if attr.uid != live.uid() {
            attr.uid = live.uid();
            attr.mode &= !libc::S_ISUID;
        }
        if attr.gid != live.gid() && !(live.uid() == user.uid && user.groups.contains(&attr.gid)) {
            let acl = wanted.xattrs.remove(ACL_ACCESS).and_then(|acl| Acl::parse(&acl).ok().flatten());
            let bits = acl.map_or(attr.mode, |acl| acl.narrowest_bits());
            // Members of the old group are others now, and some of the others are in the new group.
            let of_both = bits >> 3 & bits & 7;
            attr.gid = live.gid();
            attr.mode = attr.mode & !(libc::S_ISGID | 0o077) | of_both << 3 | of_both;
        }
        if !user.owns(live) {
            attr.mtime = Some(mtime_of(live));
        }
        wanted
    }

    /// What `apply` would change, in the words of `holdfast diff`.
    pub fn differences(&self, path: &Path, user: &User) -> io::Result<Vec<&'static str>> {
        let live = fs::metadata(path)?;
        let Attributes { attr, xattrs, .. } = self.within_reach(&live, user);
        let all = [
            ("mode", attr.kind() != FileKind::Symlink && attr.mode != live.mode() & 0o7777),
            ("owner", (attr.uid, attr.gid) != (live.uid(), live.gid())),
            ("mtime", attr.mtime != Some(mtime_of(&live))),
            ("xattrs", read_xattrs(path, user).ok() != Some(xattrs)),
        ];
        Ok(all.into_iter().filter(|(_, differs)| *differs).map(|(what, _)| what).collect())
    }

    /// Whether an inode of the present has another access ACL, or one that cannot be read.
    pub fn has_other_acl(&self, path: &Path, user: &User) -> bool {
        read_xattrs(path, user).ok().is_none_or(|live| live.get(ACL_ACCESS) != self.xattrs.get(ACL_ACCESS))
    }

    /// Changes only what differs. `path` must lead to the inode whatever happens to its name. Only an inode that
    /// `is_new` gets its access time.
    pub fn apply(&self, path: &Path, user: &User, is_new: bool) -> io::Result<()> {
        let live = fs::metadata(path)?;
        let Attributes { attr, xattrs, .. } = self.within_reach(&live, user);
        if (attr.uid, attr.gid) != (live.uid(), live.gid()) {
            chown(path, user.is_root.then_some(attr.uid), Some(attr.gid))?;
        }
        if read_xattrs(path, user).ok().as_ref() != Some(&xattrs) {
            if !user.is_root && live.uid() == user.uid && live.mode() & 0o600 != 0o600 {
                set_mode(path, live.mode() | 0o600)?;
            }
            write_xattrs(path, &read_xattrs(path, user)?, &xattrs)?;
        }
        if attr.kind() != FileKind::Symlink && fs::metadata(path)?.mode() & 0o7777 != attr.mode {
            set_mode(path, attr.mode)?;
        }
        if is_new || attr.mtime != Some(mtime_of(&live)) {
            let spec = |time: Option<pb::TimeSpec>| {
                time.map_or(TimeSpec::UTIME_OMIT, |it| TimeSpec::new(it.sec, it.nsec.into()))
            };
            let atime = spec(attr.atime.filter(|_| is_new));
            utimensat(AT_FDCWD, path, &atime, &spec(attr.mtime), UtimensatFlags::FollowSymlink)?;
        }
        Ok(())
    }
}

pub fn mtime_of(about: &Metadata) -> pb::TimeSpec {
    pb::TimeSpec { sec: about.mtime(), nsec: about.mtime_nsec() as u32 }
}

pub fn set_mode(path: &Path, mode: u32) -> io::Result<()> {
    fs::set_permissions(path, Permissions::from_mode(mode & 0o7777))
}

fn read_xattrs(path: &Path, user: &User) -> io::Result<Xattrs> {
    let path = CString::new(path.as_os_str().as_bytes())?;
    let mut names = vec![0u8; XATTR_VALUE_BYTES_MAX];
    // SAFETY: the path ends with a zero, and the kernel writes at most the length of `names`.
    let len = Errno::result(unsafe { libc::listxattr(path.as_ptr(), names.as_mut_ptr().cast(), names.len()) })?;
    let mut all = Xattrs::new();
    for name in names[..len as usize].split(|byte| *byte == 0).filter(|name| !name.is_empty() && user.restores(name)) {
        let key = CString::new(name)?;
        let mut value = vec![0u8; XATTR_VALUE_BYTES_MAX];
        // SAFETY: both strings end with a zero, and the kernel writes at most the length of `value`.
        let len = unsafe { libc::getxattr(path.as_ptr(), key.as_ptr(), value.as_mut_ptr().cast(), value.len()) };
        value.truncate(Errno::result(len)? as usize);
        all.insert(name.to_vec(), value);
    }
    Ok(all)
}

fn write_xattrs(path: &Path, live: &Xattrs, wanted: &Xattrs) -> io::Result<()> {
    let path = CString::new(path.as_os_str().as_bytes())?;
    for name in live.keys().filter(|name| !wanted.contains_key(*name)) {
        // SAFETY: both strings end with a zero.
        Errno::result(unsafe { libc::removexattr(path.as_ptr(), CString::new(&name[..])?.as_ptr()) })?;
    }
    // Backwards, because an ACL may take the permission to write `user.*` away.
    for (name, value) in wanted.iter().rev().filter(|(name, value)| live.get(*name) != Some(value)) {
        let name = CString::new(&name[..])?;
        // SAFETY: both strings end with a zero, and the kernel reads the length of `value`.
        Errno::result(unsafe { libc::setxattr(path.as_ptr(), name.as_ptr(), value.as_ptr().cast(), value.len(), 0) })?;
    }
    Ok(())
}
