//! How fast a mount transfers data: by its own options, or else by the settings of the volume. A later change of
//! these settings replaces both.

use crate::cli::size;
use crate::meta::MetaClient;
use crate::object::rates::{DOWNLOADS, UPLOADS};
use holdfast_proto::pb;
use parking_lot::Mutex;
use std::sync::Arc;
use std::time::Duration;

/// Names of the options, also in the settings of a volume.
pub const UPLOAD: &str = "upload_limit";
pub const DOWNLOAD: &str = "download_limit";
/// How often a mount looks for new settings.
const LOOKS_EVERY: Duration = Duration::from_secs(60);

#[derive(Clone, Debug, Default, clap::Args)]
pub struct RateFlags {
    /// Most bytes a second to the object store; 0: no limit [default: that of the volume]
    #[arg(long, value_name = "SIZE", value_parser = size::parse_rate)]
    pub upload_limit: Option<u64>,
    /// Most bytes a second from the object store; 0: no limit [default: that of the volume]
    #[arg(long, value_name = "SIZE", value_parser = size::parse_rate)]
    pub download_limit: Option<u64>,
}

/// The limits of a running mount.
pub struct Rates {
    volume: String,
    /// The volume's limits at the last look.
    known: Mutex<[Option<u64>; 2]>,
}

impl Rates {
    /// Applies the limits, and follows the volume for as long as the mount lives.
    pub fn start(flags: &RateFlags, settings: &pb::VolumeSettings, meta: Arc<MetaClient>) -> Arc<Rates> {
        let known = limits(settings);
        UPLOADS.set(flags.upload_limit.or(known[0]).unwrap_or_default());
        DOWNLOADS.set(flags.download_limit.or(known[1]).unwrap_or_default());
        let rates = Arc::new(Rates { volume: settings.name.clone(), known: known.into() });
        tokio::spawn(rates.clone().watch(meta));
        rates
    }

    /// Looks for new settings of the volume. If the cluster does not answer, the old ones stay.
    pub async fn refresh(&self, meta: &MetaClient) {
        let Ok(new) = meta.settings(&self.volume).await.map(|settings| limits(&settings)) else { return };
        let old = std::mem::replace(&mut *self.known.lock(), new);
        for (at, (name, rate)) in [(UPLOAD, &UPLOADS), (DOWNLOAD, &DOWNLOADS)].into_iter().enumerate() {
            if new[at] != old[at] {
                rate.set(new[at].unwrap_or_default());
                tracing::info!(bytes_a_second = new[at], "the volume has a new {name}");
            }
        }
    }

    async fn watch(self: Arc<Self>, meta: Arc<MetaClient>) {
        loop {
            tokio::time::sleep(LOOKS_EVERY).await;
            self.refresh(&meta).await;
        }
    }
}

/// For uploads and downloads. None: nobody has set one.
fn limits(settings: &pb::VolumeSettings) -> [Option<u64>; 2] {
    [UPLOAD, DOWNLOAD].map(|name| settings.storage.as_ref()?.options.get(name)?.parse().ok())
}
