//! Unlinked: one mount opens files, another unlinks them. The first mount reads them only after the cluster had time to
//! free their data.

use super::manifest::checksum;
use super::{Scene, Workload, about, attempt};
use crate::run::recorder::{ClientLog, Done};
use crate::run::world::{Mounted, World, ending_of_call};
use rand::rngs::StdRng;
use rand::{Rng, RngExt};
use serde_json::json;
use std::fs::{self, File};
use std::os::unix::fs::FileExt;
use std::time::{Duration, Instant};

const DIR: &str = "unlinked";
const PAUSE: Duration = Duration::from_millis(40);
const THREADS_A_MOUNT: u64 = 2;
/// Files that a thread has open at once.
const HELD_MAX: usize = 6;
/// Seconds until an open file is read. The cluster looks for orphans at once, and deletes objects every two seconds.
const KEPT_S: std::ops::Range<f64> = 0.1..6.0;
const BYTES: usize = 70_001;
/// Lines in the log of a mount. On a busy machine the second comes seconds after the first.
const SESSION_LOST: [&str; 2] = ["the metadata cluster ended the session", "the session was lost: writes"];
const LOSS_TOLD_WITHIN: Duration = Duration::from_secs(2);
/// Files of a lost session are read at once, so that their errors are close to the fault that caused them.
const LEASE_LOOKED_AT_EVERY: Duration = Duration::from_secs(1);

pub struct Unlinked;

/// An open file without a name.
struct Held {
    name: String,
    file: File,
    lease: Lease,
    due: Instant,
}

/// What keeps a file without names open: the mount and its session. If either ends, the file is freed.
#[derive(PartialEq)]
struct Lease {
    keeper: u32,
    losses_told: usize,
}

impl Lease {
    fn of(mount: &Mounted) -> Lease {
        let log = mount.log_text();
        Lease { keeper: mount.keeper(), losses_told: SESSION_LOST.iter().map(|line| log.matches(line).count()).sum() }
    }

    /// A mount may report that the file is gone a little before it logs the loss of its session. So this waits.
    fn lasts(&self, mount: &Mounted) -> bool {
        let start = Instant::now();
        while start.elapsed() < LOSS_TOLD_WITHIN {
            if *self != Lease::of(mount) {
                return false;
            }
            std::thread::sleep(PAUSE);
        }
        true
    }
}

impl Workload for Unlinked {
    fn name(&self) -> &'static str {
        "unlinked"
    }

    fn thread_count(&self, world: &World) -> u64 {
        world.mounts.len() as u64 * THREADS_A_MOUNT
    }

    fn work(&self, scene: &Scene, thread: u64) {
        let mounts = &scene.world.mounts;
        let number_of_mount = thread as usize % mounts.len();
        let (here, there) = (&mounts[number_of_mount], &mounts[(number_of_mount + 1) % mounts.len()]);
        let (mut dice, mut log) = (scene.dice(thread), scene.recorder.client_log());
        scene.home(there, DIR);
        let mut held: Vec<Held> = Vec::new();
        let (mut number, mut looked_at) = (0, Instant::now());
        while scene.goes_on() {
            scene.pause(about(PAUSE, &mut dice));
            let _in_use = (here.in_use(), there.in_use());
            if looked_at.elapsed() > LEASE_LOOKED_AT_EVERY {
                let (lease, now) = (Lease::of(here), Instant::now());
                held.iter_mut().filter(|one| one.lease != lease).for_each(|one| one.due = now);
                looked_at = now;
            }
            if let Some(at) = held.iter().position(|one| one.due <= Instant::now()) {
                let mut one = held.swap_remove(at);
                one.due = any_due(&mut dice);
                if look(&mut log, &one, here, false) && dice.random() {
                    held.push(one);
                }
            } else if held.len() < HELD_MAX {
                number += 1;
                held.extend(hold(&mut log, &mut dice, here, there, format!("f{thread}-{number}")));
            }
        }
        let _in_use = here.in_use();
        for one in &held {
            look(&mut log, one, here, true);
        }
    }
}

fn any_due(dice: &mut StdRng) -> Instant {
    Instant::now() + Duration::from_secs_f64(dice.random_range(KEPT_S))
}

/// Creates and writes a file on `there`, opens it on `here`, and unlinks it on `there`. A file can be opened even if
/// writing failed.
fn hold(log: &mut ClientLog, dice: &mut StdRng, here: &Mounted, there: &Mounted, name: String) -> Option<Held> {
    let mut content = vec![0; BYTES];
    dice.fill_bytes(&mut content);
    let path = there.dir.join(DIR).join(&name);
    let about = json!({ "file": name });
    let file = attempt(log, "create", about.clone(), || File::create_new(&path))?;
    let write = || file.write_all_at(&content, 0).and_then(|()| file.sync_all());
    let written = attempt(log, "write", about.clone(), write);
    let lease = Lease::of(here);
    let file = attempt(log, "open", about, || File::open(here.dir.join(DIR).join(&name)))?;
    written?;
    attempt(log, "hold", json!({"file": name, "checksum": checksum(&content)}), || fs::remove_file(&path))?;
    Some(Held { name, file, lease, due: any_due(dice) })
}

/// Reads the whole file. Returns whether that succeeded.
fn look(log: &mut ClientLog, held: &Held, here: &Mounted, is_over: bool) -> bool {
    let read = || {
        // One byte more, to see that the file ends.
        let mut content = vec![0; BYTES + 1];
        let mut len = 0;
        while let more @ 1.. = held.file.read_at(&mut content[len..], len as u64)? {
            len += more;
        }
        std::io::Result::Ok(checksum(&content[..len]))
    };
    let mut done = false;
    log.record("read", json!({"file": held.name}), || match read() {
        Ok(checksum) => {
            done = true;
            Done::Ok(json!({ "checksum": checksum }))
        }
        Err(error) => match ending_of_call(&error) {
            Done::Refused(errno) if held.lease.lasts(here) => Done::Refused(errno),
            // All faults are healed, so they do not explain an error.
            Done::Info(errno) if is_over && held.lease.lasts(here) => Done::Refused(errno),
            Done::Refused(errno) => Done::Info(errno),
            other => other,
        },
    });
    done
}
