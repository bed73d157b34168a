//! `holdfast undo`: makes a file or a tree as it was at an earlier time (proto/undo.proto). The mount reads the
//! backups, and shows what this user could read then and may read now. The command has no rights but hers.

mod apply;
mod attributes;
mod past;
mod plan;
mod report;
mod tree;

use super::files::failed;
use crate::cli::output::Output;
use crate::cli::terminal::{Terminal, confirmed, spinner};
use apply::{Applier, UNFINISHED};
use attributes::User;
use holdfast_admin::operator::Operator;
use holdfast_admin::time;
use holdfast_common::error::ClientError;
use holdfast_daemon::findings::quote;
use holdfast_daemon::printable::AsPrintable;
use holdfast_proto::date::rfc3339;
use indicatif::{ProgressBar, ProgressStyle};
use past::Past;
use plan::{Action, Item, Plan, Planner, is_dir};
use report::{Change, Report};
use std::io::{self, ErrorKind};
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use tree::{Tree, in_parallel};

/// A pass may open the way for another one: by the mode of a directory, or by room in a quota.
const PASSES_MAX: usize = 100;
/// So often the mount may lose the past moment.
const LOSSES_MAX: usize = 10;

const EXAMPLES: &str = "\
The state comes from the volume's backups, which have every moment of the last day. You get a file if you could read it
then and may read it now. If it is gone, you must have owned it or its directory. You change only what you may change
now. Files that are newer are removed. Only what differs is touched, and a run that was interrupted can be repeated.
Only root restores owners.

With --dry-run, a line begins with + (added since), - (removed since) or M (changed since).

Examples:
  holdfast undo thesis --at '2 hours ago' --dry-run    # what has changed since then
  holdfast undo thesis --at '2 hours ago'              # make it as it was
  holdfast undo thesis --at 09:00 --to thesis-morning  # or put that state beside it

Exit codes: 0 done; 1 failed, or something is not as it was; 2 wrong usage, or --yes is needed.";

#[derive(Debug, clap::Args)]
#[command(after_help = EXAMPLES)]
pub struct Args {
    /// A file or directory on a mount; it may be gone
    #[arg(value_name = "PATH")]
    path: PathBuf,
    /// The moment, e.g. 09:00, 'yesterday 18:00', '2 hours ago' or '2026-12-14 18:00'
    #[arg(long, value_name = "TIME")]
    at: String,
    /// Put that state at this new path on the same mount, and leave PATH as it is
    #[arg(long, value_name = "PATH")]
    to: Option<PathBuf>,
    /// List what has changed since then, and change nothing
    #[arg(long)]
    dry_run: bool,
    /// Do not ask before PATH itself is removed, or changes that no backup has yet
    #[arg(long)]
    yes: bool,
    #[command(flatten)]
    output: Output,
}

/// One run of the command.
struct Run<'a> {
    args: &'a Args,
    /// PATH, resolved.
    source: PathBuf,
    /// What is changed: as the user has named it, and resolved.
    shown: &'a Path,
    target: PathBuf,
    tree: Tree,
    progress: ProgressBar,
    /// The user has agreed to the changes, or need not.
    is_agreed: bool,
    report: Report,
}

/// # Errors
/// Failed, with the last path that is not as it was.
pub fn run(args: &Args) -> Result<ExitCode, ClientError> {
    // The state of the second in a snapshot's name may differ from the snapshot.
    if time::names_snapshot(&args.at) {
        return Err(ClientError::Usage(format!(
            "--at {} names a snapshot, and undo reads only backups: copy the files out of the snapshot with `cp -a`, \
             or give a time such as '2026-12-14 18:00'",
            quote(&args.at)
        )));
    }
    let at = time::parse(&args.at)?;
    if at > time::now() {
        return Err(ClientError::Usage(format!("--at {} is in the future", time::show(at))));
    }
    let resolve = |path: &Path| {
        tree::resolve(path).map_err(|error| match error.kind() {
            ErrorKind::NotFound => refused(path, "its directory is not there: name that one"),
            _ => failed(path, &error),
        })
    };
    let shown = args.to.as_ref().unwrap_or(&args.path);
    let (source, target) = (resolve(&args.path)?, resolve(shown)?);
    let tree = Tree::open(&target).map_err(|error| failed(shown, &error))?;
    // Without a walk in the mount, each level has directories open.
    holdfast_daemon::resources::allow_all_descriptors();
    let report = Report { time: at, ..Report::default() };
    let mut run = Run { args, source, shown, target, tree, progress: spinner(""), is_agreed: false, report };
    let done = run.all_passes();
    run.progress.finish_and_clear();
    if let Err(error) = done {
        run.report.way_back.iter().for_each(|command| Terminal.remark(&format!("to undo this run: {command}")));
        return Err(error);
    }
    run.report.print(shown, args.dry_run, args.output).map(|()| ExitCode::SUCCESS)
}

fn refused(path: &Path, why: &str) -> ClientError {
    ClientError::Failed(format!("{}: {why}", path.printable()))
}

fn is_changed(item: &&Item) -> bool {
    item.action != Action::Keep
}

/// Whether an item discards something of the present.
fn discards(item: &Item) -> bool {
    let is_unfinished = item.path.file_name().is_some_and(|name| name.as_bytes().starts_with(UNFINISHED.as_bytes()));
    item.live.is_some() && matches!(item.action, Action::Write | Action::Link(_) | Action::Remove) && !is_unfinished
}

impl Run<'_> {
    /// Begins a part of the work. With `counts`, the progress has a number behind the text.
    fn show(&self, what: &'static str, counts: bool) {
        let template = if counts { "{spinner} {msg} {human_pos}" } else { "{spinner} {msg}" };
        self.progress
            .set_style(ProgressStyle::with_template(template).unwrap_or_else(|_| ProgressStyle::default_spinner()));
        self.progress.set_position(0);
        self.progress.set_message(what);
    }

    fn open_past(&mut self) -> Result<Past, ClientError> {
        let path = &self.args.path;
        self.show("reading the backups, or waiting for another undo on this mount", false);
        let past = Past::open(&self.source, self.report.time).map_err(|error| match error.raw_os_error() {
            Some(libc::ENOENT) => refused(path, "its directory did not exist at that time: name the path that it had"),
            Some(libc::EACCES) => failed(path, &past::unreadable()),
            Some(libc::EROFS) => refused(path, "this mount shows a past moment: use one of the present"),
            _ => failed(path, &error),
        })?;
        if past.device().ok() != Some(self.tree.device) {
            return Err(refused(path, "--to must be on the same mount"));
        }
        if past.opened.top.is_none() && self.args.to.is_some() {
            return Err(refused(path, &format!("it did not exist at {}", time::show(past.opened.time))));
        }
        if past.opened.top.is_none() && self.tree.pin(Path::new("")).is_err() && !self.args.yes {
            return Err(refused(path, &format!("it does not exist, and did not at {}", time::show(past.opened.time))));
        }
        // A later pass must get the same state.
        self.report.time = past.opened.time;
        Ok(past)
    }

    fn all_passes(&mut self) -> Result<(), ClientError> {
        let mut past = self.open_past()?;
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

    /// Returns whether it has tried to change anything.
    fn pass(&mut self, past: &Past) -> Result<bool, ClientError> {
        let user = User::of(&past.opened);
        self.show("comparing names:", true);
        let planned = Planner { past, tree: &self.tree, user: &user, progress: &self.progress }.plan();
        let Plan { items, mut failures } = planned.map_err(|error| failed(&self.args.path, &error))?;
        let is_foreign = |item: &Item| discards(item) || (item.action == Action::Adjust && !is_dir(&item.past));
        if self.args.to.is_some() && items.iter().any(is_foreign) {
            return Err(refused(self.shown, "it is there, and has other contents: choose a new path for --to"));
        }
        let tries = !self.args.dry_run && !past.is_lost() && items.iter().any(|item| is_changed(&item));
        let mut undone = plan::Failures::new();
        if tries {
            self.prepare_way_back(past, &items)?;
            self.show("changing names:", true);
            undone = Applier::new(past, &self.tree, &user, &self.progress, &items).run();
        }
        let is_done = |item: &&Item| !item.path.ancestors().any(|path| undone.contains_key(path));
        for item in items.iter().filter(is_changed).filter(is_done).filter(|_| tries || self.args.dry_run) {
            self.report.has_changed |= tries;
            self.report.changes.extend(Change::of(item).map(|change| (item.path.clone(), change)));
        }
        failures.extend(undone);
        self.report.failures = failures;
        Ok(tries)
    }

    /// Finds the command that undoes this run. Asks the user if something would be lost without one.
    fn prepare_way_back(&mut self, past: &Past, items: &[Item]) -> Result<(), ClientError> {
        let Some(top) = items.first().filter(|_| !self.is_agreed) else { return Ok(()) };
        let is_top = top.path.as_os_str().is_empty();
        let is_new = is_top && top.action == Action::Write && top.live.is_none();
        let path = quote(&self.target.to_string_lossy());
        if self.args.to.is_some() {
            self.report.way_back = is_new.then(|| format!("holdfast rmr {path}"));
            self.is_agreed = true;
            return Ok(());
        }
        let shown = self.shown.printable();
        if is_top && top.action == Action::Remove {
            self.ask(&format!("{shown} did not exist at {}. Remove it?", time::show(self.report.time)))?;
        }
        self.show("waiting until a backup has the present state", false);
        let state = past.state_after(self.last_change(items)).map_err(|error| failed(self.shown, &error))?;
        if state.is_none() && items.iter().any(discards) {
            self.ask(&format!("No backup has the latest changes of {shown}, so they would be lost for good. Go on?"))?;
        }
        let yes = if is_new { " --yes" } else { "" };
        self.report.way_back = state.map(|state| format!("holdfast undo {path} --at {}{yes}", rfc3339(state)));
        self.is_agreed = true;
        Ok(())
    }

    /// The second in which the paths of a plan have last changed.
    fn last_change(&self, items: &[Item]) -> i64 {
        let ctime = |item: &Item| match &item.live {
            Some(_) if is_changed(&item) || is_dir(&item.live) => Ok(self.tree.pin(&item.path)?.metadata()?.ctime()),
            None if is_changed(&item) && item.path.as_os_str().is_empty() => {
                Ok(self.tree.place(&item.path)?.0.metadata()?.ctime())
            }
            _ => Ok::<_, io::Error>(0),
        };
        in_parallel(items, &ctime).into_iter().flatten().max().unwrap_or(0)
    }

    fn ask(&self, question: &str) -> Result<(), ClientError> {
        if self.args.yes || self.progress.suspend(|| confirmed(question))? {
            return Ok(());
        }
        Err(refused(self.shown, "nothing was changed"))
    }
}
