//! Long searches through seeds: each planted bug must be caught, and each seed must give the same run twice. They are
//! compiled only with the feature `faults`, so plain `cargo test` does not run them. `make slow` does.

use crate::batch::run_in_child;
use crate::plan::{LONG_EVERY, Plan};
use crate::planted::Planted;
use crate::tally::{self, Tally};

#[test]
fn the_same_seed_gives_the_same_run() {
    let happened = Tally::default();
    // Which seeds have these events depends on the code, so try some.
    let has_all = |tally: &Tally| tally.of(tally::FED) > 0 && tally.of(tally::ADDED) > 0;
    for seed in (11..100).take_while(|seed| *seed <= LONG_EVERY || !has_all(&happened)) {
        let plan = Plan { seed, planted: Planted::Nothing };
        let (first, second) = (run_in_child(&plan), run_in_child(&plan));
        happened.add(&first.tally);
        assert!(first.trace.len() > 500, "seed {seed}: {:?}", first.wrong);
        let differs = first.trace.iter().zip(&second.trace).position(|(a, b)| a != b);
        if let Some(at) = differs {
            let lines = |trace: &[String]| trace[at.saturating_sub(3)..trace.len().min(at + 2)].join("\n");
            panic!("seed {seed}, line {at}:\n{}\n--\n{}", lines(&first.trace), lines(&second.trace));
        }
        assert_eq!((first.trace.len(), first.wrong), (second.trace.len(), second.wrong));
    }
    assert!(has_all(&happened), "{:?}", happened.lines());
}

/// The rarest bug is caught about once in a hundred seeds.
const PLANTED_SEEDS_MAX: u64 = 1_000;

/// Runs seeds with a planted bug until a complaint contains one of `words`.
fn caught(planted: Planted, words: &[&str]) {
    for seed in 1..=PLANTED_SEEDS_MAX {
        let outcome = run_in_child(&Plan { seed, planted });
        if let Some(line) = outcome.wrong.iter().find(|line| words.iter().any(|word| line.contains(word))) {
            println!("{planted:?}: caught by seed {seed}: {line}");
            return;
        }
        // The bug also causes other complaints, which do not count.
        outcome.wrong.iter().for_each(|line| println!("{planted:?}, seed {seed}: {line}"));
    }
    panic!("{planted:?} was not caught by {PLANTED_SEEDS_MAX} seeds");
}

#[test]
fn a_disk_that_lies_about_its_flushes_is_caught() {
    caught(Planted::LyingFsync, &["durability", "the raft log", "knows nothing"]);
}

#[test]
fn votes_that_are_given_to_everybody_are_caught() {
    caught(Planted::ForgottenVotes, &["election safety", "durability"]);
}

#[test]
fn reads_that_ask_nobody_who_leads_are_caught() {
    caught(Planted::StaleReads, &["had been seen"]);
}

#[test]
fn a_repetition_that_is_taken_for_something_new_is_caught() {
    caught(Planted::NoDedup, &["took effect 2 times"]);
}

#[test]
fn what_a_killed_process_wrote_and_nobody_synced_is_caught() {
    caught(Planted::UnsyncedStart, &["durability", "the raft log"]);
}

#[test]
fn a_checkpoint_without_the_answers_of_sessions_is_caught() {
    caught(Planted::ForgottenAnswers, &["another state", "took effect 2 times"]);
}

#[test]
fn a_node_that_goes_on_after_it_has_lost_its_disk_is_caught() {
    caught(Planted::ForgottenDisk, &["durability", "safety", "completeness"]);
}

#[test]
fn a_repair_that_does_not_wait_for_owners_is_caught() {
    caught(Planted::HastyRepair, &["steps were lost"]);
}

#[test]
fn a_backup_that_keeps_removed_records_is_caught() {
    caught(Planted::ForgottenRemovals, &["is not the state of"]);
}

#[test]
fn a_prefetch_that_is_used_after_its_return_is_caught() {
    caught(Planted::KeptPrefetch, &["a lease shows the old"]);
}

#[test]
fn an_inode_that_is_used_after_its_recall_is_caught() {
    caught(Planted::KeptInode, &["a lease shows the old"]);
}
