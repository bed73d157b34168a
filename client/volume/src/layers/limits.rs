//! How fast a client transfers data: by its own options, or else by the settings of the volume. A later change of
//! these settings replaces both. The same look at the settings finds new credentials of the store.

use holdfast_blocks::object::rates::Rates;
use holdfast_blocks::object::rotation::Rotation;
use holdfast_meta::MetaClient;
use holdfast_proto::pb;
use holdfast_vfs::Vfs;
use parking_lot::Mutex;
use std::sync::Arc;
use std::time::Duration;

/// Names of the limits in the settings of a volume.
pub const UPLOAD: &str = "upload_limit";
pub const DOWNLOAD: &str = "download_limit";
/// How often a client looks for new settings.
const LOOKS_EVERY: Duration = Duration::from_secs(60);

pub struct Limits {
    rates: Arc<Rates>,
    rotation: Arc<Rotation>,
    meta: Arc<MetaClient>,
    volume: String,
    /// The volume's limits at the last look.
    known: Mutex<[Option<u64>; 2]>,
}

impl Limits {
    pub(super) fn new(
        rates: Arc<Rates>,
        rotation: Arc<Rotation>,
        meta: Arc<MetaClient>,
        settings: &pb::VolumeSettings,
    ) -> Limits {
        Limits { rates, rotation, meta, volume: settings.name.clone(), known: limits(settings).into() }
    }

    /// None: that of the volume.
    pub(super) fn apply(&self, upload: Option<u64>, download: Option<u64>) {
        let known = *self.known.lock();
        self.rates.uploads.set(upload.or(known[0]).unwrap_or_default());
        self.rates.downloads.set(download.or(known[1]).unwrap_or_default());
    }

    /// Looks for new settings of the volume. If the cluster does not answer, the old ones stay.
    pub async fn refresh(&self) {
        self.look().await;
    }

    async fn look(&self) -> Option<pb::VolumeSettings> {
        let settings = self.meta.settings(&self.volume).await.ok()?;
        settings.storage.iter().for_each(|storage| self.rotation.take(storage));
        let new = limits(&settings);
        let old = std::mem::replace(&mut *self.known.lock(), new);
        let rates = [(UPLOAD, &self.rates.uploads), (DOWNLOAD, &self.rates.downloads)];
        for (at, (name, rate)) in rates.into_iter().enumerate() {
            if new[at] != old[at] {
                rate.set(new[at].unwrap_or_default());
                tracing::info!(bytes_a_second = new[at], "the volume has a new {name}");
            }
        }
        Some(settings)
    }

    /// Never returns.
    pub(super) async fn follow(self: Arc<Self>, vfs: Arc<Vfs>) {
        let mut news = vfs.subscribe_to_settings();
        loop {
            // The leader tells of new settings, but a message may get lost with its stream.
            let _ = tokio::time::timeout(LOOKS_EVERY, news.changed()).await;
            self.look().await.inspect(|settings| vfs.take_settings(settings));
        }
    }
}

/// For uploads and downloads. None: nobody has set one.
fn limits(settings: &pb::VolumeSettings) -> [Option<u64>; 2] {
    [UPLOAD, DOWNLOAD].map(|name| settings.storage.as_ref()?.options.get(name)?.parse().ok())
}
