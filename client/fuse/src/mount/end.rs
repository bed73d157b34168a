//! Ends the mount of another process. Succeeds only when that process has uploaded all data and ended.

use super::verdict::Inquiry;
use super::{automount, process, table};
use holdfast_common::error::{ClientError, Context};
use holdfast_daemon::text::printable::AsPrintable;
use holdfast_vfs::Device;
use nix::mount::{MntFlags, umount2};
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use std::path::Path;
use std::time::{Duration, Instant};

/// How long a forced unmount waits for uploads that make progress.
const FORCED_DEADLINE: Duration = Duration::from_secs(20);
const POLL: Duration = Duration::from_millis(10);
/// After this time, the caller learns what it waits for.
const PATIENCE: Duration = Duration::from_secs(3);

#[derive(Debug)]
pub struct Unmount<'a> {
    /// As the user wrote it.
    pub dir: &'a Path,
    /// Also if the mount is busy, or its process hangs. Data that cannot be saved now is given up.
    pub by_force: bool,
    /// Called if the end takes long, with the id of the mount's process and with what that waits for.
    pub waiting: fn(&Path, u32, &str),
}

impl Unmount<'_> {
    /// # Errors
    /// Failed: the directory is no mount, or is busy, or the mount process does not end, or has not saved all data.
    pub fn run(&self) -> Result<(), ClientError> {
        let was_mounted = self.run_if_mounted()?;
        if was_mounted { Ok(()) } else { Err(ClientError::Failed(format!("{} is not mounted", self.dir.printable()))) }
    }

    /// False: nothing is mounted there, and no mount is ending.
    ///
    /// # Errors
    /// The others of `run`.
    pub fn run_if_mounted(&self) -> Result<bool, ClientError> {
        let dir = table::resolve(self.dir)?;
        let shown = self.dir.printable();
        let (device, owner) = match table::find(&table::read()?, &dir).filter(|entry| !automount::is_trigger(entry)) {
            Some(entry) if entry.is_holdfast() => (entry.device, entry.owner),
            Some(entry) => {
                return Err(ClientError::Failed(format!(
                    "{shown} is not a holdfast mount: {} is mounted there",
                    entry.kind
                )));
            }
            None => {
                let Some(inquiry) = Inquiry::connect_to_ending(&dir) else { return Ok(false) };
                return self.wait_for(inquiry.pid, None, Some(inquiry)).map(|()| true);
            }
        };
        self.end(&dir, device, owner).map(|()| true)
    }

    fn end(&self, dir: &Path, device: Device, owner: u32) -> Result<(), ClientError> {
        let shown = self.dir.printable();
        let mut inquiry = Inquiry::connect(device, owner);
        let known = inquiry.as_ref().map(|inquiry| inquiry.pid).filter(|pid| *pid != 0);
        if !self.by_force {
            let pid = known.or_else(|| process::find(dir, device));
            unmount(dir).context(format_args!("cannot unmount {shown}"))?;
            return pid.map_or(Ok(()), |pid| self.wait_for(pid, Some(device), inquiry));
        }
        let answering = process::find(dir, device);
        let is_aborted = force(dir, device).context(format_args!("cannot unmount {shown}"))?;
        let mut ends = |time| inquiry.as_mut().is_some_and(|inquiry| inquiry.ends_within(time));
        if let Some(keeper) = known.filter(|_| !is_aborted && !ends(PATIENCE)) {
            // Programs keep the detached mount alive. It may have ended by now.
            let _ = kill(Pid::from_raw(keeper.cast_signed()), Signal::SIGTERM);
        }
        // A process that neither answers nor notices the end hangs. One that waits to take over only does the latter.
        match answering.or_else(|| known.filter(|_| ends(PATIENCE))) {
            Some(pid) => self.wait_for(known.unwrap_or(pid), is_aborted.then_some(device), inquiry),
            None => Ok(()),
        }
    }

    /// Waits until the mount process has saved its data and ended. `device`: other namespaces may still have it.
    fn wait_for(&self, pid: u32, device: Option<Device>, mut inquiry: Option<Inquiry>) -> Result<(), ClientError> {
        let shown = self.dir.printable();
        let begun = Instant::now();
        let mut wait = "its uploads".to_owned();
        let mut explained = None;
        while process::is_alive(pid) || (pid == 0 && inquiry.as_ref().is_some_and(|inquiry| !inquiry.is_closed())) {
            if let Some(inquiry) = &mut inquiry
                && let Some(next) = inquiry.next_wait(POLL)
            {
                wait = next;
                if self.by_force {
                    inquiry.force();
                }
            }
            if self.by_force && begun.elapsed() > FORCED_DEADLINE {
                return Err(ClientError::Failed(format!(
                    "{shown} is unmounted, but its process {pid} does not end: it may still be writing; look at its log"
                )));
            }
            if explained.as_ref() != Some(&wait) && begun.elapsed() > PATIENCE {
                // Once the mount has ended, its number may be that of another one.
                if !inquiry.as_mut().is_some_and(|inquiry| inquiry.ends_within(POLL)) {
                    device.map_or(Ok(()), |device| self.check_unused(pid, device))?;
                }
                if !self.by_force {
                    (self.waiting)(self.dir, pid, &wait);
                }
                explained = Some(wait.clone());
            }
            std::thread::sleep(POLL);
        }
        let verdict = inquiry.map_or(Ok(()), Inquiry::verdict);
        verdict.map_err(|problem| ClientError::Failed(format!("{shown} is unmounted, but {problem}")))
    }

    fn check_unused(&self, pid: u32, device: Device) -> Result<(), ClientError> {
        let Some(user) = table::users_of(device).next() else { return Ok(()) };
        let status = holdfast_vfs::process::Status::read(user).ok();
        let name = status.as_ref().and_then(|status| status.field("Name")).unwrap_or_default();
        Err(ClientError::Failed(format!(
            "{} is unmounted here, but process {user} ({name}) still has it in its own mount namespace, perhaps in a \
             container: stop that process, or run `kill {pid}` to end the mount there too",
            self.dir.printable()
        )))
    }
}

fn unmount(dir: &Path) -> Result<(), String> {
    super::unmount(dir).map_err(|error| match error.kind() {
        std::io::ErrorKind::ResourceBusy => {
            let shown = dir.printable();
            format!("it is busy (`fuser -vm {shown}` shows the processes); --force unmounts it anyway")
        }
        _ => error.to_string(),
    })
}

/// Aborts the connection, which wakes all processes that wait in the mount. Then detaches a busy mount. False: this
/// user may not abort it.
///
/// # Errors
/// The message of the kernel or of fusermount3.
pub fn force(dir: &Path, device: Device) -> Result<bool, String> {
    // Only root may do the first. The file belongs to the mount's owner, if fusectl is mounted.
    let is_aborted = umount2(dir, MntFlags::MNT_FORCE) != Err(nix::errno::Errno::EPERM)
        || std::fs::write(format!("/sys/fs/fuse/connections/{}/abort", device.minor), "1").is_ok();
    match table::read() {
        // What was below the mount stays, such as an automounter's trigger.
        Ok(table) if table::find(&table, dir).is_none_or(|entry| entry.device != device) => Ok(is_aborted),
        _ => super::detach(dir).map(|()| is_aborted).map_err(|error| error.to_string()),
    }
}
