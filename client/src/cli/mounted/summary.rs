//! `holdfast summary`: how many files are in a tree, how large they are, and where the largest parts are.

use crate::cli::terminal::Shown;
use crate::cli::{print_json, print_line, size};
use holdfast_common::error::ClientError;
use holdfast_daemon::text::printable::AsPrintable;
use holdfast_trees::summary::{self, Options, Part};
use serde_json::{Value, json};
use std::path::PathBuf;
use std::process::ExitCode;

const EXAMPLES: &str = "\
SIZE is the length of the files, and USED what they take, without their holes. A file with several names counts once.
The directories that are shown are listed. The rest comes from totals that the cluster keeps for each directory.

Examples:
  holdfast summary /mnt/data
  holdfast summary /mnt/data --depth 3 --entries 20
  holdfast summary /mnt/data --sources

Exit codes: 0 done; 1 failed; 2 wrong usage.";

#[derive(Clone, Debug, clap::Args)]
#[command(after_help = EXAMPLES)]
pub struct Args {
    /// Directory
    #[arg(value_name = "PATH")]
    pub path: PathBuf,
    /// Show so many levels of directories
    #[arg(short, long, default_value_t = 2)]
    pub depth: u8,
    /// Show so many entries of each directory, the largest first
    #[arg(short, long, default_value_t = 10)]
    pub entries: u32,
    /// Threads that look
    #[arg(short = 'p', long, value_name = "COUNT", default_value_t = 8, value_parser = clap::value_parser!(u16).range(1..=256))]
    pub threads: u16,
    /// Also count the bytes that are still in the sources of imports; opens every file
    #[arg(long)]
    pub sources: bool,
    /// Print JSON instead of text
    #[arg(long)]
    pub json: bool,
}

/// # Errors
/// Failed: the path does not exist, or a directory is not readable.
pub fn run(args: &Args) -> Result<ExitCode, ClientError> {
    let options = Options {
        depth: args.depth,
        entries_max: args.entries as usize,
        threads: args.threads.into(),
        counts_sources: args.sources,
    };
    let total = summary::total(&args.path, options, &Shown::spinner("looking"))?;
    if args.json {
        print_json(&to_json(&total));
    } else {
        let mut text = format!("{:>12}{:>12}{:>12}{:>10}  PATH\n", "SIZE", "USED", "FILES", "DIRS");
        add_lines(&total, &mut text);
        print_line(text.trim_end());
    }
    Ok(ExitCode::SUCCESS)
}

fn to_json(part: &Part) -> Value {
    let entries: Vec<Value> = part.parts.iter().map(to_json).collect();
    let mut object = json!({
        "path": part.path.to_string_lossy(), "files": part.files, "dirs": part.dirs, "bytes": part.bytes,
        "used_bytes": part.used, "entries": entries,
    });
    if let Some(imported) = &part.imported {
        object["imported_bytes"] = json!(imported);
    }
    object
}

fn add_lines(part: &Part, out: &mut String) {
    let slash = if part.dirs > 0 { "/" } else { "" };
    let bytes = size::show(part.bytes);
    let used = size::show(part.used);
    *out += &format!("{bytes:>12}{used:>12}{:>12}{:>10}  {}{slash}\n", part.files, part.dirs, part.path.printable());
    for (url, bytes) in part.imported.iter().flatten() {
        *out += &format!("{:>12}{:>36}  of it in {}\n", size::show(*bytes), "", url.printable());
    }
    part.parts.iter().for_each(|below| add_lines(below, out));
}
