//! `holdfast undo`: makes a file or a tree as it was at an earlier time, or in a snapshot (proto/undo.proto). The mount
//! shows what this user could read then and may read now. The command has no rights but hers.

pub(super) mod at;
mod consent;
mod report;

use crate::cli::output::Output;
use crate::cli::print_line;
use crate::cli::terminal::{Shown, Terminal, confirmed};
use at::At;
use consent::Proposal;
use holdfast_admin::operator::Operator;
use holdfast_admin::time;
use holdfast_common::error::ClientError;
use holdfast_daemon::status::findings::quote_path;
use holdfast_daemon::text::printable::AsPrintable;
use holdfast_proto::date::rfc3339;
use holdfast_proto::pb::FileKind;
use holdfast_trees::files::failed;
use holdfast_trees::undo::apply::{Applier, is_unfinished};
use holdfast_trees::undo::attributes::User;
use holdfast_trees::undo::clones;
use holdfast_trees::undo::job::Job;
use holdfast_trees::undo::past::{self, Past, State};
use holdfast_trees::undo::plan::{Action, Failures, Item, Plan, Planner, is_dir};
use holdfast_trees::undo::present::{self, Present};
use holdfast_trees::undo::renames::Renamer;
use holdfast_trees::undo::trash;
use holdfast_trees::undo::tree::{self, Tree};
use indicatif::ProgressStyle;
use parking_lot::Mutex;
use report::{Change, Report};
use std::ffi::OsString;
use std::fs::{self, Metadata};
use std::io::{ErrorKind, IsTerminal};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::process::ExitCode;

/// A pass may open the way for another one: by the mode of a directory, or by room in a quota.
const PASSES_MAX: usize = 100;
/// A rename may put files into a directory that a later one moves away.
const RENAME_ROUNDS_MAX: usize = 10;
/// So often the mount may lose the past moment.
const LOSSES_MAX: usize = 10;

const EXAMPLES: &str = "\
The state comes from a snapshot, or from the volume's backups, which have every moment of the last day. From the backups
you get a file if you could read it then and may read it now. If it is gone, you must have owned it or its directory.
You change only what you may change now.

Files get their old names and data back, and keep their owners. Newer files are removed last, and only if all others
have come back. Before the first change, undo says what it will do, asks on a terminal, and prints the command that
leads back. A run that was interrupted can be repeated.

With --dry-run, a line begins with + (added since), - (removed since) or M (changed since).

Examples:
  holdfast undo thesis --at '2 hours ago' --dry-run    # what has changed since then
  holdfast undo thesis --at '2 hours ago'              # make it as it was
  holdfast undo thesis --at 09:00 --to thesis-morning  # or put that state beside it
  holdfast undo thesis --at daily-2026-12-25T000004Z   # make it as a snapshot has it

Exit codes: 0 done; 1 failed, or something is not as it was; 2 wrong usage, or --yes is needed.";

#[derive(Debug, clap::Args)]
#[command(after_help = EXAMPLES)]
pub struct Args {
    /// A file or directory on a mount; it may be gone
    #[arg(value_name = "PATH")]
    path: PathBuf,
    /// A time such as 09:00, 'yesterday 18:00' or '2 hours ago', or the name or path of a snapshot
    #[arg(long, value_name = "TIME|SNAPSHOT")]
    at: OsString,
    /// Put that state at this new path on the same mount, and leave PATH as it is
    #[arg(long, value_name = "PATH")]
    to: Option<PathBuf>,
    /// If PATH is a symbolic link, undo the link itself, and not its target
    #[arg(long)]
    no_dereference: bool,
    /// List what has changed since then, and change nothing
    #[arg(long)]
    dry_run: bool,
    /// Do not ask, also not about files of other users, files in use, or changes that no backup has
    #[arg(long)]
    yes: bool,
    #[command(flatten)]
    output: Output,
}

/// One run of the command.
struct Run<'a> {
    args: &'a Args,
    at: At,
    /// PATH, resolved.
    source: PathBuf,
    /// What is changed: as the user has named it, and resolved.
    shown: &'a Path,
    target: PathBuf,
    tree: Tree,
    progress: Shown,
    /// What the user has agreed to change. None: nothing yet.
    present: Option<Present>,
    /// As `Job::incomplete`.
    incomplete: Mutex<Failures>,
    /// The paths of the last plan that have inodes which were moved into the tree.
    older: Vec<PathBuf>,
    report: Report,
}

/// # Errors
/// Failed, with the last path that is not as it was.
pub fn run(args: &Args) -> Result<ExitCode, ClientError> {
    let source = if args.no_dereference { tree::resolve(&args.path) } else { tree::dereference(&args.path) };
    let source = source.map_err(|error| unresolved(&args.path, &error))?;
    let at = at::find(&args.at, &source)?;
    let shown = args.to.as_ref().unwrap_or(&args.path);
    let target = match &args.to {
        Some(to) => tree::resolve(to).map_err(|error| unresolved(to, &error))?,
        None => source.clone(),
    };
    let tree = Tree::open(&target).map_err(|error| failed(shown, &error))?;
    // Without a walk in the mount, each level has directories open.
    holdfast_daemon::process::resources::allow_all_descriptors();
    let mut run = Run {
        args,
        at,
        source,
        shown,
        target,
        tree,
        progress: Shown::spinner(""),
        present: None,
        incomplete: Mutex::default(),
        older: Vec::new(),
        report: Report::default(),
    };
    let done = run.all_passes();
    run.progress.bar().finish_and_clear();
    done?;
    run.into_report().print(shown, args.dry_run, args.output).map(|()| ExitCode::SUCCESS)
}

/// Explains an error of `tree::resolve`.
pub(super) fn unresolved(path: &Path, error: &std::io::Error) -> ClientError {
    match error.kind() {
        ErrorKind::NotFound => refused(path, "its directory is not there: name that one"),
        _ => failed(path, error),
    }
}

fn refused(path: &Path, why: &str) -> ClientError {
    ClientError::Failed(format!("{}: {why}", path.printable()))
}

fn is_changed(item: &Item) -> bool {
    !matches!(item.action, Action::Keep | Action::Stay)
}

/// Whether an item discards something of the present.
fn discards(item: &Item) -> bool {
    item.live.is_some() && is_changed(item) && item.action != Action::Adjust && !is_unfinished(item)
}

/// Whether the top is an empty directory whose permissions would change. It may have been made to keep a copy private.
fn is_other_empty_dir(items: &[Item]) -> bool {
    let Some((top, below)) = items.split_first() else { return false };
    is_dir(&top.live) && top.what.iter().any(|what| *what != "mtime") && below.iter().all(|item| item.live.is_none())
}

impl Run<'_> {
    /// Begins a part of the work. With `counts`, the progress has a number behind the text.
    fn show(&self, what: &'static str, counts: bool) {
        let template = if counts { "{spinner} {msg} {human_pos}" } else { "{spinner} {msg}" };
        self.progress
            .bar()
            .set_style(ProgressStyle::with_template(template).unwrap_or_else(|_| ProgressStyle::default_spinner()));
        self.progress.bar().set_position(0);
        self.progress.bar().set_message(what);
    }

    fn remark(&self, line: &str) {
        self.progress.bar().suspend(|| Terminal.remark(line));
    }

    fn open_past(&mut self) -> Result<Past, ClientError> {
        let path = &self.args.path;
        self.show("reading the past, or waiting for another undo on this mount", false);
        let past = Past::open(&self.source, &self.at.state).map_err(|error| match error.raw_os_error() {
            Some(libc::ENOENT) => refused(path, "its directory did not exist at that time: name the path that it had"),
            Some(libc::EACCES) => failed(path, &past::unreadable()),
            Some(libc::EROFS) => refused(path, "this mount shows a past moment: use one of the present"),
            _ => failed(path, &error),
        })?;
        if past.mount().ok() != Some(self.tree.mount) {
            return Err(refused(path, "--to and a snapshot must be on the same mount"));
        }
        if past.opened.top.is_none() && self.args.to.is_some() {
            return Err(refused(path, &format!("it did not exist at {}", time::show(past.opened.time))));
        }
        if past.opened.top.is_none() && self.tree.pin(Path::new("")).is_err() && !self.args.yes {
            return Err(refused(path, &format!("it does not exist, and did not at {}", time::show(past.opened.time))));
        }
        self.report.time = past.opened.time;
        // A later pass must get the same state.
        if let State::Time(at) = &mut self.at.state {
            *at = past.opened.time;
        }
        Ok(past)
    }

    fn all_passes(&mut self) -> Result<(), ClientError> {
        let mut past = self.open_past()?;
        if let Some(doubt) = self.at.doubt.clone().or_else(|| self.newer_link()) {
            match self.args.dry_run || self.args.yes {
                true => self.remark(&format!("warning: {doubt}")),
                false => self.ask(&format!("{doubt}. Go on?"))?,
            }
        }
        let mut losses_count = 0;
        for _ in 0..PASSES_MAX {
            let failures_before = std::mem::take(&mut self.report.failures);
            let has_tried = self.pass(&past);
            if past.is_lost() && losses_count < LOSSES_MAX {
                losses_count += 1;
                drop(past);
                past = self.open_past()?;
                continue;
            }
            if !has_tried? || self.report.failures.is_empty() || self.report.failures == failures_before {
                break;
            }
        }
        Ok(())
    }

    /// Names a symbolic link of the volume in PATH that is newer than the state. PATH has meant another file then.
    fn newer_link(&self) -> Option<String> {
        let device = self.source.ancestors().find_map(|path| fs::metadata(path).ok())?.dev();
        let is_newer = |link: &Metadata| link.is_symlink() && link.dev() == device && link.ctime() > self.report.time;
        // This drops a slash at the end, with which lstat(2) would follow a link.
        let path: PathBuf = self.args.path.components().collect();
        let mut followed = path.ancestors().skip(self.args.no_dereference.into());
        let link = followed.find(|path| fs::symlink_metadata(path).is_ok_and(|link| is_newer(&link)))?;
        Some(format!(
            "{} has become a symbolic link since then, so the path now means {}",
            link.printable(),
            self.source.printable()
        ))
    }

    fn plan(&self, past: &Past, user: &User) -> Result<Plan, ClientError> {
        self.show("comparing names:", true);
        let planned = Planner { past, tree: &self.tree, user, progress: &self.progress }.plan();
        self.show("changing names:", true);
        let plan = planned.map_err(|error| failed(&self.args.path, &error))?;
        self.present.iter().for_each(|present| present.review(&plan.items));
        Ok(plan)
    }

    /// Returns whether it has tried to change anything.
    fn pass(&mut self, past: &Past) -> Result<bool, ClientError> {
        let user = User::of(&past.opened);
        let mut plan = self.plan(past, &user)?;
        let is_foreign = |item: &Item| {
            discards(item) || item.action == Action::Stay || (item.action == Action::Adjust && !is_dir(&item.past))
        };
        let is_taken = plan.items.iter().any(is_foreign) || (self.present.is_none() && is_other_empty_dir(&plan.items));
        if self.args.to.is_some() && is_taken {
            return Err(refused(
                self.shown,
                "it is there, and has other contents or permissions: choose a new path for --to",
            ));
        }
        let tries = !self.args.dry_run && !past.is_lost() && plan.items.iter().any(is_changed);
        let is_first = self.present.is_none();
        if is_first {
            let change = |item: &Item| Some((item.path.clone(), Change::of(item)?));
            self.report.changes = plan.items.iter().filter_map(change).collect();
            if tries {
                self.present = Some(self.agree_on(past, &user, &plan.items)?);
            }
        }
        if let Some(present) = self.present.as_ref().filter(|_| tries) {
            let job = Job {
                past,
                tree: &self.tree,
                user: &user,
                present,
                progress: &self.progress,
                is_copy: self.args.to.is_some(),
                incomplete: &self.incomplete,
            };
            if !job.is_copy {
                plan = self.restore_names(job, plan)?;
            }
            plan = self.clone_dirs(job, plan)?;
            let applied = Applier::new(job, &plan.items).run(&plan.failures, !is_first);
            plan.failures.extend(applied.failures);
            self.report.spared_count = applied.spared_count;
            self.report.has_changed = true;
        }
        let stays = |item: &&Item| item.is_older && item.action == Action::Stay;
        self.older = plan.items.iter().filter(stays).map(|item| item.path.clone()).collect();
        self.report.failures = plan.failures;
        Ok(tries)
    }

    /// Gives the inodes that are in the tree or in the trash their names back. Returns the plan for the rest.
    fn restore_names(&self, job: Job<'_>, mut plan: Plan) -> Result<Plan, ClientError> {
        Applier::new(job, &plan.items).prepare_dirs();
        // The volume may have no trash, or this mount no right to it.
        let returned = trash::bring_back(job, &plan.items).unwrap_or_default();
        if !returned.is_empty() {
            plan = self.plan(job.past, job.user)?;
            let statuses = present::statuses(job.tree, &plan.items).into_iter().flatten();
            statuses.filter(|status| returned.contains(&status.ino())).for_each(|status| job.present.note(&status));
            job.present.review(&plan.items);
            Applier::new(job, &plan.items).prepare_dirs();
        }
        for _ in 0..RENAME_ROUNDS_MAX {
            if !Renamer::new(job, &plan.items).run() {
                break;
            }
            plan = self.plan(job.past, job.user)?;
        }
        Ok(plan)
    }

    /// Returns the plan for the rest.
    fn clone_dirs(&self, job: Job<'_>, plan: Plan) -> Result<Plan, ClientError> {
        let cloned = clones::bring_back(job, &plan);
        if cloned.is_empty() {
            return Ok(plan);
        }
        let plan = self.plan(job.past, job.user)?;
        // A clone lacks only the hard links that lead out of it. All other differences come from other programs.
        let is_cloned = |item: &Item| item.path.ancestors().any(|dir| cloned.contains(dir));
        let is_own =
            |item: &&Item| is_cloned(item) && item.past.is_some() && item.what.iter().all(|what| *what == "links");
        for item in plan.items.iter().filter(is_own).filter(|item| item.live.is_some()) {
            job.tree.pin(&item.path).and_then(|file| file.metadata()).iter().for_each(|file| job.present.note(file));
        }
        Ok(plan)
    }

    /// Says what a plan does, asks the user, and prints the command that undoes it.
    fn agree_on(&mut self, past: &Past, user: &User, items: &[Item]) -> Result<Present, ClientError> {
        let statuses = present::statuses(&self.tree, items);
        let is_new = items.first().is_some_and(|top| top.is_top() && top.live.is_none());
        let above = self.tree.place(Path::new("")).and_then(|(dir, _)| dir.metadata()).ok().filter(|_| is_new);
        let present = Present::of(statuses.iter().chain([&above]).flatten());
        present.review(items);
        let path = quote_path(&self.target);
        if self.args.to.is_some() {
            self.tell_way_back(is_new.then(|| format!("holdfast rmr {path}")));
            return Ok(present);
        }
        let tree = &self.tree;
        self.propose(&Proposal { past, tree, user, items, statuses: &statuses, top: &self.target, shown: self.shown })?;
        self.show("waiting until a backup has the present state", false);
        let state = match past.state_after(present.last_change()) {
            // A snapshot needs no backups, so this mount may be unable to read them.
            Err(_) if past.is_snapshot && !past.is_lost() => None,
            state => state.map_err(|error| failed(self.shown, &error))?,
        };
        if state.is_none() && items.iter().any(discards) {
            let shown = self.shown.printable();
            self.ask(&format!("No backup has the latest changes of {shown}, so they would be lost for good. Go on?"))?;
        }
        let of_top = items.first().filter(|top| top.is_top()).map(|top| [&top.past, &top.live]);
        let is_link = of_top.into_iter().flatten().flatten().any(|top| top.kind() == FileKind::Symlink);
        let link = if is_link { " --no-dereference" } else { "" };
        let yes = if is_new { " --yes" } else { "" };
        self.tell_way_back(state.map(|state| format!("holdfast undo {path} --at {}{link}{yes}", rfc3339(state))));
        Ok(present)
    }

    /// A person is always asked, and a script only if there is a doubt.
    fn propose(&self, proposal: &Proposal<'_>) -> Result<(), ClientError> {
        let warning = proposal.warning();
        if self.args.yes {
            self.remark(&proposal.summary());
            warning.iter().for_each(|warning| self.remark(&format!("warning: {warning}")));
            return Ok(());
        }
        self.show("looking for files that are in use", false);
        let doubt = warning.or_else(|| proposal.doubt());
        match doubt {
            Some(doubt) => self.ask(&format!("{}. {doubt}. Go on?", proposal.summary())),
            None if std::io::stdin().is_terminal() => self.ask(&format!("{}. Go on?", proposal.summary())),
            None => {
                self.remark(&proposal.summary());
                Ok(())
            }
        }
    }

    /// It is printed before the first change, so that it is known after any end of the run.
    fn tell_way_back(&mut self, command: Option<String>) {
        match &command {
            Some(command) if self.args.output.json => self.remark(&format!("to undo this run: {command}")),
            Some(command) => self.progress.bar().suspend(|| print_line(&format!("To undo this: {command}"))),
            None => {}
        }
        self.report.way_back = command;
    }

    fn ask(&self, question: &str) -> Result<(), ClientError> {
        if self.args.yes || self.progress.bar().suspend(|| confirmed(question))? {
            return Ok(());
        }
        Err(refused(self.shown, "nothing was changed"))
    }

    fn into_report(self) -> Report {
        let mut report = self.report;
        report.drop_failed_changes();
        report.failures.extend(self.incomplete.into_inner());
        let why = "it is older than that state and was moved here, so it stays";
        report.failures.extend(self.older.into_iter().map(|path| (path, why.to_owned())));
        report
    }
}
