//! `holdfast cert`: a certificate authority for clusters whose operators have none.

use super::revocation;
use crate::cli::output::Output;
use crate::cli::terminal::print_secret;
use crate::cli::{print_json, print_line};
use holdfast_admin::authority::{self, Authority, read};
use holdfast_common::error::{ClientError, Context};
use holdfast_daemon::credentials::certificate::{self, Identity, Role};
use holdfast_daemon::credentials::token::PROXY_PREFIX;
use holdfast_daemon::net::tls;
use holdfast_daemon::text::printable::AsPrintable;
use serde_json::json;
use std::path::{Path, PathBuf};
use std::process::ExitCode;

const EXAMPLES: &str = "\
Nodes, clients and administrators prove their identity with certificates of one authority. `holdfast access` says what
clients may do.

Examples:
  holdfast cert authority                      # once; copy ca.pem to every machine, and ca.key to none
  holdfast cert node meta1.example.net         # the name under which others reach the node, as in [peers]
  holdfast cert client ci-farm
  holdfast cert cache gpu                      # cache@gpu: a client that may also serve its cache to others
  holdfast cert admin alice
  holdfast cert monitor prometheus             # may only read metrics
  holdfast cert show ci-farm.pem
  holdfast cert revoke ci-farm.pem             # as an administrator

Each command writes NAME.pem and its key, NAME.key. Run it again to renew the certificate; the key stays the same.
Then copy NAME.pem to the machine. Running programs load it within seconds.

Exit codes: 0 done, 1 failed, 2 wrong usage.";

#[derive(Debug, clap::Args)]
#[command(after_help = EXAMPLES)]
pub struct Args {
    #[command(subcommand)]
    what: What,
}

#[derive(Debug, clap::Subcommand)]
enum What {
    /// Create the authority of a new cluster, unless the directory has one
    Authority {
        /// Days until the authority expires, and all its certificates with it
        #[arg(long, default_value_t = 3650, value_parser = days)]
        days: u32,
        #[command(flatten)]
        place: Place,
        #[command(flatten)]
        output: Output,
    },
    /// Create or renew the certificate of a metadata node
    Node {
        /// Name or address under which others reach the node
        host: String,
        /// More names and addresses of the node
        more_hosts: Vec<String>,
        #[command(flatten)]
        issue: Issue,
    },
    /// Create or renew the certificate of a client
    Client {
        /// Name of the client, as in `holdfast access grant NAME`
        name: String,
        #[command(flatten)]
        issue: Issue,
    },
    /// Create or renew the certificate of a proxy, which serves tokens
    Proxy {
        /// As the holders of tokens reach it. The client is called proxy@HOST
        #[arg(value_parser = crate::cli::flags::proxy::host)]
        host: String,
        #[command(flatten)]
        issue: Issue,
    },
    /// Create or renew the certificate of a member of cache groups, whose readers trust it
    Cache {
        /// The client is called cache@NAME, as in `holdfast access grant cache@NAME`
        name: String,
        #[command(flatten)]
        issue: Issue,
    },
    /// Create or renew the certificate of an administrator, who may do everything
    Admin {
        /// Name of the administrator
        name: String,
        #[command(flatten)]
        issue: Issue,
    },
    /// Create or renew the certificate of a program that may only read metrics
    Monitor {
        /// Name of the program
        name: String,
        #[command(flatten)]
        issue: Issue,
    },
    /// Print a new key for a volume, for backups, or for `secrets-key` in metad.toml. A file that gets it becomes
    /// private
    SealingKey {
        #[command(flatten)]
        output: Output,
    },
    /// Show the certificates of connected clients, and the revoked ones
    List(revocation::ListArgs),
    /// Make the cluster refuse a certificate and its renewals, and close its connections
    Revoke(revocation::RevokeArgs),
    /// Show the owner and the last day of a certificate
    Show {
        /// Certificate (PEM file)
        file: PathBuf,
        /// Print JSON instead of text
        #[arg(long)]
        json: bool,
    },
}

#[derive(Debug, clap::Args)]
struct Place {
    /// Directory of the authority
    #[arg(long, default_value = ".")]
    dir: PathBuf,
}

fn days(text: &str) -> Result<u32, String> {
    crate::cli::flags::volume::days(text, 1..=36_500)
}

#[derive(Debug, clap::Args)]
struct Issue {
    /// Days until the certificate expires
    #[arg(long, default_value_t = 825, value_parser = days)]
    days: u32,
    #[command(flatten)]
    place: Place,
    #[command(flatten)]
    output: Output,
}

/// # Errors
/// One line that names what to do.
pub fn run(args: Args) -> Result<ExitCode, ClientError> {
    match args.what {
        What::Authority { days, place, output } => found(place.dir, days, output)?,
        What::Node { host, mut more_hosts, issue } => {
            more_hosts.insert(0, host.clone());
            make(Role::Node, &host, &more_hosts, issue)?;
        }
        What::Client { name, issue } => make(Role::Client, &name, &[], issue)?,
        What::Cache { name, issue } => make(Role::Client, &format!("{}{name}", certificate::CACHE_PREFIX), &[], issue)?,
        What::Proxy { host, issue } => make(Role::Client, &format!("{PROXY_PREFIX}{host}"), &[], issue)?,
        What::Admin { name, issue } => make(Role::Admin, &name, &[], issue)?,
        What::Monitor { name, issue } => make(Role::Monitor, &name, &[], issue)?,
        What::SealingKey { output } => {
            let key = authority::new_sealing_key().trim_end().to_owned();
            let text = if output.json { json!({ "key": key }).to_string() } else { key };
            print_secret(&text).context("cannot write the key")?;
        }
        What::List(args) => revocation::list(&args)?,
        What::Revoke(args) => revocation::revoke(&args)?,
        What::Show { file, json } => show(&file, json)?,
    }
    Ok(ExitCode::SUCCESS)
}

fn found(dir: PathBuf, days: u32, output: Output) -> Result<(), ClientError> {
    let file = dir.join("ca.pem");
    let exists = file.exists() && dir.join("ca.key").exists();
    if !exists {
        Authority { dir }.found(days)?;
    }
    let until = last_day(&file)?;
    let text = format!("{}, until {until}", file.printable());
    output.change(!exists, json!({ "path": file.to_string_lossy(), "until": until }), &text);
    Ok(())
}

fn make(role: Role, name: &str, hosts: &[String], Issue { days, place, output }: Issue) -> Result<(), ClientError> {
    let identity = Identity::new(role, name).map_err(ClientError::Usage)?;
    let made = Authority { dir: place.dir }.issue(&identity, hosts, days)?;
    let until = last_day(&made)?;
    let object = json!({ "path": made.to_string_lossy(), "identity": identity.to_string(), "until": until });
    output.change(true, object, &format!("{}: {identity}, until {until}", made.printable()));
    Ok(())
}

fn last_day(file: &Path) -> Result<String, ClientError> {
    let unreadable = || ClientError::Failed(format!("{}: cannot read when the certificate expires", file.printable()));
    Ok(tls::day(certificate::ends(&read(file)?).ok_or_else(unreadable)?.as_secs()))
}

fn show(file: &Path, json: bool) -> Result<(), ClientError> {
    let identity = Identity::of(&read(file)?);
    let until = last_day(file)?;
    if json {
        let (identity, key_id) = (identity.as_ref().ok().map(ToString::to_string), certificate::key_id(&read(file)?));
        print_json(&json!({ "identity": identity, "until": until, "key_id": key_id }));
        return Ok(());
    }
    match identity {
        Ok(identity) => print_line(&format!("{identity}, until {until}")),
        Err(why) => print_line(&format!("until {until}; it {why}")),
    }
    Ok(())
}
