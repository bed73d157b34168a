//! The keeper: mounts what `mounts` says, mounts again what has died, and unmounts what nobody wants any more. Each
//! mount is a process in the background, so a new keeper finds the mounts of the old one at work. In a pod they
//! end with the keeper, and the next one takes them over (`hand_over`).
//!
//! Invariant: an entry stays, and is mounted, for as long as this machine has data of it that nobody else has.

mod hand_over;
mod readiness;

pub use readiness::Readiness;

use crate::certificate::TlsFiles;
use crate::mounts::{Entry, Mounts, TLS_FILES, Wanted};
use crate::node::targets::Targets;
use crate::spares::Holder;
use crate::stage;
use holdfast_common::error::{ClientError, Context, Failed};
use holdfast_common::metrics;
use holdfast_fuse::control;
use holdfast_fuse::mount::verdict::Inquiry;
use holdfast_fuse::mount::{ask, end, process};
use holdfast_fuse::table;
use nix::sys::signal::{Signal, kill};
use nix::sys::wait::{WaitPidFlag, WaitStatus, waitpid};
use nix::unistd::{Pid, getpgid, getpgrp};
use std::cell::Cell;
use std::collections::HashMap;
use std::fs;
use std::path::Path;
use std::pin::pin;
use std::process::Stdio;
use std::time::{Duration, Instant};
use tokio::task::JoinSet;

const LOOKS_EVERY: Duration = Duration::from_millis(100);
/// A live mount is asked this often whether it is alive.
const ASKS_EVERY: Duration = Duration::from_secs(1);
/// A mount process that does not answer within this time hangs, or waits for a processor. It is left alone.
const ASK_DEADLINE: Duration = Duration::from_secs(5);
/// A process that no longer serves its mount has ended within this time.
const END_DEADLINE: Duration = Duration::from_secs(5);
/// Pause after a mount that failed. It doubles each time.
const PAUSE_MIN: Duration = Duration::from_millis(500);
const PAUSE_MAX: Duration = Duration::from_secs(30);
/// A mount is made anew when so many of its keepers in a row have ended within `LIFE_MIN`. Programs would only wait.
const SHORT_LIVES_MAX: u32 = 3;
const LIFE_MIN: Duration = Duration::from_secs(30);
/// When this process ends, the mounts that it leaves to the next one go on so long while others upload.
const UNMOUNTS_FIRST: Duration = Duration::from_secs(120);

/// What is known of an entry.
#[derive(Debug, Default)]
struct Known {
    /// Of the process that was started for the mount.
    pid: Option<i32>,
    /// When it was last known to be mounted.
    asked: Option<Instant>,
    pause: Duration,
    tries_at: Option<Instant>,
    /// The log says that it stays for its data.
    is_kept_for_data: bool,
    /// When it was last taken over.
    adopted: Option<Instant>,
    short_lives: u32,
}

/// Keeps the mounts until `stop` gives the name of a signal. Then leaves those that pods use to the next
/// keeper, unmounts the others, and waits for their uploads.
///
/// # Errors
/// The directory cannot be used.
pub async fn run(
    kubelet_dir: &Path,
    tls: TlsFiles,
    readiness: Option<Readiness>,
    stop: impl Future<Output = &str>,
) -> Result<(), ClientError> {
    let own_dir = crate::own_dir(kubelet_dir);
    let has_turn = Cell::new(false);
    let announce = async {
        if let Some(readiness) = readiness {
            readiness.announce(&own_dir, &tls, &has_turn).await;
        }
        std::future::pending().await
    };
    tokio::select! {
        ended = keep_all(&own_dir, tls.clone(), &has_turn, stop) => ended,
        never = announce => never,
    }
}

async fn keep_all(
    own_dir: &Path,
    tls: TlsFiles,
    has_turn: &Cell<bool>,
    stop: impl Future<Output = &str>,
) -> Result<(), ClientError> {
    let (mounts, holder) = (Mounts(own_dir.join("mounts")), Holder(own_dir.to_owned()));
    fs::create_dir_all(&mounts.0).context(mounts.0.display())?;
    adopt_mounts();
    let mut stop = pin!(stop);
    let _turn = tokio::select! {
        turn = take_turn(own_dir) => turn.context(mounts.0.display())?,
        _ = &mut stop => return Ok(()),
    };
    has_turn.set(true);
    // None while a thread looks after the entry: one that hangs delays no other.
    let mut known: HashMap<String, Option<Known>> = HashMap::new();
    let mut threads = JoinSet::new();
    loop {
        while let Some(Ok((key, state))) = threads.try_join_next() {
            known.insert(key, Some(state));
        }
        reap_orphans();
        let entries = mounts.entries().context(mounts.0.display())?;
        known.retain(|key, state| state.is_none() || entries.iter().any(|entry| entry.key == *key));
        for entry in entries {
            let Some(mut state) = known.entry(entry.key.clone()).or_insert_with(|| Some(Known::default())).take()
            else {
                continue;
            };
            let tls = tls.clone();
            let holder = holder.clone();
            threads.spawn_blocking(move || {
                if let Err(error) = look_after(&entry, &mut state, &tls, &holder) {
                    tracing::error!(mount = entry.key, %error, "cannot mount or unmount");
                }
                (entry.key, state)
            });
        }
        tokio::select! {
            name = &mut stop => {
                tracing::info!(signal = name, "ending");
                break;
            }
            () = tokio::time::sleep(LOOKS_EVERY) => {}
        }
    }
    let stopped = Instant::now();
    while threads.join_next().await.is_some() {}
    let targets = Targets(own_dir.join("targets")).all().unwrap_or_default();
    let is_used = |entry: &Entry| targets.iter().any(|target| target.mount == entry.key);
    let entries = mounts.entries().context(mounts.0.display())?;
    tokio::task::block_in_place(|| end_all(&entries, is_used, &holder, stopped));
    Ok(())
}

/// At an update, the new pod starts before the old one ends, and waits here.
async fn take_turn(own_dir: &Path) -> std::io::Result<fs::File> {
    let (file, mut has_said) = (fs::File::create(own_dir.join("mounts.lock"))?, false);
    loop {
        match file.try_lock() {
            Ok(()) => return Ok(file),
            Err(fs::TryLockError::Error(error)) => return Err(error),
            Err(fs::TryLockError::WouldBlock) if std::mem::replace(&mut has_said, true) => {}
            Err(fs::TryLockError::WouldBlock) => tracing::info!("waiting for the last pod of the mounts to end"),
        }
        tokio::time::sleep(LOOKS_EVERY).await;
    }
}

/// Programs wait from the moment at which their mount is left until this process has ended. So unmounts come first.
fn end_all(entries: &[Entry], is_used: impl Fn(&Entry) -> bool, holder: &Holder, stopped: Instant) {
    std::thread::scope(|scope| {
        let (mut leaving, mut unmounts) = (Vec::new(), Vec::new());
        // One that waits for a keeper goes on waiting.
        for entry in entries.iter().filter(|entry| holder.orphan(&entry.key).is_none()) {
            match is_used(entry).then(|| hand_over::spare_of(entry)).flatten() {
                Some(spare) => leaving.push((entry, spare)),
                None => unmounts.push(scope.spawn(move || end(entry, holder))),
            }
        }
        while unmounts.iter().any(|unmount| !unmount.is_finished()) && stopped.elapsed() < UNMOUNTS_FIRST {
            std::thread::sleep(LOOKS_EVERY);
        }
        for (entry, spare) in leaving {
            scope.spawn(move || {
                if !hand_over::leave(entry, &spare, holder, stopped) {
                    drop(spare);
                    end(entry, holder);
                }
            });
        }
    });
}

/// Unmounts, and waits for the mount's process: the end of the keeper is that of its container, and kills all in it.
fn end(entry: &Entry, holder: &Holder) {
    holder.release(&entry.key);
    let mut known = Known::default();
    let lives = entry.device().is_ok_and(|device| device.is_some()) && !has_ended(entry, &mut known);
    let ended = match known.pid.filter(|_| lives) {
        Some(pid) => shut_down(entry, pid),
        None => unmount(entry, &mut known, true),
    };
    if let Err(error) = ended {
        tracing::error!(mount = entry.key, %error, "the unmount has failed, or has left data");
    }
    if let Some(pid) = known.pid.filter(|_| lives && entry.device().is_ok_and(|device| device.is_none())) {
        // Fails for the mount of an earlier keeper, which does not end with this one.
        let _ = waitpid(Pid::from_raw(pid), None);
    }
}

/// Takes the mount from its pods, and lets it save as at a shutdown. `umount --force` would give up in a short outage.
fn shut_down(entry: &Entry, pid: i32) -> Result<(), ClientError> {
    let Some(device) = entry.device()? else { return Ok(()) };
    let inquiry = Inquiry::connect(device, 0);
    let dir = table::resolve(&entry.mount_point())?;
    end::force(&dir, device).map_err(ClientError::Failed)?;
    // It may have ended already.
    let _ = kill(Pid::from_raw(pid), Signal::SIGTERM);
    inquiry.map_or(Ok(()), Inquiry::verdict).map_err(ClientError::Failed)
}

/// Makes the processes of mounts children of this one when they go to the background, so that it can wait for their
/// end. In a pid namespace of its own it would be their parent anyway.
fn adopt_mounts() {
    // SAFETY: it only sets a flag of this process.
    if unsafe { libc::prctl(libc::PR_SET_CHILD_SUBREAPER, 1) } != 0 {
        tracing::warn!(error = %std::io::Error::last_os_error(), "cannot become the parent of mounts");
    }
}

/// Does what an entry needs now. After a failure it gets a pause.
fn look_after(entry: &Entry, known: &mut Known, tls: &TlsFiles, holder: &Holder) -> Result<(), ClientError> {
    if known.tries_at.is_some_and(|at| at > Instant::now()) {
        return Ok(());
    }
    let done = match entry.wanted() {
        Ok(wanted) => keep(entry, &wanted, known, tls, holder),
        Err(_) => leave(entry, known, tls, holder),
    };
    known.pause = if done.is_ok() { Duration::ZERO } else { (known.pause * 2).clamp(PAUSE_MIN, PAUSE_MAX) };
    known.tries_at = done.is_err().then(|| Instant::now() + known.pause);
    done
}

fn keep(entry: &Entry, wanted: &Wanted, known: &mut Known, tls: &TlsFiles, holder: &Holder) -> Result<(), ClientError> {
    if known.asked.is_some_and(|at| at.elapsed() < ASKS_EVERY) {
        return Ok(());
    }
    known.asked = None;
    let mount = |flags: &[&str]| mount(entry, wanted, tls, flags);
    let is_mounted = entry.device()?.is_some();
    let done = match is_mounted.then(|| holder.orphan(&entry.key)).flatten() {
        Some(spare) if may_adopt(known) => {
            known.pid = None;
            hand_over::adopt(entry, &spare, holder, mount).inspect(|()| known.adopted = Some(Instant::now()))
        }
        None if is_mounted && lives(entry, known, holder) => {
            known.asked = Some(Instant::now());
            return Ok(note_staging(entry, wanted)?);
        }
        orphan => {
            drop(orphan);
            if is_mounted {
                tracing::error!(mount = entry.key, "the mount's process has ended: mounting again");
            }
            holder.release(&entry.key);
            reap(known);
            mount(&[])
        }
    };
    let error = done.as_ref().err().map(ToString::to_string);
    entry.set_error(error.as_deref()).context(entry.dir.display())?;
    done?;
    Ok(note_staging(entry, wanted)?)
}

fn may_adopt(known: &mut Known) -> bool {
    let was_short = known.adopted.take().is_some_and(|at| at.elapsed() < LIFE_MIN);
    known.short_lives = if was_short { known.short_lives + 1 } else { 0 };
    known.short_lives < SHORT_LIVES_MAX
}

/// Whether a mount is served. Gives the driver its spare.
fn lives(entry: &Entry, known: &mut Known, holder: &Holder) -> bool {
    let spare = hand_over::spare_of(entry);
    // Without a driver, the next one gets it.
    let _ = spare.as_ref().map(|spare| holder.hold(&entry.key, spare));
    // The mount itself is asked only if need be. A question that is open when the pod is killed keeps it from ending.
    (spare.is_some() && known.pid.is_some()) || !has_ended(entry, known)
}

fn note_staging(entry: &Entry, wanted: &Wanted) -> Result<(), Failed> {
    entry.note_staging(wanted).context(entry.dir.display())
}

/// Removes an entry that no pod wants, when its data is saved. If its mount has ended before that, it is made again.
fn leave(entry: &Entry, known: &mut Known, tls: &TlsFiles, holder: &Holder) -> Result<(), ClientError> {
    if known.asked.is_some_and(|at| at.elapsed() < ASKS_EVERY) {
        return Ok(());
    }
    let staging = entry.staging();
    match &staging {
        Some(wanted) => keep(entry, wanted, known, tls, holder)?,
        None => holder.release(&entry.key),
    }
    let has_mount = staging.is_some() || (entry.device()?.is_some() && !has_ended(entry, known));
    if !has_mount || is_saved(entry) {
        holder.release(&entry.key);
        return remove(entry, known);
    }
    known.asked = Some(Instant::now());
    if !std::mem::replace(&mut known.is_kept_for_data, true) {
        tracing::warn!(mount = entry.key, "no pod uses this mount, but it stays until its data is uploaded");
    }
    Ok(())
}

fn totals(entry: &Entry) -> Option<String> {
    let dir = entry.mount_point();
    ask::within(ASK_DEADLINE, move || control::ask_mount(&dir, control::TOTALS_XATTR))
}

/// Whether a mount says that it has no staged blocks and no unsent operations.
fn is_saved(entry: &Entry) -> bool {
    totals(entry).is_some_and(|totals| {
        let mut values = totals.lines().filter_map(|line| line.split_once(' '));
        values.all(|(name, value)| ![metrics::STAGED_BLOCKS, metrics::UNSENT_COUNT].contains(&name) || value == "0")
    })
}

/// Reaps the processes of mounts that have become children of this one. Its commands are in its own process group, and
/// their threads wait for them.
fn reap_orphans() {
    let tasks = fs::read_dir("/proc/self/task").into_iter().flatten().flatten();
    let children: String = tasks.filter_map(|task| fs::read_to_string(task.path().join("children")).ok()).collect();
    for child in children.split_whitespace().filter_map(|child| child.parse().ok()).map(Pid::from_raw) {
        if getpgid(Some(child)).is_ok_and(|group| group != getpgrp()) {
            let _ = waitpid(child, Some(WaitPidFlag::WNOHANG));
        }
    }
}

/// Waits for a mount's process, which is about to end. This process is its parent, and it would stay a zombie.
fn reap(known: &mut Known) {
    let Some(pid) = known.pid.take() else { return };
    let deadline = Instant::now() + END_DEADLINE;
    while waitpid(Pid::from_raw(pid), Some(WaitPidFlag::WNOHANG)) == Ok(WaitStatus::StillAlive)
        && Instant::now() < deadline
    {
        std::thread::sleep(Duration::from_millis(10));
    }
}

/// Whether nobody serves a mount any more. Otherwise notes the number of its process. One that does not answer in time
/// may be busy.
fn has_ended(entry: &Entry, known: &mut Known) -> bool {
    let dir = entry.mount_point();
    let said = ask::within(ASK_DEADLINE, move || match control::ask_mount(&dir, control::KEEPER_XATTR) {
        Err(error) if error.raw_os_error() == Some(libc::ENOTCONN) => Ok(String::new()),
        said => said,
    });
    let Some(said) = said else { return false };
    let pid = said.parse().ok();
    known.pid = pid.or(known.pid);
    pid.is_none()
}

fn holdfast(words: &[&str], entry: &Entry) -> Result<(), ClientError> {
    let doing = "cannot start holdfast";
    let mut command = process::this_program().context(doing)?;
    command.args(words).arg(entry.mount_point()).env(stage::BY_DRIVER, "1");
    command.stdin(Stdio::null()).stdout(Stdio::null());
    let done = command.output().context(doing)?;
    if done.status.success() {
        return Ok(());
    }
    let said = String::from_utf8_lossy(&done.stderr);
    let line = said.trim().lines().last().unwrap_or("holdfast ended without a message");
    Err(ClientError::Failed(line.trim_start_matches("holdfast: ").to_owned()))
}

/// Mounts, in place of a dead mount if there is one.
fn mount(entry: &Entry, wanted: &Wanted, own: &TlsFiles, more: &[&str]) -> Result<(), ClientError> {
    let options = wanted.options.join(",");
    let mut words = vec!["mount", "--background", "--options", &options];
    // For pods with hostUsers: false. This process sees all pods of its node.
    if !options.split([',', '=']).any(|word| ["idmap", "no-idmap", "no_idmap", "root_squash"].contains(&word)) {
        words.push("--idmap");
    }
    // The mount writes where this process does.
    let log = format!("/proc/{}/fd/2", std::process::id());
    if fs::OpenOptions::new().append(true).open(&log).is_ok() {
        words.extend(["--log", &log]);
    }
    let files = match wanted.certificate.as_str() {
        "" => [&own.ca, &own.cert, &own.key].map(Clone::clone),
        _ => TLS_FILES.map(|name| Some(entry.dir.join(name))),
    };
    let files = files.map(|file| file.map(|file| file.to_string_lossy().into_owned()));
    let flags = ["--tls-ca", "--tls-cert", "--tls-key"].into_iter().zip(&files);
    words.extend(flags.filter_map(|(flag, file)| Some([flag, file.as_deref()?])).flatten());
    words.extend(more);
    words.push(&wanted.meta);
    holdfast(&words, entry)
}

/// Unmounts, and waits until all data is uploaded.
fn unmount(entry: &Entry, known: &mut Known, by_force: bool) -> Result<(), ClientError> {
    if entry.device()?.is_none() {
        return Ok(());
    }
    let by_force = by_force || has_ended(entry, known);
    holdfast(if by_force { &["umount", "--force"] } else { &["umount"] }, entry)
}

fn remove(entry: &Entry, known: &mut Known) -> Result<(), ClientError> {
    unmount(entry, known, false)?;
    reap(known);
    Ok(entry.discard().context(entry.dir.display())?)
}
