//! The bounds by which an entry is applied. A node applies its log again from the image on, also after an upgrade. So
//! each entry keeps the bounds under which it was acknowledged: with narrower ones it would be refused, and so would
//! everything that follows it in its slot.

use holdfast_proto::{limits, pb};

/// Bounds that have changed since the first release. proto/src/upgrades.md says how to change another one.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Rules {
    /// Most slices in one commit, and most pieces in one step of a copy.
    pub commit_slices_max: usize,
    /// Deepest directory into which another one can be moved.
    pub move_depth_max: usize,
    /// Most chunks that one fallocate empties.
    pub emptied_chunks_max: usize,
    /// How many pieces of files the operations of one entry may look at together (`Work`).
    pub entry_pieces_max: usize,
    /// How many pieces one entry may number (`SliceOrders`).
    pub entry_orders_max: u64,
}

impl Rules {
    pub const TODAY: Rules = Rules {
        commit_slices_max: limits::COMMIT_SLICES_MAX,
        move_depth_max: limits::MOVE_DEPTH_MAX,
        emptied_chunks_max: 1024,
        entry_pieces_max: 1024,
        entry_orders_max: 1 << 16,
    };
    /// For entries from before sessions had keys. No operation left work to later entries then. So no piece keeps its
    /// number, and the numbers may reach into those of later entries.
    pub(crate) const KEYLESS: Rules = Rules {
        commit_slices_max: 1024,
        move_depth_max: 1 << 20,
        emptied_chunks_max: 4096,
        entry_pieces_max: usize::MAX / 2,
        entry_orders_max: 1 << 32,
    };

    /// The rules under which an entry was acknowledged.
    pub fn of(entry: &pb::LogEntry) -> Rules {
        match entry.mutations.iter().any(is_keyless) {
            true => Rules::KEYLESS,
            false => Rules::TODAY,
        }
    }
}

/// Whether a mutation was logged before sessions had keys. Today a node puts one into each request from outside
/// (rpc/requests/signature).
pub fn is_keyless(mutation: &pb::Mutation) -> bool {
    mutation.session != 0 && mutation.key == 0
}
