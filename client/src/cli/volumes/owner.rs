//! `holdfast owner`: shows which cluster may delete a volume's objects, and ends a dispute about that.

use crate::cli::output::Output;
use crate::cli::{ClusterFlags, block_on};
use holdfast_common::error::ClientError;
use serde_json::json;
use std::process::ExitCode;

const EXAMPLES: &str = "\
The bucket names one cluster as the owner of a volume's objects. `restore`, `load` and `metad --recover` make a new
owner. If the previous one is still alive, neither deletes anything until you decide. Reads, writes and backups go on.

Examples:
  holdfast owner photos
  holdfast owner photos --take    # on the cluster that should keep the volume

After --take, this cluster deletes objects that the other one may need. Copy what you want from there first.

Exit codes: 0 this cluster is the owner; 1 the owner is in doubt, or the command failed; 2 wrong usage.";

#[derive(Debug, clap::Args)]
#[command(after_help = EXAMPLES)]
pub(crate) struct Args {
    #[command(flatten)]
    cluster: ClusterFlags,
    /// Make this cluster the owner, whichever other cluster uses the objects
    #[arg(long)]
    take: bool,
    #[command(flatten)]
    output: Output,
}

pub(crate) fn run(args: &Args) -> Result<ExitCode, ClientError> {
    let (url, config) = args.cluster.load()?;
    let name = url.volume()?;
    let entries = block_on(holdfast_admin::owner::examine(config, name, args.take, &args.output))?;
    let claims: Vec<_> = entries
        .iter()
        .map(|it| json!({ "generation": it.generation, "kind": it.kind.name(), "cluster": it.party.cluster }))
        .collect();
    // Each --take writes a new claim.
    args.output.result(&json!({ "volume": name, "claims": claims, "changed": args.take }), "");
    Ok(ExitCode::SUCCESS)
}
