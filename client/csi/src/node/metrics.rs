//! Serves the metrics of all mounts of a machine on one port. The driver does that, because two pods of the mounts run
//! during an update, and would share the port. Invariant: a mount that hangs holds one thread, and hides no other.

use super::machine::drop_descriptors;
use crate::mounts::Mounts;
use holdfast_common::error::{ClientError, Context};
use holdfast_daemon::net::listen;
use holdfast_daemon::process::{metrics, task};
use holdfast_fuse::control;
use parking_lot::Mutex;
use std::collections::HashSet;
use std::sync::{Arc, mpsc};
use std::time::{Duration, Instant};
use tokio::net::TcpListener;

const ANSWER_DEADLINE: Duration = Duration::from_secs(3);

#[derive(Clone)]
struct Collector {
    mounts: Mounts,
    /// Held during a scrape, so that a second Prometheus does not skip the mounts that the first one is asking.
    turn: Arc<Mutex<()>>,
    /// Keys of the mounts that have not answered yet.
    asked: Arc<Mutex<HashSet<String>>>,
}

pub async fn start(address: &str, mounts: Mounts) -> Result<(), ClientError> {
    let listener = TcpListener::bind(listen::usable(address)).await.context(format_args!("--metrics {address}"))?;
    let collector = Collector { mounts, turn: Arc::default(), asked: Arc::default() };
    let scrape = || async move { task::spawn_blocking(move || collector.text()).await.unwrap_or_default() };
    task::spawn(metrics::serve(listener, scrape));
    Ok(())
}

impl Collector {
    fn text(&self) -> String {
        let _turn = self.turn.lock();
        let (sender, answers) = mpsc::channel();
        for entry in self.mounts.entries().unwrap_or_default() {
            if !self.asked.lock().insert(entry.key.clone()) {
                continue;
            }
            let (sender, asked) = (sender.clone(), self.asked.clone());
            std::thread::spawn(move || {
                // SAFETY: the question needs only a path.
                unsafe { drop_descriptors() };
                let totals = control::ask_mount(&entry.mount_point(), control::TOTALS_XATTR).unwrap_or_default();
                asked.lock().remove(&entry.key);
                // Nobody listens after the deadline.
                let _ = sender.send((entry.key, totals));
            });
        }
        drop(sender);
        let deadline = Instant::now() + ANSWER_DEADLINE;
        let mut lines = Vec::new();
        while let Ok((key, totals)) = answers.recv_timeout(deadline.saturating_duration_since(Instant::now())) {
            lines.extend(totals.lines().filter_map(|line| with_label(line, &key)));
        }
        // The format wants the lines of one metric together.
        lines.sort();
        lines.concat()
    }
}

fn with_label(line: &str, key: &str) -> Option<String> {
    let (name, rest) = line.split_at(line.find(['{', ' '])?);
    Some(match rest.strip_prefix('{') {
        Some(labels) => format!("{name}{{mount=\"{key}\",{labels}\n"),
        None => format!("{name}{{mount=\"{key}\"}}{rest}\n"),
    })
}
