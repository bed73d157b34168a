//! plant: tests the checkers. It runs binaries with a known bug in them (`holdfast_proto::faults`), one bug at a time,
//! under the workload and faults that should reveal it. A bug counts as caught only if the expected checker reports an
//! expected anomaly: a run that fails for another reason has caught nothing.

mod later;

use super::check::load;
use crate::checker::suite::judge;
use crate::checker::{Anomaly, Verdict};
use crate::history::{History, Kind, Process};
use clap::Args;
use holdfast_proto::faults::Bug;
use later::LATER_TRAPS;
use std::fs::File;
use std::path::{Path, PathBuf};
use std::process::Command;

#[derive(Debug, Args)]
#[command(
    after_help = "Needs the binaries of `cargo build --workspace --features faults --bin metad-faulty --bin holdfast-faulty`. \
                  Prints a table, and `N passed, N failed` at the end."
)]
pub struct Plant {
    /// Plant only this bug
    #[arg(long)]
    pub only: Option<String>,
    /// Run the same tests without any bug: no checker may report anything
    #[arg(long)]
    pub sound: bool,
    /// Seed of the first try of each bug; further tries count up from it
    #[arg(long, default_value_t = 1)]
    pub seed: u64,
    /// Runs for each bug before it counts as missed
    #[arg(long, default_value_t = 3)]
    pub tries: u64,
    /// Directory for histories, reports and the table
    #[arg(long, default_value = "target/jepsen-planted")]
    pub out: PathBuf,
}

/// A bug, and the run that should catch it.
pub struct Trap {
    pub bug: Bug,
    pub what: &'static str,
    workload: &'static str,
    nemesis: &'static str,
    setup: &'static str,
    time_s: u64,
    checker: &'static str,
    /// The anomalies that this bug causes.
    kinds: &'static [&'static str],
}

const FREED: Trap = Trap {
    bug: Bug::OrphanFreed,
    what: "metad frees the data of an unlinked file that is still open",
    workload: "unlinked",
    nemesis: "none",
    setup: "usual",
    time_s: 10,
    checker: "unlinked",
    kinds: &["freed"],
};

pub const TRAPS: &[Trap] = &[
    Trap {
        bug: Bug::NoFsync,
        what: "metad acknowledges log entries before they are synced to disk",
        workload: "set",
        nemesis: "power-all",
        setup: "usual",
        time_s: 10,
        checker: "set-full",
        kinds: &["lost"],
    },
    Trap {
        bug: Bug::StaleReads,
        what: "metad answers reads without checking that it still is the leader",
        workload: "register",
        nemesis: "partition-leader",
        setup: "usual",
        time_s: 10,
        checker: "linearizable-register",
        kinds: &["not-linearizable"],
    },
    Trap {
        bug: Bug::NoDedup,
        what: "metad applies a retried request again",
        workload: "once",
        nemesis: "kill-leader,pause-leader,partition-client",
        setup: "usual",
        time_s: 20,
        checker: "exactly-once",
        kinds: &["done-twice"],
    },
    Trap {
        bug: Bug::NoFencing,
        what: "metad accepts writes of an expired session whose locks were given to others",
        workload: "lock",
        nemesis: "client-pause",
        setup: "usual",
        time_s: 20,
        checker: "lock",
        kinds: &["not-fenced", "two-holders"],
    },
    Trap {
        bug: Bug::EarlyAck,
        what: "metad acknowledges changes before they are committed",
        workload: "register",
        nemesis: "partition-leader",
        setup: "usual",
        time_s: 10,
        checker: "linearizable-register",
        kinds: &["not-linearizable"],
    },
    Trap {
        bug: Bug::TwoStepRename,
        what: "a mount renames with a link and an unlink",
        workload: "token",
        nemesis: "none",
        setup: "usual",
        time_s: 10,
        checker: "conservation",
        kinds: &["unbalanced", "doubled", "lost"],
    },
    FREED,
    Trap {
        bug: Bug::LateUpload,
        what: "a mount commits data before it is uploaded to the object store",
        workload: "manifest",
        nemesis: "client-kill",
        setup: "usual",
        time_s: 10,
        checker: "manifest",
        kinds: &["unreadable"],
    },
    Trap {
        bug: Bug::StaleTail,
        what: "truncated data comes back when the file grows",
        workload: "file",
        nemesis: "none",
        setup: "usual",
        time_s: 10,
        checker: "locked-file",
        kinds: &["not-linearizable"],
    },
    Trap {
        bug: Bug::OwnClock,
        what: "a leader sets file times by its own clock, even if that is wrong",
        workload: "times",
        nemesis: "clock-leader",
        setup: "usual",
        time_s: 15,
        checker: "times",
        kinds: &["wrong", "went-back"],
    },
    Trap {
        bug: Bug::BlindPack,
        what: "packed data replaces what was written in its place meanwhile",
        workload: "close-to-open",
        nemesis: "none",
        setup: "settling",
        time_s: 10,
        checker: "close-to-open",
        kinds: &["stale"],
    },
    Trap {
        bug: Bug::SharedFreed,
        what: "an object that several files share is deleted with the first of them",
        workload: "manifest",
        nemesis: "none",
        setup: "settling",
        time_s: 10,
        checker: "manifest",
        kinds: &["unreadable"],
    },
    Trap {
        bug: Bug::SilentRecall,
        what: "a directory changes, and others who hold its lease do not learn of it",
        workload: "close-to-open",
        nemesis: "none",
        setup: "usual",
        time_s: 10,
        checker: "close-to-open",
        kinds: &["stale"],
    },
    Trap {
        bug: Bug::KeptLock,
        what: "a mount does not hand over the locks that it granted by itself",
        workload: "lock",
        nemesis: "none",
        setup: "usual",
        time_s: 10,
        checker: "lock",
        kinds: &["not-fenced", "two-holders"],
    },
    Trap {
        bug: Bug::HollowSync,
        what: "fsync on a mount with --writeback does not wait for the cluster",
        workload: "ahead",
        nemesis: "client-kill",
        setup: "writeback",
        time_s: 15,
        checker: "ahead",
        kinds: &["lost"],
    },
    Trap {
        bug: Bug::SwappedSteps,
        what: "a mount with --writeback sends two operations in the wrong order",
        workload: "ahead",
        nemesis: "none",
        setup: "writeback",
        time_s: 10,
        checker: "availability",
        kinds: &["error"],
    },
    Trap {
        bug: Bug::EarlyReturn,
        what: "a mount with --writeback returns a directory before it has sent what it did there",
        workload: "ahead",
        nemesis: "none",
        setup: "writeback",
        time_s: 10,
        checker: "availability",
        kinds: &["error"],
    },
    Trap {
        bug: Bug::BackFromDead,
        what: "a mount with --writeback goes on in directories that were taken from it",
        workload: "ahead",
        nemesis: "partition-client",
        setup: "writeback",
        time_s: 20,
        checker: "ahead",
        kinds: &["stale"],
    },
    Trap {
        bug: Bug::ReusedIds,
        what: "a process that takes a mount over gives new objects the names of old ones",
        workload: "manifest",
        nemesis: "client-take-over",
        setup: "usual",
        time_s: 15,
        checker: "manifest",
        kinds: &["unreadable", "different"],
    },
    Trap {
        bug: Bug::DroppedSteps,
        what: "a process that takes over a mount with --writeback drops what was not sent, in silence",
        workload: "ahead",
        nemesis: "client-take-over",
        setup: "writeback",
        time_s: 10,
        checker: "ahead",
        kinds: &["lost"],
    },
    Trap {
        bug: Bug::ForgottenAnswers,
        what: "a process that takes a mount over does the requests in flight again",
        workload: "once",
        nemesis: "client-take-over",
        setup: "usual",
        time_s: 30,
        checker: "exactly-once",
        kinds: &["done-twice"],
    },
    Trap {
        bug: Bug::DroppedLocks,
        what: "a process that takes a mount over releases all its locks",
        workload: "lock",
        nemesis: "client-take-over",
        setup: "usual",
        time_s: 10,
        checker: "lock",
        kinds: &["not-fenced", "two-holders"],
    },
    Trap {
        bug: Bug::SilentDeath,
        what: "fsync succeeds although written data has died with the process of the mount",
        workload: "journal",
        nemesis: "client-take-over",
        setup: "usual",
        time_s: 5,
        checker: "journal",
        kinds: &["lost"],
    },
    Trap {
        bug: Bug::EmptyParcel,
        what: "holdfast remount does not pass dirty data on",
        workload: "journal",
        nemesis: "client-remount",
        setup: "usual",
        time_s: 5,
        checker: "availability",
        kinds: &["error"],
    },
];

/// The first expected anomaly, and how much the run had done until then.
struct Caught {
    operations: usize,
    seconds: f64,
    anomaly: Anomaly,
}

/// Each with the name of its bug.
pub(crate) fn all_traps() -> impl Iterator<Item = (&'static str, &'static Trap)> {
    TRAPS.iter().map(|trap| (trap.bug.name(), trap)).chain(LATER_TRAPS.iter().map(|(bug, trap)| (bug.name(), trap)))
}

impl Plant {
    /// # Errors
    /// An unknown bug, or a run that cannot be started.
    pub fn run(&self) -> Result<u8, String> {
        let traps: Vec<_> =
            all_traps().filter(|(name, _)| self.only.as_ref().is_none_or(|only| name == only)).collect();
        if traps.is_empty() {
            return Err("unknown bug; `jepsen list` shows all".to_owned());
        }
        let mut failed = 0;
        let mut table = format!("{TABLE_HEAD}\n");
        println!("{TABLE_HEAD}");
        for &(name, trap) in &traps {
            let row = if self.sound { self.stays_silent(name, trap) } else { self.is_caught(name, trap) };
            match row {
                Ok(row) => {
                    println!("{row}");
                    table += &format!("{row}\n");
                }
                Err(why) => {
                    failed += 1;
                    println!("test planted {name} ... FAILED ({why})");
                }
            }
        }
        let path = self.out.join("table.md");
        std::fs::write(&path, table).map_err(|error| format!("write {}: {error}", path.display()))?;
        println!("{} passed, {failed} failed", traps.len() - failed);
        Ok(u8::from(failed > 0))
    }

    /// A row of the table, or why no try caught the bug.
    fn is_caught(&self, name: &str, trap: &Trap) -> Result<String, String> {
        let mut whys = Vec::new();
        for seed in self.seed..self.seed + self.tries {
            match self.one((name, trap), true, seed).and_then(|(_, history)| caught(trap, &history)) {
                Ok(caught) => return Ok(row((name, trap), seed, &caught)),
                Err(why) => whys.push(format!("seed {seed}: {why}")),
            }
        }
        Err(whys.join("; "))
    }

    fn stays_silent(&self, name: &str, trap: &Trap) -> Result<String, String> {
        let (code, _) = self.one((name, trap), false, self.seed)?;
        let seed = self.seed;
        match code {
            Some(0) => Ok(format!(
                "| none, as for {name} | {} | {} | no anomaly, seed {seed} | | |",
                trap.workload, trap.nemesis
            )),
            code => Err(format!("a run without the bug ended with {code:?}, seed {seed}")),
        }
    }

    /// Runs in a process of its own, with or without the bug. Returns the exit code and the history.
    fn one(&self, (name, trap): (&str, &Trap), is_planted: bool, seed: u64) -> Result<(Option<i32>, History), String> {
        let bug = is_planted.then_some(name);
        let dir = self.out.join(format!("{}{name}-{seed}", if is_planted { "" } else { "sound-" }));
        // Left over from an earlier run.
        let _ = std::fs::remove_dir_all(&dir);
        std::fs::create_dir_all(&dir).map_err(|error| format!("make {}: {error}", dir.display()))?;
        let ended = self.start(trap, bug, seed, &dir).map_err(|error| format!("start a run: {error}"))?;
        let history = dir.join(format!("{}-{seed}.jsonl", trap.workload));
        match history.exists() {
            true => Ok((ended, load(&history)?)),
            false => Err(format!("the run ended without a history, see {}", dir.join("log").display())),
        }
    }

    fn start(&self, trap: &Trap, bug: Option<&str>, seed: u64, dir: &Path) -> std::io::Result<Option<i32>> {
        let mut command = Command::new(std::env::current_exe()?);
        command.args(["run", "--workload", trap.workload, "--nemesis", trap.nemesis, "--setup", trap.setup]);
        command.args(["--time", &trap.time_s.to_string(), "--seed", &seed.to_string()]).arg("--out").arg(dir);
        if let Some(bug) = bug {
            command.args(["--planted", bug]);
        }
        let log = File::create(dir.join("log"))?;
        // This process does not kill the run: the run gets Ctrl-C as well, and has to clean up.
        Ok(command.stdout(log.try_clone()?).stderr(log).status()?.code())
    }
}

const TABLE_HEAD: &str = "| bug | workload | fault | caught by | operations | seconds |\n|---|---|---|---|---|---|";

fn row((name, trap): (&str, &Trap), seed: u64, Caught { operations, seconds, anomaly }: &Caught) -> String {
    let Trap { workload, nemesis, checker, .. } = trap;
    let kind = &anomaly.kind;
    format!("| {name} | {workload} | {nemesis} | {checker}: {kind}, seed {seed} | {operations} | {seconds:.1} |")
}

/// The first anomaly of an expected kind from the expected checker.
fn caught(trap: &Trap, history: &History) -> Result<Caught, String> {
    let verdicts = judge(trap.workload, history)?;
    let expected = verdicts.iter().find(|verdict| verdict.checker == trap.checker);
    let anomalies = expected.map(Verdict::anomalies).unwrap_or_default();
    let of_it = anomalies.iter().filter(|anomaly| trap.kinds.contains(&anomaly.kind.as_str()));
    let last_event = |anomaly: &&Anomaly| anomaly.events.iter().copied().max().unwrap_or(u64::MAX);
    let Some(anomaly) = of_it.min_by_key(last_event) else {
        let others: Vec<_> = verdicts.iter().filter(|v| !v.is_valid()).map(|v| v.checker.as_str()).collect();
        return Err(match others.is_empty() {
            true => "no checker reported anything".to_owned(),
            false => format!("{} did not report the expected anomaly; not valid: {}", trap.checker, others.join(", ")),
        });
    };
    let before = history.events.iter().take_while(|event| event.index <= last_event(&anomaly));
    let seconds = before.clone().last().map_or(0.0, |event| event.time as f64 / 1e9);
    let operations = before.filter(|event| event.kind == Kind::Invoke && event.process != Process::Nemesis).count();
    Ok(Caught { operations, seconds, anomaly: anomaly.clone() })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::history::build::Build;
    use crate::nemesis;
    use crate::workload;
    use serde_json::json;

    #[test]
    fn every_bug_has_its_trap() {
        // tests/crash catches this one: directories that all clients change at once are not leased.
        for (name, bug) in Bug::ALL.into_iter().filter(|(_, bug)| *bug != Bug::LongLease) {
            let trap = TRAPS.iter().find(|trap| trap.bug == bug).unwrap_or_else(|| panic!("no trap for {name}"));
            assert!(workload::by_name(trap.workload).is_ok(), "{name}");
            assert!(
                trap.nemesis == "none" || trap.nemesis.split(',').all(|one| nemesis::by_name(one).is_ok()),
                "{name}"
            );
            let checkers = crate::checker::suite::checkers(trap.workload, &History::default()).expect("known");
            assert!(checkers.iter().any(|checker| checker.name() == trap.checker), "{name}");
        }
    }

    #[test]
    fn only_the_expected_words_of_the_expected_checker_count() {
        let trap = TRAPS.iter().find(|trap| trap.bug == Bug::LateUpload).expect("a trap");
        let mut build = Build::default();
        build.run(1, "fsync", json!({"file": "f", "checksum": "a"}), json!({}));
        let mut lost = build.clone();
        lost.run(2, "read-back", json!({"file": "f"}), json!({"errno": "ENOENT"}));
        assert!(
            caught(trap, &lost.history())
                .is_err_and(|why| why.contains("manifest did not report the expected anomaly"))
        );
        build.run(2, "read-back", json!({"file": "f"}), json!({"errno": "EIO"}));
        let caught = caught(trap, &build.history()).expect("caught");
        assert_eq!((caught.operations, caught.anomaly.kind.as_str()), (2, "unreadable"));
    }
}
