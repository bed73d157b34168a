//! `holdfast status`: prints a volume's settings, usage and sessions as JSON, without secrets.

use crate::cli::{ClusterFlags, block_on, print_json, show};
use holdfast_common::error::ClientError;
use holdfast_meta::MetaClient;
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
        let meta = MetaClient::connect(config).await?;
        print_json(&show::status_at(&meta.volume(name).await?, holdfast_admin::time::now_ms()));
        Ok(ExitCode::SUCCESS)
    })
}
