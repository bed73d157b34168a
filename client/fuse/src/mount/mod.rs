//! The life of a mount. This file mounts a Vfs on a directory, and unmounts it.

mod apparmor;
pub mod ask;
pub mod automount;
pub mod checks;
pub mod end;
pub mod fstab;
pub mod guard;
pub mod hand_over;
mod kernel_support;
pub mod options;
pub mod process;
pub mod scope;
mod turn;
pub mod verdict;

use self::hand_over::Threads;
use self::options::MountOptions;
use crate::adapter::agent::{MountAgent, RootFinder};
use crate::adapter::capabilities::REQUEST_BYTES_MAX;
use crate::adapter::drive::Runtimes;
use crate::adapter::notify::KernelNotifier;
use crate::adapter::reply::InoMap;
use crate::adapter::solo::READERS_COUNT;
use crate::adapter::view::{CacheTtl, View};
use crate::adapter::{Adapter, idmap};
use crate::table::{self, SUBTYPE};
use fuser::{BackgroundSession, Config, InitFlags, MountOption, Session, SessionACL};
use holdfast_common::error::ClientError;
use holdfast_daemon::text::printable::AsPrintable;
use holdfast_notes::kinds;
use holdfast_vfs::{Device, Vfs, linux};
use nix::mount::{MntFlags, umount2};
use std::fs::File;
use std::io;
use std::mem::ManuallyDrop;
use std::os::fd::{AsFd, OwnedFd};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use tokio::sync::oneshot;

/// mount(8) calls the program by this name.
pub const HELPER: &str = "mount.holdfast";

/// How to mount.
#[derive(Clone, Debug)]
pub struct MountConfig {
    pub dir: PathBuf,
    /// Source in the mount table: META, as in fstab, so that `mount -a` sees that it is mounted.
    pub source: String,
    pub options: MountOptions,
    pub ttl: CacheTtl,
}

/// A mounted filesystem.
#[derive(Debug)]
pub struct Mounted {
    dir: PathBuf,
    /// Never dropped: fuser would unmount the directory, and by then a later mount may be there.
    _session: ManuallyDrop<BackgroundSession>,
    ended: oneshot::Receiver<()>,
    /// The mount lives as long as some process has this open.
    pub fuse: OwnedFd,
    connection: kinds::Connection,
    pub threads: Threads,
}

/// Mounts `vfs`, and begins to serve requests. Without `may_resend` it acts as on a kernel that cannot send requests
/// again. `idmap`: whether others may make idmapped mounts of it. None: with `allow_other`, if that loses nothing.
///
/// # Errors
/// Failed, with the message of the kernel or of fusermount3.
pub fn mount(
    vfs: &Arc<Vfs>,
    runtimes: Runtimes,
    config: &MountConfig,
    may_resend: bool,
    idmap: Option<bool>,
) -> Result<Mounted, ClientError> {
    let (mut adapter, ended) = adapter(vfs, runtimes, config);
    let by_default = || config.options.allow_other && idmap::sees_all_callers();
    adapter.may_be_idmapped = config.options.ids.squash.is_none() && idmap.unwrap_or_else(by_default);
    let (threads, failed) = (Threads::of(&adapter), |error| config.failure(&error));
    let mut fuser = fuser_config(config);
    if config.options.flags.contains(&options::owner_only()) {
        fuser.acl = SessionACL::Owner;
    }
    let session = Session::new(adapter, &config.dir, &fuser).map_err(failed)?;
    let mut handshake = session.handshake_result();
    if let Some(fault) = kernel_support::faults(linux::version(), handshake.kernel_capabilities).first()
        && !config.options.accepts_unsafe_kernel
    {
        return Err(ClientError::Failed(format!("{fault}; if no other client uses these files, add --unsafe-kernel")));
    }
    if !may_resend {
        handshake.kernel_capabilities.remove(InitFlags::FUSE_HAS_RESEND);
    }
    let device = table::find(&table::read()?, &config.dir).map(|entry| entry.device);
    let connection = hand_over::connection(handshake, device.unwrap_or_default());
    vfs.notes().put(kinds::ONLY, &connection);
    serve(vfs, config, session, threads, connection, ended, |_| Ok(())).map_err(failed)
}

fn adapter(vfs: &Arc<Vfs>, runtimes: Runtimes, config: &MountConfig) -> (Adapter, oneshot::Receiver<()>) {
    let (map, (end, ended)) = (InoMap { root: vfs.root() }, oneshot::channel());
    // A process has one mount, so this lives as long as the process anyway.
    let ids = Box::leak(Box::new(config.options.ids.clone()));
    (Adapter::new(vfs.clone(), runtimes, View { map, ttl: config.ttl, ids }, end), ended)
}

/// Starts the threads. `first` runs when the kernel's cache is set, before the first request.
fn serve(
    vfs: &Vfs,
    config: &MountConfig,
    session: Session<Adapter>,
    threads: Threads,
    connection: kinds::Connection,
    ended: oneshot::Receiver<()>,
    first: impl FnOnce(&Session<Adapter>) -> io::Result<()>,
) -> io::Result<Mounted> {
    if !hand_over::resends(&connection) {
        threads.repeats.keep_copies();
    }
    let fuse = session.as_fd().try_clone_to_owned()?;
    let map = InoMap { root: vfs.root() };
    let device = hand_over::device_of(&connection);
    let shared_fuse = Arc::new(fuse.try_clone()?);
    let root = RootFinder::new(shared_fuse.clone(), device, &config.dir, table::dirs_of);
    let agent = MountAgent::new(root, map, vfs.outages())?;
    let agreed = InitFlags::from_bits_retain(connection.agreed);
    let notifier = KernelNotifier::start(session.notifier(), map, shared_fuse, agreed, agent)?;
    vfs.set_kernel_cache(Box::new(notifier));
    vfs.set_device(device);
    let is_sync = config.options.flags.contains(&MountOption::Sync);
    threads.sync_flag.watch(is_sync, File::open(table::PATH).ok(), Box::new(move || table::is_sync(device)));
    let faults = kernel_support::faults(linux::version(), InitFlags::from_bits_retain(connection.offered));
    for warning in faults.into_iter().chain(kernel_support::untested(linux::version())) {
        tracing::warn!("{warning}");
    }
    first(&session)?;
    Ok(Mounted {
        dir: config.dir.clone(),
        _session: ManuallyDrop::new(session.spawn()?),
        ended,
        fuse,
        connection,
        threads,
    })
}

impl MountConfig {
    fn failure(&self, error: &io::Error) -> ClientError {
        let said = error.to_string().trim_end().replace('\n', " ");
        let advice = apparmor::advice(error).map(|advice| format!(". {advice}")).unwrap_or_default();
        ClientError::Failed(format!("cannot mount on {}: {said}{advice}", self.dir.printable()))
    }
}

fn fuser_config(config: &MountConfig) -> Config {
    let root = nix::unistd::geteuid().is_root();
    let mut options = vec![
        MountOption::FSName(config.source.clone()),
        MountOption::CUSTOM(format!("subtype={SUBTYPE}")),
        MountOption::DefaultPermissions,
    ];
    if config.options.read_only {
        options.push(MountOption::RO);
    }
    // fuser's default is nosuid and nodev. That keeps root of one client from becoming root on the others.
    options.extend(config.options.flags.iter().filter(|flag| **flag != options::owner_only()).flat_map(without_commas));
    let mut fuser = Config::default();
    fuser.mount_options = options;
    fuser.acl = if root || config.options.allow_other { SessionACL::All } else { SessionACL::Owner };
    fuser.n_threads = Some(READERS_COUNT);
    fuser
}

/// fuser refuses the commas in an SELinux label. It joins the parts again.
fn without_commas(flag: &MountOption) -> Vec<MountOption> {
    match flag {
        MountOption::CUSTOM(option) => option.split(',').map(|part| MountOption::CUSTOM(part.to_owned())).collect(),
        other => vec![other.clone()],
    }
}

impl Mounted {
    /// Resolves when the mount has ended, whoever unmounted it.
    pub async fn ended(&mut self) {
        // An error means that the adapter was dropped, and so the mount has ended.
        let _ = (&mut self.ended).await;
    }

    /// As `unmount_own`.
    pub fn unmount(&mut self) {
        unmount_own(&self.dir, self.device());
    }
}

/// Unmounts the mount of this process, which was made on `dir`. A busy mount is detached: it leaves the tree now, and
/// ends with its last user.
pub fn unmount_own(dir: &Path, device: Option<Device>) {
    let table = table::read().unwrap_or_default();
    let Some(dir) = place_in(&table, dir, device) else {
        return tracing::warn!("the mount is detached, or another filesystem is mounted over it: it is not unmounted");
    };
    let Err(error) = unmount(dir) else { return };
    tracing::warn!(%error, "cannot unmount: detaching the mount instead");
    if let Err(error) = detach(dir) {
        tracing::warn!(%error, "cannot detach the mount: `umount -l` it by hand");
    }
}

/// Where a mount is now, since a directory above it may have been renamed. After `umount -l` or an expiry, its first
/// directory may have an automounter's trigger or a later mount.
fn place_in<'a>(table: &'a [table::MountEntry], first: &'a Path, device: Option<Device>) -> Option<&'a Path> {
    let Some(device) = device.filter(|_| !table.is_empty()) else { return Some(first) };
    let is_topmost = |dir: &&Path| table::find(table, dir).is_some_and(|entry| entry.device == device);
    let own = table.iter().filter(|entry| entry.device == device).map(|entry| entry.dir.as_path());
    std::iter::once(first).chain(own).find(is_topmost)
}

/// Unmounts a directory that nobody uses: by umount2(2), or by fusermount3 for other users than root.
///
/// # Errors
/// ResourceBusy, or the message of the kernel or of fusermount3.
pub fn unmount(dir: &Path) -> io::Result<()> {
    match umount2(dir, MntFlags::UMOUNT_NOFOLLOW) {
        Err(nix::errno::Errno::EPERM) => by_helper("-u", dir),
        done => Ok(done?),
    }
}

/// Detaches a mount that may be busy: it leaves the tree now, and ends with its last user.
///
/// # Errors
/// The message of the kernel or of fusermount3.
pub fn detach(dir: &Path) -> io::Result<()> {
    match umount2(dir, MntFlags::MNT_DETACH) {
        Err(nix::errno::Errno::EPERM) => by_helper("-uz", dir),
        done => Ok(done?),
    }
}

/// fusermount3 is set-user-ID root.
fn by_helper(flags: &str, dir: &Path) -> io::Result<()> {
    let done =
        std::process::Command::new("fusermount3").arg(flags).arg(dir).output().map_err(|error| {
            io::Error::other(format!("fusermount3: {error}; install it with `apt-get install fuse3`"))
        })?;
    if done.status.success() {
        return Ok(());
    }
    Err(io::Error::other(String::from_utf8_lossy(&done.stderr).trim().to_owned()))
}

/// Lets the kernel read ahead as much as one request carries. Takes the mount's device, from the mount table. Needs
/// root and a writable /sys; reads are slower without.
pub fn raise_readahead(Device { major, minor }: Device) {
    let file = format!("/sys/class/bdi/{major}:{minor}/read_ahead_kb");
    if let Err(error) = std::fs::write(&file, (REQUEST_BYTES_MAX >> 10).to_string()) {
        tracing::debug!(file, %error, "cannot raise the kernel's read-ahead");
    }
}
