//! Walk: mounts go through trees that they have not seen, so they read them ahead. Each file's size is a register. One
//! mount makes the trees, and changes a few files of each while the others walk it.

use super::{Scene, Workload, about};
use crate::run::recorder::{ClientLog, Done};
use crate::run::world::{Mounted, World, ending_of_call};
use rand::RngExt;
use serde_json::json;
use std::fs::{self, File};
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::Duration;

const DIRS: u64 = 40;
const WRITES: u64 = 12;
/// A tree is walked when the next one is made. The leader leaves out what has changed within a second.
const WRITE_PAUSE: Duration = Duration::from_millis(150);
const READ_PAUSE: Duration = Duration::from_millis(10);

#[derive(Default)]
pub struct Walk {
    /// 0: none yet.
    tree: AtomicU64,
}

fn key(tree: u64, dir: u64) -> String {
    format!("walk{tree}/{dir}/f")
}

impl Workload for Walk {
    fn name(&self) -> &'static str {
        "walk"
    }

    fn thread_count(&self, world: &World) -> u64 {
        world.plain_mounts().len() as u64
    }

    fn work(&self, scene: &Scene, thread: u64) {
        let mount = &scene.world.plain_mounts()[thread as usize];
        let (mut dice, mut log) = (scene.dice(thread), scene.recorder.client_log());
        while thread > 0 && scene.goes_on() {
            read(&mut log, mount, &key(self.tree.load(Relaxed), dice.random_range(0..DIRS)));
            scene.pause(about(READ_PAUSE, &mut dice));
        }
        for tree in (0..).take_while(|_| scene.goes_on()) {
            scene.home(mount, &format!("walk{}", tree + 1));
            (0..DIRS).for_each(|dir| drop(scene.home(mount, &format!("walk{}/{dir}", tree + 1))));
            self.tree.store(tree, Relaxed);
            for size in 1..=WRITES {
                scene.pause(about(WRITE_PAUSE, &mut dice));
                write(&mut log, mount, &key(tree, dice.random_range(0..DIRS)), size);
            }
        }
    }
}

fn read(log: &mut ClientLog, mount: &Mounted, key: &str) {
    let _in_use = mount.in_use();
    log.record("read", json!({"key": key}), || match fs::metadata(mount.dir.join(key)) {
        Ok(found) if found.len() == 0 => Done::Ok(json!({})),
        Ok(found) => Done::Ok(json!({"value": found.len()})),
        Err(error) => ending_of_call(&error),
    });
}

/// An empty file counts as none, so its creation is no write.
fn write(log: &mut ClientLog, mount: &Mounted, key: &str, size: u64) {
    let _in_use = mount.in_use();
    if let Ok(file) = File::options().write(true).create(true).truncate(false).open(mount.dir.join(key)) {
        super::attempt(log, "write", json!({"key": key, "value": size}), || file.set_len(size));
    }
}
