//! run: one run from the command line, with a history and a report for each workload.

use super::check::{exit_code, tell};
use super::plant::all_traps;
use crate::history::jsonl;
use crate::run::setup::{self, Setup};
use crate::run::{self, Judged, Plan};
use crate::{nemesis, report, workload};
use clap::Args;
use holdfast_proto::bugs::Bug;
use holdfast_tests::process;
use std::path::{Path, PathBuf};
use std::time::Duration;

#[derive(Debug, Args)]
#[command(
    after_help = "Needs root, ip(8), nft(8) and mkfs.ext4. Example:\n  jepsen run --workload tree,set --nemesis kill-leader,power-all --time 120"
)]
pub struct Run {
    /// What the clients do: names from `jepsen list`, separated by commas, or `all`
    #[arg(long, value_delimiter = ',', required = true)]
    pub workload: Vec<String>,
    /// Faults to inject: names from `jepsen list`, separated by commas, `all` or `none`
    #[arg(long, value_delimiter = ',', default_value = "none")]
    pub nemesis: Vec<String>,
    /// Seconds to inject faults
    #[arg(long, default_value_t = 60)]
    pub time: u64,
    /// Seconds that each fault lasts [default: a few, by its kind]
    #[arg(long)]
    pub fault_time: Option<u64>,
    /// The volume's option retry_deadline_ms, in a run with faults of the store
    #[arg(long)]
    pub retry_deadline_ms: Option<u64>,
    /// Seed for all random choices [default: random]
    #[arg(long)]
    pub seed: Option<u64>,
    /// Nodes of the metadata cluster
    #[arg(long, default_value_t = 3)]
    pub nodes: u64,
    /// Clients, each in its own network namespace
    #[arg(long, default_value_t = 4)]
    pub clients: u64,
    /// Clients that also have a mount
    #[arg(long, default_value_t = 2)]
    pub mounts: u64,
    /// Start all processes with this known bug (see `jepsen list`): a checker must find it
    #[arg(long)]
    pub planted: Option<String>,
    /// Faults to inject at the same time, of different kinds
    #[arg(long, default_value_t = 1)]
    pub at_once: usize,
    /// Configuration of the cluster and the mounts (see `jepsen list`)
    #[arg(long, default_value = "usual")]
    pub setup: String,
    /// Directory for histories and reports
    #[arg(long, default_value = "target/jepsen")]
    pub out: PathBuf,
}

impl Run {
    /// # Errors
    /// An unknown name, or a file that cannot be written.
    pub fn run(&self) -> Result<u8, String> {
        let plan = self.plan()?;
        self.write_all(&plan, &run::run(&plan, &|step| println!("  {step}"))?)
    }

    /// Also prints it, and prepares this process for it.
    pub(super) fn plan(&self) -> Result<Plan, String> {
        let named =
            |name: &String| Bug::named(name).ok_or_else(|| format!("unknown bug {name:?}; `jepsen list` shows all"));
        let planted = self.planted.as_ref().map(named).transpose()?;
        let setup = Setup::by_name(&self.setup)?;
        let suitable = workload::for_all_faults().filter(|name| setup.suits(name));
        let possible = nemesis::ALL.iter().map(|kind| kind.name).filter(|name| setup.allows(name));
        let plan = Plan {
            // A run may have no faults, but it needs a workload.
            workloads: meant(&self.workload, suitable),
            nemeses: meant(&without_none(&self.nemesis), possible),
            time: Duration::from_secs(self.time),
            fault_time: self.fault_time.map(Duration::from_secs),
            retry_deadline_ms: self.retry_deadline_ms,
            seed: self.seed.unwrap_or_else(|| u64::from(rand::random::<u32>())),
            nodes: self.nodes,
            clients: self.clients,
            mounts: self.mounts,
            planted,
            at_once: self.at_once,
            setup,
        };
        println!("{}", plan.command());
        process::end_in_order();
        Ok(plan)
    }

    /// Returns the worst exit code.
    pub(super) fn write_all(&self, plan: &Plan, judged: &[Judged]) -> Result<u8, String> {
        judged.iter().try_fold(0, |worst, one| Ok(self.write(plan, one)?.max(worst)))
    }

    fn write(&self, plan: &Plan, judged: &Judged) -> Result<u8, String> {
        let name = judged.history.about("workload").unwrap_or("run");
        let path = self.out.join(format!("{name}-{}", plan.seed));
        let write = |path: &Path, text: String| {
            std::fs::write(path, text).map_err(|error| format!("write {}: {error}", path.display()))
        };
        std::fs::create_dir_all(&self.out).map_err(|error| format!("make {}: {error}", self.out.display()))?;
        write(&path.with_extension("jsonl"), jsonl::write(&judged.history))?;
        write(&path.with_extension("html"), report::html(&judged.history, &judged.verdicts))?;
        println!("{name}: {}", path.with_extension("html").display());
        judged.verdicts.iter().for_each(|verdict| print!("{}", tell(verdict)));
        Ok(exit_code(&judged.verdicts))
    }
}

/// The given names, or all names for `all`.
fn meant<'a>(given: &[String], all: impl Iterator<Item = &'a str>) -> Vec<String> {
    match given {
        [one] if one == "all" => all.map(str::to_owned).collect(),
        names => names.to_vec(),
    }
}

fn without_none(names: &[String]) -> Vec<String> {
    names.iter().filter(|name| *name != "none").cloned().collect()
}

/// Prints all names that the options accept.
pub(crate) fn list() -> u8 {
    println!("workloads (--workload)");
    workload::NAMES.iter().for_each(|(name, what)| println!("  {name:18} {what}"));
    println!("faults (--nemesis)");
    nemesis::ALL.iter().for_each(|kind| println!("  {:18} {}", kind.name, kind.what));
    println!("setups (--setup)");
    setup::ALL.iter().for_each(|setup| println!("  {:18} {}", setup.name, setup.what));
    println!("bugs to plant (--planted)");
    all_traps().for_each(|(name, trap)| println!("  {name:18} {}", trap.what));
    0
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn all_stands_for_names_and_none_for_no_fault() {
        let names = |given: &[&str]| given.iter().map(|name| name.to_string()).collect::<Vec<_>>();
        let of = |given: &[&str]| meant(&without_none(&names(given)), ["a", "b"].into_iter());
        assert_eq!(of(&["all"]), ["a", "b"]);
        assert_eq!(of(&["none"]), names(&[]));
        assert_eq!(of(&["b"]), ["b"]);
    }
}
