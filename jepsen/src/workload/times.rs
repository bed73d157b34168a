//! Times: changes files on one mount, and reads their mtime and ctime on another. The harness itself runs without the
//! shim, so its own clock is correct.

use super::{Scene, Workload, about};
use crate::run::recorder::Done;
use crate::run::world::{World, ending_of_call};
use rand::RngExt;
use serde_json::{Value, json};
use std::fs;
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

const DIR: &str = "times";
const FILES: u64 = 8;
const PAUSE: Duration = Duration::from_millis(60);

pub struct Times;

impl Workload for Times {
    fn name(&self) -> &'static str {
        "times"
    }

    fn thread_count(&self, world: &World) -> u64 {
        world.mounts.len() as u64
    }

    fn work(&self, scene: &Scene, thread: u64) {
        let mounts = &scene.world.mounts;
        let (here, there) = (&mounts[thread as usize], &mounts[(thread as usize + 1) % mounts.len()]);
        let dir = scene.home(here, DIR);
        let (mut dice, mut log) = (scene.dice(thread), scene.recorder.client_log());
        while scene.goes_on() {
            scene.pause(about(PAUSE, &mut dice));
            let _in_use = (here.in_use(), there.in_use());
            let file = format!("f{thread}-{}", dice.random_range(0..FILES));
            let seen_at = there.dir.join(DIR).join(&file);
            log.record("change", json!({ "file": file }), || {
                change(&dir.join(&file), &seen_at).map_or_else(|error| ending_of_call(&error), Done::Ok)
            });
        }
    }
}

fn now_ns() -> u64 {
    SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default().as_nanos() as u64
}

fn change(path: &Path, seen_at: &Path) -> io::Result<Value> {
    let from = now_ns();
    fs::write(path, from.to_string())?;
    let to = now_ns();
    let seen = fs::metadata(seen_at)?;
    let ns = |seconds: i64, ns: i64| seconds * 1_000_000_000 + ns;
    let (mtime, ctime) = (ns(seen.mtime(), seen.mtime_nsec()), ns(seen.ctime(), seen.ctime_nsec()));
    Ok(json!({"mtime": mtime, "ctime": ctime, "from": from, "to": to}))
}
