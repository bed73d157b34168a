//! Runs the processes of an installation by the units in deploy/systemd, now and at each boot.

use crate::cli::mount::umount;
use holdfast_admin::install::{Mounts, Service, Services, Units};
use holdfast_admin::wildcard::Wildcard;
use holdfast_common::error::{ClientError, Context};
use holdfast_daemon::text::printable::AsPrintable;
use holdfast_fuse::mount::end::Unmount;
use holdfast_fuse::table;
use std::collections::BTreeSet;
use std::path::Path;
use std::process::Command;

const WANTS: [&str; 2] = ["/etc/systemd/system/multi-user.target.wants", "/etc/systemd/system/timers.target.wants"];

/// The units that the commands of an installation start and enable.
const LASTING: [&str; 5] = [
    "metad.service",
    "holdfast-upkeep.service",
    "holdfast-renew.timer",
    "holdfast@*.service",
    "holdfast-proxy@*.service",
];

pub struct Systemd;

fn unit(service: &Service) -> String {
    match service {
        Service::Node => "metad.service".to_owned(),
        Service::Upkeep => "holdfast-upkeep.service".to_owned(),
        Service::Mount(volume) => format!("holdfast@{volume}.service"),
        Service::Proxy(volume) => format!("holdfast-proxy@{volume}.service"),
    }
}

fn systemctl(args: &[&str], service: &Service) -> Result<(), ClientError> {
    run(args, &unit(service)).map(drop)
}

/// Returns the output of systemctl.
fn run(args: &[&str], unit: &str) -> Result<String, ClientError> {
    let why = match Command::new("systemctl").args(args).arg(unit).output() {
        Ok(ended) if ended.status.success() => return Ok(String::from_utf8_lossy(&ended.stdout).into_owned()),
        Ok(ended) => String::from_utf8_lossy(&ended.stderr).trim().to_owned(),
        Err(error) => error.to_string(),
    };
    Err(ClientError::Failed(format!("systemctl {} {unit}: {why}", args.join(" "))))
}

impl Systemd {
    /// `advice`: what to do without root or systemd.
    pub fn find(advice: &str) -> Result<Systemd, ClientError> {
        if !nix::unistd::geteuid().is_root() || !Path::new("/run/systemd/system").exists() {
            return Err(ClientError::Usage(format!("this needs root and systemd: {advice}")));
        }
        let lacking =
            |_| ClientError::Failed("the units are missing: install the package, or run `make install`".to_owned());
        systemctl(&["cat"], &Service::Node).map_err(lacking)?;
        Ok(Systemd)
    }

    pub fn enable_renewal(&self) -> Result<(), ClientError> {
        run(&["enable", "--now"], "holdfast-renew.timer")?;
        sync_links()
    }
}

/// Which of the lasting units run, and which are enabled. Without systemd, none.
pub fn states() -> BTreeSet<String> {
    let mut states = BTreeSet::new();
    for pattern in LASTING {
        let active = run(&["list-units", "--plain", "--no-legend", "--full", "--state=active"], pattern);
        let active = active.unwrap_or_default();
        states.extend(active.lines().filter_map(|line| line.split_whitespace().next()).map(|it| format!("{it} runs")));
        let wildcard = Wildcard::new(pattern);
        states.extend(enabled().filter(|name| wildcard.matches(name.as_bytes())));
    }
    states
}

/// systemctl lists no enabled instances of a template.
fn enabled() -> impl Iterator<Item = String> {
    let links = WANTS.into_iter().flat_map(std::fs::read_dir).flatten().flatten();
    links.map(|link| link.file_name().to_string_lossy().into_owned())
}

/// Adds settings to the unit until the next boot. They count from its next process on.
pub fn set_runtime_drop_in(service: &Service, settings: &str) -> Result<(), ClientError> {
    let dir = Path::new("/run/systemd/system").join(format!("{}.d", unit(service)));
    let file = dir.join("10-bucket.conf");
    if std::fs::read_to_string(&file).unwrap_or_default() == settings {
        return Ok(());
    }
    std::fs::create_dir_all(&dir).context(dir.printable())?;
    std::fs::write(&file, settings).context(file.printable())?;
    run(&[], "daemon-reload").map(drop)
}

/// So that a power loss does not undo `enable` or `disable`.
fn sync_links() -> Result<(), ClientError> {
    for wants in WANTS.into_iter().filter(|wants| Path::new(wants).exists()) {
        let synced = std::fs::File::open(wants).and_then(|dir| dir.sync_all());
        synced.context(wants)?;
    }
    Ok(())
}

impl Units for Systemd {
    fn matching(&self, pattern: &str) -> Result<Vec<String>, ClientError> {
        let loaded = run(&["list-units", "--plain", "--no-legend", "--full"], pattern)?;
        let mut names: BTreeSet<String> =
            loaded.lines().filter_map(|line| line.split_whitespace().next()).map(str::to_owned).collect();
        names.extend(enabled());
        let pattern = Wildcard::new(pattern);
        Ok(names.into_iter().filter(|name| pattern.matches(name.as_bytes())).collect())
    }

    fn remove(&mut self, pattern: &str) -> Result<(), ClientError> {
        for unit in self.matching(pattern)? {
            let was_active = run(&["is-active"], &unit).is_ok();
            run(&["stop"], &unit)?;
            if was_active && run(&["is-failed"], &unit).is_ok() {
                return Err(ClientError::Failed(format!(
                    "{unit} has failed while it stopped, and may not have saved everything: see `journalctl -u {unit}`"
                )));
            }
            // A unit that is not loaded has no failure.
            let _ = run(&["reset-failed"], &unit);
            run(&["disable"], &unit)?;
        }
        sync_links()
    }
}

impl Mounts for Systemd {
    fn unmount(&mut self, dir: &Path) -> Result<(), ClientError> {
        // A bind mount would keep the old process alive, and then nothing could be mounted here again.
        let mounts = table::read()?;
        if let Some(own) = table::find(&mounts, dir)
            && let Some(other) = mounts.iter().find(|other| other.device == own.device && other.dir != own.dir)
        {
            return Err(ClientError::Failed(format!("{} is a bind mount of it: unmount that", other.dir.printable())));
        }
        Unmount { dir, by_force: false, waiting: umount::waiting }.run()
    }

    fn restart(&mut self, service: &Service) -> Result<(), ClientError> {
        systemctl(&["restart"], service)
    }

    fn uses_variable(&self, service: &Service, variable: &str) -> Result<bool, ClientError> {
        Ok(run(&["show", "--value", "--property=ExecStart"], &unit(service))?.contains(variable))
    }

    fn dependents(&self, service: &Service) -> Result<Vec<String>, ClientError> {
        let all = run(&["show", "--value", "--property=RequiredBy,BoundBy"], &unit(service))?;
        Ok(all.split_whitespace().filter(|unit| run(&["is-active"], unit).is_ok()).map(str::to_owned).collect())
    }

    fn start_unit(&mut self, unit: &str) -> Result<(), ClientError> {
        run(&["start"], unit).map(drop)
    }

    fn ignore_interruptions(&mut self) {
        for signal in [libc::SIGINT, libc::SIGHUP] {
            // SAFETY: no handler is installed. The children, such as systemctl, inherit the setting.
            unsafe { libc::signal(signal, libc::SIG_IGN) };
        }
    }
}

impl Services for Systemd {
    fn start(&mut self, service: &Service) -> Result<(), ClientError> {
        systemctl(&["enable"], service)?;
        // Otherwise `check` could see the failure of an earlier start. A unit that is not loaded has none.
        let _ = systemctl(&["reset-failed"], service);
        sync_links()?;
        systemctl(&["start", "--no-block"], service)
    }

    fn stop(&mut self, service: &Service) -> Result<(), ClientError> {
        systemctl(&["stop"], service)
    }

    fn check(&mut self, service: &Service) -> Result<(), ClientError> {
        match systemctl(&["is-failed"], service) {
            Ok(()) => Err(ClientError::Failed(format!("{} has failed: see {}", unit(service), self.log_of(service)))),
            Err(_) => Ok(()),
        }
    }

    fn reload_proxies(&mut self) -> Result<(), ClientError> {
        for unit in self.matching("holdfast-proxy@*.service")? {
            if run(&["is-active"], &unit).is_ok() {
                run(&["reload"], &unit)?;
            }
        }
        Ok(())
    }

    fn log_of(&self, service: &Service) -> String {
        format!("`journalctl -u {}`", unit(service))
    }

    fn is_mounted(&self, volume: &str) -> bool {
        // The unit is active once its mount answers.
        systemctl(&["is-active"], &Service::Mount(volume.to_owned())).is_ok()
    }
}
