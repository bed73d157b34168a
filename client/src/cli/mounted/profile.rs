//! `holdfast profile`: shows which process asks a mount for what, and how long that takes. It reads the mount's
//! `.accesslog`, or a copy of it.

use crate::cli::owner;
use holdfast_common::Ino;
use holdfast_common::error::ClientError;
use holdfast_common::lru::Lru;
use holdfast_daemon::text::printable::{AsPrintable, inert};
use holdfast_daemon::text::units;
use holdfast_trees::files::failed;
use holdfast_vfs::access_log::Request;
use holdfast_vfs::internal::{Kind, OWN_LOG};
use holdfast_vfs::process::Status;
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::fs::File;
use std::io::{self, BufRead, BufReader, Read, Write};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::time::Instant;

const EXAMPLES: &str = "\
Root and the user who has mounted the volume see all processes. Other users see their own.

Examples:
  holdfast profile /mnt/data                    # every two seconds, until Ctrl-C
  holdfast profile /mnt/data --uid 1000 -n 1
  cat /mnt/data/.accesslog >requests.log        # record now, until Ctrl-C
  holdfast profile requests.log                 # one report on all of it";

/// Rows that are counted apart. Further processes count as process 0.
const ROWS_MAX: usize = 10_000;
const ROWS_SHOWN: usize = 30;
const LINE_BYTES_MAX: u64 = 16 << 10;

#[derive(Debug, clap::Args)]
#[command(after_help = EXAMPLES)]
pub struct Args {
    /// Directory on which the volume is mounted, or a copy of its .accesslog
    pub path: PathBuf,
    /// Only these users, by name or number, with commas in between
    #[arg(short, long, visible_alias = "user", value_delimiter = ',', value_parser = owner::parse_user)]
    pub uid: Vec<u32>,
    /// Only these groups
    #[arg(short, long, visible_alias = "group", value_delimiter = ',', value_parser = owner::parse_group)]
    pub gid: Vec<u32>,
    /// Only these processes or threads
    #[arg(short, long, value_delimiter = ',')]
    pub pid: Vec<u32>,
    /// Seconds between two reports
    #[arg(short, long, value_name = "SECONDS", value_parser = units::seconds, default_value = "2")]
    pub interval: f64,
    /// Number of reports [default: until Ctrl-C]
    #[arg(short = 'n', long, value_name = "COUNT")]
    pub count: Option<u64>,
    /// Print each report as JSON
    #[arg(long)]
    pub json: bool,
}

#[derive(Default)]
struct Row {
    program: String,
    count: u64,
    errors: u64,
    seconds: f64,
    longest: f64,
}

#[derive(Default)]
struct Report {
    /// By process and operation.
    rows: BTreeMap<(u32, String), Row>,
    /// The process and the program of each thread.
    threads: Lru<u32, (u32, String), ROWS_MAX>,
    /// Requests that came faster than this command could read.
    missed: u64,
    /// Also those that the flags leave out.
    has_requests: bool,
}

/// # Errors
/// The path is neither the root of a mount nor a readable file.
pub fn run(args: &Args) -> Result<ExitCode, ClientError> {
    let is_root = args.path.is_dir();
    let opened = if is_root { open_log_of(&args.path) } else { File::open(&args.path) };
    let log = opened.map_err(|error| match error.kind() {
        io::ErrorKind::NotFound if is_root => ClientError::Failed(format!(
            "{} has no access log: name the root of a mount that has internal files",
            args.path.printable()
        )),
        _ => failed(&args.path, &error),
    })?;
    let about = log.metadata().map_err(|error| failed(&args.path, &error))?;
    let is_live = is_root || matches!(Kind::of_ino(Ino::new(about.ino())), Some(Kind::AccessLog | Kind::OwnLog));
    let mut log = BufReader::with_capacity(128 << 10, log);
    for _ in 0..args.count.unwrap_or(u64::MAX) {
        let mut report = Report::default();
        let goes_on = report.gather(&mut log, args, is_live).map_err(|error| failed(&args.path, &error))?;
        if !is_live && about.len() > 0 && !report.has_requests {
            return Err(ClientError::Failed(format!("{} has no line of an .accesslog", args.path.printable())));
        }
        let text = if args.json { format!("{:#}", report.json()) } else { report.table() };
        // `head` reads no more.
        if writeln!(io::stdout(), "{}", inert(&text)).is_err() || !goes_on {
            break;
        }
    }
    Ok(ExitCode::SUCCESS)
}

/// The log of all users exists only for those who may read it.
fn open_log_of(mount: &Path) -> io::Result<File> {
    match File::open(mount.join(".jfs.accesslog")) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => File::open(mount.join(OWN_LOG)),
        opened => opened,
    }
}

impl Report {
    /// Reads a mount for one interval, or a whole file. False: the log has ended.
    fn gather(&mut self, log: &mut impl BufRead, args: &Args, is_live: bool) -> io::Result<bool> {
        let (began, mut line) = (Instant::now(), Vec::new());
        while log.take(LINE_BYTES_MAX).read_until(b'\n', &mut line)? > 0 {
            let text = String::from_utf8_lossy(&line);
            match Request::parse(&text) {
                Some(request) => self.add(&request, args, is_live),
                None => self.missed = self.missed.saturating_add(holdfast_vfs::access_log::missed(&text)),
            }
            if is_live && began.elapsed().as_secs_f64() >= args.interval {
                return Ok(true);
            }
            line.clear();
        }
        Ok(false)
    }

    fn add(&mut self, request: &Request<'_>, args: &Args, is_live: bool) {
        self.has_requests = true;
        let find = || is_live.then(|| process_of(request.pid)).flatten().unwrap_or((request.pid, String::new()));
        let (process, program) = &*self.threads.get_or(request.pid, find);
        let wants = |ids: &[u32], id| ids.is_empty() || ids.contains(&id);
        let is_of_process = wants(&args.pid, *process) || wants(&args.pid, request.pid);
        if !(is_of_process && wants(&args.uid, request.uid) && wants(&args.gid, request.gid)) {
            return;
        }
        let key = (*process, request.op.to_owned());
        let row = match self.rows.len() < ROWS_MAX || self.rows.contains_key(&key) {
            true => self.rows.entry(key).or_insert_with(|| Row { program: program.clone(), ..Row::default() }),
            false => self.rows.entry((0, "others".to_owned())).or_default(),
        };
        row.count += 1;
        row.errors += u64::from(request.result != "OK");
        row.seconds += request.seconds;
        row.longest = row.longest.max(request.seconds);
    }

    /// The row with the most time comes first.
    fn sorted(&self) -> Vec<(&(u32, String), &Row)> {
        let mut rows: Vec<_> = self.rows.iter().collect();
        rows.sort_by(|(_, one), (_, other)| other.seconds.total_cmp(&one.seconds));
        rows
    }

    fn json(&self) -> Value {
        let rows = self.sorted().into_iter().map(|((pid, op), Row { program, count, errors, seconds, longest })| {
            json!({"pid": pid, "program": program, "op": op, "count": count, "errors": errors, "seconds": seconds,
                "longest_seconds": longest})
        });
        json!({"requests": rows.collect::<Vec<_>>(), "missed": self.missed})
    }

    fn table(&self) -> String {
        let mut table =
            "     pid program         operation          count  errors   mean ms    max ms  total ms\n".to_owned();
        for ((pid, op), Row { program, count, errors, seconds, longest }) in self.sorted().into_iter().take(ROWS_SHOWN)
        {
            let [mean, max, total] = [seconds / *count as f64, *longest, *seconds].map(|seconds| seconds * 1000.0);
            let [program, op] = [program, op].map(|text| text.printable().to_string());
            table +=
                &format!("{pid:>8} {program:<16}{op:<16}{count:>8}{errors:>8}{mean:>10.3}{max:>10.3}{total:>10.1}\n");
        }
        if self.missed > 0 {
            table += &format!("{} requests came too fast, and are not counted\n", self.missed);
        }
        table
    }
}

/// Number and name. None: the thread has ended.
fn process_of(thread: u32) -> Option<(u32, String)> {
    let process = Status::read(thread).ok()?.field("Tgid")?.parse().ok()?;
    Some((process, Status::read(process).ok()?.field("Name")?.to_owned()))
}
