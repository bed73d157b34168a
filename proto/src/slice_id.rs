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

/// The upper 16 bits of a slice whose id in JuiceFS needs more than 32 bits. No cluster gets to these session numbers:
/// loads and restores ignore those from 2^31 on.
const WIDE: u64 = 0xF000 << WIDE_BITS;
const WIDE_BITS: u32 = 48;

/// The slice with this id in JuiceFS. None from 2^48 on.
pub fn of_juicefs(id: u64) -> Option<u64> {
    (id >> WIDE_BITS == 0).then_some(if id >> 32 == 0 { id } else { WIDE | id })
}

pub fn is_wide(slice_id: u64) -> bool {
    (WIDE + (1 << 32)..WIDE + (1 << WIDE_BITS)).contains(&slice_id)
}

/// The number in the names of a slice's objects.
pub fn in_store(slice_id: u64) -> u64 {
    if is_wide(slice_id) { slice_id - WIDE } else { slice_id }
}

pub fn session(slice_id: u64) -> u64 {
    if is_wide(slice_id) { 0 } else { slice_id >> 32 }
}

/// Whether the slice was written by JuiceFS. A hole (0) was not.
pub fn is_foreign(slice_id: u64) -> bool {
    slice_id != 0 && session(slice_id) == 0
}
