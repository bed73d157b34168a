//! `holdfast untrash`: takes a removal back, also that of a whole tree. Whatever cannot come back is named, and makes
//! the command fail.

use crate::cli::output::Output;
use crate::cli::terminal::{Shown, Terminal};
use crate::cli::{names, print_line};
use holdfast_admin::operator::Operator;
use holdfast_admin::time;
use holdfast_common::error::ClientError;
use holdfast_daemon::findings::quote;
use holdfast_daemon::printable::AsPrintable;
use holdfast_proto::date::rfc3339;
use holdfast_trees::files::path_below;
use holdfast_trees::untrash::{self, Earlier, Outcome, Request};
use serde_json::{Map, Value, json};
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};
use std::process::ExitCode;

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

/// # Errors
/// Failed, with the path.
pub fn run(args: &Args) -> Result<ExitCode, ClientError> {
    let since = args.since.as_deref().map(time::parse).transpose()?;
    let request = Request { path: &args.path, to: args.to.as_deref(), since, dry_run: args.dry_run };
    let outcome = untrash::bring_back(request, &Shown::spinner("searching the trash"))?;
    let top = request.to.unwrap_or(request.path);
    let shown = |path: &Path| path_below(top, path).printable().to_string();
    let missing: Vec<String> = outcome.missing.iter().map(|(path, why)| format!("{}: {why}", shown(path))).collect();
    let count = outcome.count;
    let back = format!("{count} files and directories {}", if args.dry_run { "would come back" } else { "are back" });
    if args.output.json {
        args.output.change(count > 0 && !args.dry_run, to_json(&outcome, top, args.dry_run), "");
    } else {
        outcome.would_return.iter().for_each(|path| print_line(&shown(path)));
        missing.iter().for_each(|line| print_line(line));
        // A failure is one line, so it gets no remarks.
        if missing.is_empty() {
            print_line(&back);
            remark_on_rest(&outcome, top);
        }
    }
    let Some(first) = missing.first() else { return Ok(ExitCode::SUCCESS) };
    let why = match count {
        0 => format!("the trash has nothing from it whose name is free and that can come back: {first}"),
        _ => format!("{back}, but {} paths are missing or incomplete, such as {first}", missing.len()),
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
        let command = format!("holdfast untrash {} --since {}", quote(&top.to_string_lossy()), rfc3339(since));
        Terminal
            .remark(&format!("{count} were removed earlier, and stay in the trash. For the last of them: {command}"));
    }
}
