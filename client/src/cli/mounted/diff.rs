//! `holdfast diff`: lists how two trees on a mount differ.

use super::failures::Failures;
use crate::cli::names;
use holdfast_common::error::{ClientError, Failed};
use holdfast_daemon::text::printable::{AsPrintable, inert};
use holdfast_proto::pb::FileKind;
use holdfast_trees::diff::{self, Change, Difference};
use serde_json::{Map, Value};
use std::io::{self, BufWriter, Write};
use std::os::unix::ffi::OsStrExt;
use std::path::PathBuf;
use std::process::ExitCode;

const EXAMPLES: &str = "\
A line begins with + (only in NEW), - (only in OLD) or M, and then says what differs: data, target, mode, owner, mtime,
xattrs. A renamed file is removed and added. The mtime of directories does not count, and .snapshots and other
snapshots inside of OLD and NEW are left out. Data that both files share is not read.

Examples:
  holdfast diff /mnt/data/.snapshots/auto-2026-12-24T000000Z /mnt/data/.snapshots/auto-2026-12-25T000000Z
  holdfast diff --json /mnt/data/db-before-upgrade /mnt/data/db

Exit codes: 0 done, with or without differences; 1 something was not compared; 2 wrong usage.";

#[derive(Debug, clap::Args)]
#[command(after_help = EXAMPLES)]
pub struct Args {
    /// A snapshot or another directory on a mount
    #[arg(value_name = "OLD")]
    old: PathBuf,

    /// Another one on the same mount
    #[arg(value_name = "NEW")]
    new: PathBuf,

    /// Print a JSON object for each difference, one per line
    #[arg(long)]
    json: bool,
}

/// # Errors
/// Failed, with the last path that was not compared.
pub fn run(args: &Args) -> Result<ExitCode, ClientError> {
    let mut compared = diff::compare(&args.old, &args.new)?;
    let mut failures = Failures::default();
    let mut out = BufWriter::new(io::stdout().lock());
    let written = compared.try_for_each(|examined| match examined {
        Ok(differences) => differences.iter().try_for_each(|one| writeln!(out, "{}", line(one, args.json))),
        Err(error) => {
            failures.add(error);
            Ok(())
        }
    });
    match written.and_then(|()| out.flush()) {
        Err(error) if error.kind() != io::ErrorKind::BrokenPipe => Err(Failed::new("cannot print", error).into()),
        _ => failures.end().map(|()| ExitCode::SUCCESS),
    }
}

fn line(difference: &Difference, json: bool) -> String {
    let Difference { path, change, entry } = difference;
    let path = path.as_os_str().as_bytes();
    let (word, sign) = match change {
        Change::Added => ("added", '+'),
        Change::Removed => ("removed", '-'),
        Change::Changed(_) => ("changed", 'M'),
    };
    let what: &[&str] = if let Change::Changed(what) = change { what } else { &[] };
    if !json {
        let slash = if entry.kind() == FileKind::Directory { "/" } else { "" };
        let what = if what.is_empty() { String::new() } else { format!("  ({})", what.join(", ")) };
        return format!("{sign} {}{slash}{what}", path.printable());
    }
    let fields: [(&str, Value); 4] = [
        ("change", word.into()),
        ("size", entry.size.into()),
        ("type", holdfast_volume::FileType::of(entry.kind()).name().into()),
        ("what", what.into()),
    ];
    let mut line: Map<_, _> = fields.into_iter().map(|(key, value)| (key.to_owned(), value)).collect();
    names::set(&mut line, "path", path);
    inert(&Value::Object(line).to_string()).to_string()
}
