//! Suite: which checkers check which workload.

use super::after_run::{self, AfterRun};
use super::ahead::Ahead;
use super::append::Append;
use super::availability::Availability;
use super::bytes::Bytes;
use super::close_to_open::CloseToOpen;
use super::conservation::Conservation;
use super::exactly_once::ExactlyOnce;
use super::faults::Faults;
use super::journal::Journal;
use super::linearizable::{Linearizable, STEPS_MAX};
use super::lock::Lock;
use super::locked_file::LockedFile;
use super::manifest::Manifest;
use super::mapped::Mapped;
use super::replay::Replay;
use super::set_full::SetFull;
use super::shell::Shell;
use super::times::Times;
use super::unlinked::Unlinked;
use super::{Checker, Verdict};
use crate::history::History;
use crate::model::register::Register;
use crate::model::tree::Tree;

/// The cluster must serve again within this time after a fault was healed.
pub(crate) const RECOVERY_MS_MAX: u64 = 60_000;

/// A workload, and the promise that it tests.
pub struct Promise {
    pub workload: &'static str,
    checkers: fn() -> Vec<Box<dyn Checker>>,
}

pub(crate) const PROMISES: &[Promise] = &[
    // Metadata is linearizable.
    Promise { workload: "tree", checkers: || vec![tree()] },
    // Metadata is linearizable, also in long runs.
    Promise {
        workload: "log",
        checkers: || {
            vec![Box::new(Replay {
                name: "replay",
                model: Tree,
                partition: "tree",
                reads: &["stat", "has", "readdir"],
                steps_max: STEPS_MAX,
            })]
        },
    },
    // Each key is linearizable.
    Promise { workload: "register", checkers: || vec![register()] },
    // What was read ahead is linearizable.
    Promise { workload: "walk", checkers: || vec![register()] },
    // What leases answer is linearizable.
    Promise { workload: "cached", checkers: || vec![register()] },
    // Appends to lists are strictly serializable.
    Promise { workload: "append", checkers: || vec![Box::new(Append)] },
    // Nothing acknowledged is lost.
    Promise { workload: "set", checkers: || vec![Box::new(SetFull)] },
    // A rename is atomic.
    Promise { workload: "token", checkers: || vec![Box::new(Conservation)] },
    // A request that is sent again takes effect once.
    Promise { workload: "once", checkers: || vec![Box::new(ExactlyOnce)] },
    // An expired lock holder cannot write any more.
    Promise { workload: "lock", checkers: || vec![Box::new(Lock)] },
    // Who has lost a lock changes no other file.
    Promise { workload: "lock-file", checkers: || vec![Box::new(Lock)] },
    // Open sees what was written before the last close.
    Promise { workload: "close-to-open", checkers: || vec![Box::new(CloseToOpen)] },
    // A new lock holder sees the changes of the last one.
    Promise { workload: "file", checkers: || vec![Box::new(LockedFile)] },
    // Every read gives the right bytes, whatever other processes do.
    Promise { workload: "bytes", checkers: || vec![Box::new(Bytes)] },
    // File times are correct, even if clocks are wrong.
    Promise { workload: "times", checkers: || vec![Box::new(Times)] },
    // Data survives once fsync returned.
    Promise { workload: "manifest", checkers: || vec![Box::new(Manifest)] },
    // What one client made in a directory survives in order, and all of it once fsync returned.
    Promise { workload: "ahead", checkers: || vec![Box::new(Ahead)] },
    // An open file stays readable after its last name is removed.
    Promise { workload: "unlinked", checkers: || vec![Box::new(Unlinked)] },
    // An append happens once, and the next fsync saves it or fails.
    Promise { workload: "journal", checkers: || vec![Box::new(Journal)] },
    // The holder of a page's lock sees what the last one has stored into a mapping, and synced.
    Promise { workload: "mapped-records", checkers: || vec![Box::new(Mapped)] },
    // Machines that change different bytes of one mapped page keep each other's changes.
    Promise { workload: "mapped-rows", checkers: || vec![Box::new(Mapped)] },
    // An outage fails no call and costs no data.
    Promise { workload: "shell", checkers: || vec![Box::new(Shell)] },
];

fn tree() -> Box<dyn Checker> {
    Box::new(Linearizable { name: "linearizable-tree", model: Tree, partition: "tree", steps_max: STEPS_MAX })
}

fn register() -> Box<dyn Checker> {
    Box::new(Linearizable { name: "linearizable-register", model: Register, partition: "key", steps_max: STEPS_MAX })
}

/// The verdicts of all checkers of these workloads.
///
/// # Errors
/// An unknown workload.
pub(crate) fn judge(workloads: &str, history: &History) -> Result<Vec<Verdict>, String> {
    Ok(checkers(workloads, history)?.iter().map(|checker| checker.check(history)).collect())
}

/// The checkers of a workload, or of several separated by commas, and those that every run has.
///
/// # Errors
/// An unknown workload.
pub(crate) fn checkers(workloads: &str, history: &History) -> Result<Vec<Box<dyn Checker>>, String> {
    let mut checkers = Vec::new();
    for workload in workloads.split(',') {
        let Some(promise) = PROMISES.iter().find(|promise| promise.workload == workload) else {
            let known: Vec<_> = PROMISES.iter().map(|promise| promise.workload).collect();
            return Err(format!("unknown workload {workload:?}; use one of {}", known.join(", ")));
        };
        checkers.extend((promise.checkers)());
    }
    let is_ordered = history.about("nemesis").is_some_and(|nemesis| nemesis != "none");
    if is_ordered || history.nemesis().next().is_some() {
        checkers.push(Box::new(Faults));
    }
    for key in after_run::ALL.into_iter().filter(|key| history.about(key).is_some()) {
        checkers.push(Box::new(AfterRun(key)));
    }
    checkers.push(Box::new(Availability { recovery_ms_max: RECOVERY_MS_MAX }));
    Ok(checkers)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::history::build::Build;

    #[test]
    fn each_workload_has_a_checker_and_nothing_passes_an_empty_history() {
        for promise in PROMISES {
            let checkers = checkers(promise.workload, &History::default()).expect("known");
            assert_eq!(checkers.len(), 2);
            assert!(checkers.iter().all(|checker| !checker.check(&History::default()).is_valid()));
        }
        assert!(checkers("tree,fly", &History::default()).is_err());
    }

    #[test]
    fn faults_are_judged_where_there_were_to_be_some() {
        let count = |history: &History| checkers("tree,set", history).expect("known").len();
        let mut history = History::default();
        history.meta.insert("nemesis".into(), "none".into());
        assert_eq!(count(&history), 3);
        history.meta.insert("nemesis".into(), "kill".into());
        assert_eq!(count(&history), 4);
        let mut build = Build::default();
        build.fault("kill", 1, true);
        assert_eq!(count(&build.history()), 4);
    }
}
