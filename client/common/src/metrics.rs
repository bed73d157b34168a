//! Names and descriptions of a mount's metrics. Only mounts install a recorder: in other commands, recording does
//! nothing.

use crate::error::{ClientError, Context};
use crate::wait::Awaited;
use holdfast_daemon::logging::log_queue;
use holdfast_daemon::process::metrics as recorder;
use metrics_exporter_prometheus::PrometheusHandle;
use std::sync::OnceLock;
use std::time::Duration;

pub const REQUEST_SECONDS: &str = "holdfast_mount_request_seconds";
pub const FAILURES: &str = "holdfast_mount_failures_total";
pub const META_SECONDS: &str = "holdfast_mount_meta_seconds";
pub const OBJECT_SECONDS: &str = "holdfast_mount_object_seconds";
pub const OBJECT_BYTES: &str = "holdfast_mount_object_bytes_total";
pub const OBJECT_FAILURES: &str = "holdfast_mount_object_failures_total";
pub const OBJECT_EXPIRING: &str = "holdfast_mount_object_expiring_total";
pub const CACHE_HITS: &str = "holdfast_mount_cache_hits_total";
pub const CACHE_MISSES: &str = "holdfast_mount_cache_misses_total";
/// Bytes that were fetched before a program asked for them, and what has become of them.
pub const AHEAD_BYTES: &str = "holdfast_mount_read_ahead_bytes_total";
pub const AHEAD_USED: &str = "holdfast_mount_read_ahead_used_bytes_total";
pub const AHEAD_WASTED: &str = "holdfast_mount_read_ahead_wasted_bytes_total";
pub const AHEAD_HELD: &str = "holdfast_mount_read_ahead_held_bytes";
pub const HEDGES: &str = "holdfast_mount_object_hedges_total";
/// With `--cache-dir`.
pub const DISK_HITS: &str = "holdfast_mount_disk_cache_hits_total";
pub const DISK_MISSES: &str = "holdfast_mount_disk_cache_misses_total";
pub const DISK_LATE: &str = "holdfast_mount_disk_cache_late_total";
/// With `--cache-group`.
pub const GROUP_HITS: &str = "holdfast_mount_cache_group_hits_total";
pub const GROUP_MISSES: &str = "holdfast_mount_cache_group_misses_total";
pub const GROUP_BYTES: &str = "holdfast_mount_cache_group_bytes_total";
pub const GROUP_FAILURES: &str = "holdfast_mount_cache_group_failures_total";
/// With `--replica`.
pub const REPLICA_HITS: &str = "holdfast_mount_replica_hits_total";
pub const REPLICA_MISSES: &str = "holdfast_mount_replica_misses_total";
/// Of `holdfast cache serve`.
pub const MEMBER_READS: &str = "holdfast_cache_reads_total";
pub const MEMBER_SERVED_BYTES: &str = "holdfast_cache_served_bytes_total";
pub const MEMBER_FETCHES: &str = "holdfast_cache_fetches_total";
pub const MEMBER_FETCHED_BYTES: &str = "holdfast_cache_fetched_bytes_total";
/// Of `holdfast proxy`.
pub const PROXY_CONNECTIONS: &str = "holdfast_proxy_connections";
pub const PROXY_ADMISSIONS: &str = "holdfast_proxy_admissions_total";
pub const PROXY_BYTES: &str = "holdfast_proxy_bytes_total";
pub const PROXY_REFUSALS: &str = "holdfast_proxy_refusals_total";
pub const PACKED_BYTES: &str = "holdfast_mount_settled_bytes_total";
/// With `--writeback`: what the cluster does not have yet.
pub const UNSENT_COUNT: &str = "holdfast_mount_unsent_operations";
pub const UNSENT_SECONDS: &str = "holdfast_mount_unsent_seconds";
pub const LOSSES: &str = "holdfast_mount_losses_total";
/// File locks that could not be reclaimed: all so far, and those that still fence their holders.
pub const LOCK_LOSSES: &str = "holdfast_mount_lock_losses_total";
const LOST_LOCKS: &str = "holdfast_mount_lost_locks";
/// With `--stage-size`: what the store does not have yet.
pub const STAGED_BLOCKS: &str = "holdfast_mount_staged_blocks";
pub const STAGED_BYTES: &str = "holdfast_mount_staged_bytes";
/// During an outage: for how long calls have waited.
pub const CLUSTER_WAIT_SECONDS: &str = "holdfast_mount_cluster_wait_seconds";
pub const STORE_WAIT_SECONDS: &str = "holdfast_mount_store_wait_seconds";
const REFUSED: &str = "holdfast_mount_refused";
pub(crate) const BUILD_INFO: &str = "holdfast_mount_build_info";
const LINES_DROPPED: &str = "holdfast_mount_log_lines_dropped_total";

static RECORDER: OnceLock<PrometheusHandle> = OnceLock::new();

/// Installs the recorder of a mount's process.
///
/// # Errors
/// A recorder is installed already.
pub fn install(volume: &str, dir: &str) -> Result<(), ClientError> {
    let handle = recorder::install().context("metrics")?;
    describe();
    describe_proxy();
    let labels = [("version", holdfast_proto::version::BUILD), ("volume", volume), ("dir", dir)];
    metrics::gauge!(BUILD_INFO, &labels.map(|(name, value)| (name, value.to_owned()))).set(1.0);
    // Start at 0: Prometheus sees no increase if a counter first appears with the value 1.
    for name in [
        FAILURES,
        OBJECT_FAILURES,
        OBJECT_EXPIRING,
        PACKED_BYTES,
        LOSSES,
        LOCK_LOSSES,
        AHEAD_BYTES,
        AHEAD_USED,
        AHEAD_WASTED,
        HEDGES,
    ] {
        metrics::counter!(name).absolute(0);
    }
    log_queue::count_dropped_lines(metrics::counter!(LINES_DROPPED));
    RECORDER.get_or_init(|| handle);
    Ok(())
}

fn describe() {
    use metrics::{Unit, describe_counter, describe_gauge, describe_histogram};
    describe_gauge!(BUILD_INFO, "Always 1; the labels have the version, the volume and the directory of this mount");
    describe_gauge!(UNSENT_COUNT, "With writeback: operations that the metadata cluster does not have yet");
    describe_gauge!(UNSENT_SECONDS, Unit::Seconds, "With writeback: age of the oldest of these operations");
    describe_gauge!(CLUSTER_WAIT_SECONDS, Unit::Seconds, "How long calls have waited for the metadata cluster, or 0");
    describe_gauge!(STORE_WAIT_SECONDS, Unit::Seconds, "How long calls have waited for the object store, or 0");
    describe_gauge!(STAGED_BLOCKS, "Blocks that wait on this machine's disk for their upload");
    describe_gauge!(STAGED_BYTES, Unit::Bytes, "Size of these blocks");
    describe_counter!(LINES_DROPPED, "Lines that were dropped, because the log or the access log did not take them");
    describe_counter!(LOSSES, "With writeback: how often operations were lost that programs took for done");
    describe_counter!(LOCK_LOSSES, "File locks that could not be reclaimed after the session expired");
    describe_gauge!(REFUSED, "1 while the cluster gives this client no session, as after the loss of its grant");
    describe_gauge!(LOST_LOCKS, "Lost file locks that are not released yet: their holders are fenced, and get EIO");
    describe_histogram!(
        REQUEST_SECONDS,
        Unit::Seconds,
        "Latency of the file system requests that the kernel sends, by operation"
    );
    describe_counter!(FAILURES, "File system requests that failed; refusals such as ENOENT or EACCES do not count");
    describe_histogram!(META_SECONDS, Unit::Seconds, "Latency of metadata operations and queries, retries included");
    describe_histogram!(
        OBJECT_SECONDS,
        Unit::Seconds,
        "Latency of object store requests that were answered, by operation"
    );
    describe_counter!(OBJECT_BYTES, "Bytes written to and read from the object store");
    describe_counter!(OBJECT_FAILURES, "Object store requests without an answer; most are retried");
    describe_counter!(OBJECT_EXPIRING, "Replies of the object store that say a lifecycle rule will delete the block");
    describe_counter!(HEDGES, "Requests to the object store that were late, and were sent a second time");
    describe_counter!(AHEAD_BYTES, "Bytes that read-ahead has fetched from the object store or the cache on disk");
    describe_counter!(AHEAD_USED, "Those of the blocks, or parts of blocks, that a program has read afterwards");
    describe_counter!(AHEAD_WASTED, "Those that were dropped from memory unread");
    describe_gauge!(AHEAD_HELD, Unit::Bytes, "Memory of read-ahead that is under way or unread");
    describe_counter!(CACHE_HITS, "Blocks read from the memory cache");
    describe_counter!(DISK_HITS, "Objects, or parts of them, read from the cache on disk");
    describe_counter!(DISK_MISSES, "The same that the cache on disk did not have");
    describe_counter!(DISK_LATE, "Those of the misses for which the disk did not answer in time");
    describe_counter!(GROUP_HITS, "Objects, or parts of them, that the cache group has given");
    describe_counter!(GROUP_MISSES, "The same that it has not given, so that they were read from the object store");
    describe_counter!(GROUP_BYTES, "Bytes that the cache group has given");
    describe_counter!(GROUP_FAILURES, "Requests to a member that was silent, slow or unable, or has refused");
    describe_counter!(REPLICA_HITS, "With --replica: reads that the replica has served");
    describe_counter!(REPLICA_MISSES, "With --replica: reads that went to the volume's own bucket");
    describe_counter!(MEMBER_READS, "Only of a member of a cache group: objects, or parts of them, that it has served");
    describe_counter!(MEMBER_SERVED_BYTES, "Bytes of these");
    describe_counter!(
        MEMBER_FETCHES,
        "Only of a member: objects, or parts of them, that it has fetched from the store"
    );
    describe_counter!(MEMBER_FETCHED_BYTES, "Bytes of these");
    describe_counter!(PACKED_BYTES, "Bytes that this mount has packed or compacted: small data in new, larger objects");
    describe_counter!(CACHE_MISSES, "Blocks read from the cache on disk or from the object store");
}

fn describe_proxy() {
    use metrics::{describe_counter, describe_gauge};
    describe_gauge!(PROXY_CONNECTIONS, "Only of a proxy: connections of tokens");
    describe_counter!(PROXY_ADMISSIONS, "Only of a proxy: secrets that were shown to it, by its answer");
    describe_counter!(PROXY_BYTES, "Only of a proxy: bytes of blocks that tokens have read and put");
    describe_counter!(PROXY_REFUSALS, "Only of a proxy: reads, puts and commits that it has refused");
}

/// Records how long one operation took.
pub fn record(name: &'static str, op: &'static str, took: Duration) {
    recorder::record(name, op, took);
}

/// Counts bytes written to ("put") or read from ("get") the object store.
pub fn moved(op: &'static str, bytes: usize) {
    metrics::counter!(OBJECT_BYTES, "op" => op).increment(bytes as u64);
}

/// How many operations wait to be sent, and how long the oldest has waited.
pub fn unsent(count: usize, age: Duration) {
    metrics::gauge!(UNSENT_COUNT).set(count as f64);
    metrics::gauge!(UNSENT_SECONDS).set(age.as_secs_f64());
}

/// The gauge of a wait.
pub fn wait_gauge(on: Awaited) -> &'static str {
    match on {
        Awaited::Cluster => CLUSTER_WAIT_SECONDS,
        Awaited::Store => STORE_WAIT_SECONDS,
    }
}

/// For how long calls have waited in an outage. Zero: there is none.
pub fn waiting(on: Awaited, time: Duration) {
    metrics::gauge!(wait_gauge(on)).set(time.as_secs_f64());
}

pub fn refused(is_refused: bool) {
    metrics::gauge!(REFUSED).set(f64::from(is_refused));
}

fn value_in(totals: &str, gauge: &str) -> Option<f64> {
    totals.lines().find_map(|line| line.strip_prefix(gauge)?.trim().parse().ok())
}

/// Whether the `totals` of a mount say that the cluster refuses it.
pub fn is_refused_in(totals: &str) -> bool {
    value_in(totals, REFUSED).is_some_and(|value| value > 0.0)
}

/// The waits in the `totals` of a mount, with their seconds.
pub fn waits_in(totals: &str) -> Vec<(Awaited, f64)> {
    let seconds_of = |on| value_in(totals, wait_gauge(on));
    let waits = [Awaited::Cluster, Awaited::Store].into_iter().filter_map(|on| Some((on, seconds_of(on)?)));
    waits.filter(|(_, seconds)| *seconds > 0.0).collect()
}

/// How many blocks and bytes wait on the disk for their upload.
pub fn staged(blocks: usize, bytes: u64) {
    metrics::gauge!(STAGED_BLOCKS).set(blocks as f64);
    metrics::gauge!(STAGED_BYTES).set(bytes as f64);
}

/// How many lost locks fence their holders at the moment.
pub fn lost_locks(count: usize) {
    metrics::gauge!(LOST_LOCKS).set(count as f64);
}

/// Counts one failure: FAILURES, OBJECT_FAILURES, LOSSES or LOCK_LOSSES.
pub fn failed(name: &'static str) {
    metrics::counter!(name).increment(1);
}

/// All metrics of this process, in the format of Prometheus.
pub fn text() -> String {
    RECORDER.get().map(PrometheusHandle::render).unwrap_or_default()
}

/// The same without comments and histogram buckets: a few kilobytes.
pub fn totals() -> String {
    let text = text();
    let totals = text.lines().filter(|line| !line.is_empty() && !line.starts_with('#') && !line.contains("_bucket{"));
    totals.flat_map(|line| [line, "\n"]).collect()
}

/// Names of JuiceFS's `.stats`, and how the lines of `flat` begin whose sum means the same.
const OF_JUICEFS: [(&str, &str, &str); 9] = [
    ("fuse_ops_durations_histogram_seconds_total", REQUEST_SECONDS, "_count"),
    ("fuse_ops_durations_histogram_seconds_sum", REQUEST_SECONDS, "_sum"),
    ("object_request_data_bytes_GET", OBJECT_BYTES, "_get"),
    ("object_request_data_bytes_PUT", OBJECT_BYTES, "_put"),
    ("object_request_errors", OBJECT_FAILURES, ""),
    ("blockcache_hits", DISK_HITS, ""),
    ("blockcache_miss", DISK_MISSES, ""),
    ("staging_blocks", STAGED_BLOCKS, ""),
    ("staging_block_bytes", STAGED_BYTES, ""),
];

/// The totals for `.stats`: a name and a number in each line. The operation is a part of the name.
pub fn flat() -> String {
    let totals = totals().replace("{op=\"", "_").replace("\"} ", " ");
    let lines = || totals.lines().filter(|line| !line.contains('{'));
    let theirs = OF_JUICEFS.map(|(theirs, name, rest)| {
        let same = lines().filter(|line| line.strip_prefix(name).is_some_and(|line| line.starts_with(rest)));
        let values = same.filter_map(|line| line.rsplit_once(' ')?.1.parse::<f64>().ok());
        format!("juicefs_{theirs} {}", values.fold(0.0, |sum, value| sum + value))
    });
    lines().chain(theirs.iter().map(String::as_str)).flat_map(|line| [line, "\n"]).collect()
}
