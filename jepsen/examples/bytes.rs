//! Runs the workload `bytes` without faults on mounts that exist already, such as those of another kernel.

use clap::Parser;
use holdfast_jepsen::checker::{Checker, bytes};
use holdfast_jepsen::workload::bytes::Bytes;
use std::path::PathBuf;
use std::process::ExitCode;
use std::time::Duration;

#[derive(Parser)]
struct Args {
    #[arg(long, default_value_t = 20)]
    seconds: u64,
    #[arg(long, default_value_t = 1)]
    seed: u64,
    /// One empty directory, as each mount shows it
    #[arg(required = true)]
    dirs: Vec<PathBuf>,
}

fn main() -> ExitCode {
    let Args { seconds, seed, dirs } = Args::parse();
    let history = Bytes::run_in(&dirs, Duration::from_secs(seconds), seed).history(Default::default());
    let (verdict, calls) = (bytes::Bytes.check(&history), history.operations().expect("a history"));
    if let Some(last) = verdict.anomalies().first().and_then(|anomaly| anomaly.events.last()) {
        let near = calls.iter().filter(|call| call.start < last + 20 && call.left.saturating_add(60) > *last);
        near.for_each(|call| println!("{} to {} us: {call}", call.start_ns / 1000, call.left_ns / 1000));
    }
    verdict.anomalies().iter().take(5).for_each(|anomaly| println!("{}: {}", anomaly.kind, anomaly.text));
    let failed: Vec<_> = calls.iter().filter(|call| !call.is_acknowledged()).collect();
    failed.iter().take(5).for_each(|call| println!("failed: {call}: {:?}", call.error));
    println!("{}, {} anomalies, {} failed calls", verdict.figures, verdict.anomalies_count, failed.len());
    ExitCode::from(u8::from(!verdict.is_valid() || !failed.is_empty()))
}
