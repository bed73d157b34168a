//! `holdfast bench-meta`: measures the metadata cluster without FUSE.

use crate::cli::terminal::Shown;
use crate::cli::{ClusterFlags, block_on, print_json, print_line};
use comfy_table::{CellAlignment, Table, presets};
use holdfast_bench::boxed;
use holdfast_bench::metadata::{LISTED_COUNT, Options, Replicas, Row};
use holdfast_common::error::ClientError;
use holdfast_daemon::text::units;
use serde_json::{Value, json};
use std::process::ExitCode;

const EXAMPLES: &str = "\
Examples:
  holdfast bench-meta data
  holdfast bench-meta holdfast://h1:9460,h2:9460,h3:9460/data --secs 10 --depths 1,64 --json

All files are created in one new directory of the volume, which is removed afterwards. The results depend on the number
of nodes that answer, and on whether the nodes sync their logs (they do, unless metad runs with --no-sync).";

#[derive(Debug, clap::Args)]
#[command(after_help = EXAMPLES)]
pub struct Args {
    #[command(flatten)]
    pub cluster: ClusterFlags,
    /// Print JSON instead of text
    #[arg(long)]
    pub json: bool,
    /// Seconds to measure each operation; unlink runs until all files are removed
    #[arg(long, value_name = "N", value_parser = units::whole_seconds, default_value = "3")]
    pub secs: u64,
    /// Numbers of operations in flight to measure
    #[arg(long, value_name = "LIST", value_delimiter = ',', default_value = "1,16,64,256")]
    pub depths: Vec<usize>,
}

/// # Errors
/// One line that names what to do.
pub fn run(args: Args) -> Result<ExitCode, ClientError> {
    let (url, config) = args.cluster.load()?;
    let name = url.volume()?;
    let options = Options { secs: args.secs, depths: args.depths };
    let progress = Shown::styled(options.steps(), "{bar:30} {pos}/{len} {msg}");
    let (rows, replicas) = block_on(boxed::measure_metadata(config, name, &options, &progress))?;
    drop(progress);
    match args.json {
        true => print_json(&as_json(&rows, &replicas, args.secs)),
        false => print_line(&as_table(&rows, &replicas)),
    }
    Ok(ExitCode::SUCCESS)
}

const DURABILITY: &str = "logs are synced on a quorum before each answer, unless metad runs with --no-sync";

fn as_json(rows: &[Row], replicas: &Replicas, secs: u64) -> Value {
    let row = |row: &Row| {
        json!({
            "op": row.op,
            "in_flight": row.depth,
            "count": row.count,
            "ops_per_sec": row.per_sec().round(),
            "p50_us": row.p50_us,
            "p99_us": row.p99_us,
            "max_us": row.max_us,
        })
    };
    json!({
        "replicas_answering": replicas.answering,
        "replicas_known": replicas.known,
        "durability": DURABILITY,
        "secs": secs,
        "readdir_entries": LISTED_COUNT,
        "results": rows.iter().map(row).collect::<Vec<_>>(),
    })
}

fn as_table(rows: &[Row], replicas: &Replicas) -> String {
    let mut table = Table::new();
    table.load_style(presets::NOTHING);
    table.set_header(["OPERATION", "IN FLIGHT", "OPS/S", "P50 us", "P99 us", "MAX us"]);
    for row in rows {
        let (depth, per_sec) = (row.depth.to_string(), format!("{:.0}", row.per_sec()));
        let times = [row.p50_us, row.p99_us, row.max_us].map(|us| us.to_string());
        table.add_row([row.op.to_owned(), depth, per_sec].into_iter().chain(times));
    }
    for column in table.column_iter_mut().skip(1) {
        column.set_cell_alignment(CellAlignment::Right);
    }
    format!(
        "{} of {} replicas answer; {DURABILITY}\nreaddir lists {LISTED_COUNT} entries with attributes\n\n{}",
        replicas.answering,
        replicas.known,
        table.trim_fmt()
    )
}
