//! Turns the options of a mount into what its server needs (crate holdfast-mount), and opens its logs.

use super::background;
use super::line::Line;
use super::plan::{self, Plan};
use crate::cli::logging::{self, LogFile};
use crate::cli::terminal::Terminal;
use holdfast_common::error::{ClientError, Context};
use holdfast_daemon::logging::log_queue::LineKind;
use holdfast_daemon::text::printable::AsPrintable;
use holdfast_meta::config::TlsConfig;
use holdfast_mount::config::Command;
use holdfast_mount::server::{self, Configured, Start};
use holdfast_proto::pb;
use holdfast_vfs::access_log;
use holdfast_volume::layers::{Layers, Setup};
use std::os::fd::RawFd;
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::sync::Arc;

struct Served {
    plan: Plan,
    /// Somebody waits for this process to mount.
    is_first: bool,
    /// The log and the access log. None: there is none, or the mount covers its name.
    logs: [Option<Arc<LogFile>>; 2],
}

/// `fd`: the socket to the keeper.
pub fn run(line: Line, fd: RawFd) -> Result<ExitCode, ClientError> {
    server::run(fd, &|start| configure(line.clone(), &start))
}

fn configure(mut line: Line, start: &Start<'_>) -> Configured {
    if let Some(dirs) = start.inputs.settled_cache_dirs() {
        line.set("cache-dir", dirs);
    }
    let plan = Plan::on(line, start.dir.clone())?;
    if plan.args.source_inodes {
        holdfast_fuse::adapter::view::show_source_inodes();
    }
    let logs = open_logs(&plan, start)?;
    Ok((plan.config(), Arc::new(Served { plan, is_first: start.is_first, logs })))
}

fn open_logs(plan: &Plan, start: &Start<'_>) -> Result<[Option<Arc<LogFile>>; 2], ClientError> {
    // A mount may cover its logs. Only its first process can open those.
    let mut lost_logs = Vec::new();
    let mut open = |path: &Option<PathBuf>| {
        let Some(path) = path.as_deref().filter(|path| start.is_first || !plan.covers(path)) else { return Ok(None) };
        let file = if start.is_first { logging::open(path) } else { logging::open_in_time(path) };
        match file {
            Err(error) if start.inputs.had_log(path) => {
                lost_logs.push(error);
                Ok(None)
            }
            opened => opened.map(|file| Some(Arc::new(LogFile::of(path, file)))),
        }
    };
    let (log, access_log) = (open(&plan.args.log)?, open(&plan.args.access_log)?);
    logging::init(log.clone());
    lost_logs.iter().for_each(|error| tracing::warn!(%error, "the mount goes on without this log"));
    if let Some(log) = log.as_ref().filter(|_| plan.args.background_child) {
        // Otherwise panics go to the log that the keeper has.
        let _ = log.take_stderr();
    }
    if let Some(file) = access_log.clone() {
        let queue = file.queue();
        access_log::start(move |line| queue.push(LineKind::Bulk, line.to_vec()));
    }
    Ok([unless_covered(plan, &plan.args.log, log), unless_covered(plan, &plan.args.access_log, access_log)])
}

/// The mount would write a log below its own directory through itself, and wait for itself. So it keeps the file that
/// it has opened before.
fn unless_covered(plan: &Plan, path: &Option<PathBuf>, log: Option<Arc<LogFile>>) -> Option<Arc<LogFile>> {
    let is_covered = path.as_deref().is_some_and(|path| plan.covers(path));
    if is_covered {
        let (log, dir) = (path.as_deref().unwrap_or(Path::new("")).printable(), plan.dir.printable());
        tracing::warn!(%log, "SIGHUP does not open this log again, because {dir} will be mounted over it");
    }
    log.filter(|_| !is_covered)
}

impl Command for Served {
    fn setup(&self) -> Result<Setup, ClientError> {
        let mut setup = self.plan.setup()?;
        if let Some(past) = setup.past.as_mut().filter(|_| self.is_first) {
            past.operator = if self.plan.args.background_child { &background::Parent } else { &Terminal };
        }
        Ok(setup)
    }

    fn check(&self, layers: &Layers) -> Result<(), ClientError> {
        let has_stage = layers.stores.blocks.disk_stage.as_deref().is_some_and(|stage| stage.takes_blocks());
        if has_stage { holdfast_csi::stage::check(&self.plan.args.cache.cache_dir) } else { Ok(()) }
    }

    fn mounted(&self) -> Result<(), ClientError> {
        let Plan { args, line, meta, dir, .. } = &self.plan;
        if args.update_fstab { plan::update_fstab(line, &meta.to_string(), dir) } else { Ok(()) }
    }

    fn describe(&self, settings: &pb::VolumeSettings, read_only: bool) -> Option<String> {
        (!self.plan.args.no_internal_files).then(|| self.plan.describe(settings, read_only))
    }

    fn serves(&self) {
        if self.plan.args.background_child {
            background::leave_automounter();
            background::leave_parent();
        }
    }

    fn reload(&self) -> Result<Option<TlsConfig>, ClientError> {
        self.logs.iter().flatten().try_for_each(|log| log.reopen())?;
        // In the background, stderr goes to the log too.
        if let Some(log) = self.logs[0].as_ref().filter(|_| self.plan.args.background_child) {
            log.take_stderr().context("cannot send stderr to the log file")?;
        }
        self.plan.tls()
    }
}
