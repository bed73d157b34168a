//! `holdfast access`: which client may do what. The cluster stores the grants, and checks each operation.

use crate::cli::flags::gone::GoneFlag;
use crate::cli::flags::split;
use crate::cli::output::Output;
use crate::cli::terminal::confirmed;
use crate::cli::tls::TlsFlags;
use crate::cli::{ClusterFlags, block_on, directory, print_json, print_line};
use comfy_table::{ContentArrangement, Table, presets};
use holdfast_admin::Operator;
use holdfast_admin::access::{self, in_words};
use holdfast_common::error::ClientError;
use holdfast_daemon::text::counted::counted;
use holdfast_daemon::text::printable::AsPrintable;
use holdfast_meta::admin::{Change, change};
use holdfast_proto::{FsErrno, pb};
use serde_json::{Value, json};
use std::process::ExitCode;

const EXAMPLES: &str = "\
CLIENT is the name in the client's certificate (`holdfast invite --client NAME`). A new installation enforces grants.
In a cluster that does not, every certificate of its authority may do everything. Nodes and administrators always may.

Examples (with HOLDFAST_META):
  holdfast access grant data ci-farm                     # the whole volume
  holdfast access grant data viewer --read-only --subdir /reports
  holdfast access grant backup --read-only --all-volumes
  holdfast access list                                   # also shows sessions without a grant
  holdfast access enforce --keep-clients
  holdfast access revoke data ci-farm

A change ends the affected sessions within seconds. Their mounts open new sessions by themselves, with the new rights.

--subdir names a directory by its path. If it is renamed, the mounts that have it keep it, and new ones are refused
until you grant the new path.

--subdir protects names, attributes and changes, but not data: every client with a grant gets the credentials of the
volume's object store, and could read all objects there. If that matters, give each client its own volume.

Exit codes: 0 done, 1 failed, 2 wrong usage.";

#[derive(Debug, clap::Args)]
#[command(after_help = EXAMPLES)]
pub struct Args {
    #[command(subcommand)]
    what: What,
}

#[derive(Debug, clap::Subcommand)]
enum What {
    /// Set what a client may do in the volume; replaces its old grant there
    Grant(GrantArgs),
    /// Remove a client's grant for the volume
    Revoke(RevokeArgs),
    /// Show all grants, and the sessions without a grant
    List {
        #[command(flatten)]
        cluster: ClusterFlags,
        /// Print JSON instead of text
        #[arg(long)]
        json: bool,
    },
    /// Enforce grants: from now on, clients may do only what is granted
    Enforce {
        #[command(flatten)]
        cluster: ClusterFlags,
        /// Do not ask for confirmation
        #[arg(long)]
        yes: bool,
        /// First grant each client the volumes that it uses now, and an invited client that uses none all volumes
        #[arg(long)]
        keep_clients: bool,
        #[command(flatten)]
        output: Output,
    },
    /// Stop enforcing grants: every certificate may do everything
    Open {
        #[command(flatten)]
        cluster: ClusterFlags,
        #[command(flatten)]
        output: Output,
    },
}

#[derive(Debug, clap::Args)]
#[command(override_usage = "holdfast access grant [OPTIONS] [META] <CLIENT>")]
struct GrantArgs {
    /// META [default: $HOLDFAST_META], and the client's name
    #[arg(value_name = "META> <CLIENT", num_args = 1..=2, required = true)]
    words: Vec<String>,
    /// Allow reading only
    #[arg(long)]
    read_only: bool,
    /// Allow only this directory of the volume or on a mount, and everything below it
    #[arg(long, value_name = "DIR", default_value = "", hide_default_value = true)]
    subdir: String,
    /// Grant all volumes, also future ones; a grant for a single volume wins over this one
    #[arg(long)]
    all_volumes: bool,
    /// Allow everything that administrators may do
    #[arg(long, conflicts_with_all = ["read_only", "subdir", "all_volumes"])]
    admin: bool,
    #[command(flatten)]
    tls: TlsFlags,
    #[command(flatten)]
    output: Output,
}

#[derive(Debug, clap::Args)]
#[command(override_usage = "holdfast access revoke [OPTIONS] [META] <CLIENT>")]
struct RevokeArgs {
    /// META [default: $HOLDFAST_META], and the client's name
    #[arg(value_name = "META> <CLIENT", num_args = 1..=2, required = true)]
    words: Vec<String>,
    /// Remove all grants of the client, for all volumes
    #[arg(long)]
    all: bool,
    #[command(flatten)]
    tls: TlsFlags,
    #[command(flatten)]
    gone: GoneFlag,
    #[command(flatten)]
    output: Output,
}

/// # Errors
/// One line that names what to do.
pub fn run(args: Args) -> Result<ExitCode, ClientError> {
    match args.what {
        What::Grant(args) => grant(&args)?,
        What::Revoke(args) => revoke(&args)?,
        What::List { cluster, json } => list(&cluster, json)?,
        What::Enforce { cluster, yes, keep_clients, output } => enforce(&cluster, yes, keep_clients, output)?,
        What::Open { cluster, output } => {
            let (_, config) = cluster.load()?;
            let was_enforced = block_on(access::list(&config))?.enforced;
            block_on(change(&config, Change::Enforce(false)))?;
            output.change(was_enforced, json!({ "enforced": false }), "open: every certificate may do everything");
        }
    }
    Ok(ExitCode::SUCCESS)
}

fn grant(args: &GrantArgs) -> Result<(), ClientError> {
    let (meta, client) = split(&args.words);
    let cluster = ClusterFlags { meta, tls: args.tls.clone() };
    let is_for_all = args.all_volumes || args.admin;
    let (cluster, path) =
        if is_for_all { (cluster, args.subdir.clone()) } else { directory::resolve(cluster, &args.subdir)? };
    let (url, config) = cluster.load()?;
    let volume = if is_for_all { String::new() } else { url.volume()?.to_owned() };
    let grant = pb::Grant { client: client.to_owned(), volume, path, read_only: args.read_only, admin: args.admin };
    let listed = block_on(access::list(&config))?;
    block_on(change(&config, Change::Grant(grant.clone())))?;
    let text = format!("{} may {}", grant.client, in_words(&grant));
    args.output.change(!listed.grants.contains(&grant), grant_as_json(&grant), &text);
    if !listed.enforced {
        args.output.tell("grants are not enforced yet: see `holdfast access list`, then run `holdfast access enforce`");
    }
    Ok(())
}

fn revoke(args: &RevokeArgs) -> Result<(), ClientError> {
    let (meta, client) = split(&args.words);
    let (url, config) = ClusterFlags { meta, tls: args.tls.clone() }.load()?;
    let volume = if args.all { None } else { Some(url.volume()?.to_owned()) };
    let revoked = block_on(change(&config, Change::Revoke { client: client.to_owned(), volume }));
    let had_grant = revoked != Err(ClientError::Failed(FsErrno::NoEnt.to_string()));
    if had_grant {
        revoked?;
    } else if !is_shut_out(&block_on(access::list(&config))?, client, args.gone) {
        return Err(ClientError::Failed(format!(
            "\"{client}\" has no such grant: see `holdfast access list`. To shut a certificate out, also that of an \
             administrator, use `holdfast cert revoke`"
        )));
    }
    args.output.change(had_grant, json!({ "client": client }), &format!("{client}: revoked"));
    Ok(())
}

/// For a client without the grant that was to be revoked. An unknown name may be mistyped, or an administrator's.
fn is_shut_out(listed: &pb::ListAccessReply, client: &str, gone: GoneFlag) -> bool {
    let grants: Vec<_> = listed.grants.iter().filter(|grant| grant.client == client).collect();
    let is_known = !grants.is_empty() || listed.invited_without_grant.iter().any(|name| name == client);
    (is_known || gone.if_exists) && grants.iter().all(|grant| !grant.volume.is_empty())
}

fn enforce(cluster: &ClusterFlags, yes: bool, keeps_clients: bool, output: Output) -> Result<(), ClientError> {
    let (_, config) = cluster.load()?;
    // Where grants are enforced, a client without one has lost it on purpose.
    if keeps_clients && !block_on(access::list(&config))?.enforced {
        for grant in block_on(Box::pin(access::grant_current_clients(&config)))? {
            output.tell(&format!("{} may {}", grant.client, in_words(&grant)));
        }
    }
    let listed = block_on(access::list(&config))?;
    if !listed.enforced && listed.foreign_count > 0 && !yes {
        output.tell(&foreign(&listed));
        if !confirmed("enforce grants, and end these sessions?")? {
            return Err(ClientError::Failed("nothing was changed".to_owned()));
        }
    }
    block_on(change(&config, Change::Enforce(true)))?;
    output.change(!listed.enforced, json!({ "enforced": true }), "enforced: only what is granted is allowed");
    Ok(())
}

fn foreign(listed: &pb::ListAccessReply) -> String {
    let mut lines = vec![format!("{} no grant:", counted(listed.foreign_count, "session has", "sessions have"))];
    let who = |identity: &str| if identity.is_empty() { "no certificate".to_owned() } else { identity.to_owned() };
    lines.extend(listed.foreign.iter().map(|session| {
        let pb::ForeignSession { session, identity, host, volume } = session;
        format!("  {session}: {} on {}, volume {volume}", who(identity), host.printable())
    }));
    lines.join("\n")
}

fn list(cluster: &ClusterFlags, json: bool) -> Result<(), ClientError> {
    let (_, config) = cluster.load()?;
    let listed = block_on(access::list(&config))?;
    if json {
        print_json(&as_json(&listed));
        return Ok(());
    }
    let mut table = Table::new();
    table.load_style(presets::NOTHING).set_content_arrangement(ContentArrangement::Disabled);
    table.set_header(["CLIENT", "MAY"]);
    for grant in &listed.grants {
        let lost = if listed.lost.contains(grant) { ": nothing, because there is no such directory now" } else { "" };
        table.add_row([grant.client.clone(), format!("{}{lost}", in_words(grant))]);
    }
    if !listed.grants.is_empty() {
        print_line(&table.trim_fmt());
    }
    match listed.enforced {
        true => print_line("enforced: everybody else may do nothing, except nodes and administrators"),
        false => print_line("not enforced: every certificate may do everything"),
    }
    if listed.foreign_count > 0 {
        print_line(&foreign(&listed));
    }
    Ok(())
}

pub fn grant_as_json(grant: &pb::Grant) -> Value {
    json!({
        "client": grant.client,
        "volume": Some(&grant.volume).filter(|volume| !volume.is_empty()),
        "subdir": Some(&grant.path).filter(|path| !path.is_empty()),
        "read_only": grant.read_only,
        "admin": grant.admin,
    })
}

fn as_json(listed: &pb::ListAccessReply) -> Value {
    let grant = |grant: &pb::Grant| {
        let mut object = grant_as_json(grant);
        object["subdir_missing"] = listed.lost.contains(grant).into();
        object
    };
    let session = |session: &pb::ForeignSession| {
        json!({
            "session": session.session,
            "identity": Some(&session.identity).filter(|identity| !identity.is_empty()),
            "host": session.host,
            "volume": session.volume,
        })
    };
    json!({
        "enforced": listed.enforced,
        "grants": listed.grants.iter().map(grant).collect::<Vec<_>>(),
        "sessions_without_grant": listed.foreign.iter().map(session).collect::<Vec<_>>(),
        "sessions_without_grant_count": listed.foreign_count,
    })
}
