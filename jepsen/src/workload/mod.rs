//! Workloads: what clients do while faults come and go. Each records its operations and their results, and the checkers
//! of the same workload (`checker::suite`) judge them.

use crate::run::recorder::{ClientLog, Done, Recorder};
use crate::run::world::{Mounted, World, ending_of_call};
use holdfast_meta::MetaClient;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use serde_json::{Value, json};
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};
use std::{fs, io};

mod ahead;
mod append;
pub mod bytes;
mod cached;
mod close_to_open;
mod file;
mod journal;
mod lock;
mod manifest;
pub(crate) mod mapped;
mod once;
mod register;
mod replayed;
mod set;
pub(crate) mod shell;
mod times;
mod token;
mod tree;
mod unlinked;
mod walk;
mod ways;

/// Shared by all threads of one workload.
pub struct Scene {
    pub world: Arc<World>,
    pub recorder: Arc<Recorder>,
    pub stop: Arc<AtomicBool>,
    pub seed: u64,
}

/// One thread for each client without a mount, and one for each mount.
pub(crate) fn places_count(world: &World) -> u64 {
    world.client_count + world.plain_mounts().len() as u64
}

impl Scene {
    /// Runs one of the threads that `places_count` counts: with a metadata client, or on a mount.
    pub(crate) fn at_place(&self, thread: u64, direct: impl AsyncFnOnce(&MetaClient), mounted: impl FnOnce(&Mounted)) {
        match thread.checked_sub(self.world.client_count) {
            None => self.world.with_client(thread, async |client| direct(&client).await),
            Some(mount) => mounted(&self.world.plain_mounts()[mount as usize]),
        }
    }

    /// Creates a directory in the root of a mount, unless it exists.
    pub(crate) fn home(&self, mount: &Mounted, name: &str) -> PathBuf {
        let dir = mount.dir.join(name);
        while self.goes_on() {
            let _in_use = mount.in_use();
            match fs::create_dir(&dir) {
                Err(error) if error.kind() != io::ErrorKind::AlreadyExists => {}
                _ => break,
            }
        }
        dir
    }

    pub(crate) fn goes_on(&self) -> bool {
        !self.stop.load(Ordering::Relaxed)
    }

    /// The random numbers of one thread. The same seed gives the same numbers.
    pub(crate) fn dice(&self, thread: u64) -> StdRng {
        StdRng::seed_from_u64(self.seed.wrapping_mul(1_000_003).wrapping_add(thread))
    }

    /// Sleeps, but returns early when the run ends.
    pub(crate) fn pause(&self, pause: Duration) {
        let start = Instant::now();
        while self.goes_on() && start.elapsed() < pause {
            std::thread::sleep(Duration::from_millis(5).min(pause));
        }
    }
}

/// A random time with this average, at most twice as long.
pub(crate) fn about(pause: Duration, dice: &mut StdRng) -> Duration {
    pause.mul_f64(dice.random_range(0.0..2.0))
}

/// Records a call on a mount. Returns its result if it succeeded.
pub(crate) fn attempt<T>(
    log: &mut ClientLog,
    f: &str,
    input: Value,
    call: impl FnOnce() -> io::Result<T>,
) -> Option<T> {
    attempt_with(ending_of_call, log, f, input, call)
}

/// As `attempt`. `ending_of` says what an error means for the operation.
fn attempt_with<T>(
    ending_of: fn(&io::Error) -> Done,
    log: &mut ClientLog,
    f: &str,
    input: Value,
    call: impl FnOnce() -> io::Result<T>,
) -> Option<T> {
    log.invoke(f, input);
    let returned = call();
    let done = returned.as_ref().map_or_else(ending_of, |_| Done::Ok(json!({})));
    log.end(done, None);
    returned.ok()
}

pub trait Workload: Send + Sync {
    /// The name in `checker::suite`.
    fn name(&self) -> &'static str;

    /// How many threads it needs.
    fn thread_count(&self, world: &World) -> u64;

    /// The work of one thread, until the run ends.
    fn work(&self, scene: &Scene, thread: u64);

    /// The final reads, after all faults were healed.
    fn finish(&self, _scene: &Scene) {}
}

pub(crate) const NAMES: &[(&str, &str)] = &[
    ("tree", "small directory trees that all clients change at once"),
    ("register", "extended attributes that all clients read, write, create and remove"),
    ("walk", "new trees that mounts read ahead, while one mount changes their files"),
    ("cached", "sizes, hard links, names and extended attributes that mounts mostly read from their caches"),
    ("append", "lists that all clients append to and read; Elle can check them as well"),
    ("log", "one directory tree in a long run; each reply has its log index"),
    ("lock", "files written under a lock, by clients that may sleep past the end of their lease"),
    ("lock-file", "the same with a lock file, beside which data is written and replaced"),
    ("set", "unique names created on mounts, and listed during the run and after it"),
    ("token", "files that all clients move between directories; each must be in exactly one"),
    ("once", "names that only one client uses, and a counter; nothing may happen twice"),
    ("close-to-open", "whole versions of files, written on one mount and read on others"),
    ("file", "files written, truncated, mapped, copied and replaced under a lock, and read by the next holder"),
    ("bytes", "files that grow and shrink under locks, while bystanders open, stat, map and read them"),
    ("times", "files changed on one mount; another mount reads their times"),
    ("manifest", "files written and synced, and read back by a new mount after the run"),
    ("ahead", "files made in a directory that one mount syncs now and then, while others list it"),
    ("unlinked", "files open on one mount while another mount unlinks them"),
    ("journal", "files that stay open, get numbered records appended, and are synced now and then"),
    (mapped::RECORDS, "pages of a mapped file, which processes change under fcntl locks. Not part of `all`"),
    (mapped::ROWS, "rows of a mapped file that share pages, each changed by one process. Not part of `all`"),
    (shell::NAME, "files replaced by rename, and logs; the result of close is ignored. Not part of `all`"),
];

/// The workloads that `all` means. `shell` allows no error and no loss, so it cannot run under every fault. Those of
/// mappings hardly pause, and would starve the others.
pub(crate) fn for_all_faults() -> impl Iterator<Item = &'static str> {
    NAMES.iter().map(|(name, _)| *name).filter(|name| ![shell::NAME, mapped::RECORDS, mapped::ROWS].contains(name))
}

/// # Errors
/// An unknown name.
pub(crate) fn by_name(name: &str) -> Result<Arc<dyn Workload>, String> {
    Ok(match name {
        "tree" => Arc::new(tree::Tree::small()),
        "log" => Arc::new(tree::Tree::long()),
        "append" => Arc::new(append::Append::default()),
        "lock" => Arc::new(lock::Lock { has_lock_file: false }),
        "lock-file" => Arc::new(lock::Lock { has_lock_file: true }),
        "register" => Arc::new(register::Register::default()),
        "walk" => Arc::new(walk::Walk::default()),
        "cached" => Arc::new(cached::Cached::default()),
        "set" => Arc::new(set::Set),
        "token" => Arc::new(token::Token),
        "once" => Arc::new(once::Once),
        "close-to-open" => Arc::new(close_to_open::CloseToOpen),
        "file" => Arc::new(file::Files::default()),
        "bytes" => Arc::new(bytes::Bytes::default()),
        "times" => Arc::new(times::Times),
        "ahead" => Arc::new(ahead::Ahead::default()),
        "unlinked" => Arc::new(unlinked::Unlinked),
        "journal" => Arc::new(journal::Journal::default()),
        mapped::RECORDS => Arc::new(mapped::Mapped::records()),
        mapped::ROWS => Arc::new(mapped::Mapped::rows()),
        shell::NAME => Arc::new(shell::Shell),
        "manifest" => Arc::new(manifest::Manifest::default()),
        other => {
            let known: Vec<_> = NAMES.iter().map(|(name, _)| *name).collect();
            return Err(format!("unknown workload {other:?}; use one of {}", known.join(", ")));
        }
    })
}
