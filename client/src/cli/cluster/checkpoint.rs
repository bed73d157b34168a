//! `holdfast cluster checkpoint`: makes every node write its whole state to a file and delete its older log.

use crate::cli::terminal::spinner;
use crate::cli::{ClusterFlags, block_on, print_json, print_line, size};
use holdfast_common::error::ClientError;
use holdfast_daemon::status::clusters::strangers;
use holdfast_meta::admin::{cluster_status, make_checkpoint};
use holdfast_proto::pb;
use serde_json::json;
use std::process::ExitCode;

const EXAMPLE: &str = "\
Nodes make checkpoints by themselves, when their changes have reached a share of the last one's size.
Use this command before you copy a data directory, or to free disk space at once. Clients do not wait for it.

Example:
  $ holdfast cluster checkpoint holdfast://10.0.0.1:9460,10.0.0.2:9460,10.0.0.3:9460
  node 1: checkpoint at log index 48213, 12 MiB, 0.4 s
  node 2: checkpoint at log index 48214, 12 MiB, 0.4 s
  node 3: checkpoint at log index 48214, 12 MiB, 0.5 s

Exit codes: 0 every node made one; 1 otherwise.";

#[derive(Debug, clap::Args)]
#[command(after_help = EXAMPLE)]
pub struct Args {
    #[command(flatten)]
    pub cluster: ClusterFlags,
    /// Print JSON, one object per node
    #[arg(long)]
    pub json: bool,
}

/// # Errors
/// Failed: names the nodes that made no checkpoint.
pub fn run(args: &Args) -> Result<ExitCode, ClientError> {
    let (_, config) = args.cluster.load()?;
    let failed = block_on(async {
        let mut failed = Vec::new();
        for view in cluster_status(&config).await {
            if let Some(stranger) = strangers(std::slice::from_ref(&view)) {
                failed.push(stranger);
                continue;
            }
            let spinner = spinner("a checkpoint is being made");
            let show = |status: &pb::NodeStatus| {
                let (written, last) = (size::show(status.checkpoint_written), size::show(status.checkpoint_bytes));
                spinner.set_message(format!("node {}: {written} written; the last checkpoint has {last}", status.id));
            };
            let made = make_checkpoint(&config, &view.addr, show).await;
            spinner.finish_and_clear();
            match made {
                Ok(made) if args.json => {
                    print_json(&json!({
                        "id": made.id, "index": made.index, "bytes": made.bytes, "took_ms": made.took_ms,
                        "changed": true,
                    }));
                }
                Ok(made) => {
                    let (size, seconds) = (size::show(made.bytes), f64::from(made.took_ms) / 1e3);
                    print_line(&format!(
                        "node {}: checkpoint at log index {}, {size}, {seconds:.1} s",
                        made.id, made.index
                    ));
                }
                Err(why) => failed.push(format!("{}: {why}", view.addr)),
            }
        }
        Ok(failed)
    })?;
    if failed.is_empty() { Ok(ExitCode::SUCCESS) } else { Err(ClientError::Failed(failed.join("; "))) }
}
