//! Pure: the steps that take one removal back.

use super::found::{Found, is_by_command, is_dir, is_link, second_of, time_of};
use super::history::{History, Span};
use holdfast_proto::pb::Removal;
use holdfast_rules::apply::trash_notes::OTHERS;
use std::collections::{BTreeMap, HashSet};
use std::ffi::OsStr;
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};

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
    /// Entries that stay, and get a mark at which a repeated command stops (`Removal::left_for`).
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

impl History<'_> {
    /// Each directory comes before its entries. Hard links come last, when their files are back. `top`: the place of a
    /// top that is gone.
    pub fn steps(&self, span: &Span, top: Option<usize>) -> Vec<Step> {
        let Found { removals, dir_paths, .. } = self.found;
        let is_younger =
            |it: &Removal| span.began.is_some_and(|began| (began + 1..=time_of(it.time)).contains(&time_of(it.born)));
        let mut names = HashSet::new();
        let mut by_dir: BTreeMap<u64, Vec<usize>> = BTreeMap::new();
        for &(at, removal) in &self.all[span.entries.clone()] {
            let was_there = !removal.was_replaced && (is_by_command(removal) || !is_younger(removal));
            if was_there && names.insert((removal.dir, &removal.name)) {
                by_dir.entry(removal.dir).or_default().push(at);
            }
        }
        let steps_in = |places: &[usize], path: &Path, is_below_step| -> Vec<Step> {
            let step = |&at: &usize| Step { at, path: path.join(OsStr::from_bytes(&removals[at].name)), is_below_step };
            places.iter().map(step).collect()
        };
        let mut steps = Vec::from_iter(top.map(|at| Step { at, path: PathBuf::new(), is_below_step: false }));
        for (dir, places) in by_dir.extract_if(.., |dir, _| dir_paths.contains_key(dir)) {
            steps.extend(steps_in(&places, &dir_paths[&dir], false));
        }
        let mut next = 0;
        while let Some(step) = steps.get(next) {
            let places = by_dir.remove(&removals[step.at].ino).unwrap_or_default();
            let below = steps_in(&places, &step.path, true);
            steps.extend(below);
            next += 1;
        }
        steps.sort_by_key(|step| is_link(&removals[step.at]));
        steps
    }

    /// `top`: as in `steps`.
    pub fn plan(&self, span: &Span, top: Option<usize>) -> Plan {
        let steps = self.steps(span, top);
        let planned: HashSet<usize> = steps.iter().map(|step| step.at).collect();
        let staying = |from: usize| self.all[from..].iter().filter(|(at, _)| !planned.contains(at));
        let older = staying(span.entries.end);
        let marked = [
            older.clone().find(|(_, removal)| !removal.is_transient()),
            staying(0).find(|(_, removal)| removal.is_transient()),
        ];
        let left = marked.into_iter().flatten().map(|(at, _)| *at).collect();
        let count = older.filter(|(_, removal)| !removal.was_replaced).count();
        let last = self.next_removal(span.entries.end).filter(|_| count > 0);
        let earlier = last.map(|last| Earlier { count, since: second_of(self.time(self.start(last, true))) });
        let mut incomplete = self.incomplete(&steps);
        incomplete.extend(self.hidden_dirs(span, &steps));
        Plan { steps, left, earlier, incomplete }
    }

    /// The names that an earlier directory of the span has had too, whose entries therefore stay in the trash.
    fn hidden_dirs(&self, span: &Span, steps: &[Step]) -> Vec<(PathBuf, &'static str)> {
        let of_span = self.all[span.entries.clone()].iter();
        let emptied: HashSet<u64> = of_span.clone().map(|(_, removal)| removal.dir).collect();
        let planned: HashSet<usize> = steps.iter().map(|step| step.at).collect();
        let hidden = of_span.filter(|(at, dir)| emptied.contains(&dir.ino) && !planned.contains(at));
        let names: HashSet<_> = hidden.filter(|_| span.began.is_none()).map(|(_, dir)| (dir.dir, &dir.name)).collect();
        let hides_one = |step: &&Step| {
            let removal = &self.found.removals[step.at];
            names.contains(&(removal.dir, &removal.name))
        };
        let why = "an earlier directory of this name stays in the trash: `holdfast versions` of the path lists it";
        steps.iter().filter(hides_one).map(|step| (step.path.clone(), why)).collect()
    }

    fn incomplete(&self, steps: &[Step]) -> Vec<(PathBuf, &'static str)> {
        let Found { removals, dir_paths, skipped, .. } = self.found;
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
