//! The layout of every value. Each starts with a version byte (codec.rs). Integers are little-endian. Keys are in
//! `keys`.
//!
//! ```text
//! CLOCK        sec i64 | nsec u32
//! COUNTERS     next session u64 | next volume u32
//! VOLUME_NAME  volume u32
//! SESSION      volume u32 | opened at log index u64 | watermark log index u64, and since version 2:
//!              | key u64 | root ino u64 | read-only u8
//! GRANT        pb::Grant
//! PART_VOLUME  volume u32 | steps u64
//! SESSION_INFO uuid 16 bytes | pb::SessionInfo
//! SESSION_UUID session u64
//! SLOT         seq u64 | 0 and the reply's bytes, or 1 and errno u32. Version 2, LAPSED_SESSION: see slot_record
//! SETTINGS     pb::VolumeSettings
//! USAGE        next ino | used bytes | used inodes | orphans | deleted slices | capacity bytes | inodes max (u64 each)
//!              | block u32 | trash days u32, where it is not 0
//! INODE, SLICE see inode_record
//! DENTRY       ino u64 | kind u8
//! SYMLINK      target
//! ORPHAN, HOLD, SESSION_HOLD   nothing
//! DELETED      slice len u32, and since version 2: | deleted at log index u64
//! BACKUPS      oldest log index u64 | newest log index u64 | noted at i64, u32
//! SLICE_REFS   pieces u64, 2 and up
//! HOME         names u32
//! QUOTA        see quota_record; SOURCE, SOURCE_SECRETS and version 2 of SLICE: see source_record
//! REPAIRED     log index u64
//! OWNER        see owner_record; OWNERS: count u32; CHANGE_LOG, CHANGES and NAMED: see change_record
//! NODE         see node_record; FOUNDING: nothing
//! LOCK         see lock_record; SESSION_LOCK 00: count u64; 01 and 02: nothing
//! ```

use super::StoreError;
use super::codec::{Reader, Record, Writer};
use super::keys::kind;
use bytes::Bytes;
use holdfast_proto::{FsErrno, ROOT_INO, pb};
use prost::Message;

/// A point in time; orders as time does.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Stamp {
    pub sec: i64,
    pub nsec: u32,
}

impl Stamp {
    fn write(self, out: &mut Writer) {
        out.i64(self.sec);
        out.u32(self.nsec);
    }
    fn read(input: &mut Reader<'_>) -> Result<Stamp, StoreError> {
        Ok(Stamp { sec: input.i64()?, nsec: input.u32()? })
    }
}

impl From<Stamp> for pb::TimeSpec {
    fn from(stamp: Stamp) -> pb::TimeSpec {
        pb::TimeSpec { sec: stamp.sec, nsec: stamp.nsec }
    }
}

impl From<pb::TimeSpec> for Stamp {
    fn from(time: pb::TimeSpec) -> Stamp {
        Stamp { sec: time.sec, nsec: time.nsec }
    }
}

impl Record for Stamp {
    const KIND: u8 = kind::CLOCK;
    const SIZE_HINT: usize = 12;
    fn write(&self, out: &mut Writer) {
        Stamp::write(*self, out);
    }
    fn read(input: &mut Reader<'_>) -> Result<Self, StoreError> {
        Stamp::read(input)
    }
}

/// The cluster's counters: the ids for the next session and the next volume.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Counters {
    pub next_session: u64,
    pub next_volume: u32,
}

impl Default for Counters {
    fn default() -> Counters {
        Counters { next_session: 1, next_volume: 1 }
    }
}

impl Record for Counters {
    const KIND: u8 = kind::COUNTERS;
    const SIZE_HINT: usize = 12;
    fn write(&self, out: &mut Writer) {
        out.u64(self.next_session);
        out.u32(self.next_volume);
    }
    fn read(input: &mut Reader<'_>) -> Result<Self, StoreError> {
        Ok(Counters { next_session: input.u64()?, next_volume: input.u32()? })
    }
}

/// The volume with a name.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct VolumeRef(pub u32);

impl Record for VolumeRef {
    const KIND: u8 = kind::VOLUME_NAME;
    const SIZE_HINT: usize = 4;
    fn write(&self, out: &mut Writer) {
        out.u32(self.0);
    }
    fn read(input: &mut Reader<'_>) -> Result<Self, StoreError> {
        Ok(VolumeRef(input.u32()?))
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SessionRef(pub u64);

impl Record for SessionRef {
    const KIND: u8 = kind::SESSION_UUID;
    const SIZE_HINT: usize = 8;
    fn write(&self, out: &mut Writer) {
        out.u64(self.0);
    }
    fn read(input: &mut Reader<'_>) -> Result<Self, StoreError> {
        Ok(SessionRef(input.u64()?))
    }
}

/// A live session: what each of its mutations needs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Session {
    pub volume: u32,
    /// Log index at which the session was opened. It cannot have older orphans open.
    pub opened_index: u64,
    /// The session has said which orphans it holds, up to this log index. Starts at `opened_index`.
    pub watermark: u64,
    /// The key that each request must have (`holdfast_proto::session_key`). 0 for a session from before there were
    /// keys: no request matches it.
    pub key: u64,
    pub access: Access,
}

/// What a session may do. Fixed when it is opened.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Access {
    /// The topmost directory that the session may use.
    pub root: u64,
    pub read_only: bool,
}

impl Record for Session {
    const KIND: u8 = kind::SESSION;
    const VERSION: u8 = 2;
    const SIZE_HINT: usize = 37;
    fn write(&self, out: &mut Writer) {
        out.u32(self.volume);
        out.u64(self.opened_index);
        out.u64(self.watermark);
        out.u64(self.key);
        out.u64(self.access.root);
        out.u8(self.access.read_only.into());
    }
    fn read(input: &mut Reader<'_>) -> Result<Self, StoreError> {
        let (volume, opened_index, watermark) = (input.u32()?, input.u64()?, input.u64()?);
        let (key, access) = match input.version {
            1 => (0, Access { root: ROOT_INO, read_only: false }),
            _ => (input.u64()?, Access { root: input.u64()?, read_only: input.bool()? }),
        };
        Ok(Session { volume, opened_index, watermark, key, access })
    }
}

/// What a client may do.
#[derive(Clone, Debug, PartialEq)]
pub struct Grant(pub pb::Grant);

impl Record for Grant {
    const KIND: u8 = kind::GRANT;
    const SIZE_HINT: usize = 64;
    fn write(&self, out: &mut Writer) {
        out.rest(&self.0.encode_to_vec());
    }
    fn read(input: &mut Reader<'_>) -> Result<Self, StoreError> {
        pb::Grant::decode(input.rest()).map(Grant).map_err(|e| input.damaged(&e.to_string()))
    }
}

/// How many names a file has in one directory.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct HomeNames(pub u32);

impl Record for HomeNames {
    const KIND: u8 = kind::HOME;
    const SIZE_HINT: usize = 4;
    fn write(&self, out: &mut Writer) {
        out.u32(self.0);
    }
    fn read(input: &mut Reader<'_>) -> Result<Self, StoreError> {
        Ok(HomeNames(input.u32()?))
    }
}

/// Who opened a session.
#[derive(Clone, Debug, PartialEq)]
pub struct SessionDetails {
    pub uuid: [u8; 16],
    pub info: pb::SessionInfo,
}

impl Record for SessionDetails {
    const KIND: u8 = kind::SESSION_INFO;
    const SIZE_HINT: usize = 128;
    fn write(&self, out: &mut Writer) {
        out.rest(&self.uuid);
        out.rest(&self.info.encode_to_vec());
    }
    fn read(input: &mut Reader<'_>) -> Result<Self, StoreError> {
        let Some((uuid, info)) = input.rest().split_first_chunk::<16>() else {
            return Err(input.damaged("too short"));
        };
        let info = pb::SessionInfo::decode(info).map_err(|e| input.damaged(&e.to_string()))?;
        Ok(SessionDetails { uuid: *uuid, info })
    }
}

/// The last mutation of a slot and how it ended.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Slot {
    pub seq: u64,
    pub result: Result<Bytes, FsErrno>,
}

impl Record for Slot {
    const KIND: u8 = kind::SLOT;
    const SIZE_HINT: usize = 9 + 112;
    fn write(&self, out: &mut Writer) {
        out.u64(self.seq);
        match &self.result {
            Ok(reply) => {
                out.u8(0);
                out.rest(reply);
            }
            Err(errno) => {
                out.u8(1);
                out.u32(errno.number());
            }
        }
    }
    fn read(input: &mut Reader<'_>) -> Result<Self, StoreError> {
        let seq = input.u64()?;
        let result = match input.u8()? {
            0 => Ok(Bytes::copy_from_slice(input.rest())),
            1 => Err(FsErrno::from_number(input.u32()?).ok_or_else(|| input.damaged("unknown errno"))?),
            _ => return Err(input.damaged("unknown result")),
        };
        Ok(Slot { seq, result })
    }
}

/// A volume's settings, as they were given.
#[derive(Clone, Debug, PartialEq)]
pub struct Settings(pub pb::VolumeSettings);

impl Record for Settings {
    const KIND: u8 = kind::SETTINGS;
    const SIZE_HINT: usize = 256;
    fn write(&self, out: &mut Writer) {
        // Its maps are ordered, so all nodes write the same bytes.
        out.rest(&self.0.encode_to_vec());
    }
    fn read(input: &mut Reader<'_>) -> Result<Self, StoreError> {
        pb::VolumeSettings::decode(input.rest()).map(Settings).map_err(|e| input.damaged(&e.to_string()))
    }
}

/// A volume's counters and limits. They change often.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Usage {
    pub next_ino: u64,
    /// Sum of the sizes of all regular files that have a name. Holes count; see apply/quotas/quota.rs.
    pub used_bytes: u64,
    /// Inodes that have a name, without the root.
    pub used_inodes: u64,
    pub orphans: u64,
    pub deleted_slices: u64,
    /// 0: no limit.
    pub capacity_bytes: u64,
    /// 0: no limit.
    pub inodes_max: u64,
    pub block_bytes: u32,
    /// 0: no trash.
    pub trash_days: u32,
    /// Most bytes that one flush may commit inline.
    pub inline_max: u32,
    /// Bytes of all inline pieces.
    pub inline_bytes: u64,
}

impl Record for Usage {
    const KIND: u8 = kind::USAGE;
    const SIZE_HINT: usize = 64;
    fn write(&self, out: &mut Writer) {
        out.u64(self.next_ino);
        out.u64(self.used_bytes);
        out.u64(self.used_inodes);
        out.u64(self.orphans);
        out.u64(self.deleted_slices);
        out.u64(self.capacity_bytes);
        out.u64(self.inodes_max);
        out.u32(self.block_bytes);
        // Written only if they are not 0, so that the record stays as in older versions.
        let has_inline = (self.inline_max, self.inline_bytes) != (0, 0);
        if self.trash_days != 0 || has_inline {
            out.u32(self.trash_days);
        }
        if has_inline {
            out.u32(self.inline_max);
            out.u64(self.inline_bytes);
        }
    }
    fn read(input: &mut Reader<'_>) -> Result<Self, StoreError> {
        Ok(Usage {
            next_ino: input.u64()?,
            used_bytes: input.u64()?,
            used_inodes: input.u64()?,
            orphans: input.u64()?,
            deleted_slices: input.u64()?,
            capacity_bytes: input.u64()?,
            inodes_max: input.u64()?,
            block_bytes: input.u32()?,
            trash_days: if input.is_empty() { 0 } else { input.u32()? },
            inline_max: if input.is_empty() { 0 } else { input.u32()? },
            inline_bytes: if input.is_empty() { 0 } else { input.u64()? },
        })
    }
}

/// A directory entry: the inode that the name belongs to.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Dentry {
    pub ino: u64,
    pub kind: pb::FileKind,
}

impl Record for Dentry {
    const KIND: u8 = kind::DENTRY;
    const SIZE_HINT: usize = 9;
    fn write(&self, out: &mut Writer) {
        out.u64(self.ino);
        out.u8(self.kind as i32 as u8);
    }
    fn read(input: &mut Reader<'_>) -> Result<Self, StoreError> {
        Ok(Dentry { ino: input.u64()?, kind: read_kind(input)? })
    }
}

pub(super) fn read_kind(input: &mut Reader<'_>) -> Result<pb::FileKind, StoreError> {
    match pb::FileKind::try_from(i32::from(input.u8()?)) {
        Ok(kind) if kind != pb::FileKind::Unspecified => Ok(kind),
        _ => Err(input.damaged("unknown file kind")),
    }
}

/// Target of a symbolic link.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Symlink(pub Bytes);

impl Record for Symlink {
    const KIND: u8 = kind::SYMLINK;
    const SIZE_HINT: usize = 64;
    fn write(&self, out: &mut Writer) {
        out.rest(&self.0);
    }
    fn read(input: &mut Reader<'_>) -> Result<Self, StoreError> {
        Ok(Symlink(Bytes::copy_from_slice(input.rest())))
    }
}

/// Value of an extended attribute.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Xattr(pub Bytes);

impl Record for Xattr {
    const KIND: u8 = kind::XATTR;
    const SIZE_HINT: usize = 64;
    fn write(&self, out: &mut Writer) {
        out.rest(&self.0);
    }
    fn read(input: &mut Reader<'_>) -> Result<Self, StoreError> {
        Ok(Xattr(Bytes::copy_from_slice(input.rest())))
    }
}

/// A slice without any piece.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Deleted {
    pub slice_len: u32,
    /// Log index at which the slice lost its last piece. Older backups need its objects.
    pub index: u64,
}

impl Record for Deleted {
    const KIND: u8 = kind::DELETED;
    const VERSION: u8 = 2;
    const SIZE_HINT: usize = 12;
    fn write(&self, out: &mut Writer) {
        out.u32(self.slice_len);
        out.u64(self.index);
    }
    fn read(input: &mut Reader<'_>) -> Result<Self, StoreError> {
        Ok(Deleted { slice_len: input.u32()?, index: if input.version == 1 { 0 } else { input.u64()? } })
    }
}

/// The backups of a volume.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Backups {
    /// Log indexes.
    pub oldest: u64,
    pub newest: u64,
    /// When the newest one was noted.
    pub noted: Stamp,
}

impl Record for Backups {
    const KIND: u8 = kind::BACKUPS;
    const SIZE_HINT: usize = 28;
    fn write(&self, out: &mut Writer) {
        out.u64(self.oldest);
        out.u64(self.newest);
        self.noted.write(out);
    }
    fn read(input: &mut Reader<'_>) -> Result<Self, StoreError> {
        Ok(Backups { oldest: input.u64()?, newest: input.u64()?, noted: Stamp::read(input)? })
    }
}

/// A volume that is being restored or removed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PartVolume {
    pub volume: u32,
    /// Finished steps of the restoration.
    pub steps: u64,
}

impl Record for PartVolume {
    const KIND: u8 = kind::PART_VOLUME;
    const SIZE_HINT: usize = 12;
    fn write(&self, out: &mut Writer) {
        out.u32(self.volume);
        out.u64(self.steps);
    }
    fn read(input: &mut Reader<'_>) -> Result<Self, StoreError> {
        Ok(PartVolume { volume: input.u32()?, steps: input.u64()? })
    }
}

/// How many pieces name a slice, in all files. Without a record it is one.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SliceRefs(pub u64);

impl Record for SliceRefs {
    const KIND: u8 = kind::SLICE_REFS;
    const SIZE_HINT: usize = 8;
    fn write(&self, out: &mut Writer) {
        out.u64(self.0);
    }
    fn read(input: &mut Reader<'_>) -> Result<Self, StoreError> {
        Ok(SliceRefs(input.u64()?))
    }
}

/// Log index of the last repair of a volume.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Repaired(pub u64);

impl Record for Repaired {
    const KIND: u8 = kind::REPAIRED;
    const SIZE_HINT: usize = 8;
    fn write(&self, out: &mut Writer) {
        out.u64(self.0);
    }
    fn read(input: &mut Reader<'_>) -> Result<Self, StoreError> {
        Ok(Repaired(input.u64()?))
    }
}

/// The value of keys that matter only by existing.
pub fn marker() -> Bytes {
    Bytes::from_static(&[1])
}
