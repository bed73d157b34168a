//! The names and descriptions of this node's metrics.

use holdfast_daemon::logging::log_queue;
use holdfast_daemon::process::metrics as recorder;
use metrics_exporter_prometheus::{BuildError, PrometheusHandle};

pub(crate) const WAL_FLUSH_SECONDS: &str = "holdfast_metad_wal_flush_seconds";
pub(crate) const PROPOSALS: &str = "holdfast_metad_proposals_total";
pub(crate) const BATCH_MUTATIONS: &str = "holdfast_metad_batch_mutations";
pub(crate) const TRASH_EVICTED: &str = "holdfast_metad_trash_evicted_total";
pub(crate) const APPLY_SECONDS: &str = "holdfast_metad_apply_seconds";
pub(crate) const APPLY_LONGEST: &str = "holdfast_metad_apply_longest_seconds";
pub(crate) const COMMIT_SECONDS: &str = "holdfast_metad_commit_seconds";
pub(crate) const OPERATION_SECONDS: &str = "holdfast_metad_operation_seconds";
pub(crate) const QUERY_SECONDS: &str = "holdfast_metad_query_seconds";
pub(crate) const READS: &str = "holdfast_metad_reads_total";
pub(crate) const READ_INDEX_ROUNDS: &str = "holdfast_metad_read_index_rounds_total";
pub(crate) const STREAMS: &str = "holdfast_metad_streams";
pub(crate) const RELAYS: &str = "holdfast_metad_relayed_streams";
pub(crate) const SESSIONS: &str = "holdfast_metad_sessions_attached";
pub(crate) const BUILD_INFO: &str = "holdfast_metad_build_info";
pub(crate) const READY: &str = "holdfast_metad_ready";
pub(crate) const LEADER: &str = "holdfast_metad_is_leader";
pub(crate) const TERM: &str = "holdfast_metad_term";
pub(crate) const LEADER_CHANGES: &str = "holdfast_metad_leader_changes_total";
pub(crate) const APPLIED_INDEX: &str = "holdfast_metad_applied_index";
pub(crate) const IMAGE_INDEX: &str = "holdfast_metad_image_index";
pub(crate) const FOLLOWER_LAG: &str = "holdfast_metad_follower_lag_entries";
pub(crate) const FOLLOWER_ANSWERS: &str = "holdfast_metad_follower_answers";
pub(crate) const BACKUP_TIME: &str = "holdfast_metad_backup_timestamp_seconds";
pub(crate) const DISK_FREE_BYTES: &str = "holdfast_metad_disk_free_bytes";
pub(crate) const DISK_FULL: &str = "holdfast_metad_disk_nearly_full";
pub(crate) const LOG_BYTES: &str = "holdfast_metad_log_bytes";
pub(crate) const CLOCK_AHEAD_SECONDS: &str = "holdfast_metad_clock_ahead_seconds";
pub(crate) const UNFIT: &str = "holdfast_metad_unfit_to_lead";
pub(crate) const CERTIFICATE_ENDS: &str = "holdfast_metad_certificate_ends_timestamp_seconds";
pub(crate) const CLIENT_CERTIFICATE_ENDS: &str = "holdfast_metad_client_certificate_ends_timestamp_seconds";
pub(crate) const SECRETS_UNREADABLE: &str = "holdfast_metad_secrets_unreadable";
pub(crate) const MEMBER_SICK: &str = "holdfast_metad_member_sick";
pub(crate) const DISK_WAIT_SECONDS: &str = "holdfast_metad_disk_wait_seconds";
pub(crate) const DISK_SYNC_SECONDS: &str = "holdfast_metad_disk_sync_seconds";
pub(crate) const DNS_FAILING: &str = "holdfast_metad_dns_failing_names";
pub(crate) const FAILURES: &str = "holdfast_metad_failures_total";
pub(crate) const SESSIONS_EXPIRED: &str = "holdfast_metad_sessions_expired_total";
pub(crate) const ORPHANS_RECLAIMED: &str = "holdfast_metad_orphans_reclaimed_total";
const LINES_DROPPED: &str = "holdfast_metad_log_lines_dropped_total";
pub(crate) const AUDIT_LINES_DROPPED: &str = "holdfast_metad_audit_lines_dropped_total";
pub(crate) const MEMORY_USED_BYTES: &str = "holdfast_metad_memory_used_bytes";
pub(crate) const MEMORY_LIMIT_BYTES: &str = "holdfast_metad_memory_limit_bytes";
/// Name and description. Only the leader has these series, and only while a machine has such data.
pub(crate) const UNSAVED_SINCE: (&str, &str) = (
    "holdfast_metad_unsaved_since_timestamp_seconds",
    "Since when a machine has data of a volume that nobody else has, since 1970",
);
pub(crate) const UNSAVED_BYTES: (&str, &str) =
    ("holdfast_metad_unsaved_bytes", "Data of a volume that is on a machine's disks, and not in the object store");
/// Name and description. Only the leader has these series, and only while jobs wait.
pub(crate) const JOBS_WAITING_SINCE: (&str, &str) = (
    "holdfast_metad_jobs_waiting_since_timestamp_seconds",
    "Since when a volume has background jobs that no client takes, since 1970",
);
/// Name and description. Only the leader has these series, for each volume and check.
pub(crate) const CHECK_TIME: (&str, &str) = (
    "holdfast_metad_check_timestamp_seconds",
    "When a check (verify, fsck, gc, scrub) of a volume last succeeded, since 1970; 0: never",
);
pub(crate) const CHECK_DEADLINE: (&str, &str) =
    ("holdfast_metad_check_deadline_timestamp_seconds", "When that check is overdue, since 1970");
pub(crate) const REPLICA_TIME: (&str, &str) = (
    "holdfast_metad_replica_timestamp_seconds",
    "Time of the newest state that a replica has, since 1970; 0: it has none",
);
pub(crate) const REPLICA_LACKING: (&str, &str) =
    ("holdfast_metad_replica_lacking_blocks", "Blocks that a replica lacks because their writers never uploaded them");
pub(crate) const SNAPSHOTS_STOPPED: (&str, &str) =
    ("holdfast_metad_snapshot_schedules_stopped", "Schedules of a volume whose last snapshot has failed or is overdue");
pub(crate) const OWNER_IN_DOUBT: (&str, &str) = (
    "holdfast_metad_owner_in_doubt",
    "1 while nothing of a volume is deleted, because another cluster may use its objects",
);
pub(crate) const FOLLOWED_TIME: (&str, &str) = (
    "holdfast_metad_backup_followed_timestamp_seconds",
    "Until when a following backup has saved all changes of a volume, since 1970; absent if none follows",
);
pub(crate) const PROBE_FAILED: (&str, &str) = (
    "holdfast_metad_probe_failed",
    "1 while a step (reach, write, owner, backup, blocks) of upkeep's probe of a volume fails",
);
pub(crate) const CHECK_FAILED: (&str, &str) =
    ("holdfast_metad_check_failed", "1 while that check has found a problem, or cannot finish");
/// Name and description. Only the leader has these series, and only for groups with members.
pub(crate) const GROUP_MEMBERS: (&str, &str) = ("holdfast_metad_cache_group_members", "Members of a cache group");
pub(crate) const GROUP_SPARED_BYTES: (&str, &str) = (
    "holdfast_metad_cache_group_spared_bytes",
    "What the members of a cache group have served since their start, less what they have fetched from the store",
);

/// Installs the metrics recorder. Call it once in a process.
///
/// # Errors
/// A recorder is installed already.
pub fn install() -> Result<PrometheusHandle, BuildError> {
    let handle = recorder::install()?;
    describe_work();
    describe_state();
    describe_process();
    log_queue::count_dropped_lines(metrics::counter!(LINES_DROPPED));
    log_queue::count_dropped_audit_lines(metrics::counter!(AUDIT_LINES_DROPPED));
    metrics::gauge!(BUILD_INFO, "version" => holdfast_proto::version::BUILD).set(1.0);
    Ok(handle)
}

fn describe_process() {
    use metrics::{Unit, describe_counter, describe_gauge};
    describe_counter!(LINES_DROPPED, "Log lines that were dropped, because stderr was blocked, too slow or full");
    describe_counter!(TRASH_EVICTED, "Entries that this node has evicted from the trash of full volumes");
    describe_counter!(AUDIT_LINES_DROPPED, "Audit lines that are missing from the log");
    describe_gauge!(MEMORY_LIMIT_BYTES, Unit::Bytes, "Memory limit of this node's cgroup, or the machine's memory");
    describe_gauge!(
        MEMORY_USED_BYTES,
        Unit::Bytes,
        "Memory that counts against this node's limit, without the page cache"
    );
}

fn describe_work() {
    use metrics::{Unit, describe_counter, describe_gauge, describe_histogram};
    describe_histogram!(WAL_FLUSH_SECONDS, Unit::Seconds, "One flush of the raft log, queueing included");
    describe_counter!(PROPOSALS, "Log entries proposed by this node");
    describe_histogram!(BATCH_MUTATIONS, "Mutations in one proposed log entry");
    describe_histogram!(APPLY_SECONDS, Unit::Seconds, "Applying one log entry to the state machine");
    let longest = "The longest that applying one log entry took since this node started";
    describe_gauge!(APPLY_LONGEST, Unit::Seconds, longest);
    describe_histogram!(COMMIT_SECONDS, Unit::Seconds, "From proposing an entry to its answers");
    describe_histogram!(OPERATION_SECONDS, Unit::Seconds, "From a change's arrival to its answer, by operation");
    describe_histogram!(QUERY_SECONDS, Unit::Seconds, "Answering a query from the state, by query");
    describe_counter!(READS, "Queries answered");
    describe_counter!(READ_INDEX_ROUNDS, "Quorum rounds made for reads because the lease was not sure");
    describe_gauge!(STREAMS, "Client streams open");
    describe_gauge!(RELAYS, "Client streams that this node passes on to the leader");
    describe_counter!(FAILURES, "Requests answered with a failure, by code");
    describe_counter!(SESSIONS_EXPIRED, "Sessions ended because their lease ran out");
    describe_counter!(ORPHANS_RECLAIMED, "Orphans whose reclaim was proposed");
}

fn describe_state() {
    use metrics::{Unit, describe_counter, describe_gauge};
    describe_gauge!(BUILD_INFO, "1, with the version of this node");
    describe_gauge!(READY, "1 while this node can serve; /ready says why it cannot");
    describe_gauge!(SESSIONS, "Sessions attached to this node");
    describe_gauge!(LEADER, "1 while this node leads");
    describe_gauge!(TERM, "Raft term");
    describe_counter!(LEADER_CHANGES, "Changes of leader seen by this node");
    describe_gauge!(APPLIED_INDEX, "Log index applied");
    describe_gauge!(IMAGE_INDEX, "Log index of the durable image");
    describe_gauge!(FOLLOWER_LAG, "Log entries that a member does not have yet, on the leader; elsewhere NaN");
    describe_gauge!(FOLLOWER_ANSWERS, "1 while a member answers the leader, on the leader; elsewhere NaN");
    let backup =
        "When the newest backup was made or renewed, since 1970, on the leader; elsewhere NaN; 0: there is none";
    describe_gauge!(BACKUP_TIME, Unit::Seconds, backup);
    describe_gauge!(DISK_FREE_BYTES, Unit::Bytes, "Free space for this node's data");
    describe_gauge!(DISK_FULL, "1 while that is less than the reserve");
    describe_gauge!(LOG_BYTES, Unit::Bytes, "What the raft log takes on the disk");
    let ahead = "This node's clock against those of most nodes; negative: behind";
    describe_gauge!(CLOCK_AHEAD_SECONDS, Unit::Seconds, ahead);
    describe_gauge!(UNFIT, "1 while this node should not lead; the log and `cluster status` say why");
    describe_gauge!(MEMBER_SICK, "1 while a member cannot do its work, by member and cause; each node reports all");
    describe_gauge!(DISK_WAIT_SECONDS, Unit::Seconds, "Age of this node's oldest unfinished disk operation");
    describe_gauge!(DISK_SYNC_SECONDS, Unit::Seconds, "This node's longest recent disk operation, in steps of 0.25 s");
    describe_gauge!(DNS_FAILING, "Names of other members whose last DNS lookup has failed");
    describe_gauge!(SECRETS_UNREADABLE, "1 while this node's `secrets.key` cannot decrypt the credentials of a store");
    describe_gauge!(CERTIFICATE_ENDS, Unit::Seconds, "When this node's certificate ends, since 1970; 0: not known");
    describe_gauge!(CLIENT_CERTIFICATE_ENDS, Unit::Seconds, "The same for the first of its clients; 0: it has none");
}
