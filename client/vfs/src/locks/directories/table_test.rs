//! Unit tests of the table of open directories: which requests cause a look, and what follows from its result.

use super::*;
use holdfast_common::Ino;

const DIR: Ino = Ino::new(5);
const OPENER: u32 = 100;
const FIRST: Fh = Fh(1);
const TAKE: Option<Step> = Some(Step::Take { mode: Mode::Exclusive, thread: OPENER });

fn shown(mode: Option<Mode>) -> Flocked {
    Flocked { fds: vec![3], mode }
}

fn request(table: &mut Table, mode: Option<Mode>) {
    for look in table.looks_for(OPENER, Intent::Change, Instant::now()) {
        table.end_look(&look, OPENER, shown(mode));
    }
}

fn poll(table: &mut Table, mode: Option<Mode>) {
    for look in table.looks_at_flocks() {
        table.end_look(&look, OPENER, shown(mode));
    }
}

/// A directory with an exclusive flock, which the cluster has granted.
fn locked() -> Table {
    let mut table = Table::default();
    table.open(FIRST, DIR, OPENER, Instant::now());
    request(&mut table, Some(Mode::Exclusive));
    assert_eq!((table.start_tasks(), table.next_step(DIR)), (vec![DIR], TAKE));
    assert_eq!(table.uncovered().len(), 1);
    table.took(DIR, Some(Mode::Exclusive));
    assert_eq!((table.next_step(DIR), table.uncovered()), (None, vec![]));
    table
}

#[test]
fn a_listed_directory_costs_reads_no_look_and_changes_one() {
    let mut table = Table::default();
    let now = Instant::now();
    table.open(FIRST, DIR, OPENER, now);
    table.note_use(FIRST);
    assert!(table.looks_for(OPENER, Intent::Read, now).is_empty());
    let looks = table.looks_for(OPENER, Intent::Change, now);
    table.end_look(&looks[0], OPENER, shown(None));
    assert!(table.looks_for(OPENER, Intent::Change, now).is_empty() && table.active.is_empty());
}

#[test]
fn a_directory_that_stays_open_without_a_flock_soon_costs_no_look() {
    let mut table = Table::default();
    let now = Instant::now();
    table.open(FIRST, DIR, OPENER, now);
    let looks: usize = (0..100).map(|_| table.looks_for(OPENER, Intent::Change, now).len()).sum();
    assert_eq!(looks, NEW_REQUESTS_MAX as usize);
}

#[test]
fn an_unlock_counts_only_after_a_look_that_no_request_has_passed() {
    let mut table = locked();
    let (early, late) = (table.looks_at_flocks(), table.looks_at_flocks());
    assert!(table.looks_for(OPENER, Intent::Change, Instant::now()).is_empty());
    table.end_look(&early[0], OPENER, shown(None));
    table.end_look(&late[0], OPENER, shown(None));
    assert_eq!(table.start_tasks(), []);
    poll(&mut table, None);
    assert_eq!((table.start_tasks(), table.next_step(DIR)), (vec![DIR], Some(Step::Release)));
    assert!(table.next_step(DIR).is_none() && table.mirrors.is_empty());
}

#[test]
fn the_next_holder_on_this_mount_queues_behind_other_mounts() {
    let mut table = locked();
    table.open(Fh(2), DIR, OPENER, Instant::now());
    table.close(FIRST);
    request(&mut table, Some(Mode::Exclusive));
    assert_eq!(table.uncovered().len(), 1);
    assert_eq!([table.next_step(DIR), table.next_step(DIR)], [Some(Step::Release), TAKE]);
}

#[test]
fn an_opener_that_had_no_descriptor_yet_is_looked_at_again_whoever_else_has_one() {
    const OTHER: u32 = 200;
    let mut table = Table::default();
    let now = Instant::now();
    let next_look = |table: &mut Table| table.looks_for(OTHER, Intent::Change, now).remove(0);
    table.open(FIRST, DIR, OPENER, now);
    let too_early = next_look(&mut table);
    table.end_look(&too_early, OPENER, Flocked::default());
    (0..SEARCHES_MAX).for_each(|_| drop(table.begin_search()));

    let look = next_look(&mut table);
    assert_eq!((look.opener, look.thread), (Some(OPENER), None));
    table.miss_opener(&look, now);
    table.end_look(&look, OTHER, shown(None));
    let look = next_look(&mut table);
    assert_eq!((look.opener, look.thread), (Some(OPENER), Some(OTHER)));

    table.miss_opener(&look, now + RETURNS_WITHIN);
    assert_eq!(next_look(&mut table).opener, None, "it has passed its descriptor on");
}

#[test]
fn a_refusal_lasts_until_the_unlock() {
    let mut table = Table::default();
    table.open(FIRST, DIR, OPENER, Instant::now());
    request(&mut table, Some(Mode::Exclusive));
    table.refuse(table.uncovered()[0]);
    request(&mut table, Some(Mode::Exclusive));
    assert!(table.uncovered()[0].is_refused && table.wanted(DIR).is_none());
    poll(&mut table, None);
    poll(&mut table, None);
    assert_eq!(table.uncovered(), []);
}
