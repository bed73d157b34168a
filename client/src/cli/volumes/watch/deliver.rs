//! Hands the lines of one batch to their consumer. A consumer that does not read cannot keep a signal from ending it.

use crate::cli::stop::Stop;
use holdfast_daemon::process::task;
use holdfast_daemon::text::printable::inert;
use holdfast_volume::Error;
use nix::sys::signal::{Signal, killpg};
use nix::unistd::Pid;
use std::io::{self, Write};
use std::process::Stdio;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::SeqCst};
use std::time::Duration;
use tokio::io::AsyncWriteExt;
use tokio::process::Command;
use tokio::time::timeout;

/// After a signal, the consumer has so long for the rest of its batch.
const GRACE: Duration = Duration::from_secs(1);

pub enum Delivered {
    All,
    /// The watch ends, and the consumer has so many lines of this batch.
    Last(usize),
}

pub async fn print(lines: Vec<String>, stop: &mut Stop) -> Result<Delivered, Error> {
    let count = Arc::new(AtomicUsize::new(0));
    let printed = count.clone();
    let mut printing = task::spawn_blocking(move || {
        // Line by line, because a pipe takes a short write whole or not at all.
        for line in lines {
            io::stdout().write_all(inert(&line).as_bytes())?;
            printed.fetch_add(1, SeqCst);
        }
        io::stdout().flush()
    });
    tokio::select! {
        done = &mut printing => match done.unwrap_or_else(|panic| Err(panic.into())) {
            Ok(()) => Ok(Delivered::All),
            Err(error) if error.kind() == io::ErrorKind::BrokenPipe => Ok(Delivered::Last(0)),
            Err(error) => Err(Error::Failed(format!("cannot print: {error}"))),
        },
        _ = stop.told() => {
            let is_broken = matches!(timeout(GRACE, printing).await, Ok(Ok(Err(_))));
            Ok(Delivered::Last(if is_broken { 0 } else { count.load(SeqCst) }))
        }
    }
}

/// Only the exit code of the command says whether it has dealt with the lines.
pub async fn exec(command: &str, lines: Vec<String>, stop: &mut Stop) -> Result<Delivered, Error> {
    let failed = |why: &dyn std::fmt::Display| {
        Error::Failed(format!("{command:?} has failed ({why}); the cursor stays before its {} changes", lines.len()))
    };
    let child = Command::new("/bin/sh").args(["-c", command]).stdin(Stdio::piped()).process_group(0).spawn();
    let mut child = child.map_err(|error| failed(&error))?;
    let (input, text) = (child.stdin.take(), lines.concat());
    // Dropping the set ends the task, also if a descendant of the command keeps the pipe open.
    let mut feeding = tokio::task::JoinSet::new();
    feeding.spawn(async move { input?.write_all(text.as_bytes()).await.ok() });
    tokio::select! {
        status = child.wait() => {
            let status = status.map_err(|error| failed(&error))?;
            return if status.success() { Ok(Delivered::All) } else { Err(failed(&status)) };
        }
        _ = stop.told() => {}
    }
    let has_succeeded = matches!(timeout(GRACE, child.wait()).await, Ok(Ok(status)) if status.success());
    if let Some(group) = child.id() {
        let _ = killpg(Pid::from_raw(group as i32), Signal::SIGTERM);
        let _ = timeout(GRACE, child.wait()).await;
    }
    Ok(Delivered::Last(if has_succeeded { lines.len() } else { 0 }))
}
