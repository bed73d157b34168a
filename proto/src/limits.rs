//! Every limit that client and metad must agree on. The unit is in the name.

/// Longest name of a directory entry, bytes (NAME_MAX, limits.h).
pub const NAME_BYTES_MAX: usize = 255;
/// Longest target of a symbolic link, bytes (PATH_MAX less its NUL; symlink(2) ENAMETOOLONG).
pub const SYMLINK_BYTES_MAX: usize = 4095;
/// Longest name of an extended attribute, bytes, with its namespace (XATTR_NAME_MAX, linux/limits.h).
pub const XATTR_NAME_BYTES_MAX: usize = 255;
/// Longest value of an extended attribute, bytes (XATTR_SIZE_MAX; setxattr(2) E2BIG).
pub const XATTR_VALUE_BYTES_MAX: usize = 64 << 10;
/// Names of all attributes of an inode, each with its NUL, bytes (XATTR_LIST_MAX): one listxattr(2) can always return
/// them.
pub const XATTR_LIST_BYTES_MAX: usize = 64 << 10;
/// A directory cannot be moved deeper than this (rename(2) ELOOP), because a rename looks at all directories above.
pub const MOVE_DEPTH_MAX: usize = 4096;
/// Most names one inode may have (link(2) EMLINK).
pub const NLINK_MAX: u32 = 1_000_000_000;
/// Largest file, bytes: chunk indexes are u32.
pub const FILE_BYTES_MAX: u64 = CHUNK_BYTES as u64 * (u32::MAX as u64 + 1) / 2;
/// Bytes of a file that one chunk covers.
pub const CHUNK_BYTES: u32 = 64 << 20;
/// Smaller files count as full in st_blocks, bytes: nobody gains anything from looking for their holes.
pub const HOLES_FILE_BYTES_MIN: u64 = 128 << 10;
/// Size of an object, default, bytes.
pub const BLOCK_BYTES_DEFAULT: u32 = 4 << 20;
/// Smallest and largest block a volume may be formatted with, bytes; powers of two.
pub const BLOCK_BYTES_MIN: u32 = 64 << 10;
pub const BLOCK_BYTES_MAX: u32 = 16 << 20;
/// Most slots of a session, that is, mutations one client has in flight.
pub const SESSION_SLOTS_MAX: u32 = 1024;
/// A session whose client is silent for this long may be ended by the leader.
pub const SESSION_LEASE_MS: u64 = 60_000;
/// A client sends a keep-alive this often if it has nothing else to send.
pub const KEEP_ALIVE_MS: u64 = 5_000;
/// Largest gRPC message on the client's stream, bytes.
pub const FRAME_BYTES_MAX: usize = 8 << 20;
/// Largest single request, bytes.
pub const REQUEST_BYTES_MAX: usize = 1 << 20;
/// Most requests one frame may carry.
pub const FRAME_REQUESTS_MAX: usize = 4096;
/// Most slices in one commit. Each may cover many small pieces, and no step of the state machine may take long.
pub const COMMIT_SLICES_MAX: usize = 256;
/// Most bytes that one flush may commit inline: a volume's largest `inline_max`. Not more than the smallest block.
pub const INLINE_BYTES_MAX: u32 = 64 << 10;
/// Inline bytes of one volume. Beyond this, flushes write objects.
pub const INLINE_VOLUME_BYTES_MAX: u64 = 64 << 20;
/// A session that does not return a directory within this time loses all that it owns.
pub const OWNER_ANSWER_MS: u64 = 2_000;
/// What a session has done ahead, in one request.
pub const STEPS_MAX: usize = 512;
/// Clients are asked to move inline data into the object store while a volume has more than this, bytes.
pub const INLINE_KEPT_BYTES: u64 = 8 << 20;
/// Most inline pieces that one operation moves.
pub const PACK_PIECES_MAX: usize = 1024;
/// Largest hole that compaction may fill with zeros, bytes. Local filesystems have no smaller ones either.
pub(crate) const PACKED_HOLE_BYTES_MAX: u32 = 4095;
/// Most bytes that one copy_file_range copies. A longer copy takes several.
pub const COPY_BYTES_MAX: u64 = 4 << 30;
/// Largest reply of one readdir, bytes. No request may ask for more.
pub const READDIR_BYTES_MAX: u32 = 1 << 20;
/// A page of scan_slices ends with the slice that makes it larger than this, bytes.
pub const SCAN_BYTES_MAX: usize = 1 << 20;
/// Largest message of the upkeep service, bytes, and most slices in one question about garbage.
pub const UPKEEP_MESSAGE_BYTES_MAX: usize = 16 << 20;
pub const GARBAGE_SLICES_MAX: usize = 1 << 20;
/// Most inodes or slices one background mutation names.
pub const BACKGROUND_BATCH_MAX: usize = 512;
/// Most lost files that the record of a volume names. Further ones are only counted.
pub const LOSSES_MAX: usize = 64;
/// A loss is shown for this long after the cluster has recorded it, seconds.
pub const LOSS_KEPT_S: i64 = 14 * 86_400;
/// Most names that one operation unlinks.
pub const UNLINKS_MAX: usize = 128;
/// Most names that one operation brings back from the trash.
pub const UNTRASHES_MAX: usize = 256;
/// Most files that one unlink names as not yet written.
pub const UNWRITTEN_MAX: usize = 16;
/// Most directories that the cluster passes to find out whether the files of one request are within its grant (ELOOP).
pub const REQUEST_WALK_MAX: usize = 32_768;
/// Most objects that one operation imports.
pub const IMPORTS_MAX: usize = 256;
/// Longest key of an imported object below the URL of its source, bytes: as in S3.
pub(crate) const IMPORT_KEY_BYTES_MAX: usize = 1024;
/// Longest ETag of an imported object, bytes.
pub(crate) const IMPORT_VERSION_BYTES_MAX: usize = 255;
/// Most buckets and prefixes from which one volume has imported files.
pub const SOURCES_MAX: usize = 1024;
/// Most clones that are under way in one volume. Each of them notes what others change.
pub const CLONES_MAX: usize = 8;
/// Most users and groups with a quota in one volume.
pub const ACCOUNTS_MAX: usize = 16_384;
/// Most quotas that a session hears of with one answer to what it has done ahead.
pub const QUOTAS_TOLD_MAX: usize = 48;
/// Most grants that a cluster has.
pub const GRANTS_MAX: usize = 4096;
/// Most revoked certificates that a cluster has.
pub const REVOCATIONS_MAX: usize = 4096;
/// Most tokens of one volume. A token counts until a day after its end.
pub const TOKENS_MAX: u64 = 1_000_000;
/// Most sessions that one token has at a time.
pub const TOKEN_SESSIONS_MAX: usize = 16;
/// By how much a token may grow the metadata unless its issuer says otherwise, bytes.
pub const TOKEN_METADATA_BYTES_DEFAULT: u64 = 256 << 20;
/// Files and directories in the quota that a new token gets, unless its issuer says otherwise.
pub const TOKEN_INODES_DEFAULT: u64 = 500_000;
/// Longest label of a token, bytes.
pub const TOKEN_LABEL_BYTES_MAX: usize = 255;
/// A token that has not returned a directory within this time loses all that it owns, whatever it sends meanwhile.
pub const TOKEN_RETURN_MS: u64 = 4_000;
/// A token may upload so many times its capacity in an hour, through each proxy.
pub const TOKEN_UPLOAD_FACTOR: u64 = 10;
/// Last byte that a lock may cover: OFFSET_MAX of Linux, which stands for "to the end of the file".
pub const LOCK_LAST_BYTE: u64 = i64::MAX as u64;
/// Most locked ranges in one file, both kinds together (ENOLCK). A new lock needs room for two, because it may cut
/// another one into two. A grant after a wait may exceed this by two.
pub const LOCKS_FILE_MAX: usize = 4096;
/// A file with more locks is not delegated. A delegation that grows beyond this is *wide*, and needs feature level 8.
pub const DELEGATED_LOCKS_MAX: usize = 64;
/// Most lock requests that may wait for one file (ENOLCK). Clients ask again, and do not pass that error on.
pub const LOCK_WAITS_FILE_MAX: usize = 1024;
/// Most ranges that one session may hold or wait for, in all files together (ENOLCK). A new lock needs room for two.
pub const LOCKS_SESSION_MAX: u64 = 16_384;
/// A session widens a delegation only while it then has room for at most so many ranges, in all files together.
pub const WIDE_LOCKS_MAX: usize = LOCKS_SESSION_MAX as usize / 2;
/// Most owners whose locks one operation may drop.
pub const LOCK_OWNERS_MAX: usize = 512;
/// Owners that the search for a deadlock visits. If there are more, the wait is assumed to be harmless.
pub const DEADLOCK_OWNERS_MAX: usize = 256;
/// Size of a volume's change log unless its settings say otherwise, bytes.
pub const CHANGES_BYTES_DEFAULT: u64 = 1 << 30;
/// Longest path that the change log records, bytes.
pub const CHANGE_PATH_BYTES_MAX: usize = 4096;
/// The change log reports a write under so many hard links of the file.
pub const CHANGE_NAMES_MAX: usize = 16;
/// Most schedules of snapshots in one volume.
pub const SCHEDULES_MAX: usize = 64;
/// Most users, groups or directories in a report on usage.
pub const USAGE_ENTRIES_MAX: u32 = 1000;
/// Most locks, and most opens, that one client names when it is asked who has a file.
pub const FILE_USES_MAX: usize = 256;

/// Most members of a metadata cluster.
pub const NODES_MAX: usize = 9;
/// Longest time that a volume keeps removed files, days.
pub const TRASH_DAYS_MAX: u32 = 3650;
/// Backups keep the objects of deleted slices for so long after the newest backup, seconds.
pub const BACKUP_KEEPS_OBJECTS_S: i64 = 3 * 86_400;
/// Longest volume name, bytes: [a-z0-9-], starting with a letter.
pub const VOLUME_NAME_BYTES_MAX: usize = 63;

const _: () = assert!(CHUNK_BYTES.is_multiple_of(BLOCK_BYTES_MAX) && BLOCK_BYTES_MAX.is_multiple_of(BLOCK_BYTES_MIN));
const _: () = assert!(INLINE_BYTES_MAX <= BLOCK_BYTES_MIN);
const _: () = assert!(REQUEST_BYTES_MAX < FRAME_BYTES_MAX);
const _: () = assert!(KEEP_ALIVE_MS * 4 < SESSION_LEASE_MS);

/// Members of one cache group.
pub const GROUP_MEMBERS_MAX: usize = 1024;
/// The leader forgets a member of a cache group that is silent for so long.
pub const GROUP_SILENCE: std::time::Duration = std::time::Duration::from_secs(5);
/// Groups are named as volumes are.
pub const GROUP_NAME_RULE: &str = "the name of a cache group has small letters, digits and hyphens, and a letter first";

/// Whether a member of a cache group can have this address: host:port.
pub fn group_address_ok(address: &str) -> bool {
    let is_plain = |byte: u8| byte.is_ascii_alphanumeric() || b".-_:[]%".contains(&byte);
    let (host, port) = address.rsplit_once(':').unwrap_or_default();
    (1..=253).contains(&host.len()) && address.bytes().all(is_plain) && port.len() <= 5 && port.parse::<u16>().is_ok()
}

/// Whether this is a valid name for a volume.
pub fn volume_name_ok(name: &str) -> bool {
    !name.is_empty()
        && name.len() <= VOLUME_NAME_BYTES_MAX
        && name.starts_with(|c: char| c.is_ascii_lowercase())
        && name.bytes().all(|b| b.is_ascii_lowercase() || b.is_ascii_digit() || b == b'-')
}
