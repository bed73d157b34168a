//! `holdfast dump`: writes the metadata of all files of a volume as lines of JSON. They are the state at one moment.
//! Memory does not grow with the volume.

use super::dump_lines::{self, Lines};
use super::dump_path;
use super::volume::spinner;
use super::{ClusterFlags, block_on};
use holdfast_blocks::keys::volume_prefix;
use holdfast_common::error::ClientError;
use holdfast_meta::MetaClient;
use holdfast_meta::upkeep::Upkeep;
use holdfast_proto::ownership::Ownership;
use holdfast_proto::pb;
use serde_json::json;
use std::fs::OpenOptions;
use std::io::{self, BufWriter, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::PathBuf;
use std::process::{ChildStdin, Command, ExitCode, Stdio};
use std::time::Duration;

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

const PATIENCE: Duration = Duration::from_secs(60);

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
    /// Write only this directory of the volume, and everything below it. The dump has it as its root
    #[arg(long, value_name = "DIR")]
    path: Option<String>,
    /// Compress the dump with zstd
    #[arg(long)]
    compress: bool,
}

impl Args {
    /// The arguments with FILE as `--output`. A single word that cannot be META is FILE.
    fn with_output(&self) -> Args {
        let mut args = self.clone();
        if args.file.is_none() && args.output.is_none() {
            let is_file = |word: &mut String| !word.contains(':') && word.contains(['.', '/']);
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
    let (url, config) = args.cluster.load()?;
    let name = url.volume()?;
    block_on(async {
        let meta = MetaClient::connect(config.clone()).await?;
        let settings = meta.volume(name).await?.settings.unwrap_or_default();
        let upkeep = Upkeep { config, volume: settings.id, patience: PATIENCE };
        match &args.output {
            None => write_as(args, &upkeep, &settings, io::stdout().lock()).await?,
            Some(path) => {
                let failed = |error: io::Error| ClientError::Failed(format!("{}: {error}", path.display()));
                let part = path.with_added_extension("part");
                let file = OpenOptions::new().write(true).create(true).truncate(true).mode(0o600).open(&part);
                let waiting = spinner("copying metadata");
                match (file.map_err(failed)?, args.file_ends_with("gz") && !args.compress) {
                    (file, true) => gzipped(file, async |pipe| write_as(args, &upkeep, &settings, pipe).await).await?,
                    (file, false) => write_as(args, &upkeep, &settings, file).await?,
                }
                waiting.finish_and_clear();
                std::fs::rename(&part, path).map_err(failed)?;
            }
        }
        Ok(ExitCode::SUCCESS)
    })
}

fn failed(error: io::Error) -> ClientError {
    ClientError::Failed(format!("cannot write the dump: {error}"))
}

/// Compresses with gzip(1), as `holdfast load` decompresses.
async fn gzipped(
    file: std::fs::File,
    write: impl AsyncFnOnce(ChildStdin) -> Result<(), ClientError>,
) -> Result<(), ClientError> {
    let gzip = Command::new("gzip").stdin(Stdio::piped()).stdout(file).spawn();
    let mut gzip = gzip.map_err(|error| ClientError::Failed(format!("cannot run gzip: {error}")))?;
    let written = write(gzip.stdin.take().ok_or_else(|| failed(io::ErrorKind::BrokenPipe.into()))?).await;
    match gzip.wait().map_err(failed)? {
        status if status.success() => written,
        status => Err(failed(io::Error::other(format!("gzip failed ({status})")))),
    }
}

async fn write_as(
    args: &Args,
    upkeep: &Upkeep,
    settings: &pb::VolumeSettings,
    output: impl Write,
) -> Result<(), ClientError> {
    if !args.compress {
        return write_part(args, upkeep, settings, BufWriter::new(output)).await;
    }
    let mut compressed = zstd::Encoder::new(output, zstd::DEFAULT_COMPRESSION_LEVEL).map_err(failed)?;
    write_part(args, upkeep, settings, &mut compressed).await?;
    compressed.finish().and_then(|mut output| output.flush()).map_err(failed)
}

/// A directory is selected from a copy of the whole dump: names come after their inodes.
async fn write_part(
    args: &Args,
    upkeep: &Upkeep,
    settings: &pb::VolumeSettings,
    mut output: impl Write,
) -> Result<(), ClientError> {
    let Some(path) = &args.path else { return write(upkeep, settings, true, output).await };
    let mut unnamed = OpenOptions::new();
    unnamed.read(true).write(true).mode(0o600).custom_flags(libc::O_TMPFILE);
    let whole = unnamed.open(std::env::temp_dir()).map_err(failed)?;
    write(upkeep, settings, path.bytes().all(|byte| byte == b'/'), BufWriter::new(&whole)).await?;
    dump_path::select(&whole, path, &mut output)?;
    output.flush().map_err(failed)
}

/// `is_root`: the dump will have all files of the volume.
async fn write(
    upkeep: &Upkeep,
    settings: &pb::VolumeSettings,
    is_root: bool,
    mut output: impl Write,
) -> Result<(), ClientError> {
    let broken =
        |why: &str| ClientError::Unavailable(format!("the dump was interrupted: {why}; run the command again"));
    let lines = Lines { prefix: volume_prefix(settings), block_bytes: settings.block_size.max(1) };
    let request = pb::DumpRequest { volume: settings.name.clone(), readable: true, ..Default::default() };
    let mut frames = upkeep.dump(request).await?;
    let mut is_first = true;
    while let Some(frame) = frames.message().await.map_err(|status| broken(status.message()))? {
        if std::mem::take(&mut is_first) {
            let mut head = dump_lines::head(settings, &frame);
            // A volume that was loaded from a part stays a part.
            head["whole"] = (is_root && Ownership::of(settings, frame.next_session).has_named).into();
            writeln!(output, "{head}").map_err(failed)?;
        }
        for line in frame.records.into_iter().filter_map(|record| record.record).flat_map(|record| lines.of(record)) {
            writeln!(output, "{line}").map_err(failed)?;
        }
        if frame.is_end {
            writeln!(output, "{}", json!({"end": true})).map_err(failed)?;
            return output.flush().map_err(failed);
        }
    }
    Err(broken("the node has ended"))
}
