//! `holdfast destroy`: deletes a volume with its objects and backups, or the volume alone.

use crate::cli::output::Output;
use crate::cli::stop::Stop;
use crate::cli::{ClusterFlags, block_on};
use holdfast_admin::boxed;
use holdfast_admin::destroy::{Destroyed, Destruction, delete_remains, volume_exists};
use holdfast_common::error::ClientError;
use holdfast_daemon::text::counted::{counted, files_and_directories};
use serde_json::json;
use std::io::{BufRead, IsTerminal, Write};
use std::process::ExitCode;

const EXAMPLES: &str = "\
Refused while the volume is mounted anywhere. The volume's backups are deleted with its objects, also the pinned ones.
A loaded volume leaves the objects that files outside of its dump may need; to delete those too, run `holdfast gc
--adopt` first. The same holds for all inherited objects and backups, for a week after a restore, load or recovery.
While another cluster uses the objects, none is deleted.

With --keep-objects, only the cluster forgets the volume. Use it to undo `holdfast load`: then the volume that the dump
came from still has its data, except for files that were removed or overwritten here.

Examples:
  holdfast destroy photos                       # asks for the name again
  holdfast destroy photos --confirm photos      # for scripts
  holdfast destroy myjfs --keep-objects         # after a trial, to go on with JuiceFS
  holdfast destroy photos --remains             # after a destroy, load or restore was interrupted

Exit codes: 0 deleted, or there is no such volume; 1 failed; 2 wrong usage.";

#[derive(Debug, clap::Args)]
#[command(after_help = EXAMPLES)]
pub struct Args {
    #[command(flatten)]
    cluster: ClusterFlags,
    /// Delete the volume only if it has this UUID, which `holdfast status` shows
    #[arg(value_name = "UUID")]
    uuid: Option<String>,
    /// Confirm with the volume's name, instead of a question
    #[arg(long, value_name = "VOLUME")]
    confirm: Option<String>,
    /// Keep all objects and backups in the bucket
    #[arg(long)]
    keep_objects: bool,
    /// Keep the backups, which have all names and the contents of small files
    #[arg(long)]
    keep_backups: bool,
    /// Delete only the metadata that an interrupted destroy, load or restore has left. None of them may still run
    #[arg(long, conflicts_with_all = ["uuid", "confirm", "keep_objects", "keep_backups"])]
    remains: bool,
    #[command(flatten)]
    output: Output,
}

/// # Errors
/// One line that names what to do.
pub fn run(args: &Args) -> Result<ExitCode, ClientError> {
    let (url, config) = args.cluster.load()?;
    let name = url.volume()?;
    let output = args.output;
    if args.remains {
        block_on(delete_remains(config, name, &output))?;
        let text = format!("the cluster has no remains of an unfinished volume \"{name}\"");
        // The cluster does not say whether it had any.
        output.change(true, json!({ "volume": name }), &text);
        return Ok(ExitCode::SUCCESS);
    }
    if !block_on(volume_exists(config.clone(), name))? {
        let text = format!("there is no volume \"{name}\"; if its removal was interrupted, use --remains");
        output.change(false, json!({ "volume": name }), &text);
        return Ok(ExitCode::SUCCESS);
    }
    let Destroyed { url, prefix, deleted, kept } = block_on(async {
        let destruction = Destruction::plan(config, name, args.uuid.as_deref(), args.keep_objects).await?;
        check_name(name, destruction.files, args)?;
        boxed::destroy(destruction.keeping_backups(args.keep_backups), &output, Box::pin(interruption())).await
    })?;
    let mut text = match deleted {
        None => format!("volume \"{name}\" is gone; its objects stay in {url} below {prefix}, and its backups too"),
        Some(deleted) => format!("volume \"{name}\" is gone, with {}", counted(deleted, "object", "objects")),
    };
    if kept > 0 {
        text += &format!(
            "\n{} in {url} below {prefix}: other files may need them",
            counted(kept, "object stays", "objects stay")
        );
    }
    let object = json!({ "volume": name, "bucket": url, "prefix": prefix, "deleted": deleted, "kept": kept });
    output.change(true, object, &text);
    Ok(ExitCode::SUCCESS)
}

/// Waits for a signal. Until this is first polled, signals end the process.
async fn interruption() -> ClientError {
    match Stop::listen() {
        Ok(mut stop) => ClientError::Failed(stop.told().await.to_owned()),
        Err(error) => error,
    }
}

fn check_name(name: &str, files: u64, args: &Args) -> Result<(), ClientError> {
    let mut typed = String::new();
    let said = match args.confirm.as_deref() {
        Some(confirmed) => confirmed,
        None if !std::io::stdin().is_terminal() => {
            return Err(ClientError::Usage(format!("there is no terminal to ask on: confirm with --confirm {name}")));
        }
        None => {
            let what = if args.keep_objects { "forget them, and keep their objects" } else { "delete them for good" };
            eprint!("volume \"{name}\" has {}. To {what}, type its name: ", files_and_directories(files));
            let _ = std::io::stderr().flush();
            // No answer is a wrong name.
            let _ = std::io::stdin().lock().read_line(&mut typed);
            typed.trim()
        }
    };
    if said == name {
        return Ok(());
    }
    Err(ClientError::Failed(format!("nothing was changed: \"{said}\" is not the volume's name")))
}
