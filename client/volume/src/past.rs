//! Past: which earlier state of a volume is opened.

use crate::Result;
use crate::layers::PastSetup;
use holdfast_backups::past::parse_at;
use holdfast_blocks::codec::key::KeyFile;
use std::path::PathBuf;

/// A past moment of a volume, for [`Options::past`](crate::Options::past). It is read from the volume's backups, is
/// read-only, and never changes.
///
/// ```no_run
/// use holdfast_volume::{Options, Past, Volume};
///
/// # async fn read() -> holdfast_volume::Result<()> {
/// let past = Past::at("latest")?.bucket("s3", "s3://far-bucket");
/// let volume = Volume::open(Options::without_cluster("photos")?.past(past)).await?;
/// let bytes = volume.read("2026/one.jpg").await?;
/// # volume.close().await }
/// ```
#[derive(Clone, Debug)]
#[must_use]
pub struct Past(pub(crate) PastSetup);

impl Past {
    /// `latest`, or a time such as `2026-12-14 18:00` or `2026-12-14T17:00:00Z`. Without an offset it is local.
    ///
    /// # Errors
    /// [`Error::InvalidOptions`](crate::Error::InvalidOptions).
    pub fn at(time: &str) -> Result<Past> {
        let mut setup = PastSetup::default();
        setup.request.at = parse_at(time)?;
        Ok(Past(setup))
    }

    /// Reads this bucket or replica, and asks no cluster. `kind` is `s3`, `gs`, `azure`, `webdav` or `file`. The
    /// credentials come from the environment, as for `holdfast format`.
    pub fn bucket(mut self, kind: impl Into<String>, url: impl Into<String>) -> Past {
        let bucket = self.0.bucket.get_or_insert_default();
        bucket.kind = kind.into();
        bucket.url = url.into();
        self
    }

    /// The file with the credentials of that [`bucket`](Past::bucket).
    pub fn credentials_file(mut self, path: impl Into<PathBuf>) -> Past {
        self.0.bucket.get_or_insert_default().store.credentials_file = Some(path.into());
        self
    }

    /// An option of its store, such as `region`, `skip_signature` or `machine_credentials`.
    pub fn store_option(mut self, name: &str, value: &str) -> Past {
        self.0.bucket.get_or_insert_default().store.options.push(format!("{name}={value}"));
        self
    }

    /// The file with the key of encrypted backups.
    pub fn backup_key(mut self, path: impl Into<PathBuf>) -> Past {
        self.0.request.backup_key = KeyFile::Chosen(path.into());
        self
    }

    /// The beginning of the volume's UUID, if the bucket has several volumes of its name.
    pub fn uuid(mut self, uuid: impl Into<String>) -> Past {
        self.0.request.uuid = Some(uuid.into());
        self
    }

    /// The beginning of a cluster id, if several clusters have backed the volume up.
    pub fn of_cluster(mut self, id: impl Into<String>) -> Past {
        self.0.request.cluster = Some(id.into());
        self
    }

    /// Reads imported files from any store that the backup names, with this machine's credentials.
    pub fn trust_sources(mut self, trusts: bool) -> Past {
        self.0.trusts_sources = trusts;
        self
    }
}
