//! The layout of every key. Keys are built and taken apart only here. Integers are big-endian, so that key order is
//! number order. A key starts with the volume (u32; 0 is the cluster itself) and a kind byte. A kind is never reused.
//! Values are in `records`.
//! Long, because one table shows that no two kinds of keys meet.
//!
//! ```text
//! volume 0, the cluster:
//!   00000000 01                                   CLOCK         newest time any entry carried
//!   00000000 02                                   COUNTERS      next session, next volume
//!   00000000 03 | name                            VOLUME_NAME   e.g. 00000000 03 "photos" -> volume 1
//!   00000000 04 | session u64                     SESSION       what every mutation of it needs
//!   00000000 05 | session u64                     SESSION_INFO  who opened it, for people
//!   00000000 06 | uuid 16 bytes                   SESSION_UUID  makes opening idempotent
//!   00000000 07 | session u64 | slot u32          SLOT          last seq and its result
//!   00000000 08 | client | 00 | volume name       GRANT         what a client may do; without a volume: in all
//!   00000000 09                                   CLOSED        exists while grants are enforced
//!   00000000 0a | name                            PART_VOLUME   being restored or removed; hidden from users
//!   00000000 0b                                   LEVEL         the cluster's feature level
//!   00000000 0c | session u64                     OWNER         it may own directories: its numbers for new inodes
//!   00000000 0d                                   OWNERS        how many of them there are
//!   00000000 0e | session u64                     LAPSED_SESSION  the cluster has ended it, and keeps its slots
//!   00000000 10                                   RAFT_APPLIED  opaque, written by raft/state/state_machine
//!   00000000 11                                   RAFT_MEMBERSHIP
//!   00000000 41 | key id                          REVOKED       certificates with this key are refused
//!   00000000 42                                   REVOCATIONS   how often those or the machines have changed
//!   00000000 43 | identity                        MACHINE       the keys that were invited under this name
//!   00000000 47 | token id                        TOKEN         pb::Token
//!   00000000 48 | time u64 | token id             TOKEN_DUE     when the leader must tend the token next
//!   00000000 49 | token id | slice id u64         TOKEN_SLICE   the token has committed this slice
//!   00000000 4c                                   SESSION_GAPS  session numbers that were skipped
//!   00000000 4d | volume u32                      TOKEN_COUNTS  pb::TokenCounts
//!   00000000 50 | node u64                        NODE          a member of the cluster, and the id of its store
//!   00000000 51                                   FOUNDING      exists while the cluster is being created
//! volume 1 and up:
//!   vvvvvvvv 20                                   SETTINGS      pb::VolumeSettings
//!   vvvvvvvv 21                                   USAGE         counters and limits, the hot part of a volume
//!   vvvvvvvv 22 | ino u64                         INODE         e.g. 00000001 22 0000000000000001: root of volume 1
//!   vvvvvvvv 23 | parent u64 | hash u64 | name    DENTRY        in hash order: the hash is the readdir cookie
//!   vvvvvvvv 24 | ino u64 | chunk u32 | order u64 SLICE         settled: order = 1 << 63 | where in the chunk it ends
//!                                                               waiting above those: order = log index << 16 | n
//!   vvvvvvvv 25 | ino u64                         SYMLINK       target
//!   vvvvvvvv 26 | log index u64 | ino u64         ORPHAN        lost its last name at this index
//!   vvvvvvvv 27 | ino u64 | session u64           HOLD          the session has this orphan open
//!   vvvvvvvv 28 | session u64 | ino u64           SESSION_HOLD  the same hold, found by its session
//!   vvvvvvvv 29 | slice id u64                    DELETED       no piece names it; its objects may be deleted
//!   vvvvvvvv 2a | ino u64 | name                  XATTR         an extended attribute's value
//!   vvvvvvvv 2d | slice id u64                    SLICE_REFS    how many pieces name it, if more than one
//!   vvvvvvvv 2e | ino u64                         OVERHANG      a truncated file that still has data beyond its size
//!   vvvvvvvv 2b | ino u64                         LOCK          all locks of a file, and who waits for one
//!   vvvvvvvv 2c | session u64 | 00                SESSION_LOCK  how many ranges the session has locked or waits for
//!   vvvvvvvv 2c | session u64 | 01 | ino u64                    it has locks of this file, or waits for one
//!   vvvvvvvv 2c | session u64 | 02 | owner u64 | ino u64        this owner waits for a range of this file
//!   vvvvvvvv 2f | ino u64 | directory u64         HOME          a file's names there, if it has others elsewhere
//!   vvvvvvvv 30                                   BACKUPS       log indexes with backups, whose objects are kept
//!   vvvvvvvv 31 | ino u64 | chunk u32 | order u64 INLINE        the SLICE with these numbers has its bytes with it
//!   vvvvvvvv 32 | ino u64                         QUOTA         limits and usage of a directory, user or group
//!   vvvvvvvv 33                                   CLONES        the clones that are under way
//!   vvvvvvvv 34 | id u64 | since u64 | note       CLONE_NOTE    note: 00 | key, 01 | task u64, or 02 | ino u64
//!   vvvvvvvv 35 | id u64                          SOURCE        a bucket whose objects imported pieces show
//!   vvvvvvvv 36 | id u64                          SOURCE_SECRETS  its credentials, which no backup has
//!   vvvvvvvv 37 | parent u64 | ino u64            TOTALS        the sums of a directory's entries
//!   vvvvvvvv 38 | ino u64                         HOLES         bytes of a file that have no data, if there are any
//!   vvvvvvvv 39                                   COUNTED       which inodes those two kinds know
//!   vvvvvvvv 3a                                   CHANGE_LOG    the state of the change log, if there is one
//!   vvvvvvvv 3b | number u64                      CHANGES       the changes that end at this number
//!   vvvvvvvv 3c | ino u64 | parent u64 | name     NAMED         a DENTRY by its inode, while there is a change log
//!   vvvvvvvv 3d                                   RECOVERY      the state that the last `metad --recover` began with
//!   vvvvvvvv 3e | ino u64                         LAPSED        locks of sessions that have timed out
//!   vvvvvvvv 3f | slice id u64                    USED_SLICE    written with a grant for a directory, and not purged
//!   vvvvvvvv 4f | ino u64                         TOKEN_ROOT    log index of its first token since its last removal
//!   vvvvvvvv 45                                   UPKEEP        results of periodic checks; also of volume 0
//!   vvvvvvvv 46                                   REPLICAS      other buckets, and how far their copiers are
//!   vvvvvvvv 4a                                   CUSTODY       whether this cluster may delete the volume's objects
//!   vvvvvvvv 4b                                   CATALOG       the backups that the volume's bucket should have
//!   vvvvvvvv 4e                                   LOSSES        data that clients had accepted and have lost
//!   vvvvvvvv 54                                   REPAIRED      log index of the last repair; older findings are void
//!   vvvvvvvv 55 | ino u64                         WRITE_HISTORY  which ranges of a file have changed when
//!   vvvvvvvv 5a | directory u64 | ino u64         REMOVAL       an entry of the trash, by its former directory
//! volume ffffffff belongs to the store itself (see sled_image) and is no part of the state.
//! ```

pub use super::{key::Key, kind};
pub use holdfast_proto::SETTLED;

use super::StoreError;
use super::clone_record::{Job, Note};
use bytes::Bytes;
use holdfast_proto::name::cookie;

/// The cluster's own pseudo volume.
pub const CLUSTER: u32 = 0;
/// Keys from here on belong to the store itself.
pub const STATE_END: [u8; 4] = [0xff; 4];

pub fn clock() -> Key {
    Key::new(CLUSTER, kind::CLOCK)
}
pub fn counters() -> Key {
    Key::new(CLUSTER, kind::COUNTERS)
}
pub fn volume_name(name: &str) -> Key {
    Key::new(CLUSTER, kind::VOLUME_NAME).with(name.as_bytes())
}
/// All volumes, by name.
pub fn volume_names() -> Key {
    Key::new(CLUSTER, kind::VOLUME_NAME)
}
/// A volume that is being restored or removed.
pub(crate) fn part_volume(name: &str) -> Key {
    Key::new(CLUSTER, kind::PART_VOLUME).with(name.as_bytes())
}
pub fn session(session: u64) -> Key {
    Key::new(CLUSTER, kind::SESSION).with_u64(session)
}
/// All sessions, by id.
pub fn sessions() -> Key {
    Key::new(CLUSTER, kind::SESSION)
}
pub(crate) fn session_info(session: u64) -> Key {
    Key::new(CLUSTER, kind::SESSION_INFO).with_u64(session)
}
pub(crate) fn session_uuid(uuid: &[u8]) -> Key {
    Key::new(CLUSTER, kind::SESSION_UUID).with(uuid)
}
pub fn slot(session: u64, slot: u32) -> Key {
    Key::new(CLUSTER, kind::SLOT).with_u64(session).with_u32(slot)
}
/// All slots of a session.
pub fn slots(session: u64) -> Key {
    Key::new(CLUSTER, kind::SLOT).with_u64(session)
}
/// All slots of all sessions.
pub fn all_slots() -> Key {
    Key::new(CLUSTER, kind::SLOT)
}
pub(crate) fn lapsed_session(session: u64) -> Key {
    lapsed_sessions().with_u64(session)
}
/// All sessions that have ended and still have their slots, by id.
pub(crate) fn lapsed_sessions() -> Key {
    Key::new(CLUSTER, kind::LAPSED_SESSION)
}
pub fn closed() -> Key {
    Key::new(CLUSTER, kind::CLOSED)
}
/// The cluster's feature level.
pub fn level() -> Key {
    Key::new(CLUSTER, kind::LEVEL)
}
/// What a session that owns directories may use.
pub fn owner(session: u64) -> Key {
    all_owners().with_u64(session)
}
pub(crate) fn all_owners() -> Key {
    Key::new(CLUSTER, kind::OWNER)
}
/// How many sessions may own directories. Absent: none.
pub fn owners() -> Key {
    Key::new(CLUSTER, kind::OWNERS)
}
pub fn grant(client: &str, volume: &str) -> Key {
    grants_of(client).with(volume.as_bytes())
}
/// All grants of one client.
pub fn grants_of(client: &str) -> Key {
    grants().with(client.as_bytes()).with(&[0])
}
/// All grants, by client.
pub fn grants() -> Key {
    Key::new(CLUSTER, kind::GRANT)
}
/// With an empty id: all revoked keys.
pub(crate) fn revoked(key_id: &str) -> Key {
    Key::new(CLUSTER, kind::REVOKED).with(key_id.as_bytes())
}
/// With an empty identity: all machines.
pub(crate) fn machine(identity: &str) -> Key {
    Key::new(CLUSTER, kind::MACHINE).with(identity.as_bytes())
}
/// With an empty id: all tokens.
pub(crate) fn token(id: &str) -> Key {
    Key::new(CLUSTER, kind::TOKEN).with(id.as_bytes())
}

pub(crate) fn token_due(time: u64, id: &str) -> Key {
    numbered(CLUSTER, kind::TOKEN_DUE, time).with(id.as_bytes())
}

pub(crate) fn token_slice(id: &str, slice_id: u64) -> Key {
    token_slices(id).with_u64(slice_id)
}

pub(crate) fn token_slices(id: &str) -> Key {
    Key::new(CLUSTER, kind::TOKEN_SLICE).with(id.as_bytes())
}

pub(crate) fn token_counts(volume: u32) -> Key {
    Key::new(CLUSTER, kind::TOKEN_COUNTS).with_u32(volume)
}

pub(crate) fn revocations() -> Key {
    Key::new(CLUSTER, kind::REVOCATIONS)
}
/// Raft's last applied log id: opaque here, put into each batch by raft/state/state_machine.
pub fn raft_applied() -> Bytes {
    Bytes::from_static(&[0, 0, 0, 0, kind::RAFT_APPLIED])
}
/// Raft's last applied membership: opaque here, as `raft_applied`.
pub fn raft_membership() -> Bytes {
    Bytes::from_static(&[0, 0, 0, 0, kind::RAFT_MEMBERSHIP])
}
pub fn node(id: u64) -> Key {
    nodes().with_u64(id)
}
/// All members of the cluster, by id.
pub fn nodes() -> Key {
    Key::new(CLUSTER, kind::NODE)
}
pub fn founding() -> Key {
    Key::new(CLUSTER, kind::FOUNDING)
}

pub fn settings(volume: u32) -> Key {
    Key::new(volume, kind::SETTINGS)
}
/// All keys of a volume.
pub fn all_of(volume: u32) -> Key {
    Key::from_stored(&volume.to_be_bytes())
}
pub fn backups(volume: u32) -> Key {
    Key::new(volume, kind::BACKUPS)
}
pub(crate) fn recovery(volume: u32) -> Key {
    Key::new(volume, kind::RECOVERY)
}
pub fn usage(volume: u32) -> Key {
    Key::new(volume, kind::USAGE)
}
pub fn inode(volume: u32, ino: u64) -> Key {
    Key::new(volume, kind::INODE).with_u64(ino)
}
pub fn inodes(volume: u32) -> Key {
    Key::new(volume, kind::INODE)
}
pub fn dentry(volume: u32, parent: u64, name: &[u8]) -> Key {
    dentries_from(volume, parent, cookie(name)).with(name)
}
/// All entries of a directory.
pub fn dentries(volume: u32, parent: u64) -> Key {
    Key::new(volume, kind::DENTRY).with_u64(parent)
}
/// Start of the entries with this hash.
pub fn dentries_from(volume: u32, parent: u64, hash: u64) -> Key {
    dentries(volume, parent).with_u64(hash)
}
pub(crate) fn all_dentries(volume: u32) -> Key {
    Key::new(volume, kind::DENTRY)
}
pub fn slice(volume: u32, ino: u64, chunk: u32, order: u64) -> Key {
    chunk_slices(volume, ino, chunk).with_u64(order)
}
/// The settled piece with this end (apply/data/chunk).
pub fn settled(volume: u32, ino: u64, chunk: u32, end: u32) -> Key {
    slice(volume, ino, chunk, SETTLED | u64::from(end))
}
/// All pieces of one chunk. Also the start of the pieces of this chunk and all later ones.
pub fn chunk_slices(volume: u32, ino: u64, chunk: u32) -> Key {
    slices(volume, ino).with_u32(chunk)
}
/// All pieces of a file.
pub fn slices(volume: u32, ino: u64) -> Key {
    Key::new(volume, kind::SLICE).with_u64(ino)
}
pub(crate) fn all_slices(volume: u32) -> Key {
    Key::new(volume, kind::SLICE)
}
/// The INLINE key of a piece, whose SLICE key is given.
pub(crate) fn inline_of(slice: &Key) -> Key {
    Key::from_stored(&slice[..HEAD_BYTES - 1]).with(&[kind::INLINE]).with(&slice[HEAD_BYTES..])
}
pub fn inline(volume: u32, ino: u64, chunk: u32, order: u64) -> Key {
    inline_of(&slice(volume, ino, chunk, order))
}
/// All inline pieces, by file.
pub(crate) fn all_inline(volume: u32) -> Key {
    Key::new(volume, kind::INLINE)
}
pub fn quota(volume: u32, ino: u64) -> Key {
    quotas(volume).with_u64(ino)
}
/// The quotas of all directories.
pub fn quotas(volume: u32) -> Key {
    Key::new(volume, kind::QUOTA)
}
pub fn clones(volume: u32) -> Key {
    Key::new(volume, kind::CLONES)
}

pub(crate) fn clone_note(volume: u32, job: &Job, note: Note<'_>) -> Key {
    match note {
        Note::Earlier(key) => clone_notes(volume, job).with(&[0]).with(key),
        Note::Task(number) => clone_notes(volume, job).with(&[1]).with_u64(number),
        Note::Linked(ino) => clone_notes(volume, job).with(&[2]).with_u64(ino),
    }
}

pub(crate) fn clone_notes(volume: u32, job: &Job) -> Key {
    all_clone_notes(volume).with_u64(job.id).with_u64(job.since)
}

pub(crate) fn all_clone_notes(volume: u32) -> Key {
    Key::new(volume, kind::CLONE_NOTE)
}

/// All keys of a kind whose first field is this number.
pub fn numbered(volume: u32, kind: u8, number: u64) -> Key {
    Key::new(volume, kind).with_u64(number)
}

pub(crate) fn removal(volume: u32, dir: u64, id: u64) -> Key {
    removals(volume, dir).with_u64(id)
}
/// What the trash has from one directory.
pub(crate) fn removals(volume: u32, dir: u64) -> Key {
    numbered(volume, kind::REMOVAL, dir)
}

pub(crate) fn write_history(volume: u32, ino: u64) -> Key {
    numbered(volume, kind::WRITE_HISTORY, ino)
}
pub(crate) fn overhang(volume: u32, ino: u64) -> Key {
    overhangs(volume).with_u64(ino)
}
/// All files with data beyond their size.
pub(crate) fn overhangs(volume: u32) -> Key {
    Key::new(volume, kind::OVERHANG)
}
pub fn home(volume: u32, ino: u64, dir: u64) -> Key {
    homes(volume, ino).with_u64(dir)
}
/// The directories in which a file has names. Empty if they are all in one.
pub(crate) fn homes(volume: u32, ino: u64) -> Key {
    all_homes(volume).with_u64(ino)
}
pub(crate) fn all_homes(volume: u32) -> Key {
    Key::new(volume, kind::HOME)
}
pub fn symlink(volume: u32, ino: u64) -> Key {
    Key::new(volume, kind::SYMLINK).with_u64(ino)
}
pub(crate) fn symlinks(volume: u32) -> Key {
    Key::new(volume, kind::SYMLINK)
}
pub fn orphan(volume: u32, log_index: u64, ino: u64) -> Key {
    Key::new(volume, kind::ORPHAN).with_u64(log_index).with_u64(ino)
}
/// All orphans, oldest first.
pub fn orphans(volume: u32) -> Key {
    Key::new(volume, kind::ORPHAN)
}
/// Start of the orphans of this log index.
pub(crate) fn orphans_from(volume: u32, log_index: u64) -> Key {
    orphans(volume).with_u64(log_index)
}
pub fn hold(volume: u32, ino: u64, session: u64) -> Key {
    holds(volume, ino).with_u64(session)
}
/// All holds of one orphan.
pub fn holds(volume: u32, ino: u64) -> Key {
    Key::new(volume, kind::HOLD).with_u64(ino)
}
pub(crate) fn all_holds(volume: u32) -> Key {
    Key::new(volume, kind::HOLD)
}
pub(crate) fn session_hold(volume: u32, session: u64, ino: u64) -> Key {
    session_holds(volume, session).with_u64(ino)
}
/// All holds of one session.
pub(crate) fn session_holds(volume: u32, session: u64) -> Key {
    Key::new(volume, kind::SESSION_HOLD).with_u64(session)
}
pub(crate) fn all_session_holds(volume: u32) -> Key {
    Key::new(volume, kind::SESSION_HOLD)
}
pub fn deleted(volume: u32, slice_id: u64) -> Key {
    Key::new(volume, kind::DELETED).with_u64(slice_id)
}
pub(crate) fn all_deleted(volume: u32) -> Key {
    Key::new(volume, kind::DELETED)
}
pub fn slice_refs(volume: u32, slice_id: u64) -> Key {
    Key::new(volume, kind::SLICE_REFS).with_u64(slice_id)
}
pub fn all_slice_refs(volume: u32) -> Key {
    Key::new(volume, kind::SLICE_REFS)
}

pub fn totals(volume: u32, parent: u64, ino: u64) -> Key {
    subdirectories(volume, parent).with_u64(ino)
}
/// The totals of the directories in `parent`.
pub(crate) fn subdirectories(volume: u32, parent: u64) -> Key {
    all_totals(volume).with_u64(parent)
}
pub(crate) fn all_totals(volume: u32) -> Key {
    Key::new(volume, kind::TOTALS)
}
pub fn holes(volume: u32, ino: u64) -> Key {
    all_holes(volume).with_u64(ino)
}
pub(crate) fn all_holes(volume: u32) -> Key {
    Key::new(volume, kind::HOLES)
}
pub fn counted(volume: u32) -> Key {
    Key::new(volume, kind::COUNTED)
}

pub(crate) fn change_log(volume: u32) -> Key {
    Key::new(volume, kind::CHANGE_LOG)
}

pub(crate) fn named(volume: u32, ino: u64, parent: u64, name: &[u8]) -> Key {
    numbered(volume, kind::NAMED, ino).with_u64(parent).with(name)
}

pub(crate) fn lapsed(volume: u32, ino: u64) -> Key {
    numbered(volume, kind::LAPSED, ino)
}

pub(crate) fn token_root(volume: u32, ino: u64) -> Key {
    numbered(volume, kind::TOKEN_ROOT, ino)
}

pub(crate) fn used_slice(volume: u32, slice_id: u64) -> Key {
    numbered(volume, kind::USED_SLICE, slice_id)
}

pub(crate) fn catalog(volume: u32) -> Key {
    Key::new(volume, kind::CATALOG)
}

pub(crate) fn losses(volume: u32) -> Key {
    Key::new(volume, kind::LOSSES)
}

pub(crate) fn session_gaps() -> Key {
    Key::new(CLUSTER, kind::SESSION_GAPS)
}

pub(crate) fn custody(volume: u32) -> Key {
    Key::new(volume, kind::CUSTODY)
}

pub(crate) fn replicas(volume: u32) -> Key {
    Key::new(volume, kind::REPLICAS)
}

pub(crate) fn upkeep(volume: u32) -> Key {
    Key::new(volume, kind::UPKEEP)
}

pub fn repaired(volume: u32) -> Key {
    Key::new(volume, kind::REPAIRED)
}

pub fn xattr(volume: u32, ino: u64, name: &[u8]) -> Key {
    xattrs(volume, ino).with(name)
}
/// All extended attributes of an inode, by name.
pub fn xattrs(volume: u32, ino: u64) -> Key {
    Key::new(volume, kind::XATTR).with_u64(ino)
}
pub(crate) fn all_xattrs(volume: u32) -> Key {
    Key::new(volume, kind::XATTR)
}

pub fn lock(volume: u32, ino: u64) -> Key {
    all_locks(volume).with_u64(ino)
}
/// All files' locks.
pub(crate) fn all_locks(volume: u32) -> Key {
    Key::new(volume, kind::LOCK)
}
pub(crate) fn lock_count(volume: u32, session: u64) -> Key {
    session_locks(volume, session).with(&[LOCK_COUNT])
}
/// All of a session's keys about locks.
pub(crate) fn session_locks(volume: u32, session: u64) -> Key {
    all_session_locks(volume).with_u64(session)
}
pub(crate) fn all_session_locks(volume: u32) -> Key {
    Key::new(volume, kind::SESSION_LOCK)
}
pub fn locked_file(volume: u32, session: u64, ino: u64) -> Key {
    locked_files(volume, session).with_u64(ino)
}
/// All files in which a session holds locks or waits for one.
pub(crate) fn locked_files(volume: u32, session: u64) -> Key {
    session_locks(volume, session).with(&[LOCKED_FILE])
}
pub(crate) fn lock_waiter(volume: u32, session: u64, owner: u64, ino: u64) -> Key {
    lock_waiters(volume, session, owner).with_u64(ino)
}
/// All files in which an owner waits for a range.
pub(crate) fn lock_waiters(volume: u32, session: u64, owner: u64) -> Key {
    session_locks(volume, session).with(&[LOCK_WAITER]).with_u64(owner)
}

/// Second part of SESSION_LOCK keys.
const LOCK_COUNT: u8 = 0;
const LOCKED_FILE: u8 = 1;
const LOCK_WAITER: u8 = 2;

/// A key of a volume, given without the volume: what `without_volume` returns.
pub fn in_volume(volume: u32, rest: &[u8]) -> Key {
    all_of(volume).with(rest)
}

/// A stored key from its kind byte on. None where there is no kind byte.
pub fn without_volume(key: &[u8]) -> Option<&[u8]> {
    key.get(HEAD_BYTES - 1..).filter(|rest| !rest.is_empty())
}

/// The volume and the kind byte of a stored key. None where the key is too short to have both.
pub fn volume_and_kind(key: &[u8]) -> Option<(u32, u8)> {
    let (volume, rest) = key.split_first_chunk::<4>()?;
    Some((u32::from_be_bytes(*volume), *rest.first()?))
}

/// The number in a key with one field: an inode, slice, session or node.
///
/// # Errors
/// The key is too short: stored data is damaged. All functions below fail in the same way.
pub fn parse_number(key: &[u8]) -> Result<u64, StoreError> {
    Fields::of(key).u64()
}

/// The number with which a key ends that starts with `prefix`.
pub(crate) fn parse_last_number(key: &[u8], prefix: &Key) -> Result<u64, StoreError> {
    Fields { key, at: prefix.len() }.u64()
}

/// Session and slot of a SLOT key.
pub fn parse_slot(key: &[u8]) -> Result<(u64, u32), StoreError> {
    let mut fields = Fields::of(key);
    Ok((fields.u64()?, fields.u32()?))
}

/// The fields of a DENTRY key.
pub struct DentryKey<'a> {
    pub parent: u64,
    /// Hash of the name, which is the entry's readdir cookie.
    pub hash: u64,
    pub name: &'a [u8],
}

pub fn parse_dentry(key: &[u8]) -> Result<DentryKey<'_>, StoreError> {
    let mut fields = Fields::of(key);
    Ok(DentryKey { parent: fields.u64()?, hash: fields.u64()?, name: fields.rest() })
}

/// The fields of a SLICE key.
pub struct PieceKey {
    pub ino: u64,
    pub chunk: u32,
    pub order: u64,
}

/// Also for INLINE keys.
pub fn parse_slice(key: &[u8]) -> Result<PieceKey, StoreError> {
    let mut fields = Fields::of(key);
    Ok(PieceKey { ino: fields.u64()?, chunk: fields.u32()?, order: fields.u64()? })
}

/// Inode and name of an XATTR key.
pub(crate) fn parse_xattr(key: &[u8]) -> Result<(u64, &[u8]), StoreError> {
    let mut fields = Fields::of(key);
    Ok((fields.u64()?, fields.rest()))
}

/// The token of a TOKEN_DUE key.
pub(crate) fn parse_token_due(key: &[u8]) -> Result<String, StoreError> {
    let mut fields = Fields::of(key);
    fields.u64()?;
    Ok(String::from_utf8_lossy(fields.rest()).into_owned())
}

/// Directory and name of a NAMED key.
pub(crate) fn parse_named(key: &[u8]) -> Result<(u64, &[u8]), StoreError> {
    let mut fields = Fields::of(key);
    Ok((fields.pair()?.1, fields.rest()))
}

/// Log index and inode of an ORPHAN key.
pub(crate) fn parse_orphan(key: &[u8]) -> Result<(u64, u64), StoreError> {
    Fields::of(key).pair()
}

/// Inode and session of a HOLD key.
pub(crate) fn parse_hold(key: &[u8]) -> Result<(u64, u64), StoreError> {
    Fields::of(key).pair()
}

/// Session and inode of a SESSION_HOLD key.
pub(crate) fn parse_session_hold(key: &[u8]) -> Result<(u64, u64), StoreError> {
    Fields::of(key).pair()
}

/// Inode and directory of a HOME key.
pub(crate) fn parse_home(key: &[u8]) -> Result<(u64, u64), StoreError> {
    Fields::of(key).pair()
}

/// Parent and inode of a TOTALS key.
pub(crate) fn parse_totals(key: &[u8]) -> Result<(u64, u64), StoreError> {
    Fields::of(key).pair()
}

/// Reads the fields of a stored key one after the other.
struct Fields<'a> {
    key: &'a [u8],
    at: usize,
}

impl<'a> Fields<'a> {
    /// From the first field after volume and kind.
    fn of(key: &'a [u8]) -> Fields<'a> {
        Fields { key, at: HEAD_BYTES }
    }

    fn take<const N: usize>(&mut self) -> Result<[u8; N], StoreError> {
        let field = self.key.get(self.at..).and_then(|rest| rest.first_chunk::<N>());
        self.at += N;
        field
            .copied()
            .ok_or_else(|| StoreError::Damaged { what: "key", detail: format!("too short: {:02x?}", self.key) })
    }

    fn u64(&mut self) -> Result<u64, StoreError> {
        self.take().map(u64::from_be_bytes)
    }

    fn u32(&mut self) -> Result<u32, StoreError> {
        self.take().map(u32::from_be_bytes)
    }

    fn pair(&mut self) -> Result<(u64, u64), StoreError> {
        Ok((self.u64()?, self.u64()?))
    }

    fn rest(&self) -> &'a [u8] {
        self.key.get(self.at..).unwrap_or_default()
    }
}

/// Bytes of volume and kind, which come before the first field.
const HEAD_BYTES: usize = 5;

#[cfg(test)]
#[path = "keys_test.rs"]
mod tests;
