//! Ends the mount of another process. Succeeds only when that process has uploaded all data and ended.

use super::verdict::Inquiry;
use super::{automount, process, table};
use holdfast_common::error::{ClientError, Context};
use nix::mount::{MntFlags, umount2};
use std::path::Path;
use std::time::{Duration, Instant};

/// How long a forced unmount waits for the mount process to upload its data.
const FORCED_DEADLINE: Duration = Duration::from_secs(20);
const POLL: Duration = Duration::from_millis(10);
/// After this time, the caller learns what it waits for.
const PATIENCE: Duration = Duration::from_secs(3);

#[derive(Debug)]
pub struct Unmount<'a> {
    /// As the user wrote it.
    pub dir: &'a Path,
    /// Also if the mount is busy, or its process hangs.
    pub by_force: bool,
    /// Called once if the upload takes long, with the id of the mount's process.
    pub waiting: fn(u32),
}

impl Unmount<'_> {
    /// # Errors
    /// Failed: the directory is no mount, or is busy, or the mount process does not end, or has not saved all data.
    pub fn run(&self) -> Result<(), ClientError> {
        let dir = table::resolve(self.dir)?;
        let shown = self.dir.display();
        let (device, owner) = match table::find(&table::read()?, &dir).filter(|entry| !automount::is_trigger(entry)) {
            Some(entry) if entry.is_holdfast() => (entry.device, entry.owner),
            Some(entry) => {
                return Err(ClientError::Failed(format!(
                    "{shown} is not a holdfast mount: {} is mounted there",
                    entry.kind
                )));
            }
            None => return Err(ClientError::Failed(format!("{shown} is not mounted"))),
        };
        let mut inquiry = Inquiry::connect(device, owner);
        // The socket also names a process that is too busy to answer. With --force, such a process counts as hung.
        let known = inquiry.as_ref().map(|inquiry| inquiry.pid).filter(|pid| *pid != 0 && !self.by_force);
        let pid = known.or_else(|| process::find(&dir, device));
        if self.by_force { force(&dir, device) } else { unmount(&dir) }
            .context(format_args!("cannot unmount {shown}"))?;
        if let Some(pid) = pid {
            self.wait_for(pid, device, inquiry.as_mut())?;
            let verdict = inquiry.map_or(Ok(()), Inquiry::verdict);
            verdict.map_err(|problem| ClientError::Failed(format!("{shown} is unmounted, but {problem}")))?;
        }
        Ok(())
    }

    /// Waits until the mount process has uploaded its data and ended.
    fn wait_for(&self, pid: u32, device: (u32, u32), mut inquiry: Option<&mut Inquiry>) -> Result<(), ClientError> {
        let shown = self.dir.display();
        let begun = Instant::now();
        let mut explained = false;
        while process::is_alive(pid) {
            if self.by_force && begun.elapsed() > FORCED_DEADLINE {
                return Err(ClientError::Failed(format!(
                    "{shown} is unmounted, but its process {pid} does not end: it may still be writing; look at its log"
                )));
            }
            if !explained && begun.elapsed() > PATIENCE {
                // Once the mount has ended, its number may be that of another one.
                let has_ended = inquiry.as_mut().is_some_and(|inquiry| inquiry.ends_within(POLL));
                if !has_ended && let Some(user) = table::users_of(device).next() {
                    let status = holdfast_vfs::process::Status::read(user).ok();
                    let name = status.as_ref().and_then(|status| status.field("Name")).unwrap_or_default();
                    return Err(ClientError::Failed(format!(
                        "{shown} is unmounted here, but process {user} ({name}) still has it in its own mount \
                         namespace, perhaps in a container: stop that process, or run `kill {pid}` to end the mount \
                         there too"
                    )));
                }
                (self.waiting)(pid);
                explained = true;
            }
            std::thread::sleep(POLL);
        }
        Ok(())
    }
}

fn unmount(dir: &Path) -> Result<(), String> {
    super::unmount(dir).map_err(|error| match error.kind() {
        std::io::ErrorKind::ResourceBusy => {
            let shown = dir.display();
            format!("it is busy (`fuser -vm {shown}` shows the processes); --force unmounts it anyway")
        }
        _ => error.to_string(),
    })
}

/// Aborts the connection, which wakes processes that wait for a dead mount process. Then detaches a busy mount.
fn force(dir: &Path, device: (u32, u32)) -> Result<(), String> {
    // Only root may abort. For other users, detaching must be enough.
    let _ = umount2(dir, MntFlags::MNT_FORCE);
    match table::read() {
        // What was below the mount stays, such as an automounter's trigger.
        Ok(table) if table::find(&table, dir).is_none_or(|entry| entry.device != device) => Ok(()),
        _ => super::detach(dir).map_err(|error| error.to_string()),
    }
}
