//! Ahead: each thread makes numbered files in a directory of its own, and syncs it now and then. Threads on other
//! mounts list it meanwhile. When a call fails, the thread goes on in a new directory.

use super::{Scene, Workload, about, attempt};
use crate::run::recorder::{ClientLog, Done};
use crate::run::world::{World, ending_of_call};
use nix::fcntl::{OFlag, openat};
use nix::sys::stat::Mode;
use rand::RngExt;
use rand::rngs::StdRng;
use serde_json::json;
use std::fs::{self, File};
use std::io;
use std::path::Path;
use std::sync::Mutex;
use std::time::Duration;

const DIR: &str = "ahead";
const PAUSE: Duration = Duration::from_millis(15);
const THREADS_A_MOUNT: u64 = 2;
/// Files that are made in one go.
const FILES: std::ops::RangeInclusive<u64> = 1..=12;
const FILES_MAX: u64 = 300;
/// One time in so many, the directory is synced.
const SYNCS: u32 = 6;
const LISTS: u32 = 60;

#[derive(Default)]
pub struct Ahead {
    dirs: Mutex<Vec<String>>,
}

/// The directory in which a thread works. It is held open, so no other mount can take its place.
struct Own {
    name: String,
    dir: File,
    files: u64,
}

impl Workload for Ahead {
    fn name(&self) -> &'static str {
        "ahead"
    }

    fn thread_count(&self, world: &World) -> u64 {
        world.mounts.len() as u64 * THREADS_A_MOUNT
    }

    fn work(&self, scene: &Scene, thread: u64) {
        let mount = &scene.world.mounts[(thread / THREADS_A_MOUNT) as usize];
        let home = scene.home(mount, DIR);
        let (mut dice, mut log) = (scene.dice(thread), scene.recorder.client_log());
        let (mut own, mut number) = (None::<Own>, 0);
        while scene.goes_on() {
            scene.pause(about(PAUSE, &mut dice));
            let _in_use = mount.in_use();
            if dice.random_ratio(1, LISTS) {
                let dir = self.any(&mut dice);
                dir.iter().for_each(|dir| list(&mut log, &home, dir));
            }
            let Some(this) = &mut own else {
                number += 1;
                own = self.begin(&mut log, &home, format!("d{thread}-{number}"));
                continue;
            };
            let is_full = this.files >= FILES_MAX;
            let is_sound = if is_full || dice.random_ratio(1, SYNCS) {
                sync(&mut log, this)
            } else {
                (0..dice.random_range(FILES)).all(|_| make(&mut log, this))
            };
            if is_full || !is_sound {
                own = None;
            }
        }
        let _in_use = mount.in_use();
        if let Some(own) = &own {
            sync(&mut log, own);
        }
    }

    fn finish(&self, scene: &Scene) {
        let (mut log, cold) = (scene.recorder.client_log(), scene.world.cold());
        let dirs = self.dirs.lock().expect("no thread panics with it");
        dirs.iter().for_each(|dir| list(&mut log, &cold.dir.join(DIR), dir));
    }
}

impl Ahead {
    fn begin(&self, log: &mut ClientLog, home: &Path, name: String) -> Option<Own> {
        let path = home.join(&name);
        let dir =
            attempt(log, "begin", json!({"dir": name}), || fs::create_dir(&path).and_then(|()| File::open(path)))?;
        self.dirs.lock().expect("no thread panics with it").push(name.clone());
        Some(Own { name, dir, files: 0 })
    }

    /// One of the directories that threads may still work in.
    fn any(&self, dice: &mut StdRng) -> Option<String> {
        let dirs = self.dirs.lock().expect("no thread panics with it");
        let last = dirs.len().checked_sub(1)?;
        Some(dirs[dice.random_range(last.saturating_sub(4)..=last)].clone())
    }
}

fn make(log: &mut ClientLog, own: &mut Own) -> bool {
    own.files += 1;
    let name = own.files.to_string();
    let flags = OFlag::O_CREAT | OFlag::O_EXCL | OFlag::O_WRONLY;
    let mode = Mode::from_bits_truncate(0o600);
    let create = || openat(&own.dir, name.as_str(), flags, mode).map(drop).map_err(io::Error::from);
    attempt(log, "make", json!({"dir": own.name, "file": own.files}), create).is_some()
}

fn sync(log: &mut ClientLog, own: &Own) -> bool {
    attempt(log, "sync", json!({"dir": own.name}), || own.dir.sync_all()).is_some()
}

fn list(log: &mut ClientLog, home: &Path, dir: &str) {
    log.record("list", json!({"dir": dir}), || {
        let names = fs::read_dir(home.join(dir)).and_then(|entries| entries.collect::<Result<Vec<_>, _>>());
        match names {
            Ok(entries) => {
                let numbers = entries.iter().filter_map(|entry| entry.file_name().to_str()?.parse::<u64>().ok());
                Done::Ok(json!({"files": numbers.collect::<Vec<_>>()}))
            }
            // The death of its mount may have taken all of it.
            Err(error) if error.kind() == io::ErrorKind::NotFound => Done::Ok(json!({"files": []})),
            Err(error) => ending_of_call(&error),
        }
    });
}
