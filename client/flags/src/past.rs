//! The flags with which mounts, gateways and exports read a past moment.

use crate::ClusterFlags;
use holdfast_backups::bucket::credentials::StoreOptions;
use holdfast_backups::bucket::{BucketOptions, names};
use holdfast_backups::past::{Request, parse_at};
use holdfast_blocks::codec::key::KeyFile;
use holdfast_common::error::ClientError;
use holdfast_meta::config::MetaConfig;
use holdfast_meta::url::MetaUrl;
use holdfast_volume::layers::PastSetup;
use std::path::PathBuf;

pub const HEADING: &str = "A past moment";

#[derive(Clone, Debug, Default, PartialEq, clap::Args)]
pub struct MomentFlags {
    /// Read the volume as it was then, from its backups: `latest`, or a time such as '2026-12-14 18:00'
    #[arg(long, value_name = "TIME", help_heading = HEADING)]
    pub at: Option<String>,
    /// File with the key of encrypted backups [default: $HOLDFAST_BACKUP_KEY]
    #[arg(long, alias = "key", value_name = "FILE", help_heading = HEADING)]
    pub backup_key: Option<PathBuf>,
    /// Which volume, if the bucket has several of this name
    #[arg(long, value_name = "UUID", help_heading = HEADING)]
    pub uuid: Option<String>,
    /// Whose backups, if several clusters have made some
    #[arg(long, value_name = "ID", help_heading = HEADING)]
    pub of_cluster: Option<String>,
    /// Read imported files from any store that the backup names, with this machine's credentials
    #[arg(long, help_heading = HEADING)]
    pub trust_sources: bool,
}

#[derive(Clone, Debug, Default, PartialEq, clap::Args)]
pub struct PastFlags {
    #[command(flatten)]
    pub moment: MomentFlags,
    /// With --at and --bucket: the kind of object store, as for `holdfast format`
    #[arg(long, value_name = "KIND", value_parser = names::parse, help_heading = HEADING)]
    pub storage: Option<String>,
    /// With --at: read this bucket or replica, and ask no cluster
    #[arg(long, value_name = "URL", help_heading = HEADING)]
    pub bucket: Option<String>,
    /// File with the credentials of that bucket [default: the environment]
    #[arg(long, value_name = "FILE", help_heading = HEADING)]
    pub credentials_file: Option<PathBuf>,
    /// Use this machine's AWS profile or cloud role
    #[arg(long, help_heading = HEADING)]
    pub machine_credentials: bool,
    /// Region of that bucket (s3)
    #[arg(long, help_heading = HEADING)]
    pub region: Option<String>,
    /// Option of that store, e.g. skip_signature=true for a public bucket; may be repeated
    #[arg(long = "option", value_name = "NAME=VALUE", value_delimiter = ';', help_heading = HEADING)]
    pub store_options: Vec<String>,
}

impl PastFlags {
    /// None: the volume is opened as it is now.
    ///
    /// # Errors
    /// Usage: a flag lacks one that it needs, or `--at` is no time.
    pub fn setup(&self) -> Result<Option<PastSetup>, ClientError> {
        let MomentFlags { at, backup_key, uuid, of_cluster, trust_sources } = self.moment.clone();
        let Some(at) = at else {
            let why = "--storage, --bucket and the other flags of a past moment need --at (`holdfast config` changes how \
                       the store is reached, for all clients)";
            return if *self == PastFlags::default() { Ok(None) } else { Err(ClientError::Usage(why.to_owned())) };
        };
        let backup_key = backup_key.map_or_else(Request::key_of_variable, KeyFile::Chosen);
        let request = Request { at: parse_at(&at)?, backup_key, uuid, cluster: of_cluster, ..Request::default() };
        Ok(Some(PastSetup { request, bucket: self.bucket()?, trusts_sources: trust_sources, ..PastSetup::default() }))
    }

    fn bucket(&self) -> Result<Option<BucketOptions>, ClientError> {
        let PastFlags { moment, storage, bucket, credentials_file, machine_credentials, region, store_options } =
            self.clone();
        if *self == (PastFlags { moment, ..PastFlags::default() }) {
            return Ok(None);
        }
        let incomplete =
            || ClientError::Usage("to read backups without a cluster, name both storage and bucket".into());
        let storage = storage.or_else(|| names::infer(bucket.as_deref()?).ok());
        let (kind, url) = storage.zip(bucket).ok_or_else(incomplete)?;
        let store = StoreOptions {
            credentials_file,
            machine_credentials,
            region,
            options: store_options,
            ..Default::default()
        };
        Ok(Some(BucketOptions { kind, url, no_sync: false, store }))
    }

    /// As `ClusterFlags::load`. With a bucket, the name of the volume is enough, and no certificate is read.
    ///
    /// # Errors
    /// Usage, with what to do.
    pub fn cluster(&self, flags: &ClusterFlags) -> Result<(MetaUrl, MetaConfig), ClientError> {
        if self.bucket.is_none() {
            return flags.load();
        }
        let url = MetaUrl::without_cluster(flags.meta.as_deref())?;
        let config = MetaConfig::new(&url, None);
        Ok((url, config))
    }
}
