//! Shell: threads do what `program >new && mv new file` and `program >>log` do, and never look at the result of
//! close(2). Each keeps its file open for a while, so a fault nearly always meets unsaved data.

use super::close_to_open::stamp;
use super::{Scene, Workload, about, attempt};
use crate::run::recorder::{ClientLog, Done};
use crate::run::world::{World, ending_of_call};
use serde_json::{Value, json};
use std::collections::BTreeSet;
use std::fs::{self, File};
use std::io::{self, Write};
use std::path::Path;
use std::time::Duration;

pub(crate) const NAME: &str = "shell";
/// How long a program runs after it has written.
const RUNS_FOR: Duration = Duration::from_millis(250);

#[derive(Clone, Copy)]
enum Job {
    /// Replaces a file of so many bytes.
    Replace(usize),
    AppendAlone,
    /// All mounts append to one log.
    AppendTogether,
}

/// Each mount has a thread for each. The first two files are inline data, and the third is an object.
const JOBS: [Job; 5] =
    [Job::Replace(64), Job::Replace(60_000), Job::Replace(300_000), Job::AppendAlone, Job::AppendTogether];

fn job_of(thread: u64) -> Job {
    JOBS[thread as usize % JOBS.len()]
}

fn file_of(thread: u64) -> String {
    match job_of(thread) {
        Job::Replace(_) => format!("file{thread}"),
        Job::AppendAlone => format!("log{thread}"),
        Job::AppendTogether => "log".to_owned(),
    }
}

pub struct Shell;

impl Workload for Shell {
    fn name(&self) -> &'static str {
        NAME
    }

    fn thread_count(&self, world: &World) -> u64 {
        (world.plain_mounts().len() * JOBS.len()) as u64
    }

    fn work(&self, scene: &Scene, thread: u64) {
        let mounts = scene.world.plain_mounts();
        let place = thread as usize / JOBS.len();
        let home = scene.home(&mounts[place], NAME);
        let elsewhere = mounts[(place + 1) % mounts.len()].dir.join(NAME);
        let mut dice = scene.dice(thread);
        let mut script = Script { log: scene.recorder.client_log(), home: &home, file: file_of(thread) };
        for number in (1..).take_while(|_| scene.goes_on()) {
            let run = || scene.pause(about(RUNS_FOR, &mut dice));
            match job_of(thread) {
                Job::Replace(len) => {
                    script.replace(number, len, run);
                    // The next version would hide a damaged one.
                    read(&mut script.log, &elsewhere, &script.file, len);
                }
                Job::AppendAlone | Job::AppendTogether => script.append(thread, number, run),
            }
        }
    }

    fn finish(&self, scene: &Scene) {
        let mut log = scene.recorder.client_log();
        let cold = scene.world.cold();
        let home = cold.dir.join(NAME);
        let mut logs = BTreeSet::new();
        for thread in 0..self.thread_count(&scene.world) {
            match job_of(thread) {
                Job::Replace(len) => read(&mut log, &home, &file_of(thread), len),
                Job::AppendAlone | Job::AppendTogether => drop(logs.insert(file_of(thread))),
            }
        }
        for file in logs {
            let lines = |bytes: &[u8]| json!({"lines": String::from_utf8_lossy(bytes).lines().collect::<Vec<_>>()});
            log.record("read-log", json!({"file": file}), || look(&home.join(&file), lines));
        }
    }
}

/// One thread, and the file that it writes.
struct Script<'a> {
    log: ClientLog,
    home: &'a Path,
    file: String,
}

impl Script<'_> {
    fn replace(&mut self, version: u64, len: usize, run: impl FnOnce()) {
        let new = self.home.join(format!("{}.new", self.file));
        let input = json!({"file": self.file, "version": version});
        let bytes = version.to_le_bytes().repeat(len / 8);
        let Some(open) = attempt(&mut self.log, "write", input.clone(), || written(File::create(&new)?, &bytes)) else {
            return run();
        };
        run();
        self.close(open);
        attempt(&mut self.log, "rename", input, || fs::rename(&new, self.home.join(&self.file)));
    }

    fn append(&mut self, writer: u64, number: u64, run: impl FnOnce()) {
        let line = format!("{writer} {number}");
        let input = json!({"file": self.file, "writer": writer, "line": line});
        let open = attempt(&mut self.log, "append", input, || {
            let file = File::options().append(true).create(true).open(self.home.join(&self.file))?;
            written(file, format!("{line}\n").as_bytes())
        });
        run();
        if let Some(open) = open {
            self.close(open);
        }
    }

    /// The history has the time that it took, and not its result.
    fn close(&mut self, open: File) {
        self.log.record("close", json!({"file": self.file}), || {
            drop(open);
            Done::Ok(json!({}))
        });
    }
}

fn written(mut file: File, bytes: &[u8]) -> io::Result<File> {
    file.write_all(bytes)?;
    Ok(file)
}

fn read(log: &mut ClientLog, home: &Path, file: &str, len: usize) {
    log.record("read", json!({"file": file}), || look(&home.join(file), |bytes| json!({"version": stamp(bytes, len)})));
}

fn look(path: &Path, see: impl FnOnce(&[u8]) -> Value) -> Done {
    match fs::read(path) {
        Ok(bytes) => Done::Ok(see(&bytes)),
        Err(error) => ending_of_call(&error),
    }
}
