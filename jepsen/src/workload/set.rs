//! Set: every thread creates unique names on its mount, and sometimes lists the directory.

use super::{Scene, Workload, about};
use crate::run::recorder::{ClientLog, Done};
use crate::run::world::{World, ending_of_call};
use rand::RngExt;
use serde_json::json;
use std::fs::{self, OpenOptions};
use std::path::Path;
use std::time::Duration;

const DIR: &str = "set";
const PAUSE: Duration = Duration::from_millis(10);
const THREADS_A_MOUNT: u64 = 2;
/// One operation in so many is a listing.
const LISTS: u32 = 25;

pub struct Set;

impl Workload for Set {
    fn name(&self) -> &'static str {
        "set"
    }

    fn thread_count(&self, world: &World) -> u64 {
        world.plain_mounts().len() as u64 * THREADS_A_MOUNT
    }

    fn work(&self, scene: &Scene, thread: u64) {
        let mount = &scene.world.plain_mounts()[(thread / THREADS_A_MOUNT) as usize];
        let dir = scene.home(mount, DIR);
        let (mut dice, mut log) = (scene.dice(thread), scene.recorder.client_log());
        let mut number = 0;
        while scene.goes_on() {
            scene.pause(about(PAUSE, &mut dice));
            let _in_use = mount.in_use();
            if dice.random_ratio(1, LISTS) {
                list(&mut log, &dir);
            } else {
                number += 1;
                let element = format!("e{thread}-{number}");
                log.record("add", json!({"set": DIR, "element": element}), || make(&dir.join(&element)));
            }
        }
    }

    fn finish(&self, scene: &Scene) {
        let mut log = scene.recorder.client_log();
        for mount in &scene.world.mounts {
            list(&mut log, &mount.dir.join(DIR));
        }
        list(&mut log, &scene.world.cold().dir.join(DIR));
        super::replayed::record(scene, "read", json!({"set": DIR}), DIR, |names| json!({"elements": names}));
    }
}

fn make(path: &Path) -> Done {
    match OpenOptions::new().write(true).create_new(true).open(path) {
        Ok(_) => Done::Ok(json!({})),
        Err(error) => ending_of_call(&error),
    }
}

fn list(log: &mut ClientLog, dir: &Path) {
    log.record("read", json!({"set": DIR}), || {
        let names = fs::read_dir(dir).and_then(|entries| entries.collect::<Result<Vec<_>, _>>());
        match names {
            Ok(entries) => {
                let names = entries.iter().map(|entry| entry.file_name().to_string_lossy().into_owned());
                Done::Ok(json!({"elements": names.collect::<Vec<_>>()}))
            }
            Err(error) => ending_of_call(&error),
        }
    });
}
