//! `holdfast stats`: shows the current load of a mount: file system requests, metadata, objects and cached blocks.

use crate::cli::{print_json, print_line, size};
use holdfast_common::error::{ClientError, Failed};
use holdfast_common::metrics::{
    AHEAD_BYTES, AHEAD_HELD, AHEAD_USED, AHEAD_WASTED, CACHE_HITS, CACHE_MISSES, CLUSTER_WAIT_SECONDS, DISK_HITS,
    DISK_LATE, DISK_MISSES, FAILURES, HEDGES, LOSSES, META_SECONDS, OBJECT_BYTES, OBJECT_FAILURES, OBJECT_SECONDS,
    REQUEST_SECONDS, STAGED_BLOCKS, STAGED_BYTES, STORE_WAIT_SECONDS, UNSENT_COUNT, UNSENT_SECONDS, wait_gauge,
};
use holdfast_common::wait::Awaited;
use holdfast_daemon::text::printable::AsPrintable;
use holdfast_daemon::text::units;
use holdfast_fuse::control;
use serde_json::{Map, Value, json};
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::time::{Duration, Instant};

const EXAMPLES: &str = "\
Examples:
  holdfast stats /mnt/data              # every second, until Ctrl-C
  holdfast stats /mnt/data -i 10 -n 6   # one minute, in six reports
  holdfast stats /mnt/data --json       # totals since the mount began

For Prometheus, use `holdfast mount --metrics 127.0.0.1:9567`.";

#[derive(Debug, clap::Args)]
#[command(after_help = EXAMPLES)]
pub struct Args {
    /// Directory on which the volume is mounted
    pub dir: PathBuf,
    /// Seconds between two reports
    #[arg(short, long, value_name = "SECONDS", value_parser = units::seconds, default_value = "1")]
    pub interval: f64,
    /// Number of reports [default: until Ctrl-C]
    #[arg(short = 'n', short_alias = 'c', long, value_name = "COUNT")]
    pub count: Option<u64>,
    /// Print the totals since the mount began as JSON, once
    #[arg(long)]
    pub json: bool,
}

/// Metrics with a latency, and their names in the output.
const TIMED: [(&str, &str); 3] =
    [("requests", REQUEST_SECONDS), ("metadata", META_SECONDS), ("objects", OBJECT_SECONDS)];

const GAUGES: [&str; 7] =
    [AHEAD_HELD, UNSENT_COUNT, UNSENT_SECONDS, STAGED_BLOCKS, STAGED_BYTES, CLUSTER_WAIT_SECONDS, STORE_WAIT_SECONDS];

/// # Errors
/// The directory is not on a mount, or the interval is invalid.
pub fn run(args: &Args) -> Result<ExitCode, ClientError> {
    let interval = Duration::try_from_secs_f64(args.interval).ok().filter(|interval| !interval.is_zero());
    let interval =
        interval.ok_or_else(|| ClientError::Usage("--interval must be a number of seconds above 0".into()))?;
    let mut before = ask(&args.dir)?;
    if args.json {
        print_json(&before.json());
        return Ok(ExitCode::SUCCESS);
    }
    let mut asked = Instant::now();
    for _ in 0..args.count.unwrap_or(u64::MAX) {
        std::thread::sleep(interval);
        let (now, at) = (ask(&args.dir)?, Instant::now());
        print_line(&now.since(&before).report(at - asked));
        (before, asked) = (now, at);
    }
    Ok(ExitCode::SUCCESS)
}

fn ask(dir: &Path) -> Result<Totals, ClientError> {
    let said = control::ask_mount(dir, control::TOTALS_XATTR).map_err(|error| match error.raw_os_error() {
        Some(libc::EOPNOTSUPP | libc::ENODATA) => {
            ClientError::Failed(format!("{} is not on a holdfast mount of this version", dir.printable()))
        }
        _ => Failed::new(dir.printable(), error).into(),
    })?;
    Ok(Totals::parse(&said))
}

/// The values of metrics, by name and operation. The operation is "" for metrics without one.
#[derive(Clone, Debug, Default, PartialEq)]
struct Totals(BTreeMap<(String, String), f64>);

impl Totals {
    /// Parses lines such as `name{op="read"} 5`.
    fn parse(text: &str) -> Totals {
        let entry = |line: &str| {
            let (what, value) = line.rsplit_once(' ')?;
            let (name, labels) = what.split_once('{').unwrap_or((what, ""));
            let op = labels.strip_prefix("op=\"").and_then(|rest| rest.split_once('"')).map_or("", |(op, _)| op);
            Some(((name.to_owned(), op.to_owned()), value.parse().ok()?))
        };
        Totals(text.lines().filter_map(entry).collect())
    }

    fn value(&self, name: &str, op: &str) -> f64 {
        self.0.get(&(name.to_owned(), op.to_owned())).copied().unwrap_or(0.0)
    }

    fn since(&self, before: &Totals) -> Totals {
        let grown = |((name, op), value): (&(String, String), &f64)| {
            // What waits is told as it is now.
            let earlier = if GAUGES.contains(&&name[..]) { 0.0 } else { before.value(name, op) };
            ((name.clone(), op.clone()), value - earlier)
        };
        Totals(self.0.iter().map(grown).collect())
    }

    /// For each operation: its name, count and total seconds.
    fn timed(&self, name: &str) -> Vec<(&str, f64, f64)> {
        let (counts, sum) = (format!("{name}_count"), format!("{name}_sum"));
        let of_name = self.0.iter().filter(|((name, _), count)| *name == counts && **count > 0.0);
        of_name.map(|((_, op), count)| (op.as_str(), *count, self.value(&sum, op))).collect()
    }

    fn json(&self) -> Value {
        let mut report = Map::new();
        for (title, name) in TIMED {
            let line = |(op, count, seconds): (&str, f64, f64)| {
                let mut line = json!({"count": count as u64, "seconds": seconds});
                if name == OBJECT_SECONDS {
                    line["bytes"] = (self.value(OBJECT_BYTES, op) as u64).into();
                }
                (op.to_owned(), line)
            };
            report.insert(title.to_owned(), Value::Object(self.timed(name).into_iter().map(line).collect()));
        }
        let plain = |name: &str| self.value(name, "") as u64;
        let cache = json!({
            "hits": plain(CACHE_HITS),
            "misses": plain(CACHE_MISSES),
            "disk_hits": plain(DISK_HITS),
            "disk_misses": plain(DISK_MISSES),
            "disk_late": plain(DISK_LATE),
        });
        report.insert("cache".into(), cache);
        let read_ahead = json!({
            "bytes": plain(AHEAD_BYTES),
            "used_bytes": plain(AHEAD_USED),
            "wasted_bytes": plain(AHEAD_WASTED),
            "held_bytes": plain(AHEAD_HELD),
            "hedges": plain(HEDGES),
        });
        report.insert("read_ahead".into(), read_ahead);
        report.insert("failures".into(), json!({"requests": plain(FAILURES), "objects": plain(OBJECT_FAILURES)}));
        let unsent = json!({
            "operations": plain(UNSENT_COUNT),
            "seconds": self.value(UNSENT_SECONDS, ""),
            "losses": plain(LOSSES),
        });
        report.insert("unsent".into(), unsent);
        report.insert("staged".into(), json!({"blocks": plain(STAGED_BLOCKS), "bytes": plain(STAGED_BYTES)}));
        let waiting = json!({
            "cluster_seconds": self.value(CLUSTER_WAIT_SECONDS, ""),
            "store_seconds": self.value(STORE_WAIT_SECONDS, ""),
        });
        report.insert("waiting".into(), waiting);
        Value::Object(report)
    }

    /// A report on the last `time`, one line per operation.
    fn report(&self, time: Duration) -> String {
        let a_second = |count: f64| count / time.as_secs_f64().max(1e-9);
        let mut report = format!("{:<20}{:>12}{:>12}{:>14}\n", "", "a second", "mean", "data/s");
        for (title, name) in TIMED {
            report += &format!("{title}\n");
            for (op, count, seconds) in self.timed(name) {
                let mean = format!("{:.2} ms", seconds / count * 1000.0);
                let bytes = if name == OBJECT_SECONDS { self.value(OBJECT_BYTES, op) } else { 0.0 };
                let data = if bytes > 0.0 { size::show(a_second(bytes) as u64) } else { String::new() };
                let line = format!("  {op:<18}{:>12.1}{mean:>12}{data:>14}", a_second(count));
                report += &format!("{}\n", line.trim_end());
            }
        }
        let (hits, misses) = (self.value(CACHE_HITS, ""), self.value(CACHE_MISSES, ""));
        if hits + misses > 0.0 {
            report += &format!("{:.0} of {:.0} blocks were read from memory\n", hits, hits + misses);
        }
        let (hits, misses) = (self.value(DISK_HITS, ""), self.value(DISK_MISSES, ""));
        if hits + misses > 0.0 {
            report += &format!("{hits:.0} of {:.0} others were read from the cache on disk\n", hits + misses);
        }
        let ahead = [AHEAD_BYTES, AHEAD_USED, AHEAD_WASTED].map(|name| self.value(name, "") as u64);
        if ahead != [0; 3] {
            let [fetched, used, wasted] = ahead.map(size::show);
            report += &format!("read-ahead: {fetched} fetched, {used} used, {wasted} wasted\n");
        }
        let (unsent, age) = (self.value(UNSENT_COUNT, ""), self.value(UNSENT_SECONDS, ""));
        if unsent > 0.0 {
            report += &format!("{unsent:.0} operations are not sent to the cluster yet, the oldest for {age:.1} s\n");
        }
        let (blocks, bytes) = (self.value(STAGED_BLOCKS, ""), size::show(self.value(STAGED_BYTES, "") as u64));
        if blocks > 0.0 {
            report += &format!("{bytes} in {blocks:.0} blocks wait on this machine's disk for their upload\n");
        }
        for on in [Awaited::Cluster, Awaited::Store] {
            let seconds = self.value(wait_gauge(on), "");
            if seconds > 0.0 {
                report += &format!("calls have been waiting for {on} for {seconds:.0} s\n");
            }
        }
        report
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const EARLIER: &str = "holdfast_mount_request_seconds_sum{op=\"read\"} 0.5\n\
        holdfast_mount_request_seconds_count{op=\"read\"} 100\nholdfast_mount_cache_hits_total 3\nnonsense\n";
    const LATER: &str = "holdfast_mount_request_seconds_sum{op=\"read\"} 0.7\n\
        holdfast_mount_request_seconds_count{op=\"read\"} 200\nholdfast_mount_cache_hits_total 12\n\
        holdfast_mount_cache_misses_total 1\nholdfast_mount_object_seconds_sum{op=\"get\"} 0.02\n\
        holdfast_mount_object_seconds_count{op=\"get\"} 1\nholdfast_mount_object_bytes_total{op=\"get\"} 4194304\n\
        holdfast_mount_unsent_operations 12\nholdfast_mount_unsent_seconds 0.25\n";

    #[test]
    fn a_report_is_of_what_happened_since_the_last_one() {
        let report = Totals::parse(LATER).since(&Totals::parse(EARLIER)).report(Duration::from_secs(2));
        let words: Vec<Vec<&str>> = report.lines().map(|line| line.split_whitespace().collect()).collect();
        assert!(words.contains(&vec!["read", "50.0", "2.00", "ms"]), "{report}");
        assert!(words.contains(&vec!["get", "0.5", "20.00", "ms", "2.0", "MiB"]), "{report}");
        assert!(report.contains("9 of 10 blocks"), "{report}");
        assert!(report.contains("12 operations are not sent"), "{report}");
    }

    #[test]
    fn the_json_has_the_totals() {
        let json = Totals::parse(LATER).json();
        assert_eq!(json["requests"]["read"]["count"], 200);
        assert_eq!(json["objects"]["get"]["bytes"], 4 << 20);
        assert_eq!(json["cache"], json!({"hits": 12, "misses": 1, "disk_hits": 0, "disk_misses": 0, "disk_late": 0}));
        assert_eq!(json["failures"]["requests"], 0);
        assert_eq!(json["unsent"], json!({"operations": 12, "seconds": 0.25, "losses": 0}));
    }
}
