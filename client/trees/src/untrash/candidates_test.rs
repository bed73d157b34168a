//! Tests of which removals fit a path, and of what each one brings back.

use super::*;
use holdfast_proto::pb::{self, FileKind};
use std::path::PathBuf;

const TOP: u64 = 2;

/// Each row: the name, the process, when the file was made, and when it was removed. Processes below 10 are commands.
/// The name "." is the top.
fn found(rows: &[(&'static str, u64, i64, i64)]) -> Found {
    let at = |sec| Some(pb::TimeSpec { sec, nsec: 0 });
    let removal = |(&(name, process, born, time), ino): (&(&'static str, u64, i64, i64), u64)| {
        let remover = Some(pb::Remover { process, is_command: process < 10, ..Default::default() });
        let (dir, ino, kind) = if name == "." { (1, TOP, FileKind::Directory) } else { (TOP, ino, FileKind::Regular) };
        let kind = kind.into();
        Removal {
            dir,
            id: ino,
            ino,
            name: name.into(),
            kind,
            time: at(time),
            born: at(born),
            remover,
            ..Default::default()
        }
    };
    Found { removals: rows.iter().zip(10..).map(removal).collect(), ..Default::default() }
}

fn in_present_dir(rows: &[(&'static str, u64, i64, i64)]) -> Found {
    Found { dir_paths: [(TOP, PathBuf::new())].into(), ..found(rows) }
}

fn paths(plan: &Plan) -> String {
    let mut paths: Vec<_> = plan.steps.iter().map(|step| step.path.display().to_string()).collect();
    paths.sort();
    paths.concat()
}

fn gone(rows: &[(&'static str, u64, i64, i64)]) -> Plan {
    named::plan(&found(rows), TOP, None)
}

fn fitting(candidates: Vec<Candidate>) -> Vec<u64> {
    Candidates { all: candidates, withheld: None }.fitting().iter().map(|candidate| candidate.number).collect()
}

fn fitting_inside(found: &Found) -> Vec<Plan> {
    let numbers = fitting(inside::candidates(found, TOP, None));
    numbers.into_iter().map(|number| inside::plan(found, TOP, number, None)).collect()
}

/// Leaves in the trash what a run of this plan leaves there.
fn carry_out(found: &mut Found, plan: &Plan) {
    plan.left.iter().for_each(|at| found.removals[*at].left_for = TOP);
    let back: Vec<u64> = plan.steps.iter().map(|step| found.removals[step.at].id).collect();
    found.removals.retain(|removal| !back.contains(&removal.id));
}

#[test]
fn a_command_is_one_removal_however_long_it_takes_and_whatever_others_do_meanwhile() {
    let rows =
        [("e", 1, 0, 9), ("a", 2, 0, 10), ("l", 11, 20, 21), ("b", 11, 0, 22), ("c", 2, 0, 500), (".", 2, 0, 501)];
    let plan = gone(&rows);
    assert_eq!((paths(&plan), plan.earlier.map(|it| (it.count, it.since))), ("abc".into(), Some((1, 9))));
    assert_eq!(paths(&named::plan(&found(&rows), TOP, Some(9))), "abcel");
}

#[test]
fn the_removal_of_another_program_begins_after_a_pause_or_a_new_file() {
    assert_eq!(paths(&gone(&[("a", 11, 0, 10), ("b", 11, 0, 21), (".", 11, 0, 22)])), "b");
    assert_eq!(paths(&gone(&[("a", 11, 0, 19), ("b", 11, 20, 21), (".", 11, 0, 22)])), "b");
    assert_eq!(paths(&gone(&[("a", 11, 0, 19), ("b", 11, 0, 21), (".", 11, 0, 22)])), "ab");
}

#[test]
fn commands_in_a_row_count_together_before_an_rmdir_and_in_a_directory_that_is_there() {
    let rows = [("l", 11, 0, 19), ("a", 1, 0, 20), ("b", 2, 0, 21), (".", 3, 0, 22)];
    assert_eq!(paths(&gone(&rows)), "ab");
    let mut present = in_present_dir(&rows[..3]);
    let plans = fitting_inside(&present);
    assert_eq!(plans.iter().map(paths).collect::<Vec<_>>(), ["ab", "l"]);
    carry_out(&mut present, &plans[0]);
    assert!(fitting_inside(&present).is_empty());
}

#[test]
fn a_transient_file_fits_only_alone_and_not_after_a_run_has_left_it() {
    assert_eq!(paths(&fitting_inside(&in_present_dir(&[("l", 11, 30, 31)]))[0]), "l");
    let mut present = in_present_dir(&[("k", 12, 5, 6), ("a", 1, 0, 20), ("b", 1, 0, 21), ("l", 11, 30, 31)]);
    let [mut plan] = fitting_inside(&present).try_into().ok().expect("one fits");
    assert_eq!(paths(&plan), "ab");
    plan.steps.pop();
    carry_out(&mut present, &plan);
    let [rest] = fitting_inside(&present).try_into().ok().expect("the rest of an interrupted run fits");
    carry_out(&mut present, &rest);
    assert!(fitting_inside(&present).is_empty());
}

#[test]
fn the_versions_that_renames_have_replaced_fit_only_until_the_name_is_removed() {
    let mut versions = found(&[("f", 1, 0, 20), ("f", 1, 20, 40), ("f", 1, 40, 60)]);
    versions.removals[..2].iter_mut().for_each(|removal| removal.was_replaced = true);
    assert_eq!(fitting(named::candidates(&versions, None, None)), [12]);
    versions.removals[0].was_replaced = false;
    assert_eq!(fitting(named::candidates(&versions, None, None)), [12, 10]);
    assert_eq!(fitting(named::candidates(&versions, None, Some(50))), [12]);
    versions.removals.pop();
    assert_eq!(fitting(named::candidates(&versions, None, None)), [11, 10]);
}
