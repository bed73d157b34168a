//! `holdfast who`: the holders and waiters of a file's locks, and the processes that have it open, on all machines. It
//! asks the mount, so it needs no certificate.

use crate::cli::output::Output;
use crate::cli::owner::user_name;
use comfy_table::{ContentArrangement, Table, presets};
use holdfast_common::error::ClientError;
use holdfast_daemon::printable::AsPrintable;
use holdfast_fuse::control;
use holdfast_proto::pb;
use holdfast_trees::files::{failed, open_to_ask, unanswered};
use serde_json::{Value, json};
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

/// # Errors
/// The path is on no mount, or not all clients have answered.
pub fn run(args: &Args) -> Result<ExitCode, ClientError> {
    let path = &args.path;
    let file = open_to_ask(path).map_err(|error| failed(path, &error))?;
    let reply = control::call(&file, pb::WhoUsesRequest {}).map_err(|error| unanswered(path, &error))?;
    let mut report = json!({
        "locks": reply.locks.iter().map(lock_report).collect::<Value>(),
        "opens": reply.opens.iter().map(open_report).collect::<Value>(),
        "silent": reply.silent.iter().map(Some).map(client_report).collect::<Value>(),
        "cut": reply.is_cut,
    });
    let gap = gap(&report);
    report["complete"] = gap.is_none().into();
    args.output.result(&report, &as_text(&report));
    gap.map_or(Ok(ExitCode::SUCCESS), |gap| Err(ClientError::Failed(format!("the list may be incomplete: {gap}"))))
}

fn client_report(client: Option<&pb::UsingClient>) -> Value {
    let client = client.cloned().unwrap_or_default();
    json!({ "session": client.session, "host": client.host, "mountpoint": client.mountpoint })
}

fn process_report(client: Option<&pb::UsingClient>, process: Option<&pb::ProcessInfo>) -> Value {
    let mut report = client_report(client);
    report["pid"] = process.map(|process| process.pid).into();
    report["program"] = process.map(|process| process.program.as_str()).into();
    report["uid"] = process.map(|process| process.uid).into();
    report["user"] = process.and_then(|process| user_name(process.uid)).into();
    report
}

fn open_report(used: &pb::UsedOpen) -> Value {
    let open = used.open.clone().unwrap_or_default();
    let mut report = process_report(used.client.as_ref(), open.process.as_ref());
    report["writes"] = open.writes.into();
    report
}

fn lock_report(lock: &pb::UsedLock) -> Value {
    let mut report = process_report(lock.client.as_ref(), lock.process.as_ref());
    if lock.process.is_none() && lock.pid != 0 {
        report["pid"] = lock.pid.into();
    }
    report["waits"] = lock.waits.into();
    report["kind"] = if lock.kind() == pb::LockKind::Flock { "flock" } else { "fcntl" }.into();
    report["exclusive"] = (lock.mode() == pb::LockMode::Exclusive).into();
    report["first_byte"] = lock.first_byte.into();
    report["last_byte"] = lock.last_byte.into();
    report
}

fn items(list: &Value) -> &[Value] {
    list.as_array().map_or(&[], Vec::as_slice)
}

/// Other machines choose these texts.
fn cell(value: &Value) -> String {
    match value {
        Value::Null => "?".to_owned(),
        Value::String(text) => text.printable().to_string(),
        other => other.to_string(),
    }
}

fn gap(report: &Value) -> Option<String> {
    const NAMED_MAX: usize = 5;
    let silent = items(&report["silent"]);
    if silent.is_empty() {
        return (report["cut"] == true).then(|| "there are too many locks or processes".to_owned());
    }
    let name = |client: &Value| {
        format!("{}:{} (session {})", cell(&client["host"]), cell(&client["mountpoint"]), client["session"])
    };
    let mut names: Vec<String> = silent.iter().take(NAMED_MAX).map(name).collect();
    names.extend((silent.len() > NAMED_MAX).then(|| format!("{} more", silent.len() - NAMED_MAX)));
    Some(format!("no answer from {}; such a client is stopped, cut off, or older than version 0.9", names.join(", ")))
}

fn lock_in_words(lock: &Value) -> String {
    let verb = if lock["waits"] == true { "waits for" } else { "holds" };
    let mode = if lock["exclusive"] == true { "exclusive" } else { "shared" };
    let range = match (lock["first_byte"].as_u64().unwrap_or(0), lock["last_byte"].as_u64()) {
        (0, None) => String::new(),
        (first, None) => format!(" from byte {first}"),
        (first, Some(last)) => format!(" of bytes {first}-{last}"),
    };
    format!("{verb} {mode} {} lock{range}", cell(&lock["kind"]))
}

fn as_text(report: &Value) -> String {
    let (waits, held): (Vec<_>, Vec<_>) = items(&report["locks"]).iter().partition(|lock| lock["waits"] == true);
    let locks = held.into_iter().chain(waits).map(|lock| (lock, lock_in_words(lock)));
    let purpose = |open: &Value| if open["writes"] == true { "open for writing" } else { "open for reading" };
    let opens = items(&report["opens"]).iter().map(|open| (open, purpose(open).to_owned()));
    let mut table = Table::new();
    table.load_style(presets::NOTHING).set_content_arrangement(ContentArrangement::Disabled);
    table.set_header(["HOST", "MOUNT", "PID", "PROGRAM", "USER", "USE"]);
    for (entry, what) in locks.chain(opens) {
        let user = if entry["user"].is_null() { "uid" } else { "user" };
        let cells = ["host", "mountpoint", "pid", "program", user].map(|key| cell(&entry[key]));
        table.add_row(cells.into_iter().chain([what]));
    }
    match (table.row_count(), report["complete"] == true) {
        (0, true) => "nobody has it open or locked".to_owned(),
        (0, false) => String::new(),
        _ => table.trim_fmt(),
    }
}
