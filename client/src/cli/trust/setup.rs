//! `holdfast setup`: writes what the machines of a new cluster need in /etc/holdfast.

use crate::cli::output::Output;
use holdfast_admin::setup::set_up;
use holdfast_common::error::ClientError;
use holdfast_daemon::credentials::certificate::{CACHE_PREFIX, Identity, Role};
use serde_json::json;
use std::path::PathBuf;
use std::process::ExitCode;

const EXAMPLES: &str = "\
Creates an authority, certificates and configurations, in one directory for each kind of machine:

  holdfast-setup/authority             keep this private: it can sign any certificate
  holdfast-setup/meta1.example.net     for this metadata node
  holdfast-setup/client                for every client
  holdfast-setup/cache                 in addition, for clients that serve their cache to others
  holdfast-setup/admin                 for machines of administrators
  holdfast-setup/NAME                  for one machine: --client, --admin; cache@NAME for --cache

Copy the files of each directory to /etc/holdfast on its machines. docs/operate/by-hand.md describes every step up to a
mounted volume.

Examples:
  holdfast setup meta1.example.net meta2.example.net meta3.example.net
  scp holdfast-setup/meta1.example.net/* root@meta1.example.net:/etc/holdfast/

Run it again to renew all certificates of the authority, or with other nodes to update the lists of nodes. It keeps keys,
ids and your other settings. To renew, copy only *.pem to the machines.

Exit codes: 0 done, 1 failed, 2 wrong usage.";

#[derive(Debug, clap::Args)]
#[command(after_help = EXAMPLES)]
pub struct Args {
    /// Metadata nodes: one, three or five names or addresses that all machines can reach
    #[arg(value_name = "HOST[:PORT]", required = true, num_args = 1..)]
    nodes: Vec<String>,
    /// Directory to write to
    #[arg(long, default_value = "holdfast-setup")]
    dir: PathBuf,
    /// Give this client a certificate of its own, which can be revoked alone; may be repeated
    #[arg(long, value_name = "NAME", value_delimiter = ',')]
    client: Vec<String>,
    /// The same for an administrator
    #[arg(long, value_name = "NAME", value_delimiter = ',')]
    admin: Vec<String>,
    /// The same for a member of cache groups
    #[arg(long, value_name = "NAME", value_delimiter = ',')]
    cache: Vec<String>,
    #[command(flatten)]
    output: Output,
}

/// # Errors
/// One line that names what to do.
pub fn run(args: &Args) -> Result<ExitCode, ClientError> {
    let clients = args.client.iter().map(|name| Identity::new(Role::Client, name));
    let admins = args.admin.iter().map(|name| Identity::new(Role::Admin, name));
    let caches = args.cache.iter().map(|name| Identity::new(Role::Client, &format!("{CACHE_PREFIX}{name}")));
    let machines: Vec<_> = clients.chain(admins).chain(caches).collect::<Result<_, _>>().map_err(ClientError::Usage)?;
    set_up(&args.dir, &args.nodes, &machines, &args.output)?;
    let text = "copy the files of each directory to /etc/holdfast on its machines; to renew, copy only *.pem";
    args.output.change(true, json!({ "path": args.dir.to_string_lossy() }), text);
    Ok(ExitCode::SUCCESS)
}
