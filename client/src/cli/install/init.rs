//! `holdfast init`: makes this machine a node with a volume, its backups and its mount.

use super::foreground::Foreground;
use super::once::Once;
use super::state::State;
use super::systemd::Systemd;
use crate::cli::flags::store::{LifecycleFlag, StoreFlags};
use crate::cli::flags::volume::trash_days;
use crate::cli::output::Output;
use crate::cli::owner::{self, Owner};
use crate::cli::stop::Stop;
use crate::cli::{block_on, print_line};
use holdfast_admin::Operator;
use holdfast_admin::install::{Chosen, Init, InitAll, Layout, Services, init_volumes, restorable};
use holdfast_admin::storage::{BucketOptions, names};
use holdfast_admin::{create, restore, time};
use holdfast_blocks::codec::key::KEY_VARIABLE;
use holdfast_common::error::{ClientError, Context};
use holdfast_daemon::files::text_file;
use holdfast_daemon::text::printable::AsPrintable;
use holdfast_proto::limits::{BLOCK_BYTES_DEFAULT, volume_name_ok};
use holdfast_proto::pb;
use nix::sys::memfd::{MFdFlags, memfd_create};
use serde_json::json;
use std::fs::File;
use std::io::{IsTerminal, Write};
use std::os::fd::AsRawFd;
use std::path::PathBuf;
use std::process::ExitCode;
use tokio::signal::unix::{SignalKind, signal};

const EXAMPLES: &str = "\
Sets up TLS, starts a metadata node, creates the volume with a trash, mounts it, and waits for its first backup. As root,
systemd runs all of that now and at each boot, and the mount is /mnt/NAME. You can repeat the command after any failure.

Examples:
  holdfast init data --bucket s3://my-bucket               # credentials: see `holdfast format --help`
  holdfast init data --dir ~/holdfast                      # without root; Ctrl-C stops it, the same command resumes
  holdfast init --bucket s3://my-bucket --restore --all    # all nodes are lost

`holdfast invite` adds a machine, and `holdfast config` changes the settings of the volume.

Exit codes: 0 done, 1 failed, 2 wrong usage.";

/// As the default of `holdfast format`.
const INLINE_BYTES: u32 = 64 << 10;

#[derive(Debug, clap::Args)]
#[command(after_help = EXAMPLES)]
pub struct Args {
    /// Name of the volume; without it, --restore lists the volumes of the bucket
    #[arg(required_unless_present = "restore")]
    name: Option<String>,
    /// Where data and backups go: s3://bucket, http(s)://endpoint/bucket, gs://bucket, az://container, /directory
    /// [default: a directory on this machine]
    #[arg(long, value_name = "URL")]
    bucket: Option<String>,
    /// Kind of object store, if the URL does not say it: s3, gs, azure, webdav or file
    #[arg(long, value_name = "KIND", value_parser = names::parse, requires = "bucket")]
    storage: Option<String>,
    /// Keep everything in this directory, and run in the foreground, on loopback; needs neither root nor systemd
    #[arg(long, conflicts_with = "json")]
    dir: Option<PathBuf>,
    /// Address under which other machines reach this one [default: its host name]
    #[arg(long, value_name = "HOST[:PORT]")]
    advertise: Option<String>,
    /// Also start a proxy, which serves the volume's tokens: see `holdfast token --help`
    #[arg(long)]
    proxy: bool,
    /// Bring the volume back from the backups in its bucket
    #[arg(long, conflicts_with_all = ["trash_days", "owner", "mode"])]
    restore: bool,
    /// With --restore: take all volumes of the bucket
    #[arg(long, requires = "restore", conflicts_with_all = ["name", "uuid"])]
    all: bool,
    /// File with a data key or backup key of an existing or restored volume; may be repeated
    #[arg(long, value_name = "FILE")]
    key_file: Vec<PathBuf>,
    #[command(flatten)]
    choice: ChoiceFlags,
    /// Do not ask whether another cluster still uses the volume
    #[arg(long)]
    yes: bool,
    /// Days to keep removed files in /.trash; 0 deletes them at once [default: 7]
    #[arg(long, value_name = "DAYS", value_parser = trash_days)]
    trash_days: Option<u32>,
    /// Encrypt contents and backups with the key in this file, made by `holdfast cert sealing-key`; this cannot be
    /// added later
    #[arg(long, value_name = "FILE", env = KEY_VARIABLE)]
    encrypt_key: Option<PathBuf>,
    /// Encrypt the backups of this volume with a separate key, which is in this file
    #[arg(long, value_name = "FILE", env = "HOLDFAST_BACKUP_KEY", alias = "key")]
    backup_key: Option<PathBuf>,
    /// Owner of the volume's root directory [default: you]
    #[arg(long, value_name = "USER[:GROUP]", value_parser = owner::parse)]
    owner: Option<Owner>,
    /// Permissions of that directory, in octal; with 1777, every user can create files there [default: 755]
    #[arg(long, value_name = "MODE", value_parser = owner::parse_mode)]
    mode: Option<u32>,
    #[command(flatten)]
    store: StoreFlags,
    #[command(flatten)]
    lifecycle: LifecycleFlag,
    #[command(flatten)]
    output: Output,
}

// The flags of `holdfast restore` that its messages ask for.
#[derive(Debug, clap::Args)]
struct ChoiceFlags {
    /// With --restore: take the state of this time, e.g. '2026-12-17 21:00' [default: the newest state]
    #[arg(long, value_name = "TIME", requires = "restore")]
    at: Option<String>,
    /// With --restore: take the volume with this UUID, if the bucket has several of the name
    #[arg(long, value_name = "UUID", requires = "restore")]
    uuid: Option<String>,
    /// With --restore: take what the cluster with this id has backed up, if several have
    #[arg(long, value_name = "ID", requires = "restore")]
    of_cluster: Option<String>,
    /// With --restore: leave out the grants and the revoked certificates of the backup
    #[arg(long, requires = "restore")]
    without_grants: bool,
    /// With --restore: take a plain backup although earlier ones are encrypted
    #[arg(long, requires = "restore")]
    accept_plain: bool,
    /// With --restore: take what is there if the backup or files lack objects
    #[arg(long, requires = "restore")]
    incomplete: bool,
}

impl ChoiceFlags {
    fn request(&self) -> Result<restore::Request, ClientError> {
        Ok(restore::Request {
            at: self.at.as_deref().map(time::parse).transpose()?,
            uuid: self.uuid.clone(),
            cluster: self.of_cluster.clone(),
            without_grants: self.without_grants,
            accepts_plain: self.accept_plain,
            incomplete: self.incomplete,
            ..restore::Request::default()
        })
    }
}

impl Args {
    fn request(self, layout: &Layout) -> Result<Request, ClientError> {
        if let Some(name) = self.name.as_ref().filter(|name| !volume_name_ok(name)) {
            return Err(ClientError::Usage(format!(
                "{name:?} cannot name a volume: use a to z, digits and -, and begin with a letter"
            )));
        }
        let url = self.bucket.unwrap_or_else(|| layout.objects.to_string_lossy().into_owned());
        let kind = self.storage.map_or_else(|| names::infer(&url), Ok).map_err(ClientError::Usage)?;
        let chosen =
            Chosen { trash_days: self.trash_days.is_some(), owner: self.owner.is_some(), mode: self.mode.is_some() };
        let Owner { uid, gid } = self.owner.unwrap_or_else(Owner::of_this_process);
        let volume = create::Options {
            bucket: BucketOptions { kind, url, no_sync: false, store: self.store.into() },
            block_size: BLOCK_BYTES_DEFAULT,
            capacity: 0,
            inodes: 0,
            trash_days: self.trash_days.unwrap_or(7),
            inline_max: INLINE_BYTES,
            compress: None,
            encrypt_key: self.encrypt_key,
            root: pb::RootDirectory { uid, gid, mode: self.mode.unwrap_or(0o755) },
            harmful_rules: self.lifecycle.into(),
        };
        let Args { name, advertise, backup_key, restore, yes, all, key_file, choice, proxy, output, .. } = self;
        let init = Init {
            name: name.unwrap_or_default(),
            advertise,
            volume,
            backup_key,
            restores: restore,
            is_confirmed: yes,
            chosen,
        };
        Ok(Request { init, takes_all: all, key_files: key_file, choice: choice.request()?, has_proxy: proxy, output })
    }
}

struct Request {
    /// Without a name, it stands for the volumes of the bucket.
    init: Init,
    takes_all: bool,
    key_files: Vec<PathBuf>,
    choice: restore::Request,
    has_proxy: bool,
    output: Output,
}

impl Request {
    async fn run(self, layout: &Layout, services: &mut dyn Services) -> Result<(), ClientError> {
        let Request { mut init, takes_all, mut key_files, choice, has_proxy, output } = self;
        let operator = Once::new(output);
        let mut names = vec![init.name.clone()];
        if init.name.is_empty() {
            names = restorable(&init.volume.bucket, &operator).await?;
            output.tell(&format!("The bucket has backups of: {}", names.join(", ")));
            if !takes_all {
                return Err(ClientError::Usage(
                    "nothing was restored: name one of these volumes, or add --all".to_owned(),
                ));
            }
            // Each volume takes only the keys that it had.
            key_files.extend(init.backup_key.take());
            key_files.extend(init.volume.encrypt_key.take());
        }
        let volumes: Vec<Init> = names.into_iter().map(|name| Init { name, ..init.clone() }).collect();
        init_volumes(layout, &volumes, InitAll { choice, key_files, has_proxy }, services, &operator).await
    }
}

/// Replaces the path of a pipe by that of a copy in memory, which can be read twice while the result is open.
fn buffer_pipe(path: &mut PathBuf) -> Result<File, ClientError> {
    let copy = || {
        let mut file = File::from(memfd_create("credentials", MFdFlags::MFD_CLOEXEC)?);
        file.write_all(text_file::read(path)?.as_bytes())?;
        Ok(file)
    };
    let file = copy().map_err(|error: std::io::Error| ClientError::Usage(format!("{}: {error}", path.printable())))?;
    *path = format!("/proc/self/fd/{}", file.as_raw_fd()).into();
    Ok(file)
}

pub fn run(mut args: Args) -> Result<ExitCode, ClientError> {
    let pipe = args.store.credentials_file.as_mut().filter(|path| path.exists() && !path.is_file());
    let _credentials = pipe.map(buffer_pipe).transpose()?;
    if let Some(dir) = &args.dir {
        let layout = Layout::below(dir)?;
        block_on(in_foreground(&layout, args.request(&layout)?))?;
    } else {
        let layout = Layout::system();
        let output = args.output;
        let request = args.request(&layout)?;
        let mut systemd = Systemd::find("without them, add --dir ~/holdfast")?;
        let before = State::of(&layout);
        block_on(request.run(&layout, &mut systemd))?;
        systemd.enable_renewal()?;
        output.change(before.has_changed(&layout), json!({}), "");
    }
    Ok(ExitCode::SUCCESS)
}

async fn in_foreground(layout: &Layout, request: Request) -> Result<(), ClientError> {
    let mut children = Foreground::new(layout.clone())?;
    let mut stop = Stop::listen()?;
    let mut hangup = signal(SignalKind::hangup()).context("SIGHUP")?;
    // nohup takes the terminal away.
    let has_terminal = std::io::stdout().is_terminal();
    let work = async {
        children.wait_for_orphans().await?;
        request.run(layout, &mut children).await?;
        children.watch().await;
        Ok::<(), ClientError>(())
    };
    let worked = tokio::select! {
        worked = work => worked,
        _ = stop.told() => Ok(()),
        _ = hangup.recv(), if has_terminal => Ok(()),
    };
    let stopped = tokio::select! {
        stopped = children.stop_all() => stopped,
        signal = stop.told() => Err(ClientError::Failed(format!("{signal} again: files that were open may lack data"))),
    };
    worked.and(stopped)?;
    print_line("Stopped. The same command resumes.");
    Ok(())
}
