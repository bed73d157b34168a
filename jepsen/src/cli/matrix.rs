//! matrix: all workloads under all faults, and in all setups, in runs of a few faults each.

use crate::checker::calls::{TAKE_OVER, WITHOUT_DATA};
use crate::run::setup;
use crate::workload::mapped;
use crate::{nemesis, workload};
use clap::Args;
use rand::SeedableRng;
use rand::rngs::StdRng;
use rand::seq::SliceRandom;
use std::path::PathBuf;
use std::process::Command;

#[derive(Debug, Args)]
#[command(after_help = "Each run prints the command that repeats it. The last line is `N passed, N failed`.")]
pub struct Matrix {
    /// Inject nearly every fault once with a fixed seed, then some of them again, several at once, with a random seed
    #[arg(long)]
    pub short: bool,
    /// Leave out the runs with a random seed
    #[arg(long)]
    pub fixed: bool,
    /// Duration in hours, without --short
    #[arg(long, default_value_t = 2.0)]
    pub hours: f64,
    /// Seed of the random runs [default: random]
    #[arg(long)]
    pub seed: Option<u64>,
    /// Directory for histories and reports
    #[arg(long, default_value = "target/jepsen")]
    pub out: PathBuf,
}

/// Faults in a short run.
const FAULTS: usize = 7;
/// Faults in a long run. Starting a cluster takes as long as two faults.
const FAULTS_LONG: usize = 16;
/// Seconds for one fault and the pause after it, approximately.
const FAULT_S: u64 = 6;
const FIXED_SEED: u64 = 1;
/// Faults that the short matrix leaves out to save time.
const ONLY_LONG: &[&str] = &[
    "client-remount",
    TAKE_OVER,
    "clock-client",
    "clock-leader",
    "disk-hangs",
    "disk-reads-hang",
    "dns-dead",
    "dns-slow",
    "dns-wrong",
    "group-damage",
    "group-kill",
    "group-pause",
    "large-packets",
    "log-blocks",
    "log-blocks-mounts",
    "partition-followers",
    "slow-disk",
    "slow-link",
    "store-clock-skew",
    "store-data-away",
    "store-denies",
    "store-holds-puts",
    "store-loses",
    "store-refuses-puts",
    "store-throttles",
    "store-token-expired",
    "throttle-all",
    "throttle-one",
    "throttle-two",
];
/// The same for workloads.
const ONLY_LONG_WORKLOADS: &[&str] = &["journal", "lock-file"];
/// All workloads that suit the setup.
const ALL: &str = "all";
/// Mounts in a run. With three, a page can meet the commits of two other machines at once.
const MOUNTS: u64 = 2;
const MOUNTS_OF_MAPPINGS: u64 = 3;
/// Seconds of a run without faults.
const CALM_RUN_S: u64 = 30;
/// How many faults the random runs inject at the same time, in turn.
const AT_ONCE: [usize; 4] = [3, 1, 2, 1];

impl Matrix {
    /// # Errors
    /// A run cannot be started.
    pub fn run(&self) -> Result<u8, String> {
        let seed = self.seed.unwrap_or_else(|| u64::from(rand::random::<u32>()));
        let mut runs = if self.short { short(seed) } else { long(seed, self.hours) };
        runs.retain(|run| !self.fixed || run.seed == FIXED_SEED);
        let mut failed = 0;
        for (number, run) in runs.iter().enumerate() {
            if !self.one(number + 1, run)? {
                failed += 1;
                println!("test run {} ... FAILED", number + 1);
            }
        }
        println!("{} passed, {failed} failed", runs.len() - failed);
        Ok(u8::from(failed > 0))
    }

    /// Each run is a process of its own. If it panics, it cleans up after itself, and the matrix goes on.
    fn one(&self, number: usize, run: &Run) -> Result<bool, String> {
        let own = std::env::current_exe().map_err(|error| format!("find this program: {error}"))?;
        let mut command = Command::new(own);
        command.args(["run", "--workload", &run.workloads]);
        let is_calm = run.faults.is_empty();
        let faults = if is_calm { "none".to_owned() } else { run.faults.join(",") };
        let seconds = if is_calm { CALM_RUN_S } else { run.faults.len() as u64 * FAULT_S };
        command.args(["--nemesis", &faults, "--setup", run.setup, "--mounts", &run.mounts.to_string()]);
        command.args(["--time", &seconds.to_string(), "--seed", &run.seed.to_string()]);
        command.args(["--at-once", &run.at_once.to_string()]);
        command.arg("--out").arg(self.out.join(format!("run-{number}")));
        // This process does not kill the run: the run gets Ctrl-C as well, and has to clean up.
        let ended = command.status().map_err(|error| format!("start a run: {error}"))?;
        Ok(ended.success())
    }
}

struct Run {
    seed: u64,
    workloads: String,
    faults: Vec<String>,
    at_once: usize,
    setup: &'static str,
    mounts: u64,
}

impl Run {
    /// All workloads in the usual setup, with one fault at a time.
    fn usual(seed: u64, faults: Vec<String>) -> Run {
        Run { seed, workloads: ALL.to_owned(), faults, at_once: 1, setup: setup::ALL[0].name, mounts: MOUNTS }
    }

    /// The same faults, with the workloads of mappings.
    fn with_mappings(self) -> Run {
        Run { workloads: [mapped::RECORDS, mapped::ROWS].join(","), mounts: MOUNTS_OF_MAPPINGS, ..self }
    }
}

/// Each fault once, and one run with several at once. Then mappings, without faults and with some.
fn short(seed: u64) -> Vec<Run> {
    let is_short = |name: &str| !ONLY_LONG.contains(&name);
    let mut runs = each_once(&is_short);
    runs.push(again(seed, 0, FAULTS, &is_short));
    let workloads = workload::for_all_faults().filter(|name| !ONLY_LONG_WORKLOADS.contains(name));
    let workloads = workloads.collect::<Vec<_>>().join(",");
    let mapped = [Run::usual(FIXED_SEED, Vec::new()), again(seed, 1, FAULTS, &is_short)].map(Run::with_mappings);
    runs.into_iter().map(|run| Run { workloads: workloads.clone(), ..run }).chain(mapped).collect()
}

/// Each fault once, each setup with some faults, the hand-overs, the mappings, then random faults for so many hours.
fn long(seed: u64, hours: f64) -> Vec<Run> {
    let mut runs = each_once(&|_| true);
    let unusual = setup::ALL.iter().filter(|setup| !setup.is_usual());
    for (step, setup) in (0..).zip(unusual) {
        runs.push(Run { setup: setup.name, ..again(seed, step, FAULTS, &|fault| setup.allows(fault)) });
    }
    runs.extend(hand_overs(seed));
    runs.extend(mappings(seed));
    let count = (hours * 3600.0 / (FAULTS_LONG as f64 * FAULT_S as f64)).ceil() as u64;
    runs.extend((0..count).map(|step| again(seed, step, FAULTS_LONG, &|_| true)));
    runs
}

/// Remounts and take-overs, alone and beside leader kills, with and without `--writeback`. There, data that dies takes
/// later operations along. So the workloads without data get a run of their own.
fn hand_overs(seed: u64) -> Vec<Run> {
    let faults =
        ["client-remount", TAKE_OVER, "kill-leader"].repeat(2).into_iter().map(str::to_owned).collect::<Vec<_>>();
    let ways = [("usual", ALL.to_owned()), ("writeback", ALL.to_owned()), ("writeback", WITHOUT_DATA.join(","))];
    let both = |(setup, workloads): (_, String)| {
        [1, 2].map(|at_once| Run { workloads: workloads.clone(), at_once, setup, ..Run::usual(seed, faults.clone()) })
    };
    ways.into_iter().flat_map(both).collect()
}

/// The workloads of mappings: without faults, with each fault once, and in each setup with some faults.
fn mappings(seed: u64) -> Vec<Run> {
    let mut runs = vec![Run::usual(FIXED_SEED, Vec::new())];
    runs.extend(batches(seed, FAULTS_LONG, &|_| true).into_iter().map(|faults| Run::usual(seed, faults)));
    let unusual = setup::ALL.iter().filter(|setup| !setup.is_usual());
    for (step, setup) in (0..).zip(unusual) {
        runs.push(Run { setup: setup.name, ..again(seed, step, FAULTS, &|fault| setup.allows(fault)) });
    }
    runs.into_iter().map(Run::with_mappings).collect()
}

fn each_once(wanted: &dyn Fn(&str) -> bool) -> Vec<Run> {
    batches(FIXED_SEED, FAULTS, wanted).into_iter().map(|faults| Run::usual(FIXED_SEED, faults)).collect()
}

/// One random run.
fn again(seed: u64, step: u64, count: usize, wanted: &dyn Fn(&str) -> bool) -> Run {
    let seed = seed + step;
    let at_once = AT_ONCE[step as usize % AT_ONCE.len()];
    let faults = batches(seed, count, wanted).swap_remove(0);
    Run { at_once, ..Run::usual(seed, faults) }
}

/// The wanted faults in random order, in groups of `count`.
fn batches(seed: u64, count: usize, wanted: &dyn Fn(&str) -> bool) -> Vec<Vec<String>> {
    let names = nemesis::ALL.iter().map(|kind| kind.name).filter(|name| wanted(name));
    let mut names: Vec<_> = names.map(str::to_owned).collect();
    names.shuffle(&mut StdRng::seed_from_u64(seed));
    names.chunks(count).map(<[String]>::to_vec).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::BTreeSet;

    #[test]
    fn every_fault_is_in_one_run_of_the_long_matrix_and_most_are_in_the_short_one() {
        let in_order = |mut names: Vec<String>| {
            names.sort();
            names
        };
        let known = in_order(nemesis::ALL.iter().map(|kind| kind.name.to_owned()).collect());
        assert_eq!(in_order(batches(7, FAULTS, &|_| true).concat()), known);
        assert_ne!(batches(7, FAULTS, &|_| true), batches(8, FAULTS, &|_| true));
        let faults = |runs: Vec<Run>| runs.into_iter().flat_map(|run| run.faults).collect::<BTreeSet<_>>();
        assert_eq!(faults(long(7, 0.1)), known.iter().cloned().collect());
        let left_out: Vec<_> = known.into_iter().filter(|name| !faults(short(7)).contains(name)).collect();
        assert_eq!(left_out, ONLY_LONG);
    }

    #[test]
    fn both_matrices_have_mappings_on_three_mounts_with_and_without_faults() {
        for runs in [short(7), long(7, 0.1)] {
            let mapped = runs.iter().filter(|run| run.workloads == "mapped-records,mapped-rows" && run.mounts == 3);
            assert_eq!(mapped.map(|run| run.faults.is_empty()).collect::<BTreeSet<_>>(), [false, true].into());
        }
    }
}
