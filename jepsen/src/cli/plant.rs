//! plant: tests the checkers. It runs binaries with a known bug in them (`holdfast_proto::faults`), one bug at a time,
//! under the workload and faults that should reveal it. A bug counts as caught only if the expected checker reports an
//! expected anomaly: a run that fails for another reason has caught nothing.

pub(crate) mod traps;

use super::check::load;
use crate::checker::suite::judge;
use crate::checker::{Anomaly, Verdict};
use crate::history::{History, Kind, Process};
use clap::Args;
use std::fs::File;
use std::path::{Path, PathBuf};
use std::process::Command;

#[derive(Debug, Args)]
#[command(
    after_help = "Needs the binaries of `cargo build --workspace --features faults,faulty --bin metad-faulty --bin holdfast-faulty`. \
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

/// The first expected anomaly, and how much the run had done until then.
struct Caught {
    operations: usize,
    seconds: f64,
    anomaly: Anomaly,
}

/// Each with the name of its bug.
pub(crate) fn all_traps() -> impl Iterator<Item = (&'static str, &'static traps::Trap)> {
    traps::TRAPS.iter().map(|trap| (trap.bug.name(), trap))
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
    fn is_caught(&self, name: &str, trap: &traps::Trap) -> Result<String, String> {
        let mut whys = Vec::new();
        for seed in self.seed..self.seed + self.tries {
            match self.one(name, trap, true, seed).and_then(|(_, history)| caught(trap, &history)) {
                Ok(caught) => return Ok(row(name, trap, seed, &caught)),
                Err(why) => whys.push(format!("seed {seed}: {why}")),
            }
        }
        Err(whys.join("; "))
    }

    fn stays_silent(&self, name: &str, trap: &traps::Trap) -> Result<String, String> {
        let (code, _) = self.one(name, trap, false, self.seed)?;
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
    fn one(
        &self,
        name: &str,
        trap: &traps::Trap,
        is_planted: bool,
        seed: u64,
    ) -> Result<(Option<i32>, History), String> {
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

    fn start(&self, trap: &traps::Trap, bug: Option<&str>, seed: u64, dir: &Path) -> std::io::Result<Option<i32>> {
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

fn row(name: &str, trap: &traps::Trap, seed: u64, Caught { operations, seconds, anomaly }: &Caught) -> String {
    let traps::Trap { workload, nemesis, checker, .. } = trap;
    let kind = &anomaly.kind;
    format!("| {name} | {workload} | {nemesis} | {checker}: {kind}, seed {seed} | {operations} | {seconds:.1} |")
}

/// The first anomaly of an expected kind from the expected checker.
fn caught(trap: &traps::Trap, history: &History) -> Result<Caught, String> {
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
    use holdfast_proto::bugs::Bug;
    use serde_json::json;

    #[test]
    fn every_trap_names_a_workload_faults_and_a_checker_that_exist() {
        for (name, trap) in all_traps() {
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
        let trap = traps::TRAPS.iter().find(|trap| trap.bug == Bug::LateUpload).expect("a trap");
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
