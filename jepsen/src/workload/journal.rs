//! Journal: each thread keeps a file open, appends numbered records, and syncs now and then. So its mount nearly always
//! has dirty data. After the run, a new mount reads the files back.

use super::close_to_open::stamp;
use super::{Scene, Workload, about, attempt};
use crate::run::recorder::{ClientLog, Done};
use crate::run::world::{World, errno_name};
use rand::RngExt;
use serde_json::{Value, json};
use std::fs::{self, File};
use std::io::Write;
use std::path::Path;
use std::sync::Mutex;
use std::time::Duration;

const DIR: &str = "journal";
const PAUSE: Duration = Duration::from_millis(20);
const THREADS_A_MOUNT: u64 = 2;
const RECORD_BYTES: usize = 4096;
const RECORDS_MAX: u64 = 200;
/// One time in so many, the file is synced.
const SYNCS: u32 = 10;

#[derive(Default)]
pub struct Journal {
    files: Mutex<Vec<String>>,
}

/// The file of a thread.
struct Own {
    name: String,
    file: File,
    records: u64,
}

impl Workload for Journal {
    fn name(&self) -> &'static str {
        "journal"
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
            let Some(this) = &mut own else {
                number += 1;
                own = self.begin(&mut log, &home, format!("j{thread}-{number}"));
                continue;
            };
            // The file stays after a failed sync: later records must be kept.
            let is_over = if dice.random_ratio(1, SYNCS) {
                attempt(&mut log, "sync", json!({"file": this.name}), || this.file.sync_all());
                this.records >= RECORDS_MAX
            } else {
                !append(&mut log, this)
            };
            if is_over {
                own = None;
            }
        }
    }

    fn finish(&self, scene: &Scene) {
        let (mut log, cold) = (scene.recorder.client_log(), scene.world.cold());
        for name in self.files.lock().expect("no thread panics with it").iter() {
            log.record("read-back", json!({"file": name}), || match fs::read(cold.dir.join(DIR).join(name)) {
                Ok(bytes) => {
                    let records = bytes.chunks(RECORD_BYTES).map(|record| stamp(record, RECORD_BYTES));
                    Done::Ok(json!({"records": records.collect::<Value>()}))
                }
                // All faults are healed, so any error is a final answer.
                Err(error) => Done::Refused(errno_name(&error)),
            });
        }
    }
}

impl Journal {
    fn begin(&self, log: &mut ClientLog, home: &Path, name: String) -> Option<Own> {
        let create = || File::options().append(true).create_new(true).open(home.join(&name));
        let file = attempt(log, "create", json!({"file": name}), create)?;
        self.files.lock().expect("no thread panics with it").push(name.clone());
        Some(Own { name, file, records: 0 })
    }
}

fn append(log: &mut ClientLog, own: &mut Own) -> bool {
    own.records += 1;
    let record = own.records.to_le_bytes().repeat(RECORD_BYTES / 8);
    attempt(log, "append", json!({"file": own.name, "record": own.records}), || own.file.write_all(&record)).is_some()
}
