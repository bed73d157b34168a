//! Lock: files that are written under flock(2). A counter in the file is the fencing token: whoever gets the lock reads
//! it, and writes and syncs the next number. A holder whose mount sleeps past the end of its lease must not change the
//! file any more. In `lock-file`, the locked file stays empty, and the counter is in another one beside it.
//!
//! Some holders start a job that writes their token again, and kill it. If its work came late, the counter would go
//! back.

use super::{Scene, Workload, about, attempt};
use crate::run::recorder::{ClientLog, Done};
use crate::run::world::{World, ending_of_call};
use holdfast_tests::locker::flock;
use rand::RngExt;
use rand::rngs::StdRng;
use serde_json::{Value, json};
use std::fs::{File, OpenOptions};
use std::io;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::Duration;

const LOCKS: u64 = 2;
const THREADS_A_MOUNT: u64 = 2;
/// While holding the lock once.
const WRITES_MAX: u32 = 4;
/// Pause between two writes, so that mounts are often stopped there.
const HOLDS: Duration = Duration::from_millis(300);
const PAUSE: Duration = Duration::from_millis(50);
/// The file begins with the counter, in decimal. What is written under the lock follows.
const TOKEN_LEN: usize = 16;
/// One in so many holders ends with a killed job.
const KILLS_ONE_IN: u32 = 4;
/// A job that writes a token into a file, and keeps the file open. The padding is too large for inline data, so the
/// job's exit waits for the store.
const OVERWRITING_JOB: &str = r#"exec 1<>"$1" && printf '%16s%70000s' "$2" '' && exec sleep 10"#;

pub struct Lock {
    pub has_lock_file: bool,
}

impl Workload for Lock {
    fn name(&self) -> &'static str {
        if self.has_lock_file { "lock-file" } else { "lock" }
    }

    fn thread_count(&self, world: &World) -> u64 {
        world.mounts.len() as u64 * THREADS_A_MOUNT
    }

    fn work(&self, scene: &Scene, thread: u64) {
        let mount = &scene.world.mounts[(thread / THREADS_A_MOUNT) as usize];
        let dir = scene.home(mount, self.name());
        let (mut dice, mut log) = (scene.dice(thread), scene.recorder.client_log());
        while scene.goes_on() {
            scene.pause(about(PAUSE, &mut dice));
            let _in_use = mount.in_use();
            let lock = format!("l{}", dice.random_range(0..LOCKS));
            if let Some(file) = attempt(&mut log, "open", json!({ "lock": lock }), || open(&dir.join(&lock))) {
                let beside = self.has_lock_file.then(|| dir.join(format!("{lock}.data")));
                hold(scene, &mut log, &dir.join(&lock), &file, beside.as_deref(), &mut dice);
            }
        }
    }
}

fn open(path: &Path) -> io::Result<File> {
    OpenOptions::new().read(true).write(true).create(true).truncate(false).open(path)
}

/// Holds the lock once: from acquire to release, to the death of a job, or to the first call that fails. Closing the
/// file releases the lock as well.
fn hold(scene: &Scene, log: &mut ClientLog, path: &Path, file: &File, beside: Option<&Path>, dice: &mut StdRng) {
    let lock = path.file_name().unwrap_or_default().to_string_lossy();
    let write = |token, number| match beside {
        Some(path) if number % 2 == 1 => replace(path, token),
        Some(path) => write(&open(path)?, token, number),
        None => write(file, token, number),
    };
    let mut act = |f: &str, input: Value, result: &mut dyn FnMut() -> io::Result<Value>| {
        let mut worked = false;
        log.record(f, input, || match result() {
            Ok(value) => {
                worked = true;
                Done::Ok(value)
            }
            Err(error) => unknown(&error),
        });
        worked
    };
    let mut token = 0;
    let acquired = act("acquire", json!({"lock": lock}), &mut || {
        flock(file, libc::LOCK_EX).map_err(io::Error::from_raw_os_error)?;
        token = beside.map_or_else(|| next_token(file), |path| next_token(&open(path)?))?;
        Ok(json!({"token": token}))
    });
    if !acquired {
        return;
    }
    let about_it = json!({"lock": lock, "token": token});
    for number in 0..dice.random_range(1..=WRITES_MAX) {
        scene.pause(about(HOLDS, dice));
        if !act("write", about_it.clone(), &mut || write(token, number).map(|()| json!({}))) {
            return;
        }
    }
    if dice.random_ratio(1, KILLS_ONE_IN) {
        let replaces = beside.is_some() && dice.random();
        let mut job = None;
        act("start", about_it.clone(), &mut || {
            job = Some(start_job(file, beside.unwrap_or(path), token, replaces)?);
            Ok(json!({}))
        });
        let Some(mut job) = job else { return };
        scene.pause(about(HOLDS, dice));
        act("kill", about_it, &mut || {
            job.kill()?;
            job.wait().map(|_| json!({}))
        });
        return;
    }
    // The last write shows that the lock was held until now.
    act("release", about_it, &mut || {
        write(token, WRITES_MAX)?;
        flock(file, libc::LOCK_UN).map_err(io::Error::from_raw_os_error)?;
        Ok(json!({}))
    });
}

/// The operation consists of several calls. If one fails, the others may have happened, so the outcome is unknown.
pub(super) fn unknown(error: &io::Error) -> Done {
    match ending_of_call(error) {
        Done::Refused(errno) | Done::Fail(errno) => Done::Info(errno),
        other => other,
    }
}

fn next_token(file: &File) -> io::Result<u64> {
    let mut text = [0; TOKEN_LEN];
    let len = file.read_at(&mut text, 0)?;
    let text = str::from_utf8(&text[..len]).map_err(io::Error::other)?;
    let last: u64 = if text.is_empty() { 0 } else { text.trim().parse().map_err(io::Error::other)? };
    let token = last + 1;
    file.write_all_at(format!("{token:TOKEN_LEN$}").as_bytes(), 0)?;
    file.sync_all()?;
    Ok(token)
}

fn write(file: &File, token: u64, number: u32) -> io::Result<()> {
    file.write_all_at(format!("{token} {number}").as_bytes(), TOKEN_LEN as u64)?;
    file.sync_all()
}

fn replace(path: &Path, token: u64) -> io::Result<()> {
    let (file, temporary) = write_replacement(path, token)?;
    std::fs::rename(temporary, path)?;
    file.sync_all()
}

fn write_replacement(path: &Path, token: u64) -> io::Result<(File, PathBuf)> {
    let temporary = path.with_extension("new");
    let file = File::create(&temporary)?;
    file.write_all_at(format!("{token:TOKEN_LEN$}").as_bytes(), 0)?;
    file.sync_all()?;
    Ok((file, temporary))
}

/// Starts a process that puts the token into a file. It inherits the lock, as from flock(1).
fn start_job(locked: &File, path: &Path, token: u64, replaces: bool) -> io::Result<Child> {
    let mut job = Command::new(if replaces { "mv" } else { "sh" });
    if replaces {
        job.arg(write_replacement(path, token)?.1).arg(path);
    } else {
        job.args(["-c", OVERWRITING_JOB, "job"]).arg(path).arg(token.to_string());
    }
    job.stdin(locked.try_clone()?).stderr(Stdio::null()).spawn()
}
