//! Starts a mount in the background, and reports its start to whoever waits: the parent process, systemd or a terminal.

use super::descriptors;
use super::plan::Plan;
use super::report::Report;
use crate::cli::logging;
use holdfast_admin::operator::{Operator, Stage, Unattended};
use holdfast_common::error::{ClientError, Context};
use holdfast_daemon::logging::journal;
use holdfast_daemon::status::findings::quote;
use holdfast_daemon::text::printable::AsPrintable;
use holdfast_fuse::keeper;
use holdfast_fuse::mount::process::this_program;
use holdfast_fuse::mount::{automount, checks, scope};
use nix::unistd::{Pid, getpgrp, getppid, setpgid};
use sd_notify::NotifyState;
use std::ffi::OsString;
use std::fs::{DirBuilder, OpenOptions};
use std::io::{BufRead, BufReader, Write};
use std::os::fd::AsFd;
use std::os::unix::fs::DirBuilderExt;
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::Stdio;

/// Starts the child and waits until its mount is ready.
///
/// # Errors
/// The error that the child reported.
pub(crate) fn start(plan: &Plan) -> Result<(), ClientError> {
    let log = log_path(plan);
    let stderr = match &log {
        Some(path) => Stdio::from(logging::open(path)?),
        None => Stdio::null(),
    };
    let is_kept = std::env::var_os(holdfast_csi::stage::BY_DRIVER).is_some();
    let scoped = std::env::current_exe().ok().and_then(|program| scope::command(&program, &plan.dir, is_kept));
    let mut command = scoped.map_or_else(this_program, Ok).context("cannot find this program")?;
    let args = child_args(plan, log.as_deref());
    descriptors::keep_only_named(&args).context("cannot list the open descriptors")?;
    command.args(args).stdin(Stdio::null()).stdout(Stdio::piped()).stderr(stderr);
    // Its own process group, so that Ctrl-C in the terminal does not end the mount. An automount gets it later.
    if !automount::manages(&plan.dir) {
        command.process_group(0);
    }
    let mut child = command.spawn().context("cannot start the mount's process")?;
    let lines = child.stdout.take().map(|stdout| BufReader::new(stdout).lines());
    let is_ready = wait_until_ready(lines.into_iter().flatten())?;
    // This process asks the mounted directory, and never the child itself: see `Server::attach`.
    if is_ready && !checks::is_dead(&plan.dir) {
        return Ok(());
    }
    let status = child.wait().map_or_else(|error| error.to_string(), |status| status.to_string());
    checks::take_away_if_dead(&plan.dir)?;
    let see = log.map(|path| format!("; see {}", path.printable())).unwrap_or_default();
    Err(ClientError::Unavailable(format!("the mount's process ended before it was ready ({status}){see}")))
}

/// Prints the child's reports until it is ready. False: it has ended without saying why.
fn wait_until_ready(lines: impl Iterator<Item = std::io::Result<String>>) -> Result<bool, ClientError> {
    let mut printed = String::new();
    for line in lines {
        match Report::parse(&line.context("cannot read from the mount's process")?) {
            Report::Result(result) => journal::print_line(result),
            Report::Remark(remark) => journal::print_remark(&format!("holdfast: {remark}")),
            Report::Waiting(what) if what == printed => {}
            Report::Waiting(what) => {
                journal::print_remark(&format!("holdfast: {what}"));
                printed = what.to_owned();
            }
            Report::Ready => return Ok(true),
            Report::Failed(why) => return Err(ClientError::Failed(why.trim().to_owned())),
        }
    }
    Ok(false)
}

/// The parent process, while it waits for the mount. The log gets the same lines.
pub(crate) struct Parent;

impl Parent {
    fn pass_on(report: Report<'_>) {
        // The parent may have been killed.
        let _ = writeln!(std::io::stdout(), "{report}");
    }
}

impl Operator for Parent {
    fn stage(&self, what: &'static str, len: Option<u64>) -> Box<dyn Stage> {
        Unattended.stage(what, len)
    }

    fn tell(&self, line: &str) {
        Unattended.tell(line);
        Parent::pass_on(Report::Result(line));
    }

    fn remark(&self, line: &str) {
        Unattended.remark(line);
        Parent::pass_on(Report::Remark(line));
    }

    fn confirm(&self, question: &str) -> Result<bool, ClientError> {
        Unattended.confirm(question)
    }

    fn secret(&self, _: &str) -> Option<std::io::Result<String>> {
        None
    }
}

/// Who started this mount: a parent process that reads our stdout, a pipe. Or a terminal, or systemd.
pub(crate) struct Starter<'a> {
    plan: &'a Plan,
    /// The last line about waiting.
    printed: String,
    /// The log that stderr goes to.
    log: Option<&'a Path>,
}

impl Starter<'_> {
    pub fn new(plan: &Plan) -> Starter<'_> {
        let log = plan.args.log.as_deref().filter(|log| plan.args.background_child && !plan.covers(log));
        Starter { plan, printed: String::new(), log }
    }
}

impl keeper::Starter for Starter<'_> {
    fn waiting(&mut self, why: &str) -> Result<(), ClientError> {
        let line = format!("waiting for the metadata cluster; last error: {}", why.replace('\n', " "));
        if self.plan.args.background_child {
            return writeln!(std::io::stdout(), "{}", Report::Waiting(&line))
                .and_then(|()| std::io::stdout().flush())
                .map_err(|_| ClientError::Failed("the process that started this mount has ended".into()));
        }
        if self.printed != line {
            journal::print_remark(&format!("holdfast: {line}"));
            notify(&[NotifyState::Status(&line)]);
            self.printed = line;
        }
        Ok(())
    }

    fn ready(&mut self) {
        if self.plan.args.background_child {
            start_process_group();
            return say_last(Report::Ready);
        }
        let (meta, dir) = (&self.plan.meta, self.plan.dir.printable());
        let word = quote(&self.plan.dir.to_string_lossy());
        journal::print_remark(&format!("{meta} is mounted on {dir}; `holdfast umount {word}` or Ctrl-C unmounts it"));
        notify(&[NotifyState::Ready, NotifyState::Status(&format!("{meta} is mounted on {dir}"))]);
    }

    fn hung_up(&mut self) {
        // The server reports it if the log cannot be opened.
        if let Some(Ok(log)) = self.log.map(logging::open_in_time) {
            let _ = nix::unistd::dup2_stderr(log);
        }
    }
}

/// Reports to the parent why the mount failed.
pub(crate) fn tell_failure(error: &ClientError) {
    say_last(Report::Failed(&error.to_string()));
}

fn notify(state: &[NotifyState<'_>]) {
    // Without systemd this fails, which does not matter.
    if let Err(error) = sd_notify::notify(state) {
        tracing::debug!(%error, "notify systemd");
    }
}

/// Writes the last line to the parent, and closes the pipe.
fn say_last(report: Report<'_>) {
    // The parent may have been killed; the mount goes on without it.
    let _ = writeln!(std::io::stdout(), "{report}").and_then(|()| std::io::stdout().flush());
    leave_parent();
}

/// Makes this process the leader of a process group, if it is none yet.
fn start_process_group() {
    if let Err(error) = setpgid(Pid::this(), Pid::this()) {
        tracing::debug!(%error, "start a process group");
    }
}

/// For a server that has mounted. The first server of an automount is still in the automounter's process group, and
/// would get the signals for that group. All other servers are in the group of their keeper.
pub(crate) fn leave_automounter() {
    if getpgrp() != getppid() {
        start_process_group();
    }
}

pub(crate) fn leave_parent() {
    // Closes the pipe. What is printed later must not fail because of it.
    if let Ok(null) = OpenOptions::new().write(true).open("/dev/null") {
        let _ = nix::unistd::dup2_stdout(null.as_fd());
    }
    // Do not keep the caller's working directory busy.
    let _ = std::env::set_current_dir("/");
}

fn child_args(plan: &Plan, log: Option<&Path>) -> Vec<OsString> {
    let mut line = plan.line.clone().or("background-child", None);
    if let Some(log) = log {
        line = line.or("log", Some(log.into()));
    }
    ["mount".into()].into_iter().chain(plan.arguments(&line)).collect()
}

/// The directory of logs: /var/log for root, and that of the XDG Base Directory Specification for other users.
fn log_dir() -> Option<PathBuf> {
    if nix::unistd::geteuid().is_root() {
        return Some("/var/log".into());
    }
    let named = std::env::var_os("XDG_STATE_HOME").map(PathBuf::from).filter(|dir| dir.is_absolute());
    let dir = named.or_else(|| Some(std::env::home_dir()?.join(".local/state")))?;
    DirBuilder::new().recursive(true).mode(0o700).create(&dir).ok().map(|()| dir)
}

/// The log file of the background process: `--log`, else one in `log_dir`, else none.
fn log_path(plan: &Plan) -> Option<PathBuf> {
    let default = || Some(log_dir()?.join(format!("holdfast-{}.log", plan.volume)));
    plan.args.log.clone().or_else(|| default().filter(|path| logging::open(path).is_ok()))
}
