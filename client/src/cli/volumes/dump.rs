//! `holdfast dump`: writes the metadata of all files of a volume as lines of JSON.

use crate::cli::output::Output;
use crate::cli::{ClusterFlags, block_on, directory};
use holdfast_admin::boxed;
use holdfast_admin::dump::{Dump, Options};
use holdfast_common::error::ClientError;
use holdfast_flags::mount_point;
use serde_json::json;
use std::path::PathBuf;
use std::process::ExitCode;

const EXAMPLES: &str = "\
Examples:
  holdfast dump photos --output photos.jsonl
  holdfast dump photos --path /2026/summer --compress --output summer.jsonl.zst
  holdfast dump photos | jq -r 'select(.name) | .name'

Each line is an inode, a name in a directory, a piece of a file with its object, the target of a link, or an extended
attribute. The last line is {\"end\":true}. The pieces of a file make its contents; a piece with a higher `order` covers
the others. To rebuild all files without Holdfast, from the dump and the objects, use
/usr/share/doc/holdfast/examples/leave.py. It reads no compressed or encrypted objects.

`holdfast load` makes a volume from a dump. For backups, use `holdfast backup`.

Exit codes: 0 done, 1 failed, 2 wrong usage.";

#[derive(Clone, Debug, clap::Args)]
#[command(after_help = EXAMPLES)]
pub struct Args {
    #[command(flatten)]
    cluster: ClusterFlags,
    /// The same as --output. A name that ends with .gz, .zst or .zstd compresses the dump
    #[arg(value_name = "FILE", conflicts_with = "output")]
    file: Option<PathBuf>,
    /// Write to this file, which appears when it is complete [default: standard output]
    #[arg(short, long, value_name = "FILE")]
    output: Option<PathBuf>,
    /// Write only this directory of the volume or on a mount, and everything below it. The dump has it as its root
    #[arg(long, value_name = "DIR")]
    path: Option<String>,
    /// Compress the dump with zstd
    #[arg(long)]
    compress: bool,
    /// With --output: name the file in JSON. The dump itself is always JSON
    #[arg(long)]
    json: bool,
}

impl Args {
    /// The arguments with FILE as `--output`. A single word that cannot be META is FILE.
    fn with_output(&self) -> Args {
        let mut args = self.clone();
        if args.file.is_none() && args.output.is_none() {
            let is_file = |word: &mut String| {
                !word.contains(':') && word.contains(['.', '/']) && mount_point::volume_at(word).is_none()
            };
            args.file = args.cluster.meta.take_if(is_file).map(PathBuf::from);
        }
        args.compress |= args.file_ends_with("zst") || args.file_ends_with("zstd");
        args.output = args.output.or(args.file.clone().filter(|file| file.as_os_str() != "-"));
        args
    }

    fn file_ends_with(&self, extension: &str) -> bool {
        self.file.as_ref().and_then(|file| file.extension()).is_some_and(|own| own == extension)
    }
}

/// # Errors
/// The cluster does not answer, or the output cannot be written.
pub fn run(args: &Args) -> Result<ExitCode, ClientError> {
    let args = &args.with_output();
    let (cluster, directory) = match &args.path {
        Some(word) => directory::resolve(args.cluster.clone(), word).map(|(cluster, path)| (cluster, Some(path)))?,
        None => (args.cluster.clone(), None),
    };
    let (url, config) = cluster.load()?;
    let name = url.volume()?;
    let output = Output { json: args.json };
    block_on(async {
        let dump = Dump::open(config, name, Options { directory, zstd: args.compress }).await?;
        match &args.output {
            None => boxed::write_dump(&dump, &mut std::io::stdout().lock()).await,
            Some(path) => boxed::save_dump(&dump, path, args.file_ends_with("gz") && !args.compress, &output).await,
        }
    })?;
    if let Some(path) = &args.output {
        output.change(true, json!({ "path": path.to_string_lossy() }), "");
    }
    Ok(ExitCode::SUCCESS)
}
