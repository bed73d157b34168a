//! `holdfast untrash`: takes a removal back, also that of a whole tree. Whatever cannot come back is named, and makes
//! the command fail.

mod batches;
mod hours;
mod plan;
mod renames;
mod tally;

use super::files::{failed, open_above, path_below};
use crate::cli::output::Output;
use crate::cli::terminal::{Terminal, spinner};
use crate::cli::{names, print_line};
use batches::Target;
use holdfast_admin::operator::Operator;
use holdfast_admin::time;
use holdfast_common::error::ClientError;
use holdfast_daemon::findings::quote;
use holdfast_daemon::printable::AsPrintable;
use holdfast_proto::date::rfc3339;
use plan::{Found, Plan};
use renames::Renames;
use serde_json::{Map, Value, json};
use std::fs::{self, File};
use std::io::{self, ErrorKind};
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::{MetadataExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::sync::Arc;
use tally::{TAKEN, Tally};

const EXAMPLES: &str = "\
A tree comes back as it was when its removal began. What was removed from it earlier stays in the trash. If the path is
a directory that is still there, the last removal in it is taken back. What is there is never replaced. Users get what
they have removed themselves, and root gets everything.

Each path that cannot come back is printed with the reason. It stays in the trash: remove the cause, and run the command
again.

Examples:
  holdfast untrash photos --dry-run
  holdfast untrash photos
  holdfast untrash photos --since '2 hours ago'    # also what other commands have removed from it
  holdfast untrash report.odt --to old.odt         # on the same mount

Exit codes: 0 done; 1 failed, something is missing, or nothing of that name is in the trash; 2 wrong usage.";

#[derive(Clone, Debug, clap::Args)]
#[command(after_help = EXAMPLES)]
pub struct Args {
    /// The path that it had
    #[arg(value_name = "PATH")]
    path: PathBuf,
    /// Where it comes back [default: where it was]
    #[arg(long, value_name = "PATH")]
    to: Option<PathBuf>,
    /// Bring back all that was removed from the tree since this time [default: when its last removal began]
    #[arg(long, value_name = "TIME")]
    since: Option<String>,
    /// List what would come back, and change nothing
    #[arg(long)]
    dry_run: bool,
    #[command(flatten)]
    output: Output,
}

/// One run of the command.
struct Run<'a> {
    args: &'a Args,
    /// Where the top is, or comes back.
    to: &'a Path,
    since: Option<i64>,
    tally: Tally,
}

/// # Errors
/// Failed, with the path.
pub fn run(args: &Args) -> Result<ExitCode, ClientError> {
    let since = args.since.as_deref().map(time::parse).transpose()?;
    let progress = spinner("searching the trash");
    let tally = Tally::new(since.is_some(), progress.clone());
    let mut run = Run { args, to: args.to.as_ref().unwrap_or(&args.path), since, tally };
    let plan = run.bring_back();
    progress.finish_and_clear();
    run.report(&plan?)
}

fn open_dir(path: &Path) -> Result<Arc<File>, ClientError> {
    let opened = File::options().read(true).custom_flags(libc::O_DIRECTORY).open(path);
    opened.map(Arc::new).map_err(|error| failed(path, &error))
}

impl Run<'_> {
    fn refused(&self, why: &str) -> ClientError {
        ClientError::Failed(format!("{}: {why}", self.args.path.printable()))
    }

    fn bring_back(&mut self) -> Result<Plan, ClientError> {
        let path = &self.args.path;
        let there = fs::symlink_metadata(self.to).ok();
        if let Some(there) = there.as_ref().filter(|there| there.is_dir() && self.args.to.is_none()) {
            let dir = open_dir(path)?;
            let (found, renames) = self.search(&dir, path, b"")?;
            let plan = found.plan_present(there.ino(), self.since);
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
        self.carry_out(&found, renames, found.plan_gone(self.since), &target)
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
        let may_lack_records = !name.is_empty() || self.since.is_some();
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
                libc::EBUSY | libc::ESTALE => Err(self.refused("the mount is busy, or has a new process: try again")),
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
            _ if self.args.dry_run => plan.steps.retain(|step| self.rehearse(found, step)),
            Some(mut renames) => renames.run(found, &plan, target, self.to, &mut self.tally),
            None => batches::run(found, &plan, target, &mut self.tally).map_err(|error| failed(self.to, &error))?,
        }
        self.tally.missing.extend(plan.incomplete.iter().map(|(path, why)| (path.clone(), (*why).to_owned())));
        Ok(plan)
    }

    /// Whether the name of a step is free.
    fn rehearse(&mut self, found: &Found, step: &plan::Step) -> bool {
        let removal = &found.removals[step.at];
        let is_taken = !step.is_below_step && fs::symlink_metadata(path_below(self.to, &step.path)).is_ok();
        let is_free = !is_taken && !self.tally.lacks_dir_of(removal);
        self.tally.note(step, removal, if is_free { Ok(()) } else { Err(io::Error::from_raw_os_error(libc::EEXIST)) });
        is_free
    }

    fn report(&self, plan: &Plan) -> Result<ExitCode, ClientError> {
        let Tally { count, taken_count, ref missing, .. } = self.tally;
        let Args { dry_run, output, .. } = *self.args;
        let whole = |path: &Path| path_below(self.to, path);
        let shown = |path: &Path| whole(path).printable().to_string();
        let lines: Vec<String> = missing.iter().map(|(path, why)| format!("{}: {why}", shown(path))).collect();
        let mut listed: Vec<&Path> = plan.steps.iter().filter(|_| dry_run).map(|step| step.path.as_path()).collect();
        listed.sort_unstable();
        let back = format!("{count} files and directories {}", if dry_run { "would come back" } else { "are back" });
        if output.json {
            let entry = |path: &Path, reason: Option<&String>| {
                let mut entry: Map<_, _> = reason.map(|why| ("reason".to_owned(), json!(why))).into_iter().collect();
                names::set(&mut entry, "path", whole(path).as_os_str().as_bytes());
                Value::Object(entry)
            };
            let object = json!({
                "entries": count,
                "would_return": dry_run.then(|| listed.iter().map(|path| entry(path, None)).collect::<Value>()),
                "missing": missing.iter().map(|(path, why)| entry(path, Some(why))).collect::<Value>(),
                "names_in_use": taken_count,
                "removed_earlier": plan.earlier.as_ref().map_or(0, |earlier| earlier.count),
            });
            output.change(count > 0 && !dry_run, object, "");
        } else {
            listed.iter().map(|path| shown(path)).chain(lines.iter().cloned()).for_each(|line| print_line(&line));
            if lines.is_empty() {
                print_line(&back);
            }
            self.remark_on_rest(plan);
        }
        match &lines[..] {
            [] => Ok(ExitCode::SUCCESS),
            [first, ..] if count == 0 => Err(self
                .refused(&format!("the trash has nothing from it whose name is free and that can come back: {first}"))),
            all @ [first, ..] => {
                Err(self
                    .refused(&format!("{back}, but {} paths are missing or incomplete, such as {first}", all.len())))
            }
        }
    }

    /// A failure is one line, so it gets no remarks.
    fn remark_on_rest(&self, plan: &Plan) {
        if !self.tally.missing.is_empty() {
            return;
        }
        if self.tally.taken_count > 0 {
            Terminal.remark(&format!("{} stay in the trash, because their names are in use", self.tally.taken_count));
        }
        if let Some(plan::Earlier { count, since }) = plan.earlier {
            let command = format!("holdfast untrash {} --since {}", quote(&self.to.to_string_lossy()), rfc3339(since));
            Terminal.remark(&format!(
                "{count} were removed earlier, and stay in the trash. For the last of them: {command}"
            ));
        }
    }
}
