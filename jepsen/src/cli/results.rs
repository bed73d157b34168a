//! results: summarises many runs in tables, as jepsen/RESULTS.md has them.

use super::check::load;
use crate::checker::availability::{Availability, Samples, ranks};
use crate::checker::occurrence::occurrences;
use crate::checker::suite::{RECOVERY_MS_MAX, judge};
use crate::checker::{Outcome, Verdict};
use crate::history::{History, Kind, Process};
use clap::Args;
use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

#[derive(Debug, Args)]
pub struct Results {
    /// Directory with the histories of the runs
    #[arg(default_value = "target/jepsen")]
    pub dir: PathBuf,
}

/// The workload whose pauses are reported: its clients are applications on mounts.
const ON_A_MOUNT: &str = "set";
const COLUMNS_MAX: usize = 120;
/// Stands for all faults that were injected together.
const TOGETHER: &str = "several at once";

#[derive(Debug, Default)]
struct Fault {
    count: usize,
    bit: usize,
    seen: Samples,
}

#[derive(Debug, Default)]
struct Workload {
    runs: u64,
    operations: usize,
    violations: usize,
    unknowns: usize,
}

/// The sum of all histories of one command.
#[derive(Debug, Default)]
struct Run {
    operations: usize,
    faults: usize,
    not_valid: BTreeSet<String>,
}

#[derive(Debug, Default)]
struct Sum {
    seconds: f64,
    /// Between the start of a fault and the end of its healing.
    fault_seconds: f64,
    workloads: BTreeMap<String, Workload>,
    faults: BTreeMap<String, Fault>,
    runs: BTreeMap<String, Run>,
}

/// p50, p99 and the maximum.
fn spread(samples: &[u64]) -> String {
    ranks(samples.to_vec()).map(|rank| rank.unwrap_or(0).to_string()).join(", ")
}

impl Sum {
    fn add(&mut self, history: &History, verdicts: &[Verdict]) {
        let name = history.about("workload").unwrap_or("?");
        let is_asked = |event: &&crate::history::Event| event.kind == Kind::Invoke && event.process != Process::Nemesis;
        let operations = history.events.iter().filter(is_asked).count();
        let of = self.workloads.entry(name.to_owned()).or_default();
        of.runs += 1;
        of.operations += operations;
        // A fault without effect fails its run, but breaks no promise.
        let promises = verdicts.iter().filter(|verdict| verdict.checker != "faults");
        of.violations += promises.map(|verdict| verdict.anomalies_count).sum::<usize>();
        of.unknowns += verdicts.iter().filter(|verdict| matches!(verdict.outcome, Outcome::Unknown(_))).count();
        let command = history.about("command").unwrap_or("?");
        let is_new_run = !self.runs.contains_key(command);
        let run = self.runs.entry(command.to_owned()).or_default();
        run.operations += operations;
        let failed = verdicts.iter().filter(|verdict| !verdict.is_valid());
        run.not_valid.extend(failed.map(|verdict| format!("{name}: {}", verdict.checker)));
        // All histories of a run have the same faults.
        if is_new_run {
            for one in occurrences(history) {
                run.faults += 1;
                self.fault_seconds += one.end_ns.map_or(0.0, |end| end.saturating_sub(one.start_ns) as f64 / 1e9);
            }
            self.seconds += history.events.last().map_or(0, |event| event.time) as f64 / 1e9;
        }
        if name == ON_A_MOUNT {
            self.add_faults(history);
        }
    }

    fn add_faults(&mut self, history: &History) {
        let row = |fault: &str| if fault.contains('+') { TOGETHER.to_owned() } else { fault.to_owned() };
        for one in occurrences(history) {
            let fault = self.faults.entry(row(&one.fault)).or_default();
            fault.count += 1;
            fault.bit += usize::from(one.bit == Some(true));
        }
        for (name, samples) in (Availability { recovery_ms_max: RECOVERY_MS_MAX }).measure(history) {
            self.faults.entry(row(&name)).or_default().seen.extend(samples);
        }
    }

    fn table(&self) -> String {
        let operations: usize = self.workloads.values().map(|workload| workload.operations).sum();
        let (minutes, of_faults) = (self.seconds / 60.0, self.fault_seconds / 60.0);
        let mut text =
            format!("{operations} operations in {minutes:.0} minutes, {of_faults:.0} of them with a fault.\n\n");
        text += "| workload | runs | operations | violations | unknown |\n|---|---|---|---|---|\n";
        for (name, Workload { runs, operations, violations, unknowns }) in &self.workloads {
            text += &format!("| {name} | {runs} | {operations} | {violations} | {unknowns} |\n");
        }
        text += FAULTS_HEAD;
        for (name, Fault { count, bit, seen }) in &self.faults {
            let [pause, call, recovery] = [&seen.pauses_ms, &seen.calls_ms, &seen.recoveries_ms].map(|ms| spread(ms));
            text += &format!("| {name} | {count} | {bit} | {pause} | {call} | {recovery} | {} |\n", seen.error_count);
        }
        text += "\nThe commands of these runs:\n\n```\n";
        for (command, Run { operations, faults, not_valid }) in &self.runs {
            let not_valid: String = not_valid.iter().map(|checker| format!("; not valid: {checker}")).collect();
            text += &format!("# {operations} operations, {faults} faults{not_valid}\n{}\n", wrapped(command));
        }
        text += "```\n";
        text
    }
}

const FAULTS_HEAD: &str = "
Milliseconds on mounts, as p50, p99, max. Pause: no client got an answer. Recovery: from healing to the first answer.

| fault | times | took effect | pause | longest call | recovery | errors |
|---|---|---|---|---|---|---|
";

/// A command on lines of at most `COLUMNS_MAX`, which a shell reads as one.
fn wrapped(command: &str) -> String {
    let (mut text, mut column) = (String::new(), 0);
    for piece in command.split_inclusive([',', ' ']) {
        if column + piece.len() >= COLUMNS_MAX {
            text += "\\\n";
            column = 0;
        }
        text += piece;
        column += piece.len();
    }
    text
}

/// All histories below a directory.
fn histories(dir: &Path) -> Vec<PathBuf> {
    let mut files = holdfast_tests::files::files_below(dir);
    files.retain(|path| path.extension().is_some_and(|ending| ending == "jsonl"));
    files.sort();
    files
}

impl Results {
    /// # Errors
    /// A file that is not a history.
    pub fn run(&self) -> Result<u8, String> {
        let mut sum = Sum::default();
        for path in histories(&self.dir) {
            let history = load(&path)?;
            sum.add(&history, &judge(history.about("workload").unwrap_or("?"), &history)?);
        }
        print!("{}", sum.table());
        Ok(0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::history::build::Build;
    use serde_json::json;

    #[test]
    fn runs_are_summed_by_workload_and_fault() {
        let mut build = Build::default();
        build.run(1, "add", json!({"set": "d", "element": "a"}), json!({}));
        build.fault("kill-leader", 1, true);
        build.heal(1);
        build.run(1, "read", json!({"set": "d"}), json!({"elements": []}));
        let mut history = build.history();
        history.meta.insert("workload".into(), json!("set"));
        let verdicts = judge("set", &history).expect("known");
        let mut sum = Sum::default();
        sum.add(&history, &verdicts);
        sum.add(&history, &verdicts);
        let table = sum.table();
        assert!(table.contains("| set | 2 | 4 | 2 | 0 |"), "{table}");
        assert!(table.contains("| kill-leader | 2 | 2 |"), "{table}");
    }

    #[test]
    fn the_faults_of_a_run_count_once_with_any_workloads() {
        let mut build = Build::default();
        build.fault("kill-leader", 1, true);
        let mut sum = Sum::default();
        for workload in ["lock", "tree"] {
            let mut history = build.history();
            history.meta.insert("workload".into(), json!(workload));
            sum.add(&history, &[]);
        }
        assert!(sum.table().contains("# 0 operations, 1 faults"), "{}", sum.table());
    }

    #[test]
    fn a_long_command_is_wrapped_for_a_shell() {
        let command = format!("jepsen run --nemesis {} --seed 1", vec!["kill-leader"; 30].join(","));
        let text = wrapped(&command);
        assert!(text.lines().count() > 2 && text.lines().all(|line| line.len() <= COLUMNS_MAX), "{text}");
        assert_eq!(text.replace("\\\n", ""), command);
    }
}
