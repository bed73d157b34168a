//! Takes a removal back from the trash, also that of a whole tree. The outcome names whatever cannot come back.
//!
//! A `Search` has what was `found`. Its `history` groups the entries into removals, which are the `candidates`. The
//! `plan` of the chosen one is carried out in `batches`, or by `renames` if its entries have no records.

pub mod batches;
mod candidates;
mod found;
mod history;
mod hours;
mod plan;
mod renames;
mod tally;

pub use candidates::{Candidate, Candidates};
pub use plan::Earlier;

use crate::files::{open_above, open_dir, path_below};
use crate::progress::Progress;
use batches::Target;
use candidates::{inside, named};
use found::Found;
use holdfast_fuse::control::WatchedName;
use plan::{Plan, Step};
use renames::Renames;
use std::fs::{self, File};
use std::io::{self, ErrorKind};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use tally::{TAKEN, Tally};

/// Which removals are meant.
#[derive(Clone, Copy, Debug)]
pub struct Request<'a> {
    /// The path that the top had. Without `to`, the removals from a directory that has this path now count too.
    pub path: &'a Path,
    /// Where the top comes back. None: where it was.
    pub to: Option<&'a Path>,
    /// All that was removed since then comes back, in seconds since 1970. None: since the removal began.
    pub since: Option<i64>,
    /// If no entry has a record, root reads the whole trash.
    pub reads_trash: bool,
}

/// What one run has done, or would do. Paths are below the top.
#[derive(Debug, Default)]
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

/// What the trash has from one directory, or of one name in it.
struct Searched {
    dir: Arc<File>,
    found: Found,
    /// Set if the entries have no records.
    renames: Option<Renames>,
}

impl Searched {
    /// As `batches::search`. `path` is that of `dir`.
    fn new(dir: File, path: &Path, name: &[u8], reads_trash: bool) -> io::Result<Searched> {
        let dir = Arc::new(dir);
        let without_records = || Renames::search(path, name).map(|(renames, found)| (found, Some(renames)));
        let (found, renames) = match batches::search(&dir, name) {
            Ok(found) if found.removals.is_empty() && found.withheld.is_none() && reads_trash => {
                without_records().unwrap_or((found, None))
            }
            Err(error) if matches!(error.raw_os_error(), Some(libc::ENOTTY | libc::EOPNOTSUPP)) && reads_trash => {
                without_records().map_err(io::Error::other)?
            }
            found => (found?, None),
        };
        Ok(Searched { dir, found, renames })
    }

    fn of_name(path: &Path, reads_trash: bool) -> io::Result<Searched> {
        let (dir, name) = open_above(path)?;
        let above = path.parent().filter(|above| !above.as_os_str().is_empty()).unwrap_or(Path::new("."));
        Searched::new(dir, above, name, reads_trash)
    }
}

/// What the trash has for a request.
pub struct Search<'a> {
    request: Request<'a>,
    /// Where the top is, or comes back.
    to: &'a Path,
    /// The inode that is there now.
    present: Option<u64>,
    inside: Option<Searched>,
    named: Option<Searched>,
}

impl<'a> Search<'a> {
    /// # Errors
    /// Those of the mount's search. ENOENT: the directory of the path is gone.
    pub fn new(request: Request<'a>) -> io::Result<Search<'a>> {
        let Request { path, reads_trash, .. } = request;
        let to = request.to.unwrap_or(path);
        let present = fs::symlink_metadata(to).ok();
        let mut search =
            Search { request, to, present: present.as_ref().map(MetadataExt::ino), inside: None, named: None };
        if request.to.is_some() || !present.is_some_and(|present| present.is_dir()) {
            search.named = Some(Searched::of_name(path, reads_trash)?);
            return Ok(search);
        }
        // Only a record can say that an earlier run has left an entry on purpose.
        search.inside = Some(Searched::new(open_dir(path)?, path, b"", reads_trash && request.since.is_some())?);
        // A program may have made the directory again. Its own directory may be closed, or be on no volume.
        search.named = Searched::of_name(&path.canonicalize()?, false).ok();
        Ok(search)
    }

    pub fn candidates(&self) -> Candidates {
        let since = self.request.since;
        let mut all = Candidates::default();
        if let Some(Searched { found, .. }) = &self.named {
            all.add(named::candidates(found, self.present, since), found);
        }
        if let (Some(Searched { found, .. }), Some(dir)) = (&self.inside, self.present) {
            all.add(inside::candidates(found, dir, since), found);
        }
        all
    }

    /// # Errors
    /// The top cannot come back there, or the mount cannot go on.
    pub fn bring_back(mut self, chosen: &Candidate, is_dry: bool, progress: &dyn Progress) -> io::Result<Outcome> {
        let since = self.request.since;
        let searched = if chosen.is_top { self.named.take() } else { self.inside.take() };
        let Searched { dir, found, renames } = searched.ok_or(ErrorKind::NotFound)?;
        let above;
        let (mut plan, target) = match self.present {
            Some(_) if chosen.is_top => return Err(io::Error::other(TAKEN)),
            Some(ino) => (inside::plan(&found, ino, chosen.number, since), Target { dir: &dir, top: None, ino }),
            None => {
                above = open_above(self.to)?;
                if above.0.metadata()?.dev() != dir.metadata()?.dev() {
                    return Err(io::Error::other("--to must be on the same mount"));
                }
                let plan = named::plan(&found, chosen.number, since);
                let ino = plan.steps.first().map_or(0, |top| found.removals[top.at].ino);
                (plan, Target { dir: &above.0, top: Some((&dir, above.1)), ino })
            }
        };
        let mut tally = Tally::new(since.is_some(), progress);
        match renames {
            _ if is_dry => plan.steps.retain(|step| self.rehearse(&found, step, &mut tally)),
            Some(mut renames) => renames.run(&found, &plan, &target, self.to, &mut tally),
            None => {
                let done = batches::run(&found, &plan, &target, &mut tally);
                self.tell_watchers(&plan);
                done?;
            }
        }
        let Tally { count, taken_count, mut missing, .. } = tally;
        missing.extend(plan.incomplete.into_iter().map(|(path, why)| (path, why.to_owned())));
        let mut would_return: Vec<_> = plan.steps.into_iter().filter(|_| is_dry).map(|step| step.path).collect();
        would_return.sort_unstable();
        Ok(Outcome { count, taken_count, missing, would_return, earlier: plan.earlier })
    }

    /// Sends an inotify event for each name in a directory that was there before. Nobody watches the others yet.
    fn tell_watchers(&self, plan: &Plan) {
        for step in plan.steps.iter().filter(|step| !step.is_below_step) {
            WatchedName::at(&path_below(self.to, &step.path)).send_event();
        }
    }

    /// Whether the name of a step is free.
    fn rehearse(&self, found: &Found, step: &Step, tally: &mut Tally<'_>) -> bool {
        let removal = &found.removals[step.at];
        let is_taken = !step.is_below_step && fs::symlink_metadata(path_below(self.to, &step.path)).is_ok();
        let is_free = !is_taken && !tally.lacks_dir_of(removal);
        tally.note(step, removal, if is_free { Ok(()) } else { Err(io::Error::from_raw_os_error(libc::EEXIST)) });
        is_free
    }
}
