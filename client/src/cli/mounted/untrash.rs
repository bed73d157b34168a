//! `holdfast untrash`: takes a removal back, also that of a whole tree. Whatever cannot come back is named, and makes
//! the command fail.

use super::version_list::{self, Version};
use crate::cli::output::Output;
use crate::cli::terminal::{Shown, Terminal};
use crate::cli::{names, print_line};
use holdfast_admin::operator::Operator;
use holdfast_admin::time;
use holdfast_common::error::ClientError;
use holdfast_daemon::status::findings::quote_path;
use holdfast_daemon::text::counted::{counted, files_and_directories};
use holdfast_daemon::text::printable::AsPrintable;
use holdfast_proto::date::rfc3339;
use holdfast_trees::files::{failed, path_below};
use holdfast_trees::untrash::{Candidate, Candidates, Earlier, Outcome, Request, Search};
use serde_json::{Map, Value, json};
use std::io;
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};
use std::process::ExitCode;

/// The text lists so many removals. JSON has all.
const LISTED_MAX: usize = 20;

const EXAMPLES: &str = "\
A tree comes back as it was when its removal began. What was removed from it earlier stays in the trash. If the path is
a directory that is still there, a removal in it is taken back. What is there is never replaced. Users get what they
have removed themselves, and root gets everything.

If several removals fit, or another user has a newer one, nothing changes. The command then lists them, each with the
number that takes it back.

Each path that cannot come back is printed with the reason. It stays in the trash: remove the cause, and run the command
again.

Examples:
  holdfast untrash photos --dry-run
  holdfast untrash photos
  holdfast untrash photos --removal 4812           # one from the list
  holdfast untrash photos --since '2 hours ago'    # also what other commands have removed from it
  holdfast untrash report.odt --to old.odt         # on the same mount

Exit codes: 0 done; 1 failed, something is missing, or nothing has come back; 2 wrong usage, or --removal is needed.";

#[derive(Clone, Debug, clap::Args)]
#[command(after_help = EXAMPLES)]
pub struct Args {
    /// The path that it had
    #[arg(value_name = "PATH")]
    path: PathBuf,
    /// Where it comes back [default: where it was]
    #[arg(long, value_name = "PATH")]
    to: Option<PathBuf>,
    /// Take back the removal that has this number in the list [default: the only one that fits]
    #[arg(long, value_name = "NUMBER")]
    removal: Option<u64>,
    /// Bring back all that was removed from the tree since this time [default: when its removal began]
    #[arg(long, value_name = "TIME")]
    since: Option<String>,
    /// Succeed if no removal fits, as after an earlier run
    #[arg(long, conflicts_with_all = ["to", "removal"])]
    if_exists: bool,
    /// List what would come back, and change nothing
    #[arg(long)]
    dry_run: bool,
    #[command(flatten)]
    output: Output,
}

/// # Errors
/// Failed, with the path.
pub fn run(args: &Args) -> Result<ExitCode, ClientError> {
    let since = args.since.as_deref().map(time::parse).transpose()?;
    let request = Request { path: &args.path, to: args.to.as_deref(), since, reads_trash: true };
    let progress = Shown::spinner("searching the trash");
    let search = Search::new(request).map_err(|error| unsearched(&args.path, &error))?;
    let candidates = search.candidates();
    let chosen = progress.bar().suspend(|| choose(args, request, &candidates))?;
    let bring_back = |chosen| search.bring_back(chosen, args.dry_run, &progress);
    let outcome = chosen.map(bring_back).transpose().map_err(|error| failed(&args.path, &error))?;
    progress.bar().finish_and_clear();
    report(args, &outcome.unwrap_or_default())?;
    if let Some(time) = chosen.and_then(|chosen| candidates.withheld_after(Some(chosen))) {
        Terminal.remark(&withheld(time));
    }
    Ok(ExitCode::SUCCESS)
}

/// Explains why the trash cannot be searched.
pub(super) fn unsearched(path: &Path, error: &io::Error) -> ClientError {
    let why = match error.raw_os_error() {
        Some(libc::ENOENT) => "its directory is not there either: bring that back",
        Some(libc::ENODATA) => "there is no trash on this volume: try `holdfast undo`",
        Some(libc::EPERM) => "this mount may use only a part of the volume: use a mount of all of it",
        Some(libc::ESTALE) => "the mount is busy, or has a new process: try again",
        _ => return failed(path, error),
    };
    ClientError::Failed(format!("{}: {why}", path.printable()))
}

fn withheld(time: i64) -> String {
    format!(
        "another user has removed something there at {}, which only that user or root can bring back",
        time::show(time)
    )
}

/// None: no removal fits, and the user accepts that.
///
/// # Errors
/// The user must choose. The list is printed then.
fn choose<'a>(
    args: &Args,
    request: Request<'_>,
    candidates: &'a Candidates,
) -> Result<Option<&'a Candidate>, ClientError> {
    let path = args.path.printable();
    if let Some(number) = args.removal {
        let chosen = candidates.all.iter().find(|candidate| candidate.number == number);
        let unknown =
            || ClientError::Failed(format!("{path}: it has no removal {number}: leave --removal out for a list"));
        return chosen.map(Some).ok_or_else(unknown);
    }
    let fitting = candidates.fitting();
    let newer = candidates.withheld_after(fitting.first().copied());
    let error = match (&fitting[..], newer.map(withheld)) {
        // With --since, the user has said what she means.
        (&[only], newer) if newer.is_none() || request.since.is_some() => return Ok(Some(only)),
        ([], _) if args.if_exists => return Ok(None),
        ([], Some(newer)) => ClientError::Failed(format!("{path}: {newer}")),
        ([], None) => ClientError::Failed(format!("{path}: {}", nothing_fits(request, candidates))),
        (_, Some(newer)) => ClientError::Usage(format!("{path}: {newer}. Choose an older removal with --removal")),
        (_, None) => ClientError::Usage(format!("{path}: {} removals fit: choose one with --removal", fitting.len())),
    };
    let listed = if fitting.is_empty() { candidates.all.iter().collect() } else { fitting };
    print_list(args.output, request, &listed);
    Err(error)
}

fn nothing_fits(request: Request<'_>, candidates: &Candidates) -> String {
    match request.to.filter(|to| to.is_dir()).map(quote_path) {
        Some(to) => format!("{to} is there already: `holdfast untrash {to}` brings back what it lacks"),
        None if !candidates.all.is_empty() => {
            "the trash has only earlier removals: choose one with --removal".to_owned()
        }
        None => "it is not in the trash, or is back already: `holdfast versions` looks in backups and snapshots too"
            .to_owned(),
    }
}

fn print_list(output: Output, request: Request<'_>, candidates: &[&Candidate]) {
    let versions: Vec<Version> = candidates.iter().map(|candidate| Version::of_removal(candidate, request)).collect();
    let mut text = version_list::as_text(&versions[..versions.len().min(LISTED_MAX)]);
    if versions.len() > LISTED_MAX {
        text += &format!("\n{} older ones are listed with --json", versions.len() - LISTED_MAX);
    }
    if !versions.is_empty() {
        output.result(&json!({ "changed": false, "versions": version_list::to_json(&versions) }), &text);
    }
}

fn report(args: &Args, outcome: &Outcome) -> Result<(), ClientError> {
    let top = args.to.as_ref().unwrap_or(&args.path);
    let shown = |path: &Path| path_below(top, path).printable().to_string();
    let missing: Vec<String> = outcome.missing.iter().map(|(path, why)| format!("{}: {why}", shown(path))).collect();
    let count = outcome.count;
    let are_all_taken = count == 0 && outcome.taken_count > 0;
    let back = match args.dry_run {
        true => format!("{} would come back", files_and_directories(count)),
        false => counted(count, "file or directory is back", "files and directories are back"),
    };
    if args.output.json {
        args.output.change(count > 0 && !args.dry_run, to_json(outcome, top, args.dry_run), "");
    } else {
        outcome.would_return.iter().for_each(|path| print_line(&shown(path)));
        missing.iter().for_each(|line| print_line(line));
        // A failure is one line, so it gets no remarks.
        if missing.is_empty() && !are_all_taken {
            print_line(&back);
            remark_on_rest(outcome, top);
        }
    }
    let why = match (count, missing.first()) {
        (_, None) if are_all_taken => "newer files have all removed names: name one of them, and pass --to".to_owned(),
        (_, None) => return Ok(()),
        (0, Some(first)) => format!("the trash has nothing from it whose name is free and that can come back: {first}"),
        (_, Some(first)) => format!("{back}, but {} paths are missing or incomplete, such as {first}", missing.len()),
    };
    Err(ClientError::Failed(format!("{}: {why}", args.path.printable())))
}

fn to_json(outcome: &Outcome, top: &Path, is_dry: bool) -> Value {
    let entry = |path: &Path, reason: Option<&String>| {
        let mut entry: Map<_, _> = reason.map(|why| ("reason".to_owned(), json!(why))).into_iter().collect();
        names::set(&mut entry, "path", path_below(top, path).as_os_str().as_bytes());
        Value::Object(entry)
    };
    json!({
        "entries": outcome.count,
        "would_return": is_dry.then(|| outcome.would_return.iter().map(|path| entry(path, None)).collect::<Value>()),
        "missing": outcome.missing.iter().map(|(path, why)| entry(path, Some(why))).collect::<Value>(),
        "names_in_use": outcome.taken_count,
        "removed_earlier": outcome.earlier.as_ref().map_or(0, |earlier| earlier.count),
    })
}

fn remark_on_rest(outcome: &Outcome, top: &Path) {
    if outcome.taken_count > 0 {
        Terminal.remark(&format!("{} stay in the trash, because their names are in use", outcome.taken_count));
    }
    if let Some(Earlier { count, since }) = outcome.earlier {
        let command = format!("holdfast untrash {} --since {}", quote_path(top), rfc3339(since));
        Terminal
            .remark(&format!("{count} were removed earlier, and stay in the trash. For the last of them: {command}"));
    }
}
