//! Names the process that removes a file, so that `holdfast untrash` can tell one removal from the next.

use super::{Status, has_own_proc, stat_field};
use holdfast_common::lru::Lru;
use holdfast_proto::pb;
use parking_lot::Mutex;
use std::sync::LazyLock;
use std::time::{Duration, Instant};
use twox_hash::XxHash64;

/// All that one of these removes is one removal.
const COMMANDS: [&str; 6] = ["rm", "rmdir", "unlink", "find", "bfs", "holdfast"];
/// These start a command for each file. All of those are one removal.
const STARTERS: [&str; 5] = ["find", "bfs", "fd", "fdfind", "xargs"];
/// The number of a thread is reused, so /proc is read again after this time.
const KNOWN_FOR: Duration = Duration::from_secs(1);
const THREADS_MAX: usize = 256;
const STARTTIME_FIELD: usize = 22;

static BOOT_ID: LazyLock<Vec<u8>> =
    LazyLock::new(|| std::fs::read("/proc/sys/kernel/random/boot_id").unwrap_or_default());

#[derive(Default)]
pub(crate) struct Removers(Mutex<Lru<u32, (Instant, pb::Remover), THREADS_MAX>>);

impl Removers {
    pub fn of(&self, thread: u32) -> pb::Remover {
        let now = Instant::now();
        let known = self.0.lock().get(&thread).cloned();
        if let Some((_, remover)) = known.filter(|(since, _)| now.saturating_duration_since(*since) < KNOWN_FOR) {
            return remover;
        }
        // All callers that /proc hides count as this process.
        let remover = identify(thread).unwrap_or_else(|| remover(std::process::id(), None, ""));
        self.0.lock().insert(thread, (now, remover.clone()));
        remover
    }
}

/// A command has a `mark`, which tells it from an earlier process with its number.
fn remover(process: u32, mark: Option<u64>, program: &str) -> pb::Remover {
    let seed = mark.unwrap_or(0) << 32 | u64::from(process);
    pb::Remover {
        process: XxHash64::oneshot(seed, &BOOT_ID),
        is_command: mark.is_some(),
        program: program.to_owned().into(),
    }
}

fn identify(thread: u32) -> Option<pb::Remover> {
    let number = |status: &Status, field| status.field(field)?.parse::<u32>().ok();
    let is_one_of = |status: &Status, names: &[&str]| names.iter().any(|name| status.is_called(name));
    let status = Status::read(thread).ok().filter(|_| has_own_proc())?;
    let process = number(&status, "Tgid").filter(|process| *process != std::process::id())?;
    // Other threads may have names of their own.
    let main_thread = (thread != process).then(|| Status::read(process).ok()).flatten();
    let program = main_thread.as_ref().unwrap_or(&status).field("Name").unwrap_or_default();
    if !is_one_of(&status, &COMMANDS) {
        return Some(remover(process, None, program));
    }
    let parent = number(&status, "PPid")?;
    Some(match Status::read(parent).ok().filter(|parent| is_one_of(parent, &STARTERS)) {
        // The start time of another process might wait for its execve(2). That of the caller cannot.
        Some(starter) => remover(parent, number(&starter, "PPid").map(u64::from), program),
        None => remover(process, stat_field(process, STARTTIME_FIELD), program),
    })
}
