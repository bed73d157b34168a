//! Cached: registers that mounts mostly read, so that leases answer. Each kind relies on another rule of the cache.

use super::{Scene, Workload, about, attempt, register};
use crate::run::recorder::Done;
use crate::run::world::{World, ending_of_call};
use rand::RngExt;
use serde_json::json;
use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::Duration;

/// Operations on one register: few enough to search all orders.
const OPERATIONS: u64 = 80;
const VALUES: u64 = 3;
const WRITE_SHARE: f64 = 0.1;
const PAUSE: Duration = Duration::from_millis(25);

#[derive(Default)]
pub struct Cached {
    count: AtomicU64,
}

/// Where a register keeps its value.
#[derive(Clone, Copy, PartialEq)]
enum Kind {
    /// The size of a file.
    Size,
    /// The size of a file that has a name in a second directory.
    Linked,
    /// Which file a name leads to. Each of those files has a second name, and its value for its size.
    Name,
    /// An extended attribute of the directory.
    Xattr,
}

struct Register<'a> {
    dir: &'a Path,
    other_dir: &'a Path,
    key: String,
    kind: Kind,
}

impl Workload for Cached {
    fn name(&self) -> &'static str {
        "cached"
    }

    fn thread_count(&self, world: &World) -> u64 {
        world.plain_mounts().len() as u64
    }

    fn work(&self, scene: &Scene, thread: u64) {
        let mount = &scene.world.plain_mounts()[thread as usize];
        let mut dice = scene.dice(thread);
        let mut log = scene.recorder.client_log();
        let dir = &scene.home(mount, "cached");
        let other_dir = &scene.home(mount, "cached-links");
        while scene.goes_on() {
            scene.pause(about(PAUSE, &mut dice));
            let count = self.count.fetch_add(1, Relaxed);
            let number = count / OPERATIONS;
            let kind = [Kind::Size, Kind::Linked, Kind::Name, Kind::Xattr][number as usize % 4];
            let register = Register { dir, other_dir, key: format!("user.r{number}"), kind };
            let _in_use = mount.in_use();
            if !dice.random_bool(WRITE_SHARE) {
                let read = || register.read().unwrap_or_else(|error| ending_of_call(&error));
                log.record("read", json!({"key": register.key}), read);
                continue;
            }
            let value = dice.random_range(1..=VALUES);
            let spare = dir.join(format!("new{count}"));
            if register.prepare(value, &spare).is_ok() {
                let input = json!({"key": register.key, "value": value.to_string()});
                attempt(&mut log, "write", input, || register.write(value, &spare));
            }
        }
    }
}

fn open(path: &Path) -> io::Result<File> {
    File::options().write(true).create(true).truncate(false).open(path)
}

impl Register<'_> {
    fn path(&self) -> PathBuf {
        self.dir.join(&self.key)
    }

    fn file_of(&self, value: u64) -> PathBuf {
        self.dir.join(format!("value{value}"))
    }

    /// Does not change the value: an empty file counts as none.
    fn prepare(&self, value: u64, spare: &Path) -> io::Result<()> {
        match self.kind {
            Kind::Size => open(&self.path()).map(drop),
            Kind::Linked => {
                open(&self.path())?;
                let link = self.other_dir.join(&self.key);
                if link.exists() { Ok(()) } else { fs::hard_link(self.path(), link) }
            }
            Kind::Name => {
                open(&self.file_of(value))?.set_len(value)?;
                fs::hard_link(self.file_of(value), spare)
            }
            Kind::Xattr => Ok(()),
        }
    }

    fn write(&self, value: u64, spare: &Path) -> io::Result<()> {
        match self.kind {
            Kind::Size | Kind::Linked => open(&self.path())?.set_len(value),
            Kind::Name => fs::rename(spare, self.path()),
            Kind::Xattr => register::set_on(self.dir, &self.key, &value.to_string(), 0),
        }
    }

    fn read(&self) -> io::Result<Done> {
        if self.kind == Kind::Xattr {
            return Ok(Done::Ok(json!({"value": register::get_on(self.dir, &self.key)?})));
        }
        if self.kind == Kind::Name {
            // Caches the file that the name has led to before.
            (1..=VALUES).for_each(|value| drop(fs::metadata(self.file_of(value))));
        }
        let size = fs::metadata(self.path())?.len();
        Ok(Done::Ok(if size == 0 { json!({}) } else { json!({"value": size.to_string()}) }))
    }
}
