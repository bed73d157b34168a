//! `holdfast who`: the holders and waiters of a file's locks, and the processes that have it open, on all machines. It
//! asks the mount, so it needs no certificate.

use crate::cli::output::Output;
use crate::cli::owner::user_name;
use comfy_table::{ContentArrangement, Table, presets};
use holdfast_common::error::ClientError;
use holdfast_daemon::text::printable::AsPrintable;
use holdfast_fuse::control;
use holdfast_proto::pb;
use holdfast_trees::files::{failed, open_to_ask, unanswered};
use serde::Serialize;
use serde_json::json;
use std::path::PathBuf;
use std::process::ExitCode;

const EXAMPLES: &str = "\
You may ask about each file or directory that you can read. Users have the names that this machine gives their numbers.
A mount with a grant for one directory does not name the machines and processes of other certificates.

Examples:
  holdfast who /mnt/data/repo/jobs.lock
  holdfast who /mnt/data/app.db --json

Exit codes: 0 all clients have answered; 1 failed, or the list may be incomplete; 2 wrong usage.";

#[derive(Debug, clap::Args)]
#[command(after_help = EXAMPLES)]
pub struct Args {
    /// File or directory on a mount
    path: PathBuf,
    #[command(flatten)]
    output: Output,
}

#[derive(Serialize)]
struct Report {
    locks: Vec<Lock>,
    opens: Vec<Open>,
    /// The clients that have not answered.
    silent: Vec<Client>,
    /// The lists have reached their limit.
    cut: bool,
    complete: bool,
}

#[derive(Serialize)]
struct Client {
    session: u64,
    host: Option<String>,
    mountpoint: Option<String>,
}

#[derive(Serialize)]
struct Process {
    #[serde(flatten)]
    client: Client,
    pid: Option<u32>,
    program: Option<String>,
    uid: Option<u32>,
    user: Option<String>,
}

#[derive(Serialize)]
struct Open {
    #[serde(flatten)]
    process: Process,
    writes: bool,
}

#[derive(Serialize)]
struct Lock {
    #[serde(flatten)]
    process: Process,
    waits: bool,
    kind: &'static str,
    exclusive: bool,
    first_byte: u64,
    /// None: to the end of the file.
    last_byte: Option<u64>,
}

/// # Errors
/// The path is on no mount, or not all clients have answered.
pub fn run(args: &Args) -> Result<ExitCode, ClientError> {
    let path = &args.path;
    let file = open_to_ask(path).map_err(|error| failed(path, &error))?;
    let reply = control::call(&file, pb::WhoUsesRequest {}).map_err(|error| unanswered(path, &error))?;
    let report = Report {
        complete: reply.silent.is_empty() && !reply.is_cut,
        locks: reply.locks.into_iter().map(lock).collect(),
        opens: reply.opens.into_iter().map(open).collect(),
        silent: reply.silent.into_iter().map(client).collect(),
        cut: reply.is_cut,
    };
    args.output.result(&json!(report), &as_text(&report));
    if !report.complete {
        return Err(ClientError::Failed(format!("the list may be incomplete: {}", gap(&report.silent))));
    }
    Ok(ExitCode::SUCCESS)
}

fn client(client: pb::UsingClient) -> Client {
    Client { session: client.session, host: client.host, mountpoint: client.mountpoint }
}

fn process(of: Option<pb::UsingClient>, process: Option<pb::ProcessInfo>) -> Process {
    let uid = process.as_ref().map(|process| process.uid);
    Process {
        client: client(of.unwrap_or_default()),
        pid: process.as_ref().map(|process| process.pid),
        program: process.map(|process| process.program),
        uid,
        user: uid.and_then(user_name),
    }
}

fn open(used: pb::UsedOpen) -> Open {
    let open = used.open.unwrap_or_default();
    Open { process: process(used.client, open.process), writes: open.writes }
}

fn lock(lock: pb::UsedLock) -> Lock {
    let kind = if lock.kind() == pb::LockKind::Flock { "flock" } else { "fcntl" };
    let exclusive = lock.mode() == pb::LockMode::Exclusive;
    let mut process = process(lock.client, lock.process);
    process.pid = process.pid.or(Some(lock.pid).filter(|pid| *pid != 0));
    Lock { process, waits: lock.waits, kind, exclusive, first_byte: lock.first_byte, last_byte: lock.last_byte }
}

/// A value that may be unknown. Other machines choose these texts, so they are escaped.
fn cell(value: Option<impl ToString>) -> String {
    value.map_or_else(|| "?".to_owned(), |value| value.to_string().printable().to_string())
}

/// Why a report is incomplete.
fn gap(silent: &[Client]) -> String {
    const NAMED_MAX: usize = 5;
    if silent.is_empty() {
        return "there are too many locks or processes".to_owned();
    }
    let name = |Client { session, host, mountpoint }: &Client| {
        format!("{}:{} (session {session})", cell(host.as_ref()), cell(mountpoint.as_ref()))
    };
    let mut names: Vec<String> = silent.iter().take(NAMED_MAX).map(name).collect();
    names.extend((silent.len() > NAMED_MAX).then(|| format!("{} more", silent.len() - NAMED_MAX)));
    format!("no answer from {}; such a client is stopped, cut off, or older than version 0.9", names.join(", "))
}

fn lock_in_words(lock: &Lock) -> String {
    let verb = if lock.waits { "waits for" } else { "holds" };
    let mode = if lock.exclusive { "exclusive" } else { "shared" };
    let range = match (lock.first_byte, lock.last_byte) {
        (0, None) => String::new(),
        (first, None) => format!(" from byte {first}"),
        (first, Some(last)) => format!(" of bytes {first}-{last}"),
    };
    format!("{verb} {mode} {} lock{range}", lock.kind)
}

fn as_text(report: &Report) -> String {
    let (waits, held): (Vec<_>, Vec<_>) = report.locks.iter().partition(|lock| lock.waits);
    let locks = held.into_iter().chain(waits).map(|lock| (&lock.process, lock_in_words(lock)));
    let purpose = |open: &Open| if open.writes { "open for writing" } else { "open for reading" };
    let opens = report.opens.iter().map(|open| (&open.process, purpose(open).to_owned()));
    let mut table = Table::new();
    table.load_style(presets::NOTHING).set_content_arrangement(ContentArrangement::Disabled);
    table.set_header(["HOST", "MOUNT", "PID", "PROGRAM", "USER", "USE"]);
    for (Process { client, pid, program, uid, user }, what) in locks.chain(opens) {
        table.add_row([
            cell(client.host.as_ref()),
            cell(client.mountpoint.as_ref()),
            cell(*pid),
            cell(program.as_ref()),
            if user.is_some() { cell(user.as_ref()) } else { cell(*uid) },
            what,
        ]);
    }
    match (table.row_count(), report.complete) {
        (0, true) => "nobody has it open or locked".to_owned(),
        (0, false) => String::new(),
        _ => table.trim_fmt(),
    }
}
