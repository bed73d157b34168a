//! The kind byte of each key. keys.rs says what the kinds mean. A kind is never reused.

macro_rules! kinds {
    ($($(#[$attribute:meta])* $name:ident = $byte:literal),* $(,)?) => {
        $($(#[$attribute])* pub const $name: u8 = $byte;)*

        /// Name of a kind in reports. Empty for an unknown one.
        pub fn name(kind: u8) -> &'static str {
            match kind {
                $($byte => stringify!($name),)*
                _ => "",
            }
        }
    };
}

kinds! {
    CLOCK = 0x01,
    COUNTERS = 0x02,
    VOLUME_NAME = 0x03,
    SESSION = 0x04,
    SESSION_INFO = 0x05,
    SESSION_UUID = 0x06,
    SLOT = 0x07,
    GRANT = 0x08,
    CLOSED = 0x09,
    PART_VOLUME = 0x0a,
    LEVEL = 0x0b,
    OWNER = 0x0c,
    OWNERS = 0x0d,
    LAPSED_SESSION = 0x0e,
    RAFT_APPLIED = 0x10,
    RAFT_MEMBERSHIP = 0x11,
    SETTINGS = 0x20,
    USAGE = 0x21,
    INODE = 0x22,
    DENTRY = 0x23,
    SLICE = 0x24,
    SYMLINK = 0x25,
    ORPHAN = 0x26,
    HOLD = 0x27,
    SESSION_HOLD = 0x28,
    DELETED = 0x29,
    XATTR = 0x2a,
    LOCK = 0x2b,
    SESSION_LOCK = 0x2c,
    SLICE_REFS = 0x2d,
    OVERHANG = 0x2e,
    HOME = 0x2f,
    BACKUPS = 0x30,
    INLINE = 0x31,
    QUOTA = 0x32,
    CLONES = 0x33,
    CLONE_NOTE = 0x34,
    SOURCE = 0x35,
    SOURCE_SECRETS = 0x36,
    TOTALS = 0x37,
    HOLES = 0x38,
    COUNTED = 0x39,
    CHANGE_LOG = 0x3a,
    CHANGES = 0x3b,
    NAMED = 0x3c,
    RECOVERY = 0x3d,
    LAPSED = 0x3e,
    USED_SLICE = 0x3f,
    UPKEEP = 0x45,
    REPLICAS = 0x46,
    CUSTODY = 0x4a,
    CATALOG = 0x4b,
    SESSION_GAPS = 0x4c,
    LOSSES = 0x4e,
    REPAIRED = 0x54,
    WRITE_HISTORY = 0x55,
    REMOVAL = 0x5a,
    NODE = 0x50,
    FOUNDING = 0x51,
    REVOKED = 0x41,
    REVOCATIONS = 0x42,
    MACHINE = 0x43,
    TOKEN = 0x47,
    TOKEN_DUE = 0x48,
    TOKEN_SLICE = 0x49,
    TOKEN_COUNTS = 0x4d,
    TOKEN_ROOT = 0x4f,
}
