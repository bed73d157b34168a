//! Runs the processes of an installation by the units in deploy/systemd, now and at each boot.

use holdfast_admin::install::{Service, Services};
use holdfast_common::error::ClientError;
use std::path::Path;
use std::process::Command;

pub struct Systemd;

fn unit(service: &Service) -> String {
    match service {
        Service::Node => "metad.service".to_owned(),
        Service::Upkeep => "holdfast-upkeep.service".to_owned(),
        Service::Mount(volume) => format!("holdfast@{volume}.service"),
    }
}

fn systemctl(args: &[&str], service: &Service) -> Result<(), ClientError> {
    let unit = unit(service);
    let why = match Command::new("systemctl").args(args).arg(&unit).output() {
        Ok(ended) if ended.status.success() => return Ok(()),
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
}

impl Services for Systemd {
    fn start(&mut self, service: &Service) -> Result<(), ClientError> {
        systemctl(&["enable"], service)?;
        // Otherwise `check` could see the failure of an earlier start. A unit that is not loaded has none.
        let _ = systemctl(&["reset-failed"], service);
        // So that a power loss keeps the link that `enable` has made.
        let wants = "/etc/systemd/system/multi-user.target.wants";
        let synced = std::fs::File::open(wants).and_then(|dir| dir.sync_all());
        synced.map_err(|error| ClientError::Failed(format!("{wants}: {error}")))?;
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

    fn log_of(&self, service: &Service) -> String {
        format!("`journalctl -u {}`", unit(service))
    }

    fn is_mounted(&self, volume: &str) -> bool {
        // The unit is active once its mount answers.
        systemctl(&["is-active"], &Service::Mount(volume.to_owned())).is_ok()
    }
}
