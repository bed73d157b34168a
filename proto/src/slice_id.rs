//! Pure: the parts of a slice id. The upper half is the session that wrote the slice, so ids are unique in a cluster
//! and never used again. Ids without a session come from JuiceFS (`holdfast load`): their objects have JuiceFS's names,
//! and there are no checksums.

pub fn new(session: u64, counter: u64) -> u64 {
    (session << 32) | counter
}

/// In the counter of a slice whose objects have a header (client/blocks/src/codec/frames.rs).
pub const ENCODED: u64 = 1 << 31;

/// Whether the objects of a slice have a header.
pub fn is_encoded(slice_id: u64) -> bool {
    session(slice_id) != 0 && slice_id & ENCODED != 0
}

/// In the counter of a slice whose blocks may reach the store after its commit (client/blocks/src/staging/disk.rs).
pub const STAGED: u64 = 1 << 30;

/// Whether a missing block of a slice may still be on the disk of its writer.
pub fn may_be_staged(slice_id: u64) -> bool {
    session(slice_id) != 0 && slice_id & STAGED != 0
}

pub fn session(slice_id: u64) -> u64 {
    slice_id >> 32
}

/// Whether the slice was written by JuiceFS. A hole (0) was not.
pub fn is_foreign(slice_id: u64) -> bool {
    slice_id != 0 && session(slice_id) == 0
}
