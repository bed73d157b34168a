//! `holdfast status`: prints a volume's settings, usage and sessions as JSON, without secrets.

use crate::cli::{ClusterFlags, block_on, print_json, show};
use holdfast_admin::import::access::with_credentials;
use holdfast_common::error::ClientError;
use holdfast_daemon::credentials::access_key;
use holdfast_meta::MetaClient;
use serde_json::json;
use std::process::ExitCode;

#[derive(Debug, clap::Args)]
pub struct Args {
    #[command(flatten)]
    pub cluster: ClusterFlags,
    /// Accepted for scripts: the output is always JSON
    #[arg(long)]
    pub json: bool,
}

/// # Errors
/// One line that names what to do.
pub fn run(args: Args) -> Result<ExitCode, ClientError> {
    let (url, config) = args.cluster.load()?;
    let name = url.volume()?;
    block_on(async {
        let status = MetaClient::connect(config.clone()).await?.volume(name).await?;
        let mut shown = show::status(&status, Some(holdfast_admin::time::now_ms()));
        // A client with a grant for one directory does not get them.
        let told = with_credentials(&config, &status).await.unwrap_or_default();
        for (shown, source) in shown.sources.iter_mut().zip(&status.sources) {
            let own = told.iter().find(|told| told.source.as_ref().is_some_and(|told| told.id == source.id));
            shown["access_key"] = own.and_then(|own| access_key::id(own.credentials.as_ref()?)).into();
        }
        let mut object = json!(shown);
        object["sessions"] = json!(show::sessions(&status));
        print_json(&object);
        Ok(ExitCode::SUCCESS)
    })
}
