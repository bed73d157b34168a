//! Runs the processes of an installation as children of this one, without root or systemd, and restarts those that die.
//! They stop in the reverse order of their starts, so the backup gets the mount's last changes.
//!
//! Invariant: the node keeps running while this process waits for a mount to end, because the mount needs it to save.

use crate::cli::terminal::Terminal;
use holdfast_admin::Operator;
use holdfast_admin::install::{FIRST_REMARK_AFTER, Layout, Service, Services};
use holdfast_common::error::{ClientError, Context, Failed};
use holdfast_daemon::text::printable::AsPrintable;
use holdfast_fuse::table;
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use std::fs::File;
use std::io::Write;
use std::os::unix::fs::OpenOptionsExt;
use std::os::unix::process::{CommandExt, ExitStatusExt};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, ExitStatus};
use std::time::{Duration, Instant};

const POLL: Duration = Duration::from_millis(50);
const WATCH_EVERY: Duration = Duration::from_millis(500);
const RESTART_PAUSE: Duration = Duration::from_secs(2);
/// A restarted child that dies within this time is in a crash loop. Only the first death of a loop is printed.
const STABLE_AFTER: Duration = Duration::from_secs(60);
/// A child of a killed run has the lock of its parent until it executes its program.
const EXEC_WAIT_MAX: Duration = Duration::from_secs(2);
/// A longer log becomes NAME.log.1.
const LOG_BYTES_MAX: u64 = 16 << 20;
/// Variables that would lead a child to another cluster.
const FOREIGN: [&str; 3] = ["HOLDFAST_META", "HOLDFAST_CLUSTER", "HOLDFAST_TLS_"];

struct Locks {
    _of_this_process: File,
    /// The standard input of each child, so it is locked as long as one of them lives.
    of_children: File,
}

struct Supervised {
    service: Service,
    /// The latest process of the service. It may have ended.
    process: Child,
    restart_at: Option<Instant>,
    last_restart: Option<Instant>,
}

pub struct Foreground {
    layout: Layout,
    metad: PathBuf,
    holdfast: PathBuf,
    locks: Option<Locks>,
    children: Vec<Supervised>,
}

fn name(service: &Service) -> &'static str {
    match service {
        Service::Node => "metad",
        Service::Upkeep => "upkeep",
        Service::Mount(_) => "mount",
        Service::Proxy(_) => "proxy",
    }
}

fn open_to_append(path: &Path) -> Result<File, Failed> {
    File::options().read(true).append(true).create(true).mode(0o600).open(path).context(path.printable())
}

fn terminate(child: &mut Child) {
    // The pid of a child that has been waited for may be another process's.
    if matches!(child.try_wait(), Ok(None)) {
        let _ = kill(Pid::from_raw(child.id().cast_signed()), Signal::SIGTERM);
    }
}

fn lock_within(file: &File, timeout: Duration) -> bool {
    let began = Instant::now();
    while file.try_lock().is_err() {
        if began.elapsed() > timeout {
            return false;
        }
        std::thread::sleep(POLL);
    }
    true
}

impl Locks {
    fn take(dir: &Path) -> Result<Locks, ClientError> {
        let own = open_to_append(&dir.join(".init.lock"))?;
        if !lock_within(&own, EXEC_WAIT_MAX) {
            return Err(busy("`holdfast init` is running already", dir));
        }
        Ok(Locks { _of_this_process: own, of_children: open_to_append(&dir.join(".services.lock"))? })
    }

    /// Fails while a child of a killed run lives. The lock also covers the children that were started before.
    fn try_lock_for_children(&self) -> bool {
        self.of_children.try_lock().is_ok()
    }
}

fn busy(what: &str, dir: &Path) -> ClientError {
    ClientError::Failed(format!("{what} in {}: stop that first", dir.printable()))
}

impl Supervised {
    fn exit_status(&mut self) -> Option<ExitStatus> {
        self.process.try_wait().ok().flatten()
    }

    /// Whether this is a mount that has ended with an unmount, and has saved everything.
    fn is_unmounted(&mut self) -> bool {
        matches!(self.service, Service::Mount(_)) && self.exit_status().is_some_and(|status| status.success())
    }
}

impl Foreground {
    pub fn new(layout: Layout) -> Result<Foreground, ClientError> {
        let holdfast = std::env::current_exe().context("/proc/self/exe")?;
        let path = std::env::var_os("PATH").unwrap_or_default();
        let on_path = std::env::split_paths(&path).map(|dir| dir.join("metad"));
        let metad = [holdfast.with_file_name("metad")].into_iter().chain(on_path).find(|program| program.is_file());
        let metad = metad
            .ok_or_else(|| ClientError::Failed("the program metad is missing: install it beside holdfast".into()))?;
        // A new directory is not made before its bucket has passed.
        let locks = layout.node_config().exists().then(|| Locks::take(&layout.config)).transpose()?;
        Ok(Foreground { layout, metad, holdfast, locks, children: Vec::new() })
    }

    fn log(&self, service: &Service) -> PathBuf {
        self.layout.config.join(name(service)).with_extension("log")
    }

    fn command(&self, service: &Service) -> Command {
        let mut command = Command::new(if *service == Service::Node { &self.metad } else { &self.holdfast });
        match service {
            Service::Node => command.arg("--config").arg(self.layout.node_config()),
            Service::Upkeep => command.arg("upkeep"),
            Service::Proxy(volume) => command.args(["proxy", volume]),
            Service::Mount(volume) => command.args(["mount", volume]).arg(self.layout.mount_point(volume)),
        };
        for (variable, _) in std::env::vars_os() {
            if FOREIGN.iter().any(|start| variable.to_string_lossy().starts_with(start)) {
                command.env_remove(variable);
            }
        }
        command.env("HOLDFAST_ENV_FILE", self.layout.client_config());
        // Ctrl-C must not reach all of them at once.
        command.process_group(0);
        let parent = Pid::this();
        // The node ends with this process too. After SIGINT, a mount waits without a limit for that of the next run.
        let signal = if matches!(service, Service::Mount(_)) { Signal::SIGINT } else { Signal::SIGTERM };
        let end_with_parent = move || {
            nix::sys::prctl::set_pdeathsig(signal)?;
            if Pid::parent() == parent { Ok(()) } else { Err(std::io::ErrorKind::Interrupted.into()) }
        };
        // SAFETY: the closure makes two system calls, and allocates nothing.
        unsafe { command.pre_exec(end_with_parent) };
        command
    }

    fn ended(&self, service: &Service, status: ExitStatus) -> ClientError {
        let log = std::fs::read(self.log(service)).unwrap_or_default();
        let log = String::from_utf8_lossy(&log);
        let last = log.lines().next_back().unwrap_or_default();
        ClientError::Failed(format!(
            "{} has ended ({status}); the last line of {}: {last}",
            name(service),
            self.log_of(service)
        ))
    }

    fn spawn(&self, service: &Service) -> Result<Child, ClientError> {
        let mut command = self.command(service);
        if let Service::Proxy(volume) = service {
            command.envs(self.layout.proxy_settings(volume)?.into_iter().map(|setting| (setting.name, setting.value)));
        }
        if let Some(locks) = &self.locks {
            command.stdin(locks.of_children.try_clone().context(self.layout.config.printable())?);
        }
        let log = self.log(service);
        command.stdout(open_to_append(&log)?).stderr(open_to_append(&log)?);
        if let Service::Mount(volume) = service {
            // This fails on a dead mount, which the new one replaces. It reports any other cause itself.
            let _ = std::fs::create_dir_all(self.layout.mount_point(volume));
        }
        Ok(command.spawn().context(command.get_program().printable())?)
    }

    /// Rotates the logs, and restarts the children that have died. It never gives up, like the systemd units.
    fn supervise(&mut self) {
        let mut children = std::mem::take(&mut self.children);
        for child in &mut children {
            rotate(&self.log(&child.service));
            self.restart_if_due(child);
        }
        self.children = children;
    }

    fn restart_if_due(&self, child: &mut Supervised) {
        let Some(status) = child.exit_status() else { return };
        if child.is_unmounted() {
            return;
        }
        let Some(restart_at) = child.restart_at else {
            if child.last_restart.is_none_or(|restart| restart.elapsed() > STABLE_AFTER) {
                let ended = self.ended(&child.service, status);
                Terminal.remark(&format!("restarting {} until it runs, because {ended}", name(&child.service)));
            }
            child.restart_at = Some(Instant::now() + RESTART_PAUSE);
            return;
        };
        if Instant::now() < restart_at {
            return;
        }
        child.restart_at = None;
        child.last_restart = Some(Instant::now());
        match self.spawn(&child.service) {
            Ok(process) => child.process = process,
            Err(error) => {
                // The log may be the cause. The next attempt follows in any case.
                let _ = open_to_append(&self.log(&child.service)).map(|mut log| writeln!(log, "cannot start: {error}"));
            }
        }
    }

    /// Supervises the children until `is_done`. Prints `reason` if that takes more than a moment.
    async fn supervise_until(&mut self, reason: &str, mut is_done: impl FnMut(&Foreground) -> bool) {
        let began = Instant::now();
        let mut is_printed = false;
        while !is_done(self) {
            self.supervise();
            if !is_printed && began.elapsed() > FIRST_REMARK_AFTER {
                Terminal.remark(&format!("waiting: {reason}"));
                is_printed = true;
            }
            tokio::time::sleep(POLL).await;
        }
    }

    fn has_orphans(&self) -> bool {
        self.locks.as_ref().is_some_and(|locks| !locks.try_lock_for_children())
    }

    /// Waits until the children of a killed run have ended. They all got a signal at once, so the mount may have data
    /// that it can only save with a new node. That node cannot open the metadata before the old one has ended.
    pub async fn wait_for_orphans(&mut self) -> Result<(), ClientError> {
        if !self.has_orphans() {
            return Ok(());
        }
        self.start(&Service::Node)?;
        let reason = format!(
            "processes of the last `holdfast init` still run; its mount ends when all files are closed and saved (see \
             the logs in {})",
            self.layout.config.printable()
        );
        self.supervise_until(&reason, |this| !this.has_orphans()).await;
        // The node may have failed because of the old one. The next start shows whether it has a fault of its own.
        self.children.retain_mut(|child| child.exit_status().is_none());
        Ok(())
    }

    /// Supervises the children until a volume is unmounted.
    pub async fn watch(&mut self) {
        while !self.children.iter_mut().any(Supervised::is_unmounted) {
            self.supervise();
            tokio::time::sleep(WATCH_EVERY).await;
        }
    }

    /// Stops all children, also after the failure of one.
    pub async fn stop_all(&mut self) -> Result<(), ClientError> {
        let mut result = Ok(());
        while let Some(mut child) = self.children.pop() {
            terminate(&mut child.process);
            let reason = format!("{} has not stopped yet (see {})", name(&child.service), self.log_of(&child.service));
            self.supervise_until(&reason, |_| !matches!(child.process.try_wait(), Ok(None))).await;
            // One that has just started has no handler for the signal yet.
            if let Some(status) = child.exit_status()
                && !status.success()
                && status.signal() != Some(libc::SIGTERM)
            {
                result = result.and(Err(self.ended(&child.service, status)));
            }
        }
        result
    }
}

/// Copies and truncates, because the child keeps the file open. A full disk must not stop the installation.
fn rotate(log: &Path) {
    if log.metadata().is_ok_and(|file| file.len() > LOG_BYTES_MAX) {
        let _ = std::fs::copy(log, log.with_added_extension("1"));
        let _ = File::create(log);
    }
}

impl Services for Foreground {
    fn start(&mut self, service: &Service) -> Result<(), ClientError> {
        if self.children.iter().any(|child| child.service == *service) {
            return Ok(());
        }
        if self.locks.is_none() {
            self.locks = Some(Locks::take(&self.layout.config)?);
            if self.has_orphans() {
                return Err(busy("a process of the last `holdfast init` still runs", &self.layout.config));
            }
        }
        let process = self.spawn(service)?;
        self.children.push(Supervised { service: service.clone(), process, restart_at: None, last_restart: None });
        Ok(())
    }

    fn stop(&mut self, service: &Service) -> Result<(), ClientError> {
        for mut child in self.children.extract_if(.., |child| child.service == *service) {
            terminate(&mut child.process);
            child.process.wait().context(name(service))?;
        }
        Ok(())
    }

    /// A child that ends before the installation is ready most likely has a wrong setting, so it fails the command.
    fn check(&mut self, _: &Service) -> Result<(), ClientError> {
        let ended = self.children.iter_mut().find_map(|child| Some((child.service.clone(), child.exit_status()?)));
        ended.map_or(Ok(()), |(service, status)| Err(self.ended(&service, status)))
    }

    fn log_of(&self, service: &Service) -> String {
        self.log(service).printable().to_string()
    }

    fn is_mounted(&self, volume: &str) -> bool {
        let (Ok(dir), Ok(mounts)) = (table::resolve(&self.layout.mount_point(volume)), table::read()) else {
            return false;
        };
        table::find(&mounts, &dir).is_some_and(|mount| mount.is_holdfast()) && nix::sys::statfs::statfs(&dir).is_ok()
    }
}
