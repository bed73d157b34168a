//! File: all ways to change the data of a file, under a lock. Each new holder of the lock reads the whole file first,
//! and so checks the changes of the last one.
//!
//! Files with an even number are locked themselves, and stay open between two holdings. Files with an odd number have a
//! separate lock file. They are opened under the lock, and may be replaced by a rename.

use super::close_to_open::stamp;
use super::lock::unknown;
use super::ways::{self, Way};
use super::{Scene, Workload, about, attempt};
use crate::run::recorder::{ClientLog, Done};
use crate::run::world::World;
use holdfast_tests::locker::flock;
use nix::fcntl::{FallocateFlags, fallocate};
use rand::RngExt;
use rand::rngs::StdRng;
use rand::seq::IndexedRandom;
use serde_json::{Value, json};
use std::fs::{self, File, OpenOptions};
use std::io::{self, Write};
use std::os::fd::AsRawFd;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

const DIR: &str = "file";
/// Files in use at the same time.
const FILES: u64 = 4;
/// Changes of these files, before new ones are used.
const CHANGES: u64 = 320;
const PAUSE: Duration = Duration::from_millis(20);
/// Not a multiple of a page, so that neighbouring blocks share one.
const BLOCK: u64 = 5_000;
const BLOCKS_MAX: u64 = 12;
/// Bytes before the first block of each file.
const HEAD: u64 = 8;

#[derive(Default)]
pub struct Files {
    changes: AtomicU64,
}

/// A change as `model/file` describes it. Each kind uses some of the numbers.
#[derive(Debug)]
struct Change {
    f: &'static str,
    at: u64,
    from: u64,
    count: u64,
    len: u64,
    value: u64,
}

const ANY: [&str; 5] = ["write", "append", "truncate", "allocate", "look"];
const OF_DATA: [&str; 4] = ["map", "copy", "punch", "zero"];
const OF_FILES_WITH_A_LOCK_BESIDE: [&str; 1] = ["replace"];

impl Change {
    /// A random change that is possible for a file with so many blocks.
    fn any(dice: &mut StdRng, blocks: u64, has_lock_beside: bool, value: u64) -> Change {
        let mut known = ANY.to_vec();
        known.extend(OF_DATA.iter().filter(|_| blocks > 0));
        known.extend(OF_FILES_WITH_A_LOCK_BESIDE.iter().filter(|_| has_lock_beside));
        let f = if blocks > BLOCKS_MAX { "truncate" } else { known.choose(dice).copied().unwrap_or("look") };
        let from = dice.random_range(0..blocks.max(1));
        let count = dice.random_range(1..=blocks.saturating_sub(from).clamp(1, 3));
        let at = match f {
            "copy" => from + count + dice.random_range(0..2),
            "write" => dice.random_range(0..BLOCKS_MAX),
            _ => from,
        };
        Change { f, at, from, count, len: dice.random_range(0..BLOCKS_MAX), value }
    }

    fn input(&self, file: &str) -> Value {
        let Change { at, from, count, len, value, .. } = self;
        json!({"file": file, "at": at, "from": from, "count": count, "len": len, "value": value})
    }

    fn make(&self, data: &File, path: &Path) -> io::Result<()> {
        let block = self.value.to_le_bytes().repeat(BLOCK as usize / 8);
        let [at, from, end] = [self.at, self.from, self.len].map(|blocks| HEAD + blocks * BLOCK);
        let bytes = self.count * BLOCK;
        let space = |flags| fallocate(data, flags, at as i64, bytes as i64).map_err(io::Error::from);
        match self.f {
            "write" => data.write_all_at(&block, at),
            "map" => ways::write(data, Way::Mapped, at as usize, &block),
            "append" => {
                let mut end = OpenOptions::new().append(true).open(path)?;
                end.write_all(&block)?;
                end.sync_all()
            }
            "truncate" => data.set_len(end),
            "allocate" => Ok(fallocate(data, FallocateFlags::empty(), 0, end as i64)?),
            "punch" => space(FallocateFlags::FALLOC_FL_PUNCH_HOLE | FallocateFlags::FALLOC_FL_KEEP_SIZE),
            "zero" => space(FallocateFlags::FALLOC_FL_ZERO_RANGE | FallocateFlags::FALLOC_FL_KEEP_SIZE),
            "copy" => {
                let (mut from, mut to) = (from as i64, at as i64);
                let fd = data.as_raw_fd();
                // SAFETY: both offsets live as long as the call.
                let copied = unsafe { libc::copy_file_range(fd, &raw mut from, fd, &raw mut to, bytes as usize, 0) };
                let copied = nix::errno::Errno::result(copied)?;
                if copied as u64 == bytes {
                    Ok(())
                } else {
                    Err(io::Error::other(format!("copied {copied} of {bytes}")))
                }
            }
            "replace" => {
                let new = path.with_extension(format!("new-{}", self.value));
                let mut file = File::create(&new)?;
                file.write_all(&[0; HEAD as usize])?;
                file.write_all(&block.repeat(self.count as usize))?;
                file.sync_all()?;
                fs::rename(new, path)
            }
            _ => Ok(()),
        }
    }
}

/// One thread's open file.
struct Open {
    name: String,
    path: PathBuf,
    /// The file itself, or its lock file.
    lock: File,
    has_lock_beside: bool,
}

fn open(path: &Path) -> io::Result<File> {
    OpenOptions::new().read(true).write(true).create(true).truncate(false).open(path)
}

impl Open {
    fn new(dir: &Path, number: u64) -> io::Result<Open> {
        let (name, has_lock_beside) = (format!("f{number}"), number % 2 == 1);
        let path = dir.join(&name);
        let lock = open(&if has_lock_beside { path.with_extension("lock") } else { path.clone() })?;
        Ok(Open { name, path, lock, has_lock_beside })
    }

    /// Opens the file under the lock, and writes its head if it is new.
    fn data(&self) -> io::Result<File> {
        let data = if self.has_lock_beside { open(&self.path)? } else { self.lock.try_clone()? };
        if data.metadata()?.len() < HEAD {
            data.write_all_at(&[0; HEAD as usize], 0)?;
        }
        Ok(data)
    }

    /// Releases the lock, after a last write. That write fails unless the lock was held until now.
    fn release(&self, number: u64, syncs: bool) -> io::Result<()> {
        self.lock.write_all_at(&number.to_le_bytes(), 0)?;
        if syncs {
            self.lock.sync_all()?;
        }
        flock(&self.lock, libc::LOCK_UN).map_err(io::Error::from_raw_os_error)
    }
}

fn blocks(data: &File) -> io::Result<Vec<Value>> {
    let mut bytes = vec![0; data.metadata()?.len() as usize];
    data.read_exact_at(&mut bytes, 0)?;
    Ok(bytes[HEAD as usize..].chunks(BLOCK as usize).map(|block| stamp(block, BLOCK as usize)).collect())
}

impl Workload for Files {
    fn name(&self) -> &'static str {
        "file"
    }

    fn thread_count(&self, world: &World) -> u64 {
        world.plain_mounts().len() as u64 * 2
    }

    fn work(&self, scene: &Scene, thread: u64) {
        let mounts = scene.world.plain_mounts();
        let mount = &mounts[thread as usize % mounts.len()];
        let dir = scene.home(mount, DIR);
        let (mut dice, mut log) = (scene.dice(thread), scene.recorder.client_log());
        let mut files: Vec<(u64, Open)> = Vec::new();
        while scene.goes_on() {
            scene.pause(about(PAUSE, &mut dice));
            let _in_use = mount.in_use();
            let value = self.changes.fetch_add(1, Ordering::Relaxed);
            let first = value / CHANGES * FILES;
            let number = first + dice.random_range(0..FILES);
            files.retain(|(number, _)| *number >= first);
            let file = match files.iter().position(|(open, _)| *open == number) {
                Some(at) => Some(files.swap_remove(at).1),
                None => attempt(&mut log, "open", json!({ "lock": number }), || Open::new(&dir, number)),
            };
            // After an error the file is opened again.
            if let Some(file) = file
                && hold(&mut log, &mut dice, &file, value + 1).is_some()
            {
                files.push((number, file));
            }
        }
    }
}

/// Holds the lock once, for one change. None if a call failed.
fn hold(log: &mut ClientLog, dice: &mut StdRng, file: &Open, value: u64) -> Option<()> {
    let about = json!({ "lock": file.name });
    let lock = || flock(&file.lock, libc::LOCK_EX).map_err(io::Error::from_raw_os_error);
    attempt(log, "acquire", about.clone(), lock)?;
    let data = attempt(log, "open", about.clone(), || file.data())?;
    let saw = attempt(log, "read", about, || blocks(&data))?;
    let change = Change::any(dice, saw.len() as u64, file.has_lock_beside, value);
    let syncs = dice.random();
    let mut done = None;
    log.record(change.f, change.input(&file.name), || {
        let made = change.make(&data, &file.path).and_then(|()| {
            // The next holder opens the file itself, so the data must be saved before the lock is released.
            if file.has_lock_beside {
                data.sync_all()?
            }
            file.release(value, syncs)
        });
        done = made.is_ok().then_some(());
        made.map_or_else(|error| unknown(&error), |()| Done::Ok(json!({ "saw": saw })))
    });
    done
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::checker::suite::judge;
    use crate::run::recorder::Recorder;
    use rand::SeedableRng;
    use serde_json::Map;
    use std::time::Instant;

    /// Compares the workload with the model, on a local filesystem.
    #[test]
    fn a_local_filesystem_is_linearizable() {
        let dir = holdfast_tests::process::scratch_dir("file");
        let recorder = Recorder::new(Instant::now());
        let (mut log, mut dice) = (recorder.client_log(), StdRng::seed_from_u64(1));
        let files = [0, 1].map(|number| Open::new(&dir, number).expect("opens"));
        for value in 1..400 {
            hold(&mut log, &mut dice, &files[value as usize % 2], value).expect("no call fails");
        }
        let verdicts = judge("file", &recorder.history(Map::new())).expect("known");
        assert!(verdicts[0].is_valid(), "{:?}", verdicts[0]);
        let seen = &verdicts[0].counts;
        assert!(
            ANY.iter().chain(&OF_DATA).chain(&OF_FILES_WITH_A_LOCK_BESIDE).all(|f| seen.contains_key(*f)),
            "{seen:?}"
        );
    }
}
