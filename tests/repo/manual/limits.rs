//! The table of limits: those constants of `proto/src/limits.rs` that a user can meet.

use super::{check_generated, table};
use holdfast_proto::limits::*;

/// In the largest unit that leaves a whole number.
fn size(bytes: u64) -> String {
    let units = ["bytes", "KiB", "MiB", "GiB", "TiB", "PiB"];
    let power = (bytes.trailing_zeros() as usize / 10).min(units.len() - 1);
    format!("{} {}", bytes >> (10 * power), units[power])
}

#[test]
fn the_reference_has_the_limits_of_the_code() {
    let blocks = format!("{} to {}", size(BLOCK_BYTES_MIN.into()), size(BLOCK_BYTES_MAX.into()));
    let rows = [
        ("size of a file", size(FILE_BYTES_MAX), "EFBIG"),
        ("length of a name", size(NAME_BYTES_MAX as u64), "ENAMETOOLONG"),
        ("target of a symbolic link", size(SYMLINK_BYTES_MAX as u64), "ENAMETOOLONG"),
        ("hard links of a file", NLINK_MAX.to_string(), "EMLINK"),
        ("depth to which a directory can be moved", MOVE_DEPTH_MAX.to_string(), "ELOOP"),
        ("name of an extended attribute", size(XATTR_NAME_BYTES_MAX as u64), "ERANGE"),
        ("value of an extended attribute", size(XATTR_VALUE_BYTES_MAX as u64), "E2BIG"),
        ("all names of a file's extended attributes", size(XATTR_LIST_BYTES_MAX as u64), "ENOSPC"),
        ("one call of copy_file_range", size(COPY_BYTES_MAX), "a short count"),
        // A new lock needs room for two, because it may cut another one.
        ("locked ranges of a file", (LOCKS_FILE_MAX - 1).to_string(), "ENOLCK"),
        ("locked ranges of a mount", (LOCKS_SESSION_MAX - 1).to_string(), "ENOLCK"),
        ("requests that wait for locks of a file", LOCK_WAITS_FILE_MAX.to_string(), "others wait outside the queue"),
        ("owners in a cycle of locks", DEADLOCK_OWNERS_MAX.to_string(), "the deadlock is not detected"),
        ("changes of one mount in flight", SESSION_SLOTS_MAX.to_string(), "further ones wait"),
        ("clones under way in a volume", CLONES_MAX.to_string(), "further ones wait"),
        ("a write that the metadata keeps (`--inline-max`)", size(INLINE_BYTES_MAX.into()), "it becomes an object"),
        ("all such writes of a volume", size(INLINE_VOLUME_BYTES_MAX), "they become objects"),
        ("block size (`--block-size`)", blocks, "refused"),
        ("name of a volume", size(VOLUME_NAME_BYTES_MAX as u64), "refused"),
        ("days in the trash", TRASH_DAYS_MAX.to_string(), "refused"),
        ("schedules of snapshots in a volume", SCHEDULES_MAX.to_string(), "refused"),
        ("users and groups with a quota in a volume", ACCOUNTS_MAX.to_string(), "refused"),
        ("grants of a cluster", GRANTS_MAX.to_string(), "refused"),
        ("nodes of a cluster", NODES_MAX.to_string(), "refused"),
        ("silence of a client, by default", format!("{} s", SESSION_LEASE_MS / 1000), "it loses its session"),
        ("silence of a writeback mount that others wait for", format!("{OWNER_ANSWER_MS} ms"), "it loses unsent work"),
    ];
    let rows = rows.map(|(what, limit, beyond)| [what.to_owned(), limit, beyond.to_owned()]);
    check_generated("limits.md", &table(["what", "limit", "beyond it"], rows));
}
