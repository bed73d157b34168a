//! `holdfast invite`: prints the invitation of one machine, or revokes it.

use crate::cli::flags::installation::layout;
use crate::cli::flags::proxy::host;
use crate::cli::output::Output;
use crate::cli::terminal::print_secret;
use crate::cli::{block_on, directory};
use holdfast_admin::install::{Guest, Invite, Revoke, Scope, invite, revoke};
use holdfast_common::error::{ClientError, Context};
use holdfast_daemon::credentials::token::PROXY_PREFIX;
use holdfast_daemon::text::units;
use serde_json::json;
use std::path::PathBuf;
use std::process::ExitCode;

const EXAMPLES: &str = "\
Run it as root on the machine of `holdfast init`. An invitation is a secret: it has the key of one machine, and for a node
also the key that protects the credentials of buckets. It survives mail and chat, with any text around it.

Examples:
  holdfast invite meta2.example.net >invitation     # then, on that machine: holdfast join invitation
  holdfast invite --client laptop | ssh root@laptop holdfast join -
  holdfast invite --client viewer --volume data --subdir /reports --read-only >invitation
  holdfast invite --client laptop --revoke
  holdfast invite --proxy edge.example.net | ssh root@edge.example.net holdfast join -
  holdfast invite meta2.example.net --remove        # a node that is lost; a running one has `holdfast leave`

Exit codes: 0 done, 1 failed, 2 wrong usage.";

#[derive(Debug, clap::Args)]
#[command(after_help = EXAMPLES)]
pub struct Args {
    /// A new metadata node, as all machines reach it
    #[arg(value_name = "HOST[:PORT]", required_unless_present_any = ["client", "proxy"], conflicts_with = "client")]
    node: Option<String>,
    /// A machine that only mounts, with a name of your choice
    #[arg(long, value_name = "NAME")]
    client: Option<String>,
    /// With --client or --proxy: grant this volume; may be repeated [default: those that the name is granted already,
    /// or else those that this machine mounts]
    #[arg(long, value_name = "NAME", conflicts_with_all = ["node", "revoke", "remove"])]
    volume: Vec<String>,
    /// With --client: grant only this directory of each volume, or a directory on a mount; it must exist
    #[arg(long, value_name = "DIR", conflicts_with_all = ["node", "proxy", "revoke", "remove"])]
    subdir: Option<String>,
    /// With --client: grant only reading
    #[arg(long, conflicts_with_all = ["node", "proxy", "revoke", "remove"])]
    read_only: bool,
    /// A machine that serves tokens, by the name under which their holders reach it
    #[arg(long, value_name = "HOST", value_parser = host, conflicts_with_all = ["node", "client", "remove"])]
    proxy: Option<String>,
    /// Shut that machine out, whether it has joined or not
    #[arg(long)]
    revoke: bool,
    /// Take that node out of the cluster, and revoke it
    #[arg(long, conflicts_with = "client")]
    remove: bool,
    /// With --revoke: also refuse the name of a client that the cluster has never seen
    #[arg(long, requires = "revoke")]
    force: bool,
    /// Revoke the invitation if nobody has joined with it within this time; 0: never [default: 1d]
    #[arg(long, value_name = "TIME", value_parser = lifetime, conflicts_with_all = ["revoke", "remove"])]
    expires: Option<u32>,
    /// The directory of `holdfast init --dir` [default: that of $HOLDFAST_ENV_FILE, or the system's installation]
    #[arg(long)]
    dir: Option<PathBuf>,
    #[command(flatten)]
    output: Output,
}

fn lifetime(text: &str) -> Result<u32, String> {
    u32::try_from(units::lifetime_seconds(text)?).map_err(|_| "that is too long: 0 means never".to_owned())
}

pub fn run(args: Args) -> Result<ExitCode, ClientError> {
    let layout = layout(args.dir)?;
    let client = args.client.or(args.proxy.map(|host| format!("{PROXY_PREFIX}{host}")));
    let guest = args.node.map_or_else(|| Guest::Client(client.unwrap_or_default()), Guest::Node);
    if args.revoke || args.remove {
        let options = Revoke { removes_node: args.remove, is_forced: args.force };
        let has_changed = block_on(revoke(&layout, &guest, options, &args.output))?;
        args.output.change(has_changed, json!({}), "The keys and invitations of that machine are revoked.");
    } else {
        let (volumes, subdir) = match &args.subdir {
            Some(word) => directory::resolve_in(&layout, args.volume, word).map(|(all, path)| (all, Some(path)))?,
            None => (args.volume, None),
        };
        let scope = Scope { volumes, subdir, read_only: args.read_only };
        let options = Invite { scope, lifetime_s: args.expires };
        let mut text = block_on(invite(&layout, &guest, options, &args.output))?.to_text();
        if args.output.json {
            text = json!({ "changed": true, "invitation": text }).to_string();
        }
        print_secret(&text).context("cannot write the invitation")?;
    }
    Ok(ExitCode::SUCCESS)
}
