//! How fast a mount transfers data: by its own options, or else by the settings of the volume, which may change.

use crate::cli::size;
use crate::meta::MetaClient;
use crate::object::rates::{DOWNLOADS, UPLOADS};
use holdfast_proto::pb;
use std::collections::BTreeMap;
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
    #[arg(long, value_name = "SIZE", value_parser = size::parse_capacity)]
    pub upload_limit: Option<u64>,
    /// Most bytes a second from the object store; 0: no limit [default: that of the volume]
    #[arg(long, value_name = "SIZE", value_parser = size::parse_capacity)]
    pub download_limit: Option<u64>,
}

impl RateFlags {
    pub fn apply(&self, settings: &pb::VolumeSettings) {
        let options = settings.storage.as_ref().map(|storage| &storage.options);
        let of_volume = |name: &str| limit(options, name);
        UPLOADS.set(self.upload_limit.unwrap_or_else(|| of_volume(UPLOAD)));
        DOWNLOADS.set(self.download_limit.unwrap_or_else(|| of_volume(DOWNLOAD)));
    }

    /// Looks for new settings of the volume.
    pub async fn refresh(&self, meta: &MetaClient, volume: &str) {
        // If the cluster does not answer, the old ones stay.
        if let Ok(settings) = meta.settings(volume).await {
            self.apply(&settings);
        }
    }

    /// The same again and again, as long as the mount lives.
    pub async fn watch(self, meta: Arc<MetaClient>, volume: String) {
        while self.upload_limit.is_none() || self.download_limit.is_none() {
            tokio::time::sleep(LOOKS_EVERY).await;
            self.refresh(&meta, &volume).await;
        }
    }
}

/// 0: there is none.
fn limit(options: Option<&BTreeMap<String, String>>, name: &str) -> u64 {
    options.and_then(|options| options.get(name)?.parse().ok()).unwrap_or(0)
}
