//! Programs that notice an operation which happens twice, or not at all. They run beside hand-overs of their mount.

use crate::process::{spawn_with_own_fds, wait_for};
use std::fs::{self, File};
use std::io::{self, Write};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::SeqCst};
use std::thread::JoinHandle;

/// Lines between two syncs.
const LINES_COUNT: u64 = 3;

#[derive(Debug, Default)]
struct Progress {
    stops: AtomicBool,
    rounds: [AtomicU64; 2],
}

/// One program changes names. Another one appends numbered lines.
#[derive(Debug)]
pub struct Once {
    progress: Arc<Progress>,
    names: JoinHandle<()>,
    /// Its number of rounds.
    appends: JoinHandle<usize>,
}

/// Each step fails if it is done twice, or if the one before was not done.
fn change_names(dir: &Path, round: u64) -> io::Result<()> {
    let [made, moved, file, link] =
        ["made", "moved", "moved/file", "link"].map(|name| dir.join(format!("{round}{name}")));
    fs::create_dir(&made)?;
    fs::rename(&made, &moved)?;
    File::create_new(&file)?;
    fs::hard_link(&file, &link)?;
    fs::remove_file(&file)?;
    fs::remove_dir(&moved)?;
    fs::remove_file(&link)
}

fn append(log: &mut File, round: u64) {
    for line in round * LINES_COUNT..(round + 1) * LINES_COUNT {
        log.write_all(format!("{line}\n").as_bytes()).expect("appends");
    }
    log.sync_all().expect("syncs");
}

impl Once {
    /// Makes the directory.
    pub fn start(dir: PathBuf) -> Once {
        fs::create_dir(&dir).expect("makes");
        let progress = Arc::<Progress>::default();
        let rounds = |program: usize| {
            let progress = progress.clone();
            std::iter::from_fn(move || {
                (!progress.stops.load(SeqCst)).then(|| progress.rounds[program].fetch_add(1, SeqCst))
            })
        };
        let (of_names, of_appends, log) = (rounds(0), rounds(1), dir.join("log"));
        let names =
            spawn_with_own_fds(move || of_names.for_each(|round| change_names(&dir, round).expect("happens once")));
        let appends = spawn_with_own_fds(move || {
            let mut log = File::options().append(true).create(true).open(log).expect("opens");
            of_appends.inspect(|round| append(&mut log, *round)).count()
        });
        Once { progress, names, appends }
    }

    /// Waits until each program has done a whole round, or has failed.
    pub fn wait_for_progress(&self) {
        let rounds = || self.progress.rounds.each_ref().map(|rounds| rounds.load(SeqCst));
        let before = rounds();
        let has_failed = || self.names.is_finished() || self.appends.is_finished();
        let has_moved = || rounds().iter().zip(before).all(|(now, before)| *now >= before + 2);
        wait_for("the programs to go on", || (has_moved() || has_failed()).then_some(()));
    }

    /// Ends the programs, and checks the directory as `seen` on any mount. Each line is there once, in order.
    pub fn check(self, seen: &Path) {
        self.progress.stops.store(true, SeqCst);
        self.names.join().expect("each change of a name has happened once");
        let rounds = self.appends.join().expect("each append is taken");
        assert_eq!(fs::read_dir(seen).expect("lists").count(), 1);
        let text = fs::read_to_string(seen.join("log")).expect("reads");
        let lines: Vec<u64> = text.lines().map(|line| line.parse().expect("a number")).collect();
        assert_eq!(lines, (0..rounds as u64 * LINES_COUNT).collect::<Vec<_>>());
    }
}
