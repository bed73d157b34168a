//! `holdfast objbench`: checks and measures an object store, without a cluster.

use super::flags::store::BucketFlags;
use super::stop::Stop;
use super::terminal::{Terminal, spinner};
use super::volumes::format::{BlockSize, block_size, check_block_size};
use super::{print_json, print_line, size};
use comfy_table::{CellAlignment, Table, presets};
use holdfast_admin::Operator;
use holdfast_blocks::object::trial::{Outcome, Plan, Report, Speed, Trial};
use holdfast_common::error::{ClientError, Context};
use serde_json::json;
use std::process::ExitCode;

const EXAMPLES: &str = "\
Examples:
  holdfast objbench --storage s3 --bucket s3://my-bucket --region eu-west-1
  holdfast objbench --storage webdav --bucket https://dav.example.net/my-collection --big-object-size 100M

Credentials and options are those of `holdfast format`. All objects go below a new prefix holdfast-objbench-*, which is
removed at the end. The output has no credentials. Exit code 1: a check has failed.";

#[derive(Debug, clap::Args)]
#[command(after_help = EXAMPLES)]
pub struct Args {
    #[command(flatten)]
    place: BucketFlags,
    /// Size of a block of the volume: a power of two from 64KiB to 16MiB
    #[arg(long, value_name = "SIZE", value_parser = block_size, default_value = "4MiB")]
    block_size: BlockSize,
    /// Most bytes to write in blocks, to measure throughput; 0 skips that
    #[arg(long, value_name = "SIZE", value_parser = big_size, default_value = "1GiB")]
    big_object_size: u64,
    /// Number of objects in the long listing; a page of S3 has 1000, and one of Azure 5000
    #[arg(long, value_name = "COUNT", default_value_t = 1100)]
    small_objects: usize,
    /// Requests at the same time
    #[arg(long, short = 'p', value_name = "COUNT", default_value_t = 16)]
    #[arg(value_parser = clap::value_parser!(u16).range(1..=1024))]
    threads: u16,
    /// Only measure
    #[arg(long)]
    skip_functional_tests: bool,
    /// Print JSON instead of text
    #[arg(long)]
    json: bool,
}

/// A bare number counts MiB, as in JuiceFS.
fn big_size(text: &str) -> Result<u64, String> {
    text.trim().parse::<u32>().map(|mib| u64::from(mib) << 20).or_else(|_| size::parse(text))
}

/// # Errors
/// Usage. A store that fails is a result.
pub fn run(args: &Args) -> Result<ExitCode, ClientError> {
    let plan = Plan {
        block_bytes: check_block_size(args.block_size.bytes)?,
        bytes_max: args.big_object_size,
        small_objects: args.small_objects,
        at_once: args.threads.into(),
        has_checks: !args.skip_functional_tests,
    };
    let mut storage = args.place.options().storage(&Terminal)?;
    storage.options.entry("requests_max".to_owned()).or_insert_with(|| args.threads.to_string());
    let kind = storage.kind.clone();
    // One thread cannot fill a fast line with TLS.
    let runtime = tokio::runtime::Builder::new_multi_thread().enable_all().build();
    let runtime = runtime.context("cannot start the runtime")?;
    let trial = Trial::new(storage, plan)?;
    let report = runtime.block_on(until_stopped(&trial));
    runtime.shutdown_background();
    let report = report?;
    let has_passed = !trial.is_stopped() && report.checks.iter().all(|check| check.outcome != Outcome::Failed);
    if args.json {
        print_json(&json_of(&kind, &report, has_passed));
    } else {
        print_line(&text_of(&kind, &report, has_passed));
    }
    Ok(if has_passed { ExitCode::SUCCESS } else { ExitCode::FAILURE })
}

async fn until_stopped(trial: &Trial) -> Result<Report, ClientError> {
    let (mut stop, progress) = (Stop::listen()?, spinner("trying the store"));
    let signals = async {
        stop.told().await;
        trial.stop();
        progress.suspend(|| Terminal.remark("stopping, and removing the objects; another signal leaves them"));
        stop.told().await;
    };
    let report = tokio::select! {
        report = trial.run() => Ok(report),
        () = signals => Err(ClientError::Failed("stopped: remove the prefix holdfast-objbench-* by hand".to_owned())),
    };
    progress.finish_and_clear();
    report
}

fn word(outcome: Outcome) -> &'static str {
    match outcome {
        Outcome::Passed => "ok",
        Outcome::Warned => "warning",
        Outcome::Failed => "failed",
    }
}

fn mib_per_second(speed: &Speed) -> f64 {
    speed.requests_per_second() * speed.bytes as f64 / f64::from(1 << 20)
}

fn ms(speed: &Speed, percent: usize) -> f64 {
    speed.percentile(percent).as_secs_f64() * 1000.0
}

fn json_of(kind: &str, report: &Report, has_passed: bool) -> serde_json::Value {
    let checks = report.checks.iter().map(|check| {
        json!({
            "check": check.name, "needed_by": check.needed_by, "result": word(check.outcome), "remark": check.remark,
        })
    });
    let speeds = report.speeds.iter().map(|speed| {
        json!({
            "test": speed.name, "threads": speed.at_once, "bytes": speed.bytes, "count": speed.times.len(),
            "ops_per_second": speed.requests_per_second(), "mib_per_second": mib_per_second(speed),
            "p50_ms": ms(speed, 50), "p99_ms": ms(speed, 99),
        })
    });
    json!({
        "version": env!("CARGO_PKG_VERSION"), "storage": kind, "place": report.place, "passed": has_passed,
        "checks": checks.collect::<Vec<_>>(), "results": speeds.collect::<Vec<_>>(), "flags": report.flags,
    })
}

fn text_of(kind: &str, report: &Report, has_passed: bool) -> String {
    let mut lines = vec![format!("holdfast {} on {kind}, {}\n", env!("CARGO_PKG_VERSION"), report.place)];
    for check in &report.checks {
        let line = format!("{:8} {:16} {:15} {}", word(check.outcome), check.name, check.needed_by, check.remark);
        lines.push(line.trim_end().to_owned());
    }
    if !report.speeds.is_empty() {
        lines.push(format!("\n{}", table_of(&report.speeds)));
    }
    let flags = report.flags.iter().map(String::as_str).collect::<Vec<_>>().join(" ");
    lines.push(match (flags.is_empty(), has_passed) {
        (false, _) => format!("\nAdd to this command, and to `holdfast format`: {flags}"),
        (true, true) => "\nThis store works with the options that were given.".to_owned(),
        (true, false) => "\nNot all checks have passed, and no option is known that helps.".to_owned(),
    });
    lines.join("\n")
}

fn table_of(speeds: &[Speed]) -> Table {
    let mut table = Table::new();
    table.load_style(presets::UTF8_HORIZONTAL_ONLY);
    table.set_header(["test", "size", "threads", "requests/s", "MiB/s", "p50 ms", "p99 ms"]);
    for speed in speeds {
        let figures = [speed.requests_per_second(), mib_per_second(speed), ms(speed, 50), ms(speed, 99)];
        let what = [speed.name.to_owned(), size::show(speed.bytes as u64), speed.at_once.to_string()];
        table.add_row(what.into_iter().chain(figures.map(|figure| format!("{figure:.1}"))).collect::<Vec<_>>());
    }
    for column in table.column_iter_mut().skip(1) {
        column.set_cell_alignment(CellAlignment::Right);
    }
    table
}
