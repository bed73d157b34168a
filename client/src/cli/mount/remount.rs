//! `holdfast remount`: asks the keeper of a mount for a new process, and returns when that serves.

use super::line::{Line, without_variable};
use super::{fixed, plan};
use crate::cli::output::Output;
use holdfast_common::error::ClientError;
use holdfast_daemon::text::printable::AsPrintable;
use holdfast_fuse::keeper::remote::Remote;
use holdfast_meta::url::MetaUrl;
use holdfast_mount::config::covers;
use serde_json::json;
use std::ffi::OsString;
use std::path::{Path, PathBuf};
use std::process::ExitCode;

const UPDATE_FSTAB: &str = "update-fstab";

#[derive(Debug, clap::Args)]
#[command(
    override_usage = "holdfast remount [OPTIONS] [META] DIR",
    mut_arg("places", |arg| arg.help("The mounted directory; before it the volume, if its addresses have changed")),
    mut_arg("background", |arg| arg.hide(true)),
    // Or a mount would get the certificate of whoever remounts it.
    mut_args(without_variable),
    after_help = "Options that are not given stay as they are."
)]
pub struct Args {
    #[command(flatten)]
    changes: Line,
    /// Take an option away, e.g. metrics
    #[arg(long, value_name = "OPTION")]
    unset: Vec<String>,
    /// The program that serves from now on [default: the one that is installed where the mount's program was]
    #[arg(long, value_name = "FILE")]
    program: Option<PathBuf>,
    #[command(flatten)]
    output: Output,
}

/// # Errors
/// Usage: an option is wrong, or cannot change. Failed: the new process does not serve.
pub fn run(args: Args) -> Result<ExitCode, ClientError> {
    args.changes.parse()?;
    let (dir, meta) =
        args.changes.places().split_last().ok_or(ClientError::Usage("the directory is missing".into()))?;
    let meta = meta.first().map(|meta| MetaUrl::from_arg_or_env(Some(&meta.to_string_lossy()))).transpose()?;
    let shown = Path::new(dir).printable();
    let remote = Remote::connect(dir.as_ref())?;
    let failed = |error| match error {
        ClientError::Usage(why) => ClientError::Usage(format!("cannot remount {shown}: {why}")),
        error => ClientError::Failed(format!("cannot remount {shown}: {error}")),
    };
    let old = Line::of(&remote.begin().map_err(failed)?)?;
    let changes = args.changes.clone().without(&["background"]);
    let new = old.clone().changed(&changes, &args.unset)?.without(&[UPDATE_FSTAB]);
    fixed::check(&old, &new).and_then(|()| fixed::check_for_remount(&old, &new)).map_err(failed)?;
    let mut places = old.places().to_vec();
    places.splice(..usize::from(meta.is_some()), meta.map(|meta| OsString::from(meta.to_string())));
    let (source, dir) = (places.first().cloned().unwrap_or_default(), remote.dir.clone());
    let new_files =
        ["log", "access-log", "encrypt-key"].into_iter().filter_map(|flag| Some((flag, changes.value(flag)?)));
    if let Some((flag, file)) = new_files.into_iter().find(|(_, file)| covers(&dir, file.as_ref())) {
        return Err(failed(ClientError::Usage(format!("--{flag} {file} is on the mount itself: choose a local disk"))));
    }
    let program = args.program.map(|program| std::path::absolute(&program).unwrap_or(program));
    let words: Vec<_> = places.into_iter().chain(new.arguments()).collect();
    remote.finish(program.as_ref().map(|program| program.to_string_lossy()).as_deref(), &words).map_err(failed)?;
    if changes.has(UPDATE_FSTAB) {
        plan::update_fstab(&new, &source.to_string_lossy(), &dir)?;
    }
    args.output.change(true, json!({ "path": dir.to_string_lossy() }), "");
    Ok(ExitCode::SUCCESS)
}
