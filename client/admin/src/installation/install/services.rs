//! The processes of an installation, and how a command waits for them. systemd runs them, or the command itself.

use super::{Layout, refuse};
use crate::Operator;
use holdfast_common::error::ClientError;
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::time::{Duration, Instant};

/// A step that reports nothing new for this long has failed.
const PATIENCE: Duration = Duration::from_secs(120);
/// A command that has waited this long says for what.
pub const FIRST_REMARK_AFTER: Duration = Duration::from_secs(2);
const TELL_EVERY: Duration = Duration::from_secs(10);
const POLL: Duration = Duration::from_millis(100);

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Service {
    Node,
    Upkeep,
    /// Of this volume.
    Mount(String),
    /// For the tokens of this volume.
    Proxy(String),
}

pub trait Services {
    /// Starts it unless it runs, and does not wait for it.
    fn start(&mut self, service: &Service) -> Result<(), ClientError>;
    fn stop(&mut self, service: &Service) -> Result<(), ClientError>;
    /// Fails if it has ended, and will not be started again.
    fn check(&mut self, service: &Service) -> Result<(), ClientError>;
    /// The file or the command that shows its log.
    fn log_of(&self, service: &Service) -> String;
    /// Whether a mount of Holdfast is on the volume's mount point, and answers.
    fn is_mounted(&self, volume: &str) -> bool;
    /// Hands new certificates to the proxies that cannot read the machine's files.
    fn reload_proxies(&mut self) -> Result<(), ClientError> {
        Ok(())
    }
}

/// Services whose mounts can start again with other options.
pub trait Mounts: Services {
    /// As `holdfast umount`: refuses a busy mount, and succeeds only when the mount has saved all data and ended.
    fn unmount(&mut self, dir: &Path) -> Result<(), ClientError>;
    /// Waits for the start, and also restarts the running services that require this one.
    fn restart(&mut self, service: &Service) -> Result<(), ClientError>;
    /// Whether the unit's command line has this variable. An operator may have replaced that line.
    fn uses_variable(&self, service: &Service, variable: &str) -> Result<bool, ClientError>;
    /// The running units that stop with this one.
    fn dependents(&self, service: &Service) -> Result<Vec<String>, ClientError>;
    fn start_unit(&mut self, unit: &str) -> Result<(), ClientError>;
    /// From now on, neither Ctrl-C nor a closed terminal ends the command.
    fn ignore_interruptions(&mut self);
}

/// The units of systemd, for their removal. A pattern is a name that may have a `*`.
pub trait Units {
    /// The names of the matching units that are enabled or loaded.
    fn matching(&self, pattern: &str) -> Result<Vec<String>, ClientError>;
    /// Disables and stops the matching units. Fails if one has not stopped cleanly; a second call then goes on.
    fn remove(&mut self, pattern: &str) -> Result<(), ClientError>;
}

/// The pauses of a loop that waits for a service.
pub(super) struct Waiting<'a> {
    service: Service,
    operator: &'a dyn Operator,
    reason: String,
    changed: Instant,
    next_remark: Instant,
}

impl Waiting<'_> {
    pub fn new(service: Service, operator: &dyn Operator) -> Waiting<'_> {
        let now = Instant::now();
        Waiting { service, operator, reason: String::new(), changed: now, next_remark: now + FIRST_REMARK_AFTER }
    }

    pub async fn pause(&mut self, services: &mut dyn Services, reason: String) -> Result<(), ClientError> {
        services.check(&self.service)?;
        if reason != self.reason {
            self.reason.clone_from(&reason);
            self.changed = Instant::now();
        }
        let log = services.log_of(&self.service);
        if self.changed.elapsed() > PATIENCE {
            return refuse(format!("{reason}: see {log}, and then repeat this command"));
        }
        if Instant::now() > self.next_remark {
            self.next_remark = Instant::now() + TELL_EVERY;
            self.operator.remark(&format!("waiting: {reason} (see {log})"));
        }
        tokio::time::sleep(POLL).await;
        Ok(())
    }
}

/// A mount would hide what the directory has.
pub(super) fn check_mount_point(layout: &Layout, services: &dyn Services, volume: &str) -> Result<(), ClientError> {
    let dir = layout.mount_point(volume);
    if !services.is_mounted(volume)
        && dir.read_dir().is_ok_and(|mut names| names.next().is_some_and(|name| name.is_ok()))
    {
        let device = |path: &Path| path.metadata().map(|found| found.dev()).ok();
        if device(&dir) != device(&dir.join("..")) {
            let advice = "unmount it, and remove its line from /etc/fstab if it has one";
            return refuse(format!("{} is a mount point already: {advice}", dir.display()));
        }
        return refuse(format!(
            "{} is not empty: move its files away, because the volume is mounted there",
            dir.display()
        ));
    }
    Ok(())
}

pub(super) async fn mount(
    services: &mut dyn Services,
    volume: &str,
    operator: &dyn Operator,
) -> Result<(), ClientError> {
    let service = Service::Mount(volume.to_owned());
    services.start(&service)?;
    let mut waiting = Waiting::new(service, operator);
    while !services.is_mounted(volume) {
        waiting.pause(services, format!("volume {volume} is not mounted")).await?;
    }
    Ok(())
}
