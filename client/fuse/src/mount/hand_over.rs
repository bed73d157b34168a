//! The connection to the kernel from one process of a mount to the next.

use super::{MountConfig, Mounted, adapter, fuser_config, serve};
use crate::adapter::Adapter;
use crate::adapter::drive::Runtimes;
use crate::adapter::gate::Gate;
use crate::adapter::repeats::Repeats;
use crate::adapter::solo::READERS_COUNT;
use crate::adapter::sync_flag::SyncFlag;
use fuser::{Handshake, InitFlags, Session, Version};
use holdfast_common::error::ClientError;
use holdfast_notes::{Found, Parcel, kinds};
use holdfast_vfs::{Device, Vfs};
use nix::poll::{PollFd, PollFlags, PollTimeout, poll};
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};
use std::sync::Arc;
use std::time::{Duration, Instant};

pub use crate::adapter::gate::Stopped;

/// Threads stop within milliseconds, unless one waits for a disk or the machine is overloaded.
const STOP_DEADLINE: Duration = Duration::from_secs(5);

/// The threads that serve a mount.
#[derive(Clone, Debug)]
pub struct Threads {
    gate: Arc<Gate>,
    runtimes: Runtimes,
    pub(super) repeats: Arc<Repeats>,
    pub(super) sync_flag: Arc<SyncFlag>,
}

impl Threads {
    pub(super) fn of(adapter: &Adapter) -> Threads {
        Threads {
            gate: adapter.gate.clone(),
            runtimes: adapter.runtimes.clone(),
            repeats: adapter.repeats.clone(),
            sync_flag: adapter.sync_flag.clone(),
        }
    }

    /// Call it on a thread of no runtime.
    ///
    /// # Errors
    /// A thread has not stopped in time. All go on.
    pub fn stop(&self) -> Result<Stopped, ClientError> {
        let busy = || ClientError::Failed(format!("its threads have not stopped within {} s", STOP_DEADLINE.as_secs()));
        self.gate.close(READERS_COUNT, &self.runtimes, Instant::now() + STOP_DEADLINE).ok_or_else(busy)
    }

    /// Leaves the requests that the kernel cannot send again to the next process.
    pub fn pack(&self, _: &Stopped, parcel: &mut Parcel<'_>) {
        self.repeats.pack(parcel);
    }
}

impl Mounted {
    /// None: the mount table does not have it.
    pub fn device(&self) -> Option<Device> {
        Some(device_of(&self.connection)).filter(|device| *device != Device::default())
    }

    /// Whether another process can go on after this one has died.
    pub fn survives_death(&self) -> bool {
        resends(&self.connection)
    }
}

pub(super) fn connection(handshake: Handshake, device: Device) -> kinds::Connection {
    let Handshake { version: Version(major, minor), kernel_capabilities, negotiated } = handshake;
    let (offered, agreed) = (kernel_capabilities.bits(), negotiated.bits());
    kinds::Connection { major, minor, offered, agreed, device_major: device.major, device_minor: device.minor }
}

/// The device of the mount that a connection serves.
pub fn device_of(connection: &kinds::Connection) -> Device {
    Device { major: connection.device_major, minor: connection.device_minor }
}

pub(super) fn resends(connection: &kinds::Connection) -> bool {
    InitFlags::from_bits_retain(connection.offered).contains(InitFlags::FUSE_HAS_RESEND)
}

/// Whether the kernel has ended the connection of this descriptor of /dev/fuse.
pub fn has_ended(fuse: BorrowedFd<'_>) -> bool {
    poll(&mut [PollFd::new(fuse, PollFlags::empty())], PollTimeout::ZERO).is_ok_and(|count| count > 0)
}

/// # Errors
/// Requests of the last process would never be answered.
pub fn check(found: &Found, parcel: Option<&Found>) -> Result<kinds::Connection, ClientError> {
    let refuse = |why: &str| Err(ClientError::Failed(why.to_owned()));
    match found.get::<kinds::Connection>(kinds::ONLY) {
        Some(connection) if resends(&connection) || parcel.is_some() => Ok(connection),
        Some(_) => refuse("this kernel cannot send the requests of a dead process again: that needs Linux 6.9"),
        None => refuse("the notes of this mount have no connection to the kernel"),
    }
}

/// Begins to serve a mount whose last process has ended. `first` runs before the first request.
///
/// # Errors
/// As `check`, or no thread can be started.
pub fn resume(
    vfs: &Arc<Vfs>,
    runtimes: Runtimes,
    config: &MountConfig,
    fuse: OwnedFd,
    found: &Found,
    parcel: Option<&Found>,
    first: impl FnOnce(),
) -> Result<Mounted, ClientError> {
    let connection = check(found, parcel)?;
    let handshake = Handshake {
        version: Version(connection.major, connection.minor),
        kernel_capabilities: InitFlags::from_bits_retain(connection.offered),
        negotiated: InitFlags::from_bits_retain(connection.agreed),
    };
    let (adapter, ended) = adapter(vfs, runtimes, config);
    let mut adapter = adapter.after(found, parcel);
    adapter.has_setxattr_ext = handshake.negotiated.contains(InitFlags::FUSE_SETXATTR_EXT);
    let threads = Threads::of(&adapter);
    let first = |session: &Session<Adapter>| {
        first();
        let resent = if resends(&connection) { session.notifier().resend() } else { Ok(()) };
        // After an unmount, there is still data to save.
        if has_ended(session.as_fd()) { Ok(()) } else { resent }
    };
    let session = Session::resume(adapter, fuse, fuser_config(config), handshake);
    serve(vfs, config, session, threads, connection, ended, first).map_err(|error| config.failure(&error))
}
