//! The contract between client and metad: wire messages, and the pure rules that both share. Depends on no other crate
//! of ours.

pub mod account;
pub mod acl;
pub mod bugs;
pub mod checks;
pub mod checksums;
pub mod crash_points;
pub mod custody;
pub mod date;
pub mod delegated_locks;
pub mod errno;
pub mod faults;
pub mod features;
mod grpc_codec;
pub mod import;
pub mod interest;
pub mod lease;
pub mod limits;
pub mod listing;
pub mod mask;
pub mod name;
pub mod op;
pub mod overlay;
pub mod ownership;
pub mod packing;
pub mod places;
pub mod prefetch;
pub mod probes;
pub mod range_lock;
mod redact;
pub mod removal;
pub mod replicas;
pub mod role_keys;
pub mod schedules;
pub mod session_key;
pub mod slice_id;
pub mod stat;
pub mod token_rates;
pub mod usage;
pub mod version;
pub mod xattr;

/// The generated wire messages, package `holdfast.v1`.
#[allow(clippy::all, clippy::too_many_lines, missing_docs)]
pub mod pb {
    tonic::include_proto!("holdfast.v1");
}

pub use errno::FsErrno;
pub use name::Name;
pub use op::{Ask, Op};

/// Inode of a volume's root directory.
pub const ROOT_INO: u64 = 1;
/// Set in the order of a settled piece (`pb::PieceKey`). The rest says where in its chunk the piece ends.
pub const SETTLED: u64 = 1 << 63;
/// Inode of a volume's trash. The trash's own directories have the numbers after it. Other inodes count up from the
/// root and never get this far.
pub const TRASH_INO: u64 = 1 << 62;
