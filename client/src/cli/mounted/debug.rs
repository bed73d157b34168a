//! `holdfast debug`: collects the versions, settings, metrics and logs of a mount, and the state of its cluster, in one
//! archive.

use crate::cli::output::Output;
use crate::cli::{host, now};
use flate2::Compression;
use flate2::write::GzEncoder;
use holdfast_common::error::{ClientError, Context};
use holdfast_daemon::text::printable::AsPrintable;
use holdfast_fuse::control;
use holdfast_fuse::mount::ask;
use holdfast_fuse::table;
use holdfast_proto::date::rfc3339;
use serde_json::json;
use std::ffi::CStr;
use std::fs::{DirBuilder, File, OpenOptions};
use std::io::{Read, Seek, SeekFrom};
use std::os::unix::fs::{DirBuilderExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::process::{Command, ExitCode, Stdio};
use std::time::Duration;

const EXAMPLES: &str = "\
Examples:
  holdfast debug /mnt/data                          # writes holdfast-debug-HOST-TIME.tar.gz
  holdfast debug /mnt/data --output /tmp/a.tar.gz

The archive has no credentials. Its logs may have names of files.";

/// If the mount does not answer within this time, the archive lacks its metrics.
const ASK_DEADLINE: Duration = Duration::from_secs(5);
const LOG_BYTES_MAX: u64 = 16 << 20;
const JOURNAL_LINES: &str = "20000";

#[derive(Debug, clap::Args)]
#[command(after_help = EXAMPLES)]
pub struct Args {
    /// Directory on which the volume is mounted
    pub dir: PathBuf,
    /// Name of the archive [default: holdfast-debug-HOST-TIME.tar.gz]
    #[arg(short, long, value_name = "FILE")]
    pub output: Option<PathBuf>,
    #[command(flatten)]
    result: Output,
}

/// # Errors
/// Nothing is mounted there, or the archive cannot be written.
pub fn run(args: &Args) -> Result<ExitCode, ClientError> {
    let dir = table::resolve(&args.dir)?;
    let table = table::read()?;
    let mount = table::find(&table, &dir).filter(|mount| mount.is_holdfast());
    let mount = mount
        .ok_or_else(|| ClientError::Failed(format!("no holdfast volume is mounted on {}", args.dir.printable())))?;
    let time = rfc3339(now()).replace(':', "");
    let name = format!("holdfast-debug-{}-{time}", host());
    let output = args.output.clone().unwrap_or_else(|| PathBuf::from(format!("{name}.tar.gz")));
    let gathered = Gathered::new(&name)?;
    gathered.describe_machine()?;
    gathered.describe_mount(&dir)?;
    gathered.ask_cluster(&mount.source)?;
    gathered.pack(&output)?;
    let text = format!("{} is ready; check it for private data before you share it", output.printable());
    args.result.change(true, json!({ "path": output.to_string_lossy() }), &text);
    Ok(ExitCode::SUCCESS)
}

/// The answer of the mount's process. None if it does not answer.
fn ask(dir: &Path, attribute: &'static CStr) -> Option<String> {
    let dir = dir.to_owned();
    ask::within(ASK_DEADLINE, move || control::ask_mount(&dir, attribute))
}

/// The last LOG_BYTES_MAX bytes of a file.
fn tail(path: &Path) -> std::io::Result<Vec<u8>> {
    let mut file = File::open(path)?;
    let len = file.metadata()?.len();
    file.seek(SeekFrom::Start(len.saturating_sub(LOG_BYTES_MAX)))?;
    let mut bytes = Vec::new();
    file.take(LOG_BYTES_MAX).read_to_end(&mut bytes)?;
    Ok(bytes)
}

/// The log file of a process. None if it logs only to the journal. `process`: its directory in /proc.
fn log_of(process: &Path) -> Option<PathBuf> {
    let open = std::fs::read_dir(process.join("fd")).ok()?.filter_map(|fd| std::fs::read_link(fd.ok()?.path()).ok());
    let mut files: Vec<PathBuf> = open.filter(|path| path.extension().is_some_and(|end| end == "log")).collect();
    files.sort();
    files.into_iter().next()
}

/// The HOLDFAST_... variables of the environment. Those of an object store's credentials have no value here.
fn settings() -> String {
    let ours = std::env::vars().filter(|(name, _)| name.starts_with("HOLDFAST_"));
    let shown = |(name, value): (String, String)| match name.ends_with("_KEY") {
        true => format!("{name}=(hidden)\n"),
        false => format!("{name}={value}\n"),
    };
    let mut lines: Vec<String> = ours.map(shown).collect();
    lines.sort();
    lines.concat()
}

/// A directory that only its owner can read. It is removed when this value is dropped.
struct Gathered {
    parent: PathBuf,
    name: String,
}

impl Gathered {
    fn new(name: &str) -> Result<Gathered, ClientError> {
        let parent = std::env::temp_dir().join(format!(".{name}-{}", std::process::id()));
        let gathered = Gathered { parent, name: name.to_owned() };
        for dir in [gathered.parent.clone(), gathered.dir()] {
            DirBuilder::new().mode(0o700).create(&dir).context(dir.printable())?;
        }
        Ok(gathered)
    }

    fn dir(&self) -> PathBuf {
        self.parent.join(&self.name)
    }

    fn add(&self, name: &str, content: impl AsRef<[u8]>) -> Result<(), ClientError> {
        let path = self.dir().join(name);
        Ok(std::fs::write(&path, content).context(path.printable())?)
    }

    /// Adds a file, or the reason why it cannot be read.
    fn copy(&self, name: &str, path: &Path) -> Result<(), ClientError> {
        self.add(name, tail(path).unwrap_or_else(|error| format!("{}: {error}\n", path.printable()).into()))
    }

    /// Adds the output of a command, or the reason why it cannot run.
    fn note(&self, name: &str, command: &mut Command) -> Result<(), ClientError> {
        let said = command.stdin(Stdio::null()).output();
        let said = said.map(|output| [output.stdout, output.stderr].concat());
        self.add(name, said.unwrap_or_else(|error| format!("{command:?}: {error}\n").into()))
    }

    fn describe_machine(&self) -> Result<(), ClientError> {
        self.add("version.txt", format!("holdfast {}\n", holdfast_proto::version::BUILD))?;
        self.add("settings.txt", settings())?;
        for (name, path) in [
            ("kernel.txt", "/proc/version"),
            ("system.txt", "/etc/os-release"),
            ("memory.txt", "/proc/meminfo"),
            ("load.txt", "/proc/loadavg"),
            ("mounts.txt", "/proc/self/mountinfo"),
        ] {
            self.copy(name, Path::new(path))?;
        }
        Ok(())
    }

    fn describe_mount(&self, dir: &Path) -> Result<(), ClientError> {
        let silent = || format!("the mount did not answer in {} s\n", ASK_DEADLINE.as_secs());
        self.add("metrics.txt", ask(dir, control::TOTALS_XATTR).unwrap_or_else(silent))?;
        if let Some(pid) = ask(dir, control::DAEMON_XATTR) {
            let process = Path::new("/proc").join(pid.trim());
            for (name, file) in [("process.txt", "status"), ("limits.txt", "limits"), ("options.txt", "cmdline")] {
                self.copy(name, &process.join(file))?;
            }
            if let Some(log) = log_of(&process) {
                self.copy("log.txt", &log)?;
            }
        }
        let journal = ["-t", "holdfast", "-n", JOURNAL_LINES, "--no-pager", "-o", "short-iso-precise"];
        self.note("journal.txt", Command::new("journalctl").args(journal))
    }

    /// Runs this program, whose commands have their own deadlines.
    fn ask_cluster(&self, meta: &str) -> Result<(), ClientError> {
        let program = std::env::current_exe().context("this program")?;
        self.note("cluster.json", Command::new(&program).args(["cluster", "status", "--json", meta]))?;
        self.note("volume.json", Command::new(&program).args(["status", meta]))
    }

    /// Writes the archive, which only its owner can read.
    fn pack(&self, output: &Path) -> Result<(), ClientError> {
        let options = OpenOptions::new().write(true).create(true).truncate(true).mode(0o600).open(output);
        let archive = options.context(output.printable())?;
        let mut tar = tar::Builder::new(GzEncoder::new(archive, Compression::default()));
        tar.append_dir_all(&self.name, self.dir()).context(output.printable())?;
        tar.into_inner().and_then(GzEncoder::finish).context(output.printable())?;
        Ok(())
    }
}

impl Drop for Gathered {
    fn drop(&mut self) {
        if let Err(error) = std::fs::remove_dir_all(&self.parent) {
            tracing::warn!(%error, dir = %self.parent.printable(), "cannot remove the temporary files");
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_archive_is_of_what_was_gathered_and_nothing_is_left_beside_it() {
        let dir = tempfile::tempdir().expect("temp dir");
        let output = dir.path().join("a.tar.gz");
        let gathered = Gathered::new("holdfast-debug-test").expect("gathers");
        gathered.add("a.txt", "one").expect("adds");
        gathered.copy("b.txt", Path::new("/nowhere")).expect("adds why not");
        gathered.pack(&output).expect("packs");
        let parent = gathered.parent.clone();
        drop(gathered);
        assert!(!parent.exists());
        let listed = Command::new("tar").arg("-tzf").arg(&output).output().expect("tar").stdout;
        let listed = String::from_utf8_lossy(&listed).into_owned();
        for name in ["a.txt", "b.txt"] {
            assert!(listed.contains(&format!("holdfast-debug-test/{name}\n")), "{listed}");
        }
    }

    #[test]
    fn of_a_long_log_the_end_is_taken() {
        let file = tempfile::NamedTempFile::new().expect("temp file");
        file.as_file().set_len(LOG_BYTES_MAX + 10).expect("grows");
        assert_eq!(tail(file.path()).expect("reads").len() as u64, LOG_BYTES_MAX);
    }
}
