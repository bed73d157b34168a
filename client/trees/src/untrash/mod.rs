//! Takes a removal back from the trash, also that of a whole tree. The outcome names whatever cannot come back.

pub mod batches;
mod hours;
pub mod plan;
mod renames;
mod tally;

pub use plan::Earlier;

use crate::files::{failed, open_above, path_below};
use crate::progress::Progress;
use batches::Target;
use holdfast_common::error::ClientError;
use holdfast_daemon::findings::quote;
use holdfast_daemon::printable::AsPrintable;
use holdfast_fuse::control::WatchedName;
use plan::{Found, Plan};
use renames::Renames;
use std::fs::{self, File};
use std::io::{self, ErrorKind};
use std::os::unix::fs::{MetadataExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use tally::{TAKEN, Tally};

/// The removal to take back.
#[derive(Clone, Copy, Debug)]
pub struct Request<'a> {
    /// The path that the top had. If it is a directory that is still there, the last removal in it is meant.
    pub path: &'a Path,
    /// Where the top comes back. None: where it was.
    pub to: Option<&'a Path>,
    /// All that was removed since then comes back, in seconds since 1970. None: since the last removal began.
    pub since: Option<i64>,
    pub dry_run: bool,
}

/// What one run has done, or would do. Paths are below the top.
#[derive(Debug)]
pub struct Outcome {
    /// Files and directories that are back.
    pub count: u64,
    /// Names that stay in the trash and are no failure, because a newer file has the name.
    pub taken_count: u64,
    /// Each path that is not as it was, with the reason.
    pub missing: Vec<(PathBuf, String)>,
    /// In a dry run, the paths that would come back, sorted.
    pub would_return: Vec<PathBuf>,
    pub earlier: Option<Earlier>,
}

/// The work on one request.
struct Run<'a> {
    request: Request<'a>,
    /// Where the top is, or comes back.
    to: &'a Path,
    tally: Tally<'a>,
}

/// # Errors
/// Failed, with the path: nothing of that name is in the trash, or the mount cannot go on.
pub fn bring_back(request: Request<'_>, progress: &dyn Progress) -> Result<Outcome, ClientError> {
    let tally = Tally::new(request.since.is_some(), progress);
    let mut run = Run { request, to: request.to.unwrap_or(request.path), tally };
    let Plan { steps, earlier, .. } = run.bring_back()?;
    let mut would_return: Vec<_> = steps.into_iter().filter(|_| request.dry_run).map(|step| step.path).collect();
    would_return.sort_unstable();
    let Tally { count, taken_count, missing, .. } = run.tally;
    Ok(Outcome { count, taken_count, missing, would_return, earlier })
}

fn open_dir(path: &Path) -> Result<Arc<File>, ClientError> {
    let opened = File::options().read(true).custom_flags(libc::O_DIRECTORY).open(path);
    opened.map(Arc::new).map_err(|error| failed(path, &error))
}

impl Run<'_> {
    fn refused(&self, why: &str) -> ClientError {
        ClientError::Failed(format!("{}: {why}", self.request.path.printable()))
    }

    fn bring_back(&mut self) -> Result<Plan, ClientError> {
        let path = self.request.path;
        let there = fs::symlink_metadata(self.to).ok();
        if let Some(there) = there.as_ref().filter(|there| there.is_dir() && self.request.to.is_none()) {
            let dir = open_dir(path)?;
            let (found, renames) = self.search(&dir, path, b"")?;
            let plan = found.plan_present(there.ino(), self.request.since);
            return self.carry_out(&found, renames, plan, &Target { dir: &dir, top: None, ino: there.ino() });
        }
        let (source, name) = open_above(path).map_err(|error| match error.kind() {
            ErrorKind::NotFound => self.refused("its directory is not there either: bring that back"),
            _ => failed(path, &error),
        })?;
        let source = Arc::new(source);
        let above = path.parent().filter(|above| !above.as_os_str().is_empty()).unwrap_or(Path::new("."));
        let (found, renames) = self.search(&source, above, name)?;
        let top = match (found.last_top(), there) {
            (Some(top), None) => top,
            (None, None) => return Err(self.refused("it is not in the trash, or only root can bring it back")),
            (Some(top), Some(there)) if top.left_for != there.ino() => return Err(self.refused(TAKEN)),
            (_, Some(there)) => return self.check_repeated(&there).map(|()| Plan::default()),
        };
        let (dir, name) = open_above(self.to).map_err(|error| failed(self.to, &error))?;
        let device = |dir: &File| dir.metadata().map(|about| about.dev()).map_err(|error| failed(self.to, &error));
        if device(&dir)? != device(&source)? {
            return Err(self.refused("--to must be on the same mount"));
        }
        let target = Target { dir: &dir, top: Some((&source, name)), ino: top.ino };
        self.carry_out(&found, renames, found.plan_gone(self.request.since), &target)
    }

    /// The top is back already. With `--to`, nothing proves that a directory there is that top, so it is not filled.
    fn check_repeated(&self, there: &fs::Metadata) -> Result<(), ClientError> {
        if !there.is_dir() {
            return Ok(());
        }
        let (found, _) = self.search(&open_dir(self.to)?, self.to, b"")?;
        if found.plan_present(there.ino(), None).steps.is_empty() {
            return Ok(());
        }
        let to = quote(&self.to.to_string_lossy());
        Err(self.refused(&format!("{to} is there already: `holdfast untrash {to}` brings back what it lacks")))
    }

    /// As `batches::search`. With `Renames`, the entries have no records.
    fn search(&self, dir: &Arc<File>, path: &Path, name: &[u8]) -> Result<(Found, Option<Renames>), ClientError> {
        let without_records = || Renames::search(path, name).map(|(renames, found)| (found, Some(renames)));
        // Only a record can say that an earlier run has left an entry on purpose.
        let may_lack_records = !name.is_empty() || self.request.since.is_some();
        match batches::search(dir, name) {
            Ok(found) if found.removals.is_empty() && may_lack_records => {
                Ok(without_records().unwrap_or((found, None)))
            }
            Ok(found) => Ok((found, None)),
            Err(error) => match error.raw_os_error().unwrap_or_default() {
                libc::ENOTTY | libc::EOPNOTSUPP => without_records(),
                libc::ENODATA => Err(self.refused("there is no trash on this volume: try `holdfast undo`")),
                libc::EPERM => {
                    Err(self.refused("this mount may use only a part of the volume: use a mount of all of it"))
                }
                libc::ESTALE => Err(self.refused("the mount is busy, or has a new process: try again")),
                _ => Err(failed(path, &error)),
            },
        }
    }

    fn carry_out(
        &mut self,
        found: &Found,
        renames: Option<Renames>,
        mut plan: Plan,
        target: &Target<'_>,
    ) -> Result<Plan, ClientError> {
        match renames {
            _ if self.request.dry_run => plan.steps.retain(|step| self.rehearse(found, step)),
            Some(mut renames) => renames.run(found, &plan, target, self.to, &mut self.tally),
            None => {
                let done = batches::run(found, &plan, target, &mut self.tally);
                self.tell_watchers(&plan);
                done.map_err(|error| failed(self.to, &error))?;
            }
        }
        self.tally.missing.extend(plan.incomplete.iter().map(|(path, why)| (path.clone(), (*why).to_owned())));
        Ok(plan)
    }

    /// Sends an inotify event for each name in a directory that was there before. Nobody watches the others yet.
    fn tell_watchers(&self, plan: &Plan) {
        for step in plan.steps.iter().filter(|step| !step.is_below_step) {
            WatchedName::at(&path_below(self.to, &step.path)).send_event();
        }
    }

    /// Whether the name of a step is free.
    fn rehearse(&mut self, found: &Found, step: &plan::Step) -> bool {
        let removal = &found.removals[step.at];
        let is_taken = !step.is_below_step && fs::symlink_metadata(path_below(self.to, &step.path)).is_ok();
        let is_free = !is_taken && !self.tally.lacks_dir_of(removal);
        self.tally.note(step, removal, if is_free { Ok(()) } else { Err(io::Error::from_raw_os_error(libc::EEXIST)) });
        is_free
    }
}
