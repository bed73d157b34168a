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
    #[doc(hidden)]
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
    #[doc(hidden)]
    RECOVERY = 0x3d,
    #[doc(hidden)]
    LAPSED = 0x3e,
    #[doc(hidden)]
    USED_SLICE = 0x3f,
    #[doc(hidden)]
    UPKEEP = 0x45,
    #[doc(hidden)]
    REPLICAS = 0x46,
    #[doc(hidden)]
    CUSTODY = 0x4a,
    #[doc(hidden)]
    CATALOG = 0x4b,
    #[doc(hidden)]
    SESSION_GAPS = 0x4c,
    #[doc(hidden)]
    LOSSES = 0x4e,
    REPAIRED = 0x54,
    NODE = 0x50,
    FOUNDING = 0x51,
    #[doc(hidden)]
    REVOKED = 0x41,
    #[doc(hidden)]
    REVOCATIONS = 0x42,
    #[doc(hidden)]
    MACHINE = 0x43,
    #[doc(hidden)]
    TOKEN = 0x47,
    #[doc(hidden)]
    TOKEN_DUE = 0x48,
    #[doc(hidden)]
    TOKEN_SLICE = 0x49,
    #[doc(hidden)]
    TOKEN_COUNTS = 0x4d,
    TOKEN_ROOT = 0x4f,
}
