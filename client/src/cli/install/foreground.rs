//! Runs the processes of an installation as children of this one, without root or systemd. They stop in the reverse
//! order of their starts, so the backup gets the mount's last changes. None outlives this process for long.

use holdfast_admin::install::{Layout, Service, Services};
use holdfast_common::error::{ClientError, Context, Failed};
use holdfast_fuse::table;
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use std::fs::File;
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, ExitStatus};
use std::time::{Duration, Instant};

const POLL: Duration = Duration::from_millis(50);
const WATCH_EVERY: Duration = Duration::from_millis(500);
/// For the children of a killed run to stop.
const ORPHANS_WAIT_MAX: Duration = Duration::from_secs(90);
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

pub struct Foreground {
    layout: Layout,
    metad: PathBuf,
    holdfast: PathBuf,
    locks: Option<Locks>,
    children: Vec<(Service, Child)>,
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
    File::options().read(true).append(true).create(true).open(path).context(path.display())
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
        let busy = |what: &str| Err(ClientError::Failed(format!("{what} in {}: stop that first", dir.display())));
        let own = open_to_append(&dir.join(".init.lock"))?;
        if !lock_within(&own, EXEC_WAIT_MAX) {
            return busy("`holdfast init` is running already");
        }
        let of_children = open_to_append(&dir.join(".services.lock"))?;
        if !lock_within(&of_children, ORPHANS_WAIT_MAX) {
            return busy("a process of the last `holdfast init` still runs");
        }
        Ok(Locks { _of_this_process: own, of_children })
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
        let end_with_parent = move || {
            nix::sys::prctl::set_pdeathsig(Signal::SIGTERM)?;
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

    fn first_ended(&mut self) -> Option<(Service, ExitStatus)> {
        self.children.iter_mut().find_map(|(service, child)| Some((service.clone(), child.try_wait().ok()??)))
    }

    /// Runs until a child ends. An unmount is no failure.
    pub async fn watch(&mut self) -> Result<(), ClientError> {
        loop {
            match self.first_ended() {
                Some((Service::Mount(_), status)) if status.success() => return Ok(()),
                Some((service, status)) => return Err(self.ended(&service, status)),
                None => self.children.iter().for_each(|(service, _)| rotate(&self.log(service))),
            }
            tokio::time::sleep(WATCH_EVERY).await;
        }
    }

    /// Stops all children, also after the failure of one.
    pub async fn stop_all(&mut self) -> Result<(), ClientError> {
        let mut result = Ok(());
        while let Some((service, mut child)) = self.children.pop() {
            terminate(&mut child);
            while matches!(child.try_wait(), Ok(None)) {
                tokio::time::sleep(POLL).await;
            }
            // One that has just started has no handler for the signal yet.
            if let Ok(status) = child.wait()
                && !status.success()
                && std::os::unix::process::ExitStatusExt::signal(&status) != Some(libc::SIGTERM)
            {
                result = result.and(Err(self.ended(&service, status)));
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
        if self.children.iter().any(|(running, _)| running == service) {
            return Ok(());
        }
        let mut command = self.command(service);
        if let Service::Proxy(volume) = service {
            command.envs(self.layout.proxy_settings(volume)?.into_iter().map(|setting| (setting.name, setting.value)));
        }
        let log = self.log(service);
        let locks = match &self.locks {
            Some(locks) => locks,
            None => self.locks.insert(Locks::take(&self.layout.config)?),
        };
        command.stdin(locks.of_children.try_clone().context(self.layout.config.display())?);
        command.stdout(open_to_append(&log)?).stderr(open_to_append(&log)?);
        if let Service::Mount(volume) = service {
            // This fails on a dead mount, which the new one replaces. It reports any other cause itself.
            let _ = std::fs::create_dir_all(self.layout.mount_point(volume));
        }
        let child = command.spawn().context(command.get_program().display())?;
        self.children.push((service.clone(), child));
        Ok(())
    }

    fn stop(&mut self, service: &Service) -> Result<(), ClientError> {
        for (_, mut child) in self.children.extract_if(.., |(running, _)| running == service) {
            terminate(&mut child);
            child.wait().context(name(service))?;
        }
        Ok(())
    }

    fn check(&mut self, _: &Service) -> Result<(), ClientError> {
        self.first_ended().map_or(Ok(()), |(service, status)| Err(self.ended(&service, status)))
    }

    fn log_of(&self, service: &Service) -> String {
        self.log(service).display().to_string()
    }

    fn is_mounted(&self, volume: &str) -> bool {
        let (Ok(dir), Ok(mounts)) = (table::resolve(&self.layout.mount_point(volume)), table::read()) else {
            return false;
        };
        table::find(&mounts, &dir).is_some_and(|mount| mount.is_holdfast()) && nix::sys::statfs::statfs(&dir).is_ok()
    }
}
