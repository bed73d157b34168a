//! `holdfast bench`: measures a directory on any filesystem.

use super::terminal::Shown;
use super::{print_json, print_line, size};
use comfy_table::{CellAlignment, Table, presets};
use holdfast_bench::files::{Measurement, Options, Unit, measure};
use holdfast_common::error::ClientError;
use serde_json::json;
use std::path::PathBuf;
use std::process::ExitCode;

#[derive(Clone, Debug, clap::Args)]
pub struct Args {
    /// Directory to measure; the test files go to a new directory in it, which is removed afterwards
    pub dir: PathBuf,
    /// Print JSON instead of text
    #[arg(long)]
    pub json: bool,
    /// Size of the large file; 0 skips its tests
    #[arg(long, value_name = "SIZE", default_value = "1GiB", value_parser = size::parse)]
    pub size: u64,
    /// Number of files in each test, for all workers together
    #[arg(long, value_name = "COUNT", default_value_t = 4000)]
    pub small_files: usize,
    /// Numbers of parallel workers to measure
    #[arg(long, value_name = "COUNTS", default_value = "1,4,16", value_delimiter = ',')]
    pub procs: Vec<usize>,
    /// Empty the kernel's caches before each test that reads (root only; slows down the whole machine)
    #[arg(long)]
    pub drop_caches: bool,
}

impl Args {
    fn options(&self) -> Options {
        let Args { dir, size, small_files, procs, drop_caches, json: _ } = self.clone();
        Options { dir, size, small_files, procs, drop_caches }
    }
}

/// # Errors
/// Usage, or Failed if an operation fails.
pub fn run(args: Args) -> Result<ExitCode, ClientError> {
    // The files are removed before the output, which may go to the filesystem that was measured.
    let options = args.options();
    let rows = measure(&options, &Shown::styled(options.steps(), "{pos}/{len} {bar:30} {msg}"))?;
    if args.json {
        print_json(&json_of(&args, &rows));
    } else {
        print_line(&table_of(&rows).to_string());
    }
    Ok(ExitCode::SUCCESS)
}

fn json_of(args: &Args, rows: &[Measurement]) -> serde_json::Value {
    let rows: Vec<_> = rows
        .iter()
        .map(|row| {
            let (rate_name, rate) = match row.unit {
                Unit::Operations => ("ops_per_second", row.rate()),
                Unit::Bytes => ("mib_per_second", row.rate()),
            };
            json!({
                "test": row.name, "workers": row.workers, "count": row.count, "seconds": row.elapsed.as_secs_f64(),
                rate_name: rate, "p50_us": row.percentile_us(50.0), "p95_us": row.percentile_us(95.0),
                "p99_us": row.percentile_us(99.0), "max_us": row.percentile_us(100.0),
            })
        })
        .collect();
    json!({
        "dir": args.dir, "size": args.size, "small_files": args.small_files, "drop_caches": args.drop_caches,
        "version": env!("CARGO_PKG_VERSION"), "results": rows,
    })
}

fn table_of(rows: &[Measurement]) -> Table {
    let mut table = Table::new();
    table.load_style(presets::UTF8_HORIZONTAL_ONLY);
    table.set_header(["test", "workers", "rate", "p50", "p95", "p99", "max"]);
    for row in rows {
        let rate = match row.unit {
            Unit::Operations => format!("{:.0}/s", row.rate()),
            Unit::Bytes => format!("{:.0} MiB/s", row.rate()),
        };
        let shown = |percentile| show_us(row.percentile_us(percentile));
        table.add_row([
            row.name.to_owned(),
            row.workers.to_string(),
            rate,
            shown(50.0),
            shown(95.0),
            shown(99.0),
            shown(100.0),
        ]);
    }
    for column in table.column_iter_mut().skip(1) {
        column.set_cell_alignment(CellAlignment::Right);
    }
    table
}

fn show_us(us: f64) -> String {
    if us < 1000.0 { format!("{us:.0} us") } else { format!("{:.1} ms", us / 1000.0) }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn args(dir: &std::path::Path) -> Args {
        Args { dir: dir.into(), json: false, size: 3 << 20, small_files: 20, procs: vec![1, 4], drop_caches: false }
    }

    #[test]
    fn a_run_measures_every_test_and_leaves_nothing_behind() {
        let dir = tempfile::tempdir().expect("a directory");
        let args = args(dir.path());
        let rows = measure(&args.options(), &Shown::styled(0, "")).expect("runs");
        assert_eq!(std::fs::read_dir(dir.path()).expect("lists").count(), 0);
        assert_eq!(rows.len(), args.options().steps());
        assert!(rows.iter().all(|row| row.count > 0 && row.rate() > 0.0), "{rows:?}");
        let json = json_of(&args, &rows);
        assert!(json["results"][0]["mib_per_second"].as_f64().is_some(), "{json}");
        assert_eq!(table_of(&rows).row_iter().count(), rows.len());
    }
}
