//! The keeper as its server sees it. While the mount is served, a thread answers the keeper: it stops all others, and
//! leaves a parcel for the next process.

use holdfast_common::error::{ClientError, Context};
use holdfast_daemon::logging::log_queue;
use holdfast_fuse::keeper::channel::{Channel, Kind, Word};
use holdfast_fuse::keeper::held::{self, Held, Role};
use holdfast_fuse::mount::Mounted;
use holdfast_fuse::mount::hand_over::{Stopped, Threads};
use holdfast_notes::Notes;
use holdfast_proto::crash_points::{Point, crash_point};
use holdfast_volume::Volume;
use holdfast_volume::layers::Layers;
use nix::fcntl::{FcntlArg, FdFlag, fcntl};
use nix::sys::prctl;
use nix::sys::signal::Signal;
use nix::sys::socket::{getsockopt, sockopt::PeerCredentials};
use parking_lot::Mutex;
use std::ffi::{CString, OsString};
use std::io;
use std::os::fd::{BorrowedFd, FromRawFd, RawFd};
use std::os::unix::ffi::OsStrExt;
use std::os::unix::net::UnixStream;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;
use tokio::runtime::Handle;

/// This process is killed after a hand-over. Programs wait while it flushes its logs before that.
const FLUSH_LIMIT: Duration = Duration::from_millis(100);
const KEEPER_GONE: &str = "the keeper of the mount is gone";

pub struct KeeperLink {
    channel: Channel,
    /// None: the mount has not begun, or ends. Locked while the threads are stopped, so it cannot end meanwhile.
    held: Mutex<Option<Held>>,
}

/// Adds what the next process needs of this one.
pub(crate) fn to_hold(
    mut all: Held,
    layers: &Layers,
    inputs: &Notes,
    mounted: &Mounted,
    verdict: Option<BorrowedFd<'_>>,
) -> Result<Held, ClientError> {
    let mut add = || {
        all.add(held::FUSE, &mounted.fuse)?;
        layers.vfs.notes().file().iter().try_for_each(|notes| all.add(held::NOTES, notes))?;
        inputs.file().iter().try_for_each(|inputs| all.add(held::INPUTS, inputs))?;
        verdict.iter().try_for_each(|socket| all.add(held::VERDICT, socket))?;
        let mut stage = layers.stores.blocks.disk_stage.iter().flat_map(|stage| stage.locked());
        stage.try_for_each(|(path, dir)| {
            all.add([held::STAGE.as_ref(), path.as_os_str()].into_iter().collect::<OsString>(), dir)
        })
    };
    add().context("cannot copy descriptors for the keeper")?;
    Ok(all)
}

impl KeeperLink {
    /// From now on this process is killed when the keeper ends: that is the process which others know and watch.
    pub fn connect(fd: RawFd) -> Result<Arc<KeeperLink>, ClientError> {
        let no_keeper = || ClientError::Usage("--keeper is only for the keeper of a mount".into());
        // SAFETY: the calls fail if the descriptor is not open.
        let socket = (fd > 2).then(|| unsafe { BorrowedFd::borrow_raw(fd) }).ok_or_else(no_keeper)?;
        fcntl(socket, FcntlArg::F_SETFD(FdFlag::FD_CLOEXEC)).map_err(|_| no_keeper())?;
        prctl::set_pdeathsig(Signal::SIGKILL).map_err(io::Error::from).context(KEEPER_GONE)?;
        let peer = getsockopt(&socket, PeerCredentials).map_err(|_| no_keeper())?;
        if peer.pid() as u32 != std::os::unix::process::parent_id() {
            return Err(no_keeper());
        }
        // After a death, the keeper starts the program by a descriptor, whose number would be its name.
        let program = std::env::args_os().next().unwrap_or_default();
        let name = Path::new(&program).file_name().and_then(|name| CString::new(name.as_bytes()).ok());
        let _ = name.map(|name| prctl::set_name(&name));
        // SAFETY: the keeper has opened it for this process, and nothing else here knows it.
        Ok(Arc::new(KeeperLink { channel: Channel(unsafe { UnixStream::from_raw_fd(fd) }), held: Mutex::default() }))
    }

    /// If the keeper is gone, this process is about to be killed.
    pub fn say(&self, word: Word) {
        let _ = self.channel.say(word);
    }

    pub(crate) fn hear(&self) -> Result<(Word, Held), ClientError> {
        Ok(self.channel.hear().context(KEEPER_GONE)?)
    }

    /// Says that one step is done, and waits for the next one.
    pub fn step(&self, done: Kind, next: Kind) -> Result<(), ClientError> {
        self.say(Word::new(done));
        while self.hear()?.0.kind() != next {}
        Ok(())
    }

    pub fn serving(
        self: &Arc<Self>,
        held: Held,
        volume: &Volume,
        mounted: &Mounted,
        takes_over: bool,
    ) -> Result<(), ClientError> {
        if takes_over && !mounted.survives_death() {
            tracing::info!("if this process dies, the mount ends: taking over needs Linux 6.9");
        }
        let mut word = Word::new(Kind::Serving);
        word.takes_over = takes_over && mounted.survives_death() && volume.layers().vfs.notes().are_on();
        word.device = mounted.device().map(|device| vec![device.major, device.minor]).unwrap_or_default();
        held.lock(Role::Server);
        self.channel.give(word, self.held.lock().insert(held)).context(KEEPER_GONE)?;
        let (keeper, volume, threads) = (self.clone(), volume.clone(), mounted.threads.clone());
        let runtime = Handle::current();
        let answer = move || keeper.answer(volume.layers(), &threads, &runtime);
        let started = std::thread::Builder::new().name("keeper".into()).spawn(answer);
        started.context("cannot start a thread")?;
        Ok(())
    }

    /// No other process takes over from here on.
    pub(crate) fn ending(&self) {
        let mut held = self.held.lock();
        *held = None;
        self.say(Word::new(Kind::Ending));
    }

    fn answer(&self, layers: &Layers, threads: &Threads, runtime: &Handle) {
        while let Ok((word, _)) = self.hear() {
            let held = self.held.lock();
            match (word.kind(), &*held) {
                (Kind::Lend, Some(held)) => drop(self.channel.give(Word::new(Kind::Lent), held)),
                (Kind::Stop, Some(_)) => {
                    let stopped = stop(layers, threads, runtime);
                    match &stopped {
                        // If the next process serves, this one is killed here.
                        Ok(_) => drop(self.step(Kind::Stopped, Kind::Continue)),
                        Err(error) => self.say(Word::of(&Err(error.clone()))),
                    }
                    layers.vfs.notes().take_parcel_away();
                    drop(stopped);
                    layers.meta.pause_writeback(false);
                    tracing::warn!("a remount has failed: this process goes on");
                }
                _ => {}
            }
        }
    }
}

fn stop(layers: &Layers, threads: &Threads, runtime: &Handle) -> Result<Stopped, ClientError> {
    tracing::info!("handing the mount over");
    crash_point(Point::HandOverBegin);
    let doing = "cannot pass unsaved data on";
    let mut parcel = layers.vfs.notes().begin_parcel().context(doing)?;
    layers.pack_early(&mut parcel);
    runtime.block_on(layers.send_steps());
    let stopped = threads.stop()?;
    crash_point(Point::HandOverStopped);
    layers.pack(&mut parcel);
    threads.pack(&stopped, &mut parcel);
    parcel.leave().context(doing)?;
    crash_point(Point::HandOverPacked);
    log_queue::flush_within(FLUSH_LIMIT);
    Ok(stopped)
}
