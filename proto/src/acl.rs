//! Pure: the permission check of access(2), and POSIX ACLs (acl(5), POSIX.1e draft 17): their contents, and how they
//! follow the mode. Their encoding is that of Linux's extended attributes (linux/posix_acl_xattr.h).

use crate::FsErrno;
use crate::account::Owners;
use crate::pb::{Attr, Creds, FileKind};
use crate::xattr::mark;

/// The only version of Linux's encoding.
const VERSION: u32 = 2;
const HEADER_BYTES: usize = 4;
const ENTRY_BYTES: usize = 8;
/// The id in entries that name no user or group.
const NO_ID: u32 = u32::MAX;
/// Longest encoding, bytes: the kernel reads no more than a page of an ACL through FUSE.
pub const ACL_BYTES_MAX: usize = 4096;

/// Whether a permission check needs the inode's ACL. Linux ignores the ACL if the mask grants nothing, and does not
/// check root.
pub fn is_asked(uid: u32, mode: u32, marks: u32) -> bool {
    uid != 0 && mode & 0o070 != 0 && marks & mark::ACL_ACCESS != 0
}

/// Permissions, as the bits of an entry, of a mode's class, and of access(2).
pub const READ: u32 = 4;
pub const WRITE: u32 = 2;
pub const EXECUTE: u32 = 1;

/// The check of access(2): whether `creds` may do `wanted` (READ, WRITE and EXECUTE together) with an inode. `acl` is
/// None where the mode says it all.
pub fn may_access(attr: &Attr, acl: Option<&Acl>, creds: &Creds, wanted: u32) -> bool {
    if creds.uid == 0 {
        // Root may do everything, but execute only a file that somebody may execute.
        return wanted & EXECUTE == 0 || attr.mode & 0o111 != 0 || attr.kind() == FileKind::Directory;
    }
    let owners = Owners { uid: attr.uid, gid: attr.gid };
    match acl {
        Some(acl) => acl.allows(owners, creds, wanted),
        None => Acl::of_mode(attr.mode).allows(owners, creds, wanted),
    }
}

/// Whether `creds` belong to a group.
pub fn is_member(creds: &Creds, gid: u32) -> bool {
    creds.gid == gid || creds.groups.contains(&gid)
}

/// Whom an entry is about, in the order of entries in an ACL.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Tag {
    Owner,
    User(u32),
    OwningGroup,
    Group(u32),
    /// Limits named users, groups and the owning group.
    Mask,
    Other,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Entry {
    pub tag: Tag,
    /// rwx: 4, 2, 1.
    pub perm: u32,
}

/// A valid ACL: one entry each for owner, owning group and others, and a mask if users or groups are named.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Acl(Vec<Entry>);

impl Acl {
    /// The ACL that says the same as a mode.
    pub(crate) fn of_mode(mode: u32) -> Acl {
        let classes = [(Tag::Owner, mode >> 6), (Tag::OwningGroup, mode >> 3), (Tag::Other, mode)];
        Acl(classes.map(|(tag, bits)| Entry { tag, perm: bits & 7 }).to_vec())
    }

    /// `entries` must be those of a valid ACL, in order.
    pub fn of_entries(entries: impl IntoIterator<Item = (Tag, u32)>) -> Acl {
        Acl(entries.into_iter().map(|(tag, perm)| Entry { tag, perm: perm & 7 }).collect())
    }

    /// Decodes an attribute's value. None if it has no entries, which removes the ACL.
    ///
    /// # Errors
    /// EOPNOTSUPP for another version, EINVAL for an invalid ACL, ENOSPC for too many entries.
    pub fn parse(value: &[u8]) -> Result<Option<Acl>, FsErrno> {
        let (version, entries) = value.split_at_checked(HEADER_BYTES).ok_or(FsErrno::Inval)?;
        if version != VERSION.to_le_bytes() {
            return Err(FsErrno::OpNotSupp);
        }
        if entries.len() % ENTRY_BYTES != 0 {
            return Err(FsErrno::Inval);
        }
        if entries.is_empty() {
            return Ok(None);
        }
        if value.len() > ACL_BYTES_MAX {
            return Err(FsErrno::NoSpc);
        }
        let acl = Acl(entries.as_chunks().0.iter().map(parse_entry).collect::<Result<_, _>>()?);
        if acl.is_valid() { Ok(Some(acl)) } else { Err(FsErrno::Inval) }
    }

    pub fn encode(&self) -> Vec<u8> {
        let mut value = VERSION.to_le_bytes().to_vec();
        for entry in &self.0 {
            let (tag, id) = encode_tag(entry.tag);
            value.extend(tag.to_le_bytes());
            value.extend((entry.perm as u16).to_le_bytes());
            value.extend(id.to_le_bytes());
        }
        value
    }

    /// The same with other users and groups.
    pub fn map_tags(&self, map: impl Fn(Tag) -> Tag) -> Acl {
        Acl(self.0.iter().map(|entry| Entry { tag: map(entry.tag), ..*entry }).collect())
    }

    /// The entries must be ordered by class, as in Linux (posix_acl_valid). Within a class ids may come in any order.
    fn is_valid(&self) -> bool {
        let in_order = self.0.windows(2).all(|pair| rank(pair[0].tag) <= rank(pair[1].tag));
        let count = |wanted: Tag| self.0.iter().filter(|entry| rank(entry.tag) == rank(wanted)).count();
        let names_somebody = count(Tag::User(0)) + count(Tag::Group(0)) > 0;
        in_order
            && [Tag::Owner, Tag::OwningGroup, Tag::Other].into_iter().all(|tag| count(tag) == 1)
            && count(Tag::Mask) <= 1
            && (!names_somebody || count(Tag::Mask) == 1)
    }

    fn perm(&self, tag: Tag) -> Option<u32> {
        self.0.iter().find(|entry| entry.tag == tag).map(|entry| entry.perm)
    }

    fn set(&mut self, tag: Tag, perm: u32) {
        if let Some(entry) = self.0.iter_mut().find(|entry| entry.tag == tag) {
            entry.perm = perm;
        }
    }

    /// The entry that the group bits of a mode show: the mask, if there is one.
    fn group_class(&self) -> Tag {
        if self.perm(Tag::Mask).is_some() { Tag::Mask } else { Tag::OwningGroup }
    }

    /// Permission bits of a mode, 0o777.
    pub fn mode_bits(&self) -> u32 {
        let bits = |tag| self.perm(tag).unwrap_or(0);
        bits(Tag::Owner) << 6 | bits(self.group_class()) << 3 | bits(Tag::Other)
    }

    /// The permission bits that give nobody more without the ACL than they have with it. A named user may be in the
    /// owning group, and anybody who is named may be among the others.
    pub fn narrowest_bits(&self) -> u32 {
        let mask = self.perm(Tag::Mask).unwrap_or(7);
        let least = |is_meant: fn(Tag) -> bool| {
            self.0.iter().filter(|entry| is_meant(entry.tag)).fold(7, |least, entry| least & entry.perm & mask)
        };
        let group = least(|tag| matches!(tag, Tag::User(_) | Tag::OwningGroup));
        let named = least(|tag| matches!(tag, Tag::User(_) | Tag::Group(_)));
        self.mode_bits() & (0o700 | group << 3 | named)
    }

    /// The groups that it names.
    pub fn groups(&self) -> impl Iterator<Item = u32> {
        self.0.iter().filter_map(|entry| if let Tag::Group(gid) = entry.tag { Some(gid) } else { None })
    }

    /// Whether a mode can express the whole ACL.
    pub fn is_mode(&self) -> bool {
        self.0.len() == 3
    }

    /// chmod(2): sets the three classes. Named users and groups stay as they are, limited by the mask.
    pub fn chmod(&mut self, mode: u32) {
        self.set(Tag::Owner, mode >> 6 & 7);
        self.set(self.group_class(), mode >> 3 & 7);
        self.set(Tag::Other, mode & 7);
    }

    /// ACL and mode of a new inode in a directory with this default ACL. Neither grants more than the requested `mode`.
    pub fn inherit(&self, mode: u32) -> (Acl, u32) {
        let mut acl = self.clone();
        acl.chmod(self.mode_bits() & mode);
        let bits = acl.mode_bits();
        (acl, mode & !0o777 | bits)
    }

    /// The check of access(2) for anybody but root.
    fn allows(&self, owners: Owners, creds: &Creds, wanted: u32) -> bool {
        let grants = |perm: u32| wanted & !perm & 7 == 0;
        let mask = self.perm(Tag::Mask).unwrap_or(7);
        if creds.uid == owners.uid {
            return self.perm(Tag::Owner).is_some_and(grants);
        }
        if let Some(perm) = self.perm(Tag::User(creds.uid)) {
            return grants(perm & mask);
        }
        let of_groups = self.0.iter().filter(|entry| match entry.tag {
            Tag::OwningGroup => is_member(creds, owners.gid),
            Tag::Group(gid) => is_member(creds, gid),
            _ => false,
        });
        let mut is_member = false;
        for entry in of_groups {
            is_member = true;
            if grants(entry.perm & mask) {
                return true;
            }
        }
        !is_member && self.perm(Tag::Other).is_some_and(grants)
    }
}

fn rank(tag: Tag) -> u32 {
    match tag {
        Tag::Owner => 0,
        Tag::User(_) => 1,
        Tag::OwningGroup => 2,
        Tag::Group(_) => 3,
        Tag::Mask => 4,
        Tag::Other => 5,
    }
}

fn parse_entry(bytes: &[u8; ENTRY_BYTES]) -> Result<Entry, FsErrno> {
    let [t0, t1, p0, p1, i0, i1, i2, i3] = *bytes;
    let id = u32::from_le_bytes([i0, i1, i2, i3]);
    let tag = match u16::from_le_bytes([t0, t1]) {
        0x01 => Tag::Owner,
        0x02 if id != NO_ID => Tag::User(id),
        0x04 => Tag::OwningGroup,
        0x08 if id != NO_ID => Tag::Group(id),
        0x10 => Tag::Mask,
        0x20 => Tag::Other,
        _ => return Err(FsErrno::Inval),
    };
    let perm = u32::from(u16::from_le_bytes([p0, p1]));
    if perm > 7 { Err(FsErrno::Inval) } else { Ok(Entry { tag, perm }) }
}

fn encode_tag(tag: Tag) -> (u16, u32) {
    match tag {
        Tag::Owner => (0x01, NO_ID),
        Tag::User(id) => (0x02, id),
        Tag::OwningGroup => (0x04, NO_ID),
        Tag::Group(id) => (0x08, id),
        Tag::Mask => (0x10, NO_ID),
        Tag::Other => (0x20, NO_ID),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn acl(entries: &[(Tag, u32)]) -> Acl {
        let acl = Acl(entries.iter().map(|&(tag, perm)| Entry { tag, perm }).collect());
        assert!(acl.is_valid());
        acl
    }

    fn shared() -> Acl {
        let named = [(Tag::User(7), 7), (Tag::OwningGroup, 5), (Tag::Group(50), 6), (Tag::Mask, 6), (Tag::Other, 1)];
        acl(&[&[(Tag::Owner, 6)], &named[..]].concat())
    }

    fn may(acl: &Acl, uid: u32, gids: &[u32], wanted: u32) -> bool {
        acl.allows(Owners { uid: 1, gid: 10 }, &Creds { uid, gid: gids[0], groups: gids[1..].to_vec() }, wanted)
    }

    #[test]
    fn an_acl_survives_its_encoding() {
        let acl = shared();
        assert_eq!(Acl::parse(&acl.encode()), Ok(Some(acl)));
        assert_eq!(Acl::parse(&VERSION.to_le_bytes()), Ok(None));
    }

    #[test]
    fn what_is_no_acl_is_refused() {
        let good = shared().encode();
        assert_eq!(Acl::parse(&good[..3]), Err(FsErrno::Inval));
        assert_eq!(Acl::parse(&good[..good.len() - 1]), Err(FsErrno::Inval));
        assert_eq!(Acl::parse(&good[..good.len() - ENTRY_BYTES]), Err(FsErrno::Inval), "without other");
        assert_eq!(Acl::parse(&[1, 0, 0, 0]), Err(FsErrno::OpNotSupp));
        let mut permission = good.clone();
        permission[HEADER_BYTES + 2] = 8;
        assert_eq!(Acl::parse(&permission), Err(FsErrno::Inval));
        let mut swapped = shared();
        swapped.0.swap(0, 1);
        assert_eq!(Acl::parse(&swapped.encode()), Err(FsErrno::Inval));
        let no_mask = Acl([(Tag::Owner, 6), (Tag::User(7), 7), (Tag::OwningGroup, 5), (Tag::Other, 0)]
            .map(|(tag, perm)| Entry { tag, perm })
            .to_vec());
        assert_eq!(Acl::parse(&no_mask.encode()), Err(FsErrno::Inval));
        let many = (0..600).map(|id| (Tag::User(id), 7));
        let all: Vec<_> = [(Tag::Owner, 6)]
            .into_iter()
            .chain(many)
            .chain([(Tag::OwningGroup, 5), (Tag::Mask, 7), (Tag::Other, 0)])
            .collect();
        assert_eq!(Acl::parse(&acl(&all).encode()), Err(FsErrno::NoSpc));
    }

    #[test]
    fn the_first_class_that_fits_decides_behind_the_mask() {
        let acl = shared();
        assert!(may(&acl, 1, &[10], 6) && !may(&acl, 1, &[10], 1), "the owner, whatever the mask");
        assert!(may(&acl, 7, &[10], 6) && !may(&acl, 7, &[10], 1), "a named user, masked");
        assert!(may(&acl, 9, &[10], 4) && !may(&acl, 9, &[10], 2), "the owning group, masked");
        assert!(may(&acl, 9, &[10, 50], 2), "any group that allows it");
        assert!(!may(&acl, 9, &[10, 50], 1), "a member does not fall through to other");
        assert!(may(&acl, 9, &[11], 1) && !may(&acl, 9, &[11], 4), "other");
    }

    #[test]
    fn the_mask_stands_for_the_group_in_a_mode() {
        let mut acl = shared();
        assert_eq!((acl.mode_bits(), acl.is_mode()), (0o661, false));
        acl.chmod(0o700);
        assert_eq!((acl.perm(Tag::Mask), acl.perm(Tag::OwningGroup), acl.mode_bits()), (Some(0), Some(5), 0o700));
    }

    #[test]
    fn what_is_inherited_allows_no_more_than_was_asked_for() {
        let (child, mode) = shared().inherit(0o4755);
        assert_eq!((mode, child.mode_bits()), (0o4641, 0o641));
        assert_eq!(child.perm(Tag::User(7)), Some(7), "behind the mask");
        let plain = acl(&[(Tag::Owner, 7), (Tag::OwningGroup, 5), (Tag::Other, 5)]);
        let (child, mode) = plain.inherit(0o660);
        assert_eq!((mode, child.is_mode()), (0o640, true));
    }

    fn may_by_mode(mode: u32, (uid, gid): (u32, u32), groups: &[u32], wanted: u32) -> bool {
        let attr = Attr { mode, uid: 10, gid: 20, kind: FileKind::Regular as i32, ..Attr::default() };
        may_access(&attr, None, &Creds { uid, gid, groups: groups.to_vec() }, wanted)
    }

    #[test]
    fn the_first_class_that_fits_decides_even_if_a_later_one_allows_more() {
        assert!(!may_by_mode(0o077, (10, 20), &[], READ));
        assert!(!may_by_mode(0o707, (11, 20), &[], READ));
        assert!(!may_by_mode(0o707, (11, 1), &[3, 20], READ));
        assert!(may_by_mode(0o707, (11, 1), &[], READ | WRITE | EXECUTE));
    }

    #[test]
    fn root_may_read_and_write_all_and_execute_what_anybody_may() {
        assert!(may_by_mode(0, (0, 0), &[], READ | WRITE));
        assert!(!may_by_mode(0o666, (0, 0), &[], EXECUTE));
        assert!(may_by_mode(0o010, (0, 0), &[], EXECUTE));
    }
}
