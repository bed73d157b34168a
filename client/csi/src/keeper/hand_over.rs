//! How mounts get from one pod of the mounts to the next, by way of the node driver's spares.
//!
//! Invariant: the processes of a mount that pods use end only after the driver has promised to hold its spare, or
//! after they have saved their data.

use crate::mounts::Entry;
use crate::server;
use crate::spares::Holder;
use holdfast_common::error::ClientError;
use holdfast_fuse::keeper::remote::{Remote, Spare};
use std::os::unix::net::UnixStream;
use std::time::{Duration, Instant};

/// When Kubernetes ends both pods at once, the driver goes first. If the chart is uninstalled, no driver follows, and
/// the mounts save their data.
const DRIVER_FIRST: Duration = Duration::from_secs(2);
/// The mounts go on serving so long while they wait for a driver. The rest of the pod's grace period is for uploads.
const DRIVER_DEADLINE: Duration = Duration::from_secs(120);
const RETRY_PAUSE: Duration = Duration::from_millis(100);

/// None: the mount has ended, or cannot be taken over, as before Linux 6.9.
pub(crate) fn spare_of(entry: &Entry) -> Option<Spare> {
    Remote::connect(&entry.mount_point()).ok()?.spare().ok()
}

fn end_keeper(entry: &Entry, spare: &Spare) -> Result<(), ClientError> {
    Remote::connect(&entry.mount_point())?.leave(spare)
}

/// Leaves a mount to the next pod. False: it still runs here. `stopped`: when this pod was told to end.
pub fn leave(entry: &Entry, spare: &Spare, holder: &Holder, stopped: Instant) -> bool {
    std::thread::sleep(DRIVER_FIRST.saturating_sub(stopped.elapsed()));
    let mut said = String::new();
    loop {
        let why = match holder.promise(&entry.key, spare) {
            Ok(()) => end_keeper(entry, spare).err().map(|error| error.to_string()).unwrap_or_default(),
            Err(error) => format!("the node driver does not hold it: {error}"),
        };
        if !spare.is_kept() {
            tracing::info!(mount = entry.key, "left to the next pod of the mounts");
            return true;
        } else if stopped.elapsed() > DRIVER_DEADLINE {
            tracing::error!(mount = entry.key, why, "cannot leave the mount to the next pod: unmounting");
            return false;
        } else if why != said {
            tracing::warn!(mount = entry.key, why, "cannot leave the mount to the next pod yet");
            said = why;
        }
        std::thread::sleep(RETRY_PAUSE);
    }
}

/// Runs `mount` with the flags that make it go on with the mount of this spare.
pub fn adopt(
    entry: &Entry,
    spare: &Spare,
    holder: &Holder,
    mount: impl FnOnce(&[&str]) -> Result<(), ClientError>,
) -> Result<(), ClientError> {
    // The entry's own directory is too long for the name of a socket.
    let socket = holder.0.join(format!("{:.16}.sock", entry.key));
    let listener = server::bind(&socket)?;
    let done = std::thread::scope(|scope| {
        scope.spawn(|| listener.accept().and_then(|(stream, _)| spare.send(stream)));
        let done = mount(&["--adopt", &socket.to_string_lossy()]);
        // Ends the thread if the mount has not connected.
        let _ = UnixStream::connect(&socket);
        done
    });
    let _ = std::fs::remove_file(&socket);
    done
}
