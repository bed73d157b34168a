//! The public modules of version 0.2, at their old paths. Nothing in the client uses these.

mod by_key;
pub mod meta;
pub mod vfs;

pub use holdfast_admin::{authority, tree};
pub use holdfast_common::{error, metrics};
pub use holdfast_vfs::access_log;

pub mod cache {
    pub use holdfast_blocks::cache::{BlockCache, BlockId, memory as mem};
}

pub mod config {
    pub use crate::cli::tls::TlsFlags;
    pub use holdfast_meta::config::*;
}

pub mod fuse {
    pub use holdfast_fuse::adapter::{self, capabilities, drive, lock, names, notify, reply, view};
    pub use holdfast_fuse::control;
    pub use holdfast_fuse::mount::{self, options};
}

pub mod data {
    pub use holdfast_data::*;

    pub mod blocks {
        pub use super::super::by_key::{NOT_UPLOADED, why_missing};
        pub use holdfast_blocks::read::Blocks;
    }

    pub mod stage {
        pub use super::super::by_key::Stage;
    }
}

pub mod object {
    pub use super::by_key::open;
    pub use holdfast_blocks::cache::disk as disk_cache;
    pub use holdfast_blocks::codec::{base64, formats, frames, juicefs_key, sums};
    pub use holdfast_blocks::object::*;
    pub use holdfast_blocks::staging::disk as disk_stage;
    pub use holdfast_blocks::{buffer as aligned, keys};

    pub mod cached {
        pub use super::super::by_key::CachedStore;
    }

    pub mod cipher {
        pub use holdfast_blocks::codec::cipher::*;
        pub use holdfast_blocks::codec::formats::{
            DATA_KEY, JUICEFS_CIPHER, JUICEFS_KEY, is_encrypted, lacks_juicefs_key,
        };
        pub use holdfast_blocks::codec::key::{KEY_VARIABLE, begin, change_key};

        use holdfast_blocks::codec::key::{self, KeyFile};
        use holdfast_common::error::ClientError;
        use holdfast_proto::pb;

        /// Sets the variable that names the key, for the whole process. Call it before other threads start.
        #[deprecated(note = "name the key of each volume: holdfast_volume::Options::key_file")]
        pub fn use_key(file: &std::path::Path) {
            // SAFETY: the standard library locks the environment, and C code in other threads is ruled out above.
            unsafe { std::env::set_var(KEY_VARIABLE, file) };
        }

        /// # Errors
        /// The key of the users is missing, or the RSA key is unusable.
        pub fn keep_juicefs_key(storage: &mut pb::Storage, pkcs8: &[u8]) -> Result<(), ClientError> {
            key::keep_juicefs_key(storage, &KeyFile::or_variable(None), pkcs8)
        }
    }
}
