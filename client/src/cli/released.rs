//! The public modules that version 0.2 had in `holdfast::cli`, at their old paths. Nothing in the client uses these.

pub use super::juicefs::names as juicefs_names;
pub use super::mounted::{info, stats};
pub use super::trust::{access, cert};
pub use super::volumes::{backup, config, destroy, fsck, gc, load, restore, status};
pub use holdfast_admin::load::{input as load_input, sink as load_sink};

pub mod setup {
    pub use crate::cli::trust::setup::*;
    pub use holdfast_admin::setup::configuration;
}

pub mod credentials {
    pub use crate::cli::flags::store::StoreFlags;
    pub use holdfast_admin::storage::credentials::usual_region;

    use crate::cli::terminal::Terminal;
    use holdfast_admin::storage::credentials;
    use holdfast_common::error::ClientError;
    use holdfast_proto::pb;

    /// # Errors
    /// Usage, if something is missing and there is no terminal to ask on.
    pub fn gather(storage: &mut pb::Storage, flags: &StoreFlags) -> Result<(), ClientError> {
        credentials::gather(storage, &flags.clone().into(), &Terminal)
    }

    pub fn warn_if_they_end(storage: &pb::Storage) {
        credentials::warn_if_they_end(storage, &Terminal);
    }
}

pub mod format {
    pub use crate::cli::flags::store::BucketFlags as Place;
    pub use crate::cli::flags::volume::{days, inline_max, trash_days};
    pub use crate::cli::volumes::format::*;
    pub use holdfast_admin::create::refuse_existing;
    pub use holdfast_admin::storage::{compressed, full_url};

    use crate::cli::terminal::Terminal;
    use holdfast_common::error::ClientError;
    use holdfast_proto::pb;

    /// # Errors
    /// Usage, if something is missing and there is no terminal to ask on.
    pub fn storage(place: &Place) -> Result<pb::Storage, ClientError> {
        place.options().storage(&Terminal)
    }

    /// # Errors
    /// The store fails to put, read, list or delete an object.
    pub async fn prove(settings: &pb::VolumeSettings) -> Result<(), ClientError> {
        holdfast_admin::storage::prove(settings, &Terminal).await
    }
}
