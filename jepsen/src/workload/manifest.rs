//! Manifest: files are written on mounts and synced with their directory. Some replace an older one. After the run, a
//! new mount reads them back.

use super::{Scene, Workload, about, attempt_with};
use crate::run::recorder::{ClientLog, Done};
use crate::run::world::{World, ending_of_call, errno_name};
use rand::rngs::StdRng;
use rand::{Rng, RngExt};
use serde_json::{Value, json};
use std::fs::{self, File};
use std::hash::{DefaultHasher, Hash, Hasher};
use std::io::{self, Write};
use std::path::Path;
use std::sync::Mutex;
use std::time::Duration;

const DIR: &str = "manifest";
const PAUSE: Duration = Duration::from_millis(40);
/// One of so many files takes the name of an older one.
const REPLACING: u32 = 4;
/// Bytes: empty, less than a block, and several blocks.
const LENGTHS: [usize; 5] = [0, 1, 5_000, 131_072, 700_001];

#[derive(Default)]
pub struct Manifest {
    files: Mutex<Vec<(Volume, String)>>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Volume {
    First,
    Second,
}

impl Volume {
    /// The name of a file in the history.
    fn key(self, name: &str) -> String {
        match self {
            Volume::First => name.to_owned(),
            Volume::Second => format!("second/{name}"),
        }
    }
}

pub(super) fn checksum(content: &[u8]) -> Value {
    let mut hasher = DefaultHasher::new();
    content.hash(&mut hasher);
    json!(format!("{}-{:016x}", content.len(), hasher.finish()))
}

fn any_content(dice: &mut StdRng) -> Vec<u8> {
    let mut content = vec![0; LENGTHS[dice.random_range(0..LENGTHS.len())]];
    dice.fill_bytes(&mut content);
    content
}

/// No errno is an expected answer here, and the file may exist nevertheless.
fn ending_of_step(error: &io::Error) -> Done {
    match ending_of_call(error) {
        Done::Refused(errno) => Done::Info(errno),
        other => other,
    }
}

/// An old file of this name stays until the new one is whole. Each step waits for the cluster, and has its own time
/// limit.
fn write_and_sync(log: &mut ClientLog, input: &Value, dir: &Path, name: &str, content: &[u8]) -> Option<()> {
    let new = dir.join(format!("{name}.new"));
    let mut file = attempt_with(ending_of_step, log, "create", input.clone(), || File::create(&new))?;
    attempt_with(ending_of_step, log, "fill", input.clone(), || {
        file.write_all(content)?;
        file.sync_all()
    })?;
    attempt_with(ending_of_step, log, "fsync", input.clone(), || {
        fs::rename(&new, dir.join(name))?;
        File::open(dir)?.sync_all()?;
        drop(file);
        Ok(())
    })
}

impl Workload for Manifest {
    fn name(&self) -> &'static str {
        "manifest"
    }

    /// One thread per mount, and one for a second volume. That one uses the same names as the first thread.
    fn thread_count(&self, world: &World) -> u64 {
        (world.mounts.len() + usize::from(world.second.is_some())) as u64
    }

    fn work(&self, scene: &Scene, thread: u64) {
        let of_first = scene.world.mounts.get(thread as usize);
        let Some(mount) = of_first.or(scene.world.second.as_ref()) else { return };
        let (volume, owner) = if of_first.is_some() { (Volume::First, thread) } else { (Volume::Second, 0) };
        let dir = scene.home(mount, DIR);
        let (mut dice, mut log) = (scene.dice(thread), scene.recorder.client_log());
        let mut number = 0;
        while scene.goes_on() {
            scene.pause(about(PAUSE, &mut dice));
            let _in_use = mount.in_use();
            let replaces = number > 0 && dice.random_ratio(1, REPLACING);
            let this = if replaces { dice.random_range(1..=number) } else { number + 1 };
            let (name, content) = (format!("f{owner}-{this}"), any_content(&mut dice));
            if !replaces {
                number += 1;
                self.files.lock().expect("no thread panics with it").push((volume, name.clone()));
            }
            let input = json!({"file": volume.key(&name), "checksum": checksum(&content)});
            write_and_sync(&mut log, &input, &dir, &name, &content);
        }
    }

    fn finish(&self, scene: &Scene) {
        let (first, second) = (scene.world.cold(), scene.world.second.as_ref().map(|_| scene.world.cold_second()));
        let mut log = scene.recorder.client_log();
        for (volume, name) in self.files.lock().expect("no thread panics with it").iter() {
            let cold = if *volume == Volume::First { &first } else { second.as_ref().unwrap_or(&first) };
            let file = volume.key(name);
            log.record("read-back", json!({ "file": file }), || match fs::read(cold.dir.join(DIR).join(name)) {
                Ok(content) => Done::Ok(json!({"checksum": checksum(&content)})),
                // All faults are healed, so any error is a final answer.
                Err(error) => Done::Refused(errno_name(&error)),
            });
        }
    }
}
