//! Pure: chooses the entries of the trash that one removal has put there (rules/src/apply/ops/untrash.rs).

use holdfast_proto::bugs::{Bug, planted};
use holdfast_proto::pb::{self, FileKind, Removal};
use holdfast_rules::apply::trash_notes::OTHERS;
use std::cmp::Reverse;
use std::collections::{HashMap, HashSet};
use std::ffi::OsStr;
use std::os::unix::ffi::OsStrExt;
use std::path::PathBuf;

/// Nanoseconds since 1970.
type Time = i128;
const SECOND: Time = 1_000_000_000;
/// A longer pause ends the removal of a program that also does other things.
const PAUSE_MAX: Time = 10 * SECOND;

/// What the trash has from a tree. Of one that is gone, also all entries with the name of its top.
#[derive(Default)]
pub struct Found {
    pub removals: Vec<Removal>,
    /// The directories that are still there, each with its path below the top.
    pub dir_paths: HashMap<u64, PathBuf>,
    pub skipped: Vec<pb::Skipped>,
}

/// One name that comes back. Its directory comes before it.
pub struct Step {
    /// Its place in `Found::removals`.
    pub at: usize,
    /// Below the top.
    pub path: PathBuf,
    /// Its directory comes back too.
    pub is_below_step: bool,
}

#[derive(Default)]
pub struct Plan {
    pub steps: Vec<Step>,
    /// The newest entries that stay. They get a mark, at which a repeated command stops.
    pub left: Vec<usize>,
    pub earlier: Option<Earlier>,
    /// Directories that lack something which the trash has not kept, each with the reason.
    pub incomplete: Vec<(PathBuf, &'static str)>,
}

/// The names that were removed before the chosen removal.
#[derive(Debug)]
pub struct Earlier {
    pub count: usize,
    /// When the last removal among them has begun, in seconds since 1970.
    pub since: i64,
}

fn time_of(time: Option<pb::TimeSpec>) -> Time {
    time.map_or(0, |time| Time::from(time.sec) * SECOND + Time::from(time.nsec))
}

pub fn is_dir(removal: &Removal) -> bool {
    removal.kind() == FileKind::Directory
}

/// Whether the trash has only a note of the name, because its file had others.
pub fn is_link(removal: &Removal) -> bool {
    removal.id != removal.ino
}

pub fn is_by_command(removal: &Removal) -> bool {
    removal.remover.is_some_and(|remover| remover.is_command)
}

/// All removals whose client has named no process count as those of one.
fn process_of(removal: &Removal) -> (u32, Option<u64>) {
    (removal.uid, removal.remover.map(|remover| remover.process))
}

impl Found {
    fn newest_first(&self, mut places: Vec<usize>) -> Vec<usize> {
        places.sort_unstable_by_key(|at| Reverse((time_of(self.removals[*at].time), self.removals[*at].id)));
        places
    }

    /// The entries that were in the directory of a top that is gone, and those that were below that top.
    fn split(&self) -> (Vec<usize>, Vec<usize>) {
        let dirs: HashSet<u64> = self.removals.iter().filter(|it| is_dir(it)).map(|dir| dir.ino).collect();
        let all = self.newest_first((0..self.removals.len()).collect());
        all.into_iter().partition(|at| !dirs.contains(&self.removals[*at].dir))
    }

    /// What was removed last under the name of a top that is gone.
    pub fn last_top(&self) -> Option<&Removal> {
        self.split().0.first().map(|at| &self.removals[*at])
    }

    /// For a top that is gone. `since`: the removal has begun then, in seconds since 1970.
    pub fn plan_gone(&self, since: Option<i64>) -> Plan {
        let (tops, below) = self.split();
        let Some(&top) = tops.first() else { return Plan::default() };
        let history = History::of(self, [&[top], &below[..]].concat());
        let first = Step { at: top, path: PathBuf::new(), is_below_step: false };
        let mut plan = history.plan(history.choose(Some(0), false, since), Some(first));
        plan.left.extend(tops.get(1));
        plan
    }

    /// For the directory with this inode, which is still there.
    pub fn plan_present(&self, ino: u64, since: Option<i64>) -> Plan {
        let all = self.newest_first((0..self.removals.len()).collect());
        let mut history = History::of(self, all);
        let is_marked = |removal: &&Removal| removal.left_for == ino && since.is_none();
        history.open_count = history.all.iter().position(|(_, it)| is_marked(it)).unwrap_or(history.all.len());
        let last = history.next_removal(0).filter(|last| *last < history.open_count);
        history.plan(history.choose(last, true, since), None)
    }
}

/// The removals from one tree.
struct History<'a> {
    found: &'a Found,
    /// Newest first, each with its place in `found`.
    all: Vec<(usize, &'a Removal)>,
    /// The first ones. An earlier run has left the others.
    open_count: usize,
    /// When their inodes were made, in ascending order.
    births: Vec<Time>,
    /// For each command, where in `all` its first removal is.
    starts: HashMap<(u32, Option<u64>), usize>,
}

/// Where the chosen removal begins.
struct Choice {
    /// So many entries are of that time or later.
    count: usize,
    /// Files that were made and removed by others after this time are no part of the tree. None: all are.
    began: Option<Time>,
}

impl<'a> History<'a> {
    fn of(found: &'a Found, places: Vec<usize>) -> History<'a> {
        let all: Vec<_> = places.into_iter().map(|at| (at, &found.removals[at])).collect();
        let mut births: Vec<Time> = all.iter().map(|(_, removal)| time_of(removal.born)).collect();
        births.sort_unstable();
        let of_commands = all.iter().enumerate().filter(|(_, (_, removal))| is_by_command(removal));
        let starts = of_commands.map(|(number, (_, removal))| (process_of(removal), number)).collect();
        History { found, open_count: all.len(), all, births, starts }
    }

    fn time(&self, number: usize) -> Time {
        time_of(self.all[number].1.time)
    }

    /// A file that a rename has replaced is no part of a removal.
    fn next_removal(&self, from: usize) -> Option<usize> {
        (from..self.all.len()).find(|number| !self.all[*number].1.was_replaced)
    }

    /// Whether there was no pause between two removals, and nothing was made in the tree.
    fn are_close(&self, earlier: usize, later: usize) -> bool {
        let made_by = |number| self.births.partition_point(|born| *born <= self.time(number));
        self.time(later) - self.time(earlier) <= PAUSE_MAX && made_by(earlier) == made_by(later)
    }

    /// The first entry of the removal that one process has ended with this one.
    fn start_in_process(&self, last: usize) -> usize {
        let process = process_of(self.all[last].1);
        if let Some(start) = self.starts.get(&process) {
            return last.max(*start);
        }
        let is_own = |number: &usize| process_of(self.all[*number].1) == process && !self.all[*number].1.was_replaced;
        let mut first = last;
        for earlier in (last + 1..self.all.len()).filter(is_own) {
            if !self.are_close(earlier, first) {
                break;
            }
            first = earlier;
        }
        first
    }

    /// The first entry of the removal that ends with `last`. With `joins`, or if its process has removed only empty
    /// directories, the commands just before it belong to it too.
    fn start(&self, last: usize, joins: bool) -> usize {
        let mut first = self.start_in_process(last);
        let joins = joins || self.all[last..=first].iter().all(|(_, removal)| is_dir(removal));
        while joins && let Some(earlier) = self.next_removal(first + 1) {
            let both = [self.all[earlier].1, self.all[first].1];
            if !both.into_iter().all(is_by_command) || both[0].uid != both[1].uid || !self.are_close(earlier, first) {
                break;
            }
            first = self.start_in_process(earlier);
        }
        first
    }

    fn choose(&self, last: Option<usize>, joins: bool, since: Option<i64>) -> Choice {
        let count_since = |time: Time| self.all.partition_point(|(_, removal)| time_of(removal.time) >= time);
        match (since, last) {
            _ if planted(Bug::OldRemovals) => Choice { count: self.all.len(), began: None },
            (Some(since), _) => Choice { count: count_since(Time::from(since) * SECOND), began: None },
            (None, Some(last)) => {
                let began = self.time(self.start(last, joins));
                Choice { count: count_since(began).min(self.open_count), began: Some(began) }
            }
            (None, None) => Choice { count: 0, began: None },
        }
    }

    /// `top`: the step for a top that is gone.
    fn plan(&self, Choice { count, began }: Choice, top: Option<Step>) -> Plan {
        let is_younger =
            |it: &Removal| began.is_some_and(|began| (began + 1..=time_of(it.time)).contains(&time_of(it.born)));
        let mut names = HashSet::new();
        let mut by_dir: HashMap<u64, Vec<usize>> = HashMap::new();
        for &(at, removal) in &self.all[..count] {
            let was_there = !removal.was_replaced && (is_by_command(removal) || !is_younger(removal));
            if was_there && names.insert((removal.dir, &removal.name)) {
                by_dir.entry(removal.dir).or_default().push(at);
            }
        }
        let steps = self.order(by_dir, top);
        let planned: HashSet<usize> = steps.iter().map(|step| step.at).collect();
        let stays = |(at, _): &&(usize, &Removal)| !planned.contains(at);
        let left = self.all.iter().find(stays).filter(|_| !steps.is_empty()).map(|(at, _)| *at);
        let earlier_count = self.all[count..].iter().filter(stays).filter(|(_, it)| !it.was_replaced).count();
        let earlier = self.next_removal(count).filter(|_| earlier_count > 0).map(|last| Earlier {
            count: earlier_count,
            since: self.time(self.start(last, true)).div_euclid(SECOND) as i64,
        });
        Plan { incomplete: self.incomplete(&steps), steps, left: left.into_iter().collect(), earlier }
    }

    /// Each directory comes before its entries. Hard links come last, when their files are back.
    fn order(&self, mut by_dir: HashMap<u64, Vec<usize>>, top: Option<Step>) -> Vec<Step> {
        let removals = &self.found.removals;
        let mut entries_of = |dir: u64, path: &PathBuf, is_below_step| -> Vec<Step> {
            let step = |at: usize| Step { at, path: path.join(OsStr::from_bytes(&removals[at].name)), is_below_step };
            by_dir.remove(&dir).unwrap_or_default().into_iter().map(step).collect()
        };
        let mut steps: Vec<Step> = top.into_iter().collect();
        for (dir, path) in &self.found.dir_paths {
            steps.extend(entries_of(*dir, path, false));
        }
        let mut next = 0;
        while let Some(step) = steps.get(next) {
            let removal = &removals[step.at];
            let below = if is_dir(removal) { entries_of(removal.ino, &step.path, true) } else { Vec::new() };
            steps.extend(below);
            next += 1;
        }
        steps.sort_by_key(|step| is_link(&removals[step.at]));
        steps
    }

    fn incomplete(&self, steps: &[Step]) -> Vec<(PathBuf, &'static str)> {
        let Found { removals, dir_paths, skipped } = self.found;
        let hours: HashSet<u64> = steps.iter().map(|step| removals[step.at].hour).collect();
        let of_hours = skipped.iter().filter(|skipped| hours.contains(&skipped.hour));
        let lacking: HashSet<u64> = of_hours.flat_map(|skipped| skipped.dirs.iter().copied()).collect();
        let returning = steps.iter().filter(|step| is_dir(&removals[step.at]));
        let dirs = returning.map(|step| (&removals[step.at].ino, &step.path)).chain(dir_paths);
        let why = "it lacks what the trash did not keep: a snapshot, or files while room was short";
        let mut found: Vec<_> =
            dirs.clone().filter(|(ino, _)| lacking.contains(ino)).map(|(_, path)| (path.clone(), why)).collect();
        if lacking.contains(&OTHERS) && dirs.count() > 0 {
            found.push((PathBuf::new(), "it may lack files: the trash did not keep many, because room was short"));
        }
        found
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const TOP: u64 = 2;

    /// Each row: the name, the process, when the file was made, and when it was removed. Processes below 10 are
    /// commands. The name "." is the top.
    fn found(rows: &[(&'static str, u64, i64, i64)]) -> Found {
        let at = |sec| Some(pb::TimeSpec { sec, nsec: 0 });
        let removal = |(&(name, process, born, time), ino): (&(&'static str, u64, i64, i64), u64)| {
            let remover = Some(pb::Remover { process, is_command: process < 10 });
            let (dir, ino, kind) =
                if name == "." { (1, TOP, FileKind::Directory) } else { (TOP, ino, FileKind::Regular) };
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

    fn paths(plan: &Plan) -> String {
        let mut paths: Vec<_> = plan.steps.iter().map(|step| step.path.display().to_string()).collect();
        paths.sort();
        paths.concat()
    }

    #[test]
    fn a_command_is_one_removal_however_long_it_takes_and_whatever_others_do_meanwhile() {
        let rows =
            [("e", 1, 0, 9), ("a", 2, 0, 10), ("l", 11, 20, 21), ("b", 11, 0, 22), ("c", 2, 0, 500), (".", 2, 0, 501)];
        let plan = found(&rows).plan_gone(None);
        assert_eq!((paths(&plan), plan.earlier.map(|it| (it.count, it.since))), ("abc".into(), Some((1, 9))));
        assert_eq!(paths(&found(&rows).plan_gone(Some(9))), "abcel");
    }

    #[test]
    fn the_removal_of_another_program_begins_after_a_pause_or_a_new_file() {
        assert_eq!(paths(&found(&[("a", 11, 0, 10), ("b", 11, 0, 21), (".", 11, 0, 22)]).plan_gone(None)), "b");
        assert_eq!(paths(&found(&[("a", 11, 0, 19), ("b", 11, 20, 21), (".", 11, 0, 22)]).plan_gone(None)), "b");
        assert_eq!(paths(&found(&[("a", 11, 0, 19), ("b", 11, 0, 21), (".", 11, 0, 22)]).plan_gone(None)), "ab");
    }

    #[test]
    fn commands_in_a_row_count_together_before_an_rmdir_and_in_a_directory_that_is_there() {
        let rows = [("l", 11, 0, 9), ("a", 1, 0, 10), ("b", 2, 0, 11), (".", 3, 0, 12)];
        assert_eq!(paths(&found(&rows).plan_gone(None)), "ab");
        let mut present = Found { dir_paths: [(TOP, PathBuf::new())].into(), ..found(&rows[..3]) };
        let plan = present.plan_present(TOP, None);
        assert_eq!((paths(&plan), plan.left), ("ab".into(), vec![0]));
        present.removals.truncate(1);
        present.removals[0].left_for = TOP;
        assert_eq!(paths(&present.plan_present(TOP, None)), "");
    }
}
