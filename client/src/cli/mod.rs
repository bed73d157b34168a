//! The command line: one file or folder for each subcommand, with its `Args` and `run`. An error is one line on stderr
//! that says what to do. Exit codes: 0 done, 1 failed, 2 wrong usage.

mod bench;
mod bench_fleet;
mod bench_meta;
mod cache;
mod cluster;
mod csi;
mod directory;
mod doctor;
mod flags;
mod gateway;
mod help;
mod install;
mod manual;
mod mount;
mod mounted;
mod names;
mod objbench;
mod output;
mod proxy;
mod terminal;
mod top;
mod trust;
mod variables;
mod volumes;

use clap::{CommandFactory, Parser, Subcommand};
use flags::{owner, size, tls};
use holdfast_admin::time::now;
use holdfast_common::error::{ClientError, Context};
use holdfast_daemon::logging::journal;
use holdfast_daemon::status::show;
use holdfast_flags::{ClusterFlags, logging, mount_helper, parse, prepare};
use holdfast_meta::config::host;
use holdfast_mount::stop;
use mount::umount;
use std::ffi::OsString;
use std::future::Future;
use std::pin::Pin;
use std::process::ExitCode;
use variables::{Stores, refuse_misspelt_keys};

const EXAMPLES: &str = "\
META says where a volume is: holdfast://host1:port,host2:port,host3:port/volume. The default is $HOLDFAST_META.
The default port is 9460. META may also be a mount point. The volume's name is enough if the environment or
/etc/holdfast/client.env sets HOLDFAST_META, or HOLDFAST_CLUSTER=host1,host2,host3.

Examples:
  holdfast init data --bucket s3://my-bucket
  holdfast invite --client client1 | ssh root@client1.example.net holdfast join -
  holdfast doctor

Times and sizes may have a unit: 500ms, 30s, 5min, 1h, 7d; 64K, 10M, 10G.

Exit codes: 0 done, 1 failed, 2 wrong usage. HOLDFAST_LOG=debug prints debug messages.
The manual: /usr/share/doc/holdfast/html/index.html";

#[derive(Debug, Parser)]
#[command(name = "holdfast", version, about = "A distributed POSIX filesystem", after_help = EXAMPLES)]
struct Cli {
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, Subcommand)]
enum Command {
    /// Start here: a node, a volume with backups and a trash, and its mount
    Init(install::init::Args),
    /// Make the invitation for another node or client
    Invite(install::invite::Args),
    /// Add this machine to a cluster, with its invitation
    Join(install::join::Args),
    /// Mount a volume on this machine, now and at each boot
    Attach(install::attach::Args),
    /// Remove the mount of a volume from this machine, with its unit
    Detach(install::detach::Args),
    /// Take this machine out of its cluster, with its units and mount points
    Leave(install::leave::Args),
    /// Renew this machine's certificate, and update its list of nodes
    Renew(install::renew::Args),
    /// List all that puts data or availability at risk, each with its remedy
    Doctor(doctor::Args),
    /// Create a volume on an object store
    Format(volumes::format::Args),
    /// Show a volume's settings, usage and sessions as JSON
    Status(volumes::status::Args),
    /// List the volumes, with their last backups and checks
    Volumes(volumes::list::Args),
    /// Mount a volume on a directory
    Mount(mount::line::Line),
    /// Hand a running mount to a new process, with new options if given
    Remount(mount::remount::Args),
    /// Unmount a volume
    Umount(umount::Args),
    /// Show how a file is stored: inode, chunks, slices, objects
    Info(mounted::info::Args),
    /// Rewrite files that random writes have left in many small pieces
    Compact(mounted::compact::Args),
    /// Copy a tree as it is at one moment, without copying its data
    Clone(mounted::clone::Args),
    /// Take a snapshot of a directory, and remove its oldest ones
    Snapshot(mounted::snapshot::Args),
    /// List what was added, removed and changed between two snapshots or trees
    Diff(mounted::diff::Args),
    /// Print the changes of a volume as they happen, by any client
    Watch(volumes::watch::Args),
    /// Remove directories with all that is in them, much faster than rm -r
    Rmr(mounted::rmr::Args),
    /// Make a file or directory as it was at an earlier time
    Undo(mounted::undo::Args),
    /// Bring back from the trash what was removed
    Untrash(mounted::untrash::Args),
    /// List the earlier versions of a file, with the commands that bring them back
    Versions(mounted::versions::Args),
    /// Show the size of a tree, and of its largest parts
    Summary(mounted::summary::Args),
    /// Show what takes the space of a volume and of its bucket, and who has the most
    Usage(volumes::usage::Args),
    /// Show who has a file open or locked, on any machine
    Who(mounted::who::Args),
    /// Read files into the cache of a mount, or see how much of them is there
    Warmup(mounted::warmup::Args),
    /// Share the cache of this machine with others
    Cache(cache::Args),
    /// Show the current load of a mount
    Stats(mounted::stats::Args),
    /// Show the busiest clients of the cluster, and those that are slow to answer
    Top(top::Args),
    /// Show which process asks a mount for what, and how long that takes
    Profile(mounted::profile::Args),
    /// Collect logs, metrics and settings of a mount in one archive, to report a problem
    Debug(mounted::debug::Args),
    /// Show or change a volume's settings
    Config(volumes::config::Args),
    /// Limit what a directory, user or group may have
    Quota(volumes::quota::Args),
    /// Run backups, checks and a scrub for all volumes, on a schedule
    Upkeep(volumes::upkeep::Args),
    /// Check a volume's metadata and objects, and repair them
    Fsck(volumes::fsck::Args),
    /// Find objects that nothing needs, and delete them
    Gc(volumes::gc::Args),
    /// Back up a volume's metadata to its bucket, or list the backups
    Backup(volumes::backup::Args),
    /// Keep a copy of a volume in a second bucket
    Replica(volumes::replica::Args),
    /// Restore a volume from a backup in its bucket
    Restore(volumes::restore::Args),
    /// Show which cluster may delete a volume's objects, or end a dispute about that
    Owner(volumes::owner::Args),
    /// Write the metadata of all files of a volume as JSON
    Dump(volumes::dump::Args),
    /// Make a volume from a dump of Holdfast or JuiceFS, with its data in place
    Load(volumes::load::Args),
    /// Make the objects of a bucket files of a volume, without copying them
    Import(volumes::import::Args),
    /// Write a tree as it is at one moment to a bucket, as plain objects
    Export(volumes::export::Args),
    /// Delete a volume with all its files
    Destroy(volumes::destroy::Args),
    /// Measure the speed of a directory on any filesystem
    Bench(bench::Args),
    /// Measure the speed of the metadata cluster, without a mount
    BenchMeta(bench_meta::Args),
    /// Try the metadata cluster with thousands of clients
    BenchFleet(bench_fleet::Args),
    /// Check and measure an object store, and find the options that it needs
    Objbench(objbench::Args),
    /// Show, check, add or remove metadata nodes, or move their leadership
    Cluster(cluster::Args),
    /// List all machines, with their roles, versions, grants and certificates
    Machines(cluster::machines::Args),
    /// Control which client may do what
    Access(trust::access::Args),
    /// Open one directory for a limited time, to a machine that you do not trust
    Token(trust::token::Args),
    /// Serve a volume to the holders of its tokens
    Proxy(proxy::Args),
    /// Replace an access key of the store, or give readers and writers keys that cannot delete
    Keys(volumes::keys::Args),
    /// Create, renew and show certificates
    Cert(trust::cert::Args),
    /// Serve a volume to programs that speak S3, without a mount
    Gateway(gateway::Args),
    /// Serve a volume to desktops by WebDAV, without a mount
    Webdav(gateway::Args),
    /// Give pods of Kubernetes volumes
    Csi(csi::Args),
    /// Create certificates and configurations for the machines of a new cluster
    Setup(trust::setup::Args),
    /// Write man pages and shell completions, for packages
    #[command(hide = true)]
    Manual(manual::Args),
    /// Started by each mount, to end it if its process is killed and hangs
    #[command(hide = true, name = mount::guard::NAME)]
    MountGuard(mount::guard::Args),
}

impl Command {
    /// Whether it runs until it is stopped. Its output is a log, which must not block it. A mount decides by itself.
    fn is_service(&self) -> bool {
        match self {
            Command::Backup(args) => args.follows(),
            Command::Cache(_) | Command::Csi(_) | Command::Proxy(_) => true,
            Command::MountGuard(_) | Command::Upkeep(_) | Command::Watch(_) => true,
            _ => false,
        }
    }

    fn check_variables(&self) -> Result<(), ClientError> {
        match self {
            Command::Format(_) | Command::Init(_) | Command::Load(_) => refuse_misspelt_keys(Stores::Volume),
            Command::Backup(_) | Command::Upkeep(_) => refuse_misspelt_keys(Stores::Backups),
            _ => Ok(()),
        }
    }

    fn run(self) -> Result<ExitCode, ClientError> {
        match self {
            Command::Init(args) => install::init::run(args),
            Command::Doctor(args) => doctor::run(&args),
            Command::Invite(args) => install::invite::run(args),
            Command::Join(args) => install::join::run(&args),
            Command::Attach(args) => install::attach::run(&args),
            Command::Detach(args) => install::detach::run(&args),
            Command::Leave(args) => install::leave::run(&args),
            Command::Renew(args) => install::renew::run(args),
            Command::Format(args) => volumes::format::run(args),
            Command::Status(args) => volumes::status::run(args),
            Command::Volumes(args) => volumes::list::run(&args),
            Command::Mount(line) => mount::run(line),
            Command::Remount(args) => mount::remount::run(args),
            Command::Umount(args) => umount::run(args),
            Command::Info(args) => mounted::info::run(args),
            Command::Compact(args) => mounted::compact::run(&args),
            Command::Clone(args) => mounted::clone::run(&args),
            Command::Snapshot(args) => mounted::snapshot::run(args),
            Command::Diff(args) => mounted::diff::run(&args),
            Command::Watch(args) => volumes::watch::run(args),
            Command::Rmr(args) => mounted::rmr::run(&args),
            Command::Undo(args) => mounted::undo::run(&args),
            Command::Versions(args) => mounted::versions::run(&args),
            Command::Untrash(args) => mounted::untrash::run(&args),
            Command::Summary(args) => mounted::summary::run(&args),
            Command::Usage(args) => volumes::usage::run(&args),
            Command::Who(args) => mounted::who::run(&args),
            Command::Warmup(args) => mounted::warmup::run(&args),
            Command::Cache(args) => cache::run(args),
            Command::Stats(args) => mounted::stats::run(&args),
            Command::Profile(args) => mounted::profile::run(&args),
            Command::Debug(args) => mounted::debug::run(&args),
            Command::Config(args) => volumes::config::run(args),
            Command::Quota(args) => volumes::quota::run(args),
            Command::Upkeep(args) => volumes::upkeep::run(&args),
            Command::Fsck(args) => volumes::fsck::run(&args),
            Command::Gc(args) => volumes::gc::run(&args),
            Command::Backup(args) => volumes::backup::run(&args),
            Command::Replica(args) => volumes::replica::run(args),
            Command::Restore(args) => volumes::restore::run(&args),
            Command::Owner(args) => volumes::owner::run(&args),
            Command::Dump(args) => volumes::dump::run(&args),
            Command::Load(args) => volumes::load::run(&args),
            Command::Import(args) => volumes::import::run(args),
            Command::Export(args) => volumes::export::run(args),
            Command::Destroy(args) => volumes::destroy::run(&args),
            Command::Bench(args) => bench::run(args),
            Command::BenchMeta(args) => bench_meta::run(args),
            Command::BenchFleet(args) => bench_fleet::run(args),
            Command::Top(args) => top::run(&args),
            Command::Objbench(args) => objbench::run(&args),
            Command::Cluster(args) => cluster::run(args),
            Command::Machines(args) => cluster::machines::run(&args),
            Command::Access(args) => trust::access::run(args),
            Command::Token(args) => trust::token::run(args),
            Command::Proxy(args) => proxy::run(args),
            Command::Keys(args) => volumes::keys::run(args),
            Command::Cert(args) => trust::cert::run(args),
            Command::Gateway(args) => gateway::run(&[], args),
            Command::Webdav(args) => gateway::run(&["--webdav"], args),
            Command::Csi(args) => csi::run(args),
            Command::Setup(args) => trust::setup::run(&args),
            Command::Manual(args) => manual::run(&args),
            Command::MountGuard(args) => mount::guard::run(&args),
        }
    }
}

/// Runs the command line `args`.
pub fn main(args: Vec<OsString>) -> ExitCode {
    if let Some(code) = mount::umount_helper::run(&args) {
        return code;
    }
    prepare();
    let args = match mount_helper::rewrite(args) {
        Ok(Some(args)) => args,
        Ok(None) => return ExitCode::SUCCESS,
        Err(error) => return fail(&error),
    };
    if help::is_wanted(&args)
        && let Err(help) = help::grouped(Cli::command()).try_get_matches_from(&args)
    {
        help.exit();
    }
    let command = args.iter().skip(1).map(|arg| arg.to_string_lossy().into_owned()).find(|arg| !arg.starts_with('-'));
    let cli: Cli = parse(args, &command.unwrap_or_default());
    if cli.command.is_service() {
        journal::never_block();
        // Some services have no handler for it, and the program that starts them may have ignored it.
        // SAFETY: installs no handler.
        unsafe { libc::signal(libc::SIGTERM, libc::SIG_DFL) };
    }
    // A mount may log to a file, so it starts logging itself.
    if !matches!(cli.command, Command::Mount(_)) {
        logging::init(None);
    }
    cli.command.check_variables().and_then(|()| cli.command.run()).unwrap_or_else(|error| fail(&error))
}

fn fail(error: &ClientError) -> ExitCode {
    let text = error.to_string().replace('\n', " ");
    journal::print_error(&format!("holdfast: {text}"));
    ExitCode::from(error.exit_code())
}

/// Runs one call to its end, on a runtime of its own.
///
/// # Errors
/// Those of the call.
pub fn block_on<T>(call: impl Future<Output = Result<T, ClientError>>) -> Result<T, ClientError> {
    let mut result = None;
    run_to_end(Box::pin(async { result = Some(call.await) }))?;
    result.expect("the call has ended")
}

/// Not generic, so that tokio's `block_on` is compiled once for all commands.
fn run_to_end(call: Pin<Box<dyn Future<Output = ()> + '_>>) -> Result<(), ClientError> {
    let runtime =
        tokio::runtime::Builder::new_current_thread().enable_all().build().context("cannot start the runtime")?;
    runtime.block_on(call);
    runtime.shutdown_background();
    Ok(())
}

/// Prints indented JSON. A closed pipe is no error.
pub fn print_json(value: &serde_json::Value) {
    print_line(&format!("{value:#}"));
}

/// Prints a text and a newline.
pub fn print_line(text: &str) {
    journal::print_line(text);
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_command_line_is_well_formed() {
        Cli::command().debug_assert();
    }

    #[test]
    fn meta_may_be_left_out_where_the_environment_can_say_it() {
        for line in [
            "status",
            "config",
            "bench-meta",
            "cluster status",
            "cluster verify --timeout 9",
            "cluster checkpoint --json",
            "fsck --deep --repair",
            "gc --delete",
            "cluster add 4=h:1",
            "cluster add holdfast://h:1 4=h:1 --no-wait",
            "cluster remove 4 --yes",
            "cluster remove holdfast://h:1 4",
            "cluster evict 17",
            "access grant ci --read-only",
            "access grant holdfast://h:1/v ci --subdir /a",
            "access enforce --yes",
            "cert node meta1 10.0.0.1 --days 90",
            "setup meta1 meta2 meta3",
            "backup --keep 3",
            "backup photos --follow",
            "dump photos --output a.jsonl",
            "quota set /team --capacity 10T",
            "quota remove photos /team",
            "quota list photos --json",
            "restore photos --storage file --bucket /x --at 2026-12-17T21:00:00Z",
            "restore photos --as photos-monday",
            "destroy photos --confirm photos",
            "cluster wait --timeout 9",
            "format --storage file --bucket /x",
            "format --bucket /x",
            "import /a --bucket /x",
            "backup --list --bucket /x",
            "restore --bucket /x --backup-key k",
            "upkeep --backup-key k",
        ] {
            let args = std::iter::once("holdfast").chain(line.split(' '));
            assert!(Cli::try_parse_from(args).is_ok(), "{line}");
        }
    }
}
