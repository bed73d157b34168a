//! The flags that say where the objects of a volume are, and how to reach them.

use holdfast_admin::storage::credentials::StoreOptions;
use holdfast_admin::storage::{BucketOptions, HarmfulRules, names};
use std::path::PathBuf;

/// Flags that say where a volume's objects are.
#[derive(Clone, Debug, clap::Args)]
#[group(args = ["storage", "bucket"])]
pub struct BucketFlags {
    /// Kind of object store: s3, gs, azure, webdav or file; or a name of JuiceFS, such as minio, oss or wasb
    /// [default: what --bucket implies]
    #[arg(long, value_name = "KIND", value_parser = kind, default_value = "", hide_default_value = true)]
    pub storage: String,
    /// Where the objects go: s3://bucket, http(s)://endpoint/bucket, gs://bucket, az://container, /directory
    #[arg(long, value_name = "URL")]
    pub bucket: String,
    /// Do not sync objects to disk (file storage only, for tests)
    #[arg(long)]
    pub no_sync: bool,
    #[command(flatten)]
    pub store: StoreFlags,
}

/// Parses `--storage`, which is empty if it was left out.
fn kind(name: &str) -> Result<String, String> {
    if name.is_empty() { Ok(String::new()) } else { names::parse(name) }
}

impl BucketFlags {
    pub fn options(&self) -> BucketOptions {
        let BucketFlags { storage, bucket, no_sync, store } = self.clone();
        // An unclear kind stays empty, and is refused when the options are used.
        let kind = if storage.is_empty() { names::infer(&bucket).unwrap_or_default() } else { storage };
        BucketOptions { kind, url: bucket, no_sync, store: store.into() }
    }
}

/// The flag of commands that choose a new place for a volume's objects.
#[derive(Clone, Copy, Debug, Default, clap::Args)]
pub struct LifecycleFlag {
    /// Accept a bucket although a lifecycle rule seems to delete or archive the volume's objects
    #[arg(long)]
    ignore_lifecycle_rules: bool,
}

impl From<LifecycleFlag> for HarmfulRules {
    fn from(flag: LifecycleFlag) -> HarmfulRules {
        if flag.ignore_lifecycle_rules { HarmfulRules::Warn } else { HarmfulRules::Refuse }
    }
}

/// Flags for the credentials and options of an object store.
#[derive(Clone, Debug, Default, clap::Args)]
pub struct StoreFlags {
    /// File with credentials: lines NAME=VALUE, with the names of the environment variables; AWS's profiles; or the
    /// CSV or JSON of Amazon or MinIO
    #[arg(long, value_name = "FILE")]
    pub credentials_file: Option<PathBuf>,
    /// Environment variable with the access key or user name
    #[arg(long, value_name = "NAME")]
    pub access_key_env: Option<String>,
    /// Environment variable with the secret key or password
    #[arg(long, value_name = "NAME")]
    pub secret_key_env: Option<String>,
    /// Option of the store, e.g. region=eu-west-1; no secrets; may be repeated
    #[arg(long = "option", value_name = "NAME=VALUE")]
    pub options: Vec<String>,
    /// Keep no credentials in the cluster; each machine uses its own (environment, AWS profile or cloud role)
    #[arg(long)]
    pub machine_credentials: bool,
    /// Region of the bucket (s3)
    #[arg(long)]
    pub region: Option<String>,
}

impl From<StoreFlags> for StoreOptions {
    fn from(flags: StoreFlags) -> StoreOptions {
        let StoreFlags { credentials_file, access_key_env, secret_key_env, options, machine_credentials, region } =
            flags;
        StoreOptions { credentials_file, access_key_env, secret_key_env, options, machine_credentials, region }
    }
}
