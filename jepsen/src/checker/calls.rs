//! Calls: how long each call took, and which calls failed. Both are compared with what the faults at that time may
//! cause. The bounds are the same without a fault, and with a fault that hits only one node of three.

use super::Findings;
use super::occurrence::{HEAL, Occurrence};
use crate::history::{Ending, History, Kind, Operation};
use serde_json::Value;
use std::collections::BTreeMap;

/// The longest that a call may take while the cluster can serve. The promise is about one second. Here one machine runs
/// all nodes and clients, and some operations are many system calls, such as listing thousands of names.
pub(crate) const CALL_MS_MAX: u64 = 4_000;
/// The same while a node lives but cannot do its work. The cluster needs some seconds to tell that from overload.
const SICK_CALL_MS_MAX: u64 = 10_000;
/// The same plus ten syncs of a throttled majority.
const THROTTLED_CALL_MS_MAX: u64 = 50_000;
/// Faults that end no connection by themselves, and how long a call may take beside each. They last longer than that.
pub(crate) const SICK: &[(&str, u64)] = &[
    ("disk-hangs", SICK_CALL_MS_MAX),
    ("disk-reads-hang", SICK_CALL_MS_MAX),
    ("large-packets", SICK_CALL_MS_MAX),
    ("throttle-one", SICK_CALL_MS_MAX),
    ("throttle-two", THROTTLED_CALL_MS_MAX),
    ("throttle-all", THROTTLED_CALL_MS_MAX),
    ("log-blocks", CALL_MS_MAX),
    ("log-blocks-mounts", CALL_MS_MAX),
    ("dns-slow", CALL_MS_MAX),
    ("dns-dead", CALL_MS_MAX),
    ("dns-wrong", CALL_MS_MAX),
];
/// A client notices the loss of its session at its next call that needs it. That call may come this long after the
/// fault.
const HEARD_WITHIN_NS: u64 = 5_000_000_000;
/// Key in the metadata: for each second of the run, the milliseconds in which the machine did not run threads that were
/// ready.
pub(crate) const LATE: &str = "late_ms";

/// Errnos that answer a question of the application. ESTALE says that the inode was removed. All others are errors.
const REFUSALS: &str = "EACCES EAGAIN EEXIST EINVAL EISDIR ELOOP ENODATA ENOENT ENOTDIR ENOTEMPTY EPERM ESTALE EXDEV";
/// Operations without a time limit: `acquire` waits for the holder of a lock, and `txn` makes one call for each list
/// element.
const WITHOUT_BOUND: [&str; 2] = ["acquire", "txn"];

/// What a fault may cause, from least to most.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Cost {
    /// The cluster keeps serving. Calls may be slow, within `CALL_MS_MAX`.
    Pause,
    /// The cluster may stop serving while the fault lasts. Calls wait, and do not fail.
    Outage,
    /// Like `Outage`, and calls may fail: clients lose their sessions, or data cannot be read.
    Errors,
}

/// Faults that may cause more than a pause. All others hit at most one node of three.
pub(crate) const COSTS: &[(&str, Cost)] = &[
    ("kill-majority", Cost::Outage),
    ("kill-all", Cost::Outage),
    ("power-all", Cost::Outage),
    ("power-torn", Cost::Outage),
    ("loss", Cost::Outage),
    ("store-down", Cost::Outage),
    ("store-slow", Cost::Outage),
    ("store-replies-lost", Cost::Outage),
    ("store-loses", Cost::Outage),
    ("store-data-away", Cost::Outage),
    ("store-throttles", Cost::Outage),
    ("store-token-expired", Cost::Outage),
    ("store-clock-skew", Cost::Outage),
    ("store-denies", Cost::Outage),
    ("store-refuses-puts", Cost::Outage),
    ("store-holds-puts", Cost::Outage),
    ("store-wrong-bytes", Cost::Errors),
    ("partition-client", Cost::Errors),
    ("slow-link", Cost::Errors),
    ("client-kill", Cost::Errors),
    ("client-pause", Cost::Errors),
];

/// The fault that kills the processes of mounts, which others take over. It is a pause, and written data may be lost.
pub(crate) const TAKE_OVER: &str = "client-take-over";
/// Workloads that write no data, and so lose nothing at a take-over.
pub(crate) const WITHOUT_DATA: [&str; 7] = ["tree", "log", "register", "append", "set", "token", "once"];

/// Key in the evidence of a client's wrong clock, if the store is S3. S3 refuses signatures that are 15 minutes off.
pub(crate) const SIGNS: &str = "signs_for_s3";

/// Whether data may be lost before its sync.
fn fails_data(fault: &Occurrence) -> bool {
    fault.fault.split('+').any(|name| name == TAKE_OVER)
}

/// Whether calls may wait for as long as the fault lasts.
fn is_outage(fault: &Occurrence) -> bool {
    cost(&fault.fault) >= Cost::Outage || fault.evidence.iter().any(|text| text.contains(SIGNS))
}

/// Faults that last longer than a client may be silent. If another one stops a node at the same time, clients reach no
/// leader for so long, and lose their sessions.
const LONG: [&str; 3] = ["port-blocked", "partition-followers", "partition-client-leader"];

/// `a+b` are faults at the same time. Each may stop one node, so together they may stop a majority.
pub(crate) fn cost(fault: &str) -> Cost {
    let of = |name: &str| COSTS.iter().find(|(fault, _)| *fault == name).map_or(Cost::Pause, |(_, cost)| *cost);
    let most = fault.split('+').map(of).max().unwrap_or(Cost::Pause);
    match fault.contains('+') {
        true if fault.split('+').any(|name| LONG.contains(&name) || sick_ms_max(name).is_some()) => Cost::Errors,
        true => most.max(Cost::Outage),
        false => most,
    }
}

/// None: this is not one of the faults in `SICK`.
fn sick_ms_max(name: &str) -> Option<u64> {
    SICK.iter().find(|(fault, _)| *fault == name).map(|(_, ms_max)| *ms_max)
}

/// How long a call may take beside these faults.
fn call_ms_max<'a>(faults: impl IntoIterator<Item = &'a Occurrence>) -> u64 {
    let names = faults.into_iter().flat_map(|fault| fault.fault.split('+'));
    names.filter_map(sick_ms_max).fold(CALL_MS_MAX, u64::max)
}

/// Clients must go on while a fault of `SICK` lasts. This does not subtract the delays of a busy machine, which could
/// excuse a wait as long as the whole fault.
fn check_stuck(history: &History, operations: &[Operation], fault: &Occurrence, findings: &mut Findings) {
    let mut heals = history.nemesis().filter(|event| event.f == HEAL && event.kind == Kind::Invoke);
    let Some(heal) = heals.find(|event| event.index > fault.event) else { return };
    let wait_ms_max = call_ms_max([fault]).max(SICK_CALL_MS_MAX);
    let is_stuck = |call: &&Operation| {
        let has_waited = call.start_ns + wait_ms_max * 1_000_000 < heal.time;
        has_waited && call.left_ns > heal.time && !WITHOUT_BOUND.contains(&call.f.as_str())
    };
    let stuck: Vec<_> = operations.iter().filter(is_stuck).collect();
    if let Some(first) = stuck.first() {
        let (name, event, count) = (&fault.fault, fault.event, stuck.len());
        let text = format!("{count} calls waited until {name} #{event} was healed; the first: {first}");
        findings.anomaly("stuck", text, stuck.iter().map(|call| call.start).collect::<Vec<_>>());
    }
}

/// Key in the evidence of a fault: the node that still reported itself as ready at the end of the fault.
pub(crate) const LOOKS_HEALTHY: &str = "looks_healthy";

/// Two sound disks can commit for a leader whose own disk hangs, so clients may notice nothing. The node must report
/// its sickness all the same, or an operator stops one of the other two.
fn check_reported(fault: &Occurrence, findings: &mut Findings) {
    if fault.evidence.iter().any(|text| text.contains(LOOKS_HEALTHY)) {
        let text = format!("the node was still ready at the end of {} #{}", fault.fault, fault.event);
        findings.anomaly("looks-healthy", text, vec![fault.event]);
    }
}

/// The calls that overlapped with one fault, or with none.
#[derive(Debug, Default)]
pub struct Seen<'a> {
    pub error_count: u64,
    pub longest_ms: u64,
    too_long: Vec<&'a Operation>,
    unexpected: Vec<&'a Operation>,
}

/// Keyed by the event of the fault. None: no fault.
pub type SeenBeside<'a> = BTreeMap<Option<u64>, Seen<'a>>;

/// Checks all calls, and reports those that failed or took longer than allowed.
pub fn check<'a>(
    history: &History,
    operations: &'a [Operation],
    faults: &[Occurrence],
    findings: &mut Findings,
) -> SeenBeside<'a> {
    let end_ns = history.events.last().map_or(0, |event| event.time);
    let late = Late::of(history);
    let writes_data = history.about("workload").is_none_or(|workload| !WITHOUT_DATA.contains(&workload));
    let mut seen = SeenBeside::new();
    for call in operations {
        let span = Span { from: call.start_ns, to: call.left_ns.min(end_ns) };
        let beside: Vec<_> = faults.iter().filter(|fault| reach(fault, &span, &late).meets(&span)).collect();
        let of_fault = seen.entry(beside.first().map(|fault| fault.event)).or_default();
        if is_error(call) {
            of_fault.error_count += 1;
            let tells_loss = writes_data && call.error.as_deref().or(call.errno()) == Some("EIO");
            if !beside.iter().any(|fault| cost(&fault.fault) == Cost::Errors || (tells_loss && fails_data(fault))) {
                of_fault.unexpected.push(call);
            }
        }
        if WITHOUT_BOUND.contains(&call.f.as_str()) {
            continue;
        }
        let away = beside.iter().filter(|fault| is_outage(fault));
        let away_ns: u64 = away.map(|fault| lasting(fault).common_ns(&span)).sum();
        let ms = (span.len_ns().saturating_sub(away_ns) / 1_000_000).saturating_sub(late.within_ms(&span));
        of_fault.longest_ms = of_fault.longest_ms.max(ms);
        if ms > call_ms_max(beside.iter().copied()) {
            of_fault.too_long.push(call);
        }
    }
    for (event, seen) in &seen {
        let fault = faults.iter().find(|fault| Some(fault.event) == *event);
        tell(fault, seen, findings);
    }
    for fault in faults.iter().filter(|fault| sick_ms_max(&fault.fault).is_some()) {
        check_stuck(history, operations, fault, findings);
        check_reported(fault, findings);
    }
    seen
}

/// Reports at most one anomaly of each kind for a fault, however many calls it hit.
fn tell(fault: Option<&Occurrence>, seen: &Seen<'_>, findings: &mut Findings) {
    let when = fault.map_or("without a fault".to_owned(), |fault| format!("during {} #{}", fault.fault, fault.event));
    let events = |calls: &[&Operation]| calls.iter().map(|call| call.start).collect::<Vec<_>>();
    if let Some(first) = seen.unexpected.first() {
        let why = first.error.as_deref().unwrap_or("no reason recorded");
        let text = format!("{when}, {} calls failed; the first: {first} ({why})", seen.unexpected.len());
        findings.anomaly("error", text, events(&seen.unexpected));
    }
    if let Some(longest) = seen.too_long.iter().max_by_key(|call| call.left_ns - call.start_ns) {
        let (count, longest_ms) = (seen.too_long.len(), seen.longest_ms);
        let ms_max = call_ms_max(fault);
        let text =
            format!("{when}, {count} calls took longer than {ms_max} ms; the longest took {longest_ms} ms: {longest}");
        findings.anomaly("long-call", text, events(&seen.too_long));
    }
}

/// Whether the application got an error, and not just the answer to a question.
fn is_error(call: &Operation) -> bool {
    let is_trouble = |errno: &str| !REFUSALS.split(' ').any(|refusal| refusal == errno);
    match &call.ending {
        Ending::Ok(_) => call.errno().is_some_and(is_trouble),
        Ending::Fail => call.error.as_deref().is_none_or(is_trouble),
        // Without a completion the call still waits. That counts as a long call.
        Ending::Info => call.left != u64::MAX,
    }
}

/// Nanoseconds of the history's clock.
#[derive(Clone, Copy, Debug)]
struct Span {
    from: u64,
    to: u64,
}

impl Span {
    fn len_ns(&self) -> u64 {
        self.to.saturating_sub(self.from)
    }

    fn common_ns(&self, other: &Span) -> u64 {
        self.to.min(other.to).saturating_sub(self.from.max(other.from))
    }

    fn meets(&self, other: &Span) -> bool {
        self.from <= other.to && other.from <= self.to
    }
}

/// The time from the start of a fault until it was healed.
fn lasting(fault: &Occurrence) -> Span {
    Span { from: fault.start_ns, to: fault.end_ns.unwrap_or(u64::MAX) }
}

/// The time in which a call may suffer from the fault. A busy machine delays the client's next call, too.
fn reach(fault: &Occurrence, call: &Span, late: &Late) -> Span {
    let lasting = lasting(fault);
    if cost(&fault.fault) != Cost::Errors && !fails_data(fault) {
        return lasting;
    }
    let late_ns = late.within_ms(&Span { from: lasting.to, to: call.from }) * 1_000_000;
    Span { to: lasting.to.saturating_add(HEARD_WITHIN_NS + late_ns), ..lasting }
}

/// Milliseconds in each second of the run in which the busy machine delayed all processes.
struct Late(Vec<u64>);

impl Late {
    fn of(history: &History) -> Late {
        let seconds = history.meta.get(LATE).and_then(Value::as_array);
        Late(seconds.into_iter().flatten().map(|ms| ms.as_u64().unwrap_or_default()).collect())
    }

    /// The delay within a span. A second that lies partly in the span counts in proportion.
    fn within_ms(&self, span: &Span) -> u64 {
        const SECOND_NS: u64 = 1_000_000_000;
        let touched = (span.from / SECOND_NS) as usize..=(span.to / SECOND_NS) as usize;
        let part_ms = |at: usize| {
            let from = at as u64 * SECOND_NS;
            let common_ns = span.common_ns(&Span { from, to: from + SECOND_NS });
            self.0.get(at).map_or(0, |late_ms| common_ns * late_ms / SECOND_NS)
        };
        touched.map(part_ms).sum()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::checker::occurrence::occurrences;
    use crate::history::build::Build;
    use serde_json::json;

    fn anomalies(history: &History) -> Vec<(String, String)> {
        let operations = history.operations().expect("well-formed");
        let mut findings = Findings::default();
        check(history, &operations, &occurrences(history), &mut findings);
        let verdict = findings.verdict("x");
        verdict.anomalies().iter().map(|anomaly| (anomaly.kind.clone(), anomaly.text.clone())).collect()
    }

    fn kinds(build: &Build) -> Vec<String> {
        anomalies(&build.history()).into_iter().map(|(kind, _)| kind).collect()
    }

    /// A call that starts during the fault, and returns `waits_ms` after it was healed.
    fn beside(fault: &str, lasts_ms: u64, waits_ms: u64) -> Build {
        let mut build = Build::default();
        build.fault(fault, 1, true);
        build.invoke(1, "create", json!({}));
        build.pause_ms(lasts_ms);
        build.heal(1);
        build.pause_ms(waits_ms);
        build.ok(1, json!({}));
        build
    }

    #[test]
    fn every_third_create_that_fails_is_told() {
        for fault in ["kill-leader", "kill-all"] {
            let mut build = Build::default();
            build.fault(fault, 1, true);
            for number in 0..30 {
                build.invoke(1, "create", json!({"path": format!("f{number}")}));
                match number % 3 {
                    2 => build.fail(1),
                    _ => build.ok(1, json!({})).error = None,
                }
            }
            build.heal(1);
            let told = anomalies(&build.history());
            assert_eq!(told.len(), 1);
            assert!(told[0].0 == "error" && told[0].1.contains("10 calls failed"), "{told:?}");
        }
    }

    #[test]
    fn sessions_may_be_lost_if_a_long_fault_is_not_alone() {
        assert_eq!((cost("port-blocked"), cost("port-blocked+wipe")), (Cost::Pause, Cost::Errors));
        assert_eq!((cost("wipe"), cost("partition-leader+wipe")), (Cost::Pause, Cost::Outage));
    }

    #[test]
    fn an_errno_that_answers_a_question_is_no_error() {
        let ended = |errno: &str| {
            let mut build = Build::default();
            build.run(1, "create", json!({}), json!({ "errno": errno }));
            build.invoke(1, "rename", json!({}));
            build.fail(1);
            build.events.last_mut().expect("one").error = Some(errno.into());
            kinds(&build)
        };
        assert!(ended("EEXIST").is_empty());
        assert_eq!(ended("EIO"), ["error"]);
        assert_eq!(ended("ENOSPC"), ["error"]);
    }

    #[test]
    fn a_client_that_was_away_may_be_told_so_until_a_moment_after() {
        for (after_ms, late_ms, expected) in [(1_000, 0, 0), (10_000, 0, 1), (10_000, 900, 0)] {
            let mut build = Build::default();
            build.fault("client-pause", 1, true);
            build.heal(1);
            build.pause_ms(after_ms);
            build.invoke(1, "write", json!({}));
            build.info(1, "EIO");
            let mut history = build.history();
            history.meta.insert(LATE.into(), json!(vec![late_ms; 20]));
            assert_eq!(anomalies(&history).len(), expected, "after {after_ms} ms, {late_ms} ms late each second");
        }
    }

    #[test]
    fn a_take_over_explains_only_eio_and_only_where_data_is_written() {
        for (fault, workload, errno, expected) in [
            (TAKE_OVER, "journal", "EIO", 0),
            ("kill-leader+client-take-over", "journal", "EIO", 0),
            (TAKE_OVER, "journal", "ENOTCONN", 1),
            (TAKE_OVER, "once", "EIO", 1),
            ("client-remount", "journal", "EIO", 1),
        ] {
            let mut build = Build::default();
            build.fault(fault, 1, true);
            build.invoke(1, "sync", json!({}));
            build.info(1, errno);
            build.heal(1);
            let mut history = build.history();
            history.meta.insert("workload".into(), workload.into());
            assert_eq!(anomalies(&history).len(), expected, "{errno} in {workload} during {fault}");
        }
        assert_eq!(kinds(&beside(TAKE_OVER, 5_000, 0)), ["long-call"]);
    }

    #[test]
    fn a_wrong_clock_of_a_client_explains_no_error() {
        for (evidence, errno, expected) in [(SIGNS, "EIO", 1), (SIGNS, "ENOTCONN", 1), ("asked", "EIO", 1)] {
            let mut build = Build::default();
            build.fault("clock-client", 1, true);
            build.events.last_mut().expect("one").value["evidence"] = json!({ evidence: true });
            build.invoke(1, "sync", json!({}));
            build.info(1, errno);
            build.heal(1);
            assert_eq!(kinds(&build).len(), expected, "{errno} with {evidence}");
        }
    }

    #[test]
    fn a_node_whose_disk_hangs_must_not_stay_ready() {
        for (evidence, expected) in [(LOOKS_HEALTHY, vec!["looks-healthy"]), ("held_requests", vec![])] {
            let mut build = Build::default();
            build.fault("disk-hangs", 1, true);
            build.events.last_mut().expect("one").value["evidence"] = json!({ evidence: 1 });
            build.heal(1);
            assert_eq!(kinds(&build), expected);
        }
    }

    #[test]
    fn a_call_waits_for_as_long_as_its_fault_may_take_the_service() {
        assert!(kinds(&beside("kill-leader", 1_000, 1_000)).is_empty());
        assert_eq!(kinds(&beside("kill-leader", 5_000, 0)), ["long-call"]);
        assert!(kinds(&beside("kill-all", 30_000, 1_000)).is_empty());
        assert_eq!(kinds(&beside("kill-all", 1_000, 5_000)), ["long-call"]);
        // Together they may stop two of three nodes.
        assert!(kinds(&beside("kill-leader+partition-ring", 30_000, 1_000)).is_empty());
        let mut unanswered = Build::default();
        unanswered.invoke(1, "create", json!({}));
        unanswered.pause_ms(60_000);
        unanswered.run(2, "create", json!({}), json!({}));
        assert_eq!(kinds(&unanswered), ["long-call"]);
    }

    #[test]
    fn clients_go_on_within_ten_seconds_while_a_node_is_sick() {
        let answered_after = |fault: &str, waits_ms: u64| {
            let mut build = Build::default();
            build.fault(fault, 1, true);
            build.invoke(1, "create", json!({}));
            build.pause_ms(waits_ms);
            build.ok(1, json!({}));
            build.heal(1);
            kinds(&build)
        };
        assert!(answered_after("disk-hangs", 9_000).is_empty());
        assert_eq!(answered_after("disk-hangs", 11_000), ["long-call"]);
        assert_eq!(answered_after("dns-dead", 5_000), ["long-call"]);
    }

    #[test]
    fn a_busy_machine_does_not_excuse_a_wait_until_a_sick_node_is_healed() {
        let mut history = beside("large-packets", 15_000, 0).history();
        history.meta.insert(LATE.into(), json!(vec![900; 20]));
        assert!(matches!(&anomalies(&history)[..], [(kind, _)] if kind == "stuck"));
        assert!(kinds(&beside("large-packets", 1_000, 0)).is_empty());
        assert!(kinds(&beside("large-packets+kill-one", 15_000, 0)).is_empty());
    }

    #[test]
    fn a_wait_for_a_lock_has_no_bound() {
        let mut build = Build::default();
        build.invoke(1, "acquire", json!({}));
        build.pause_ms(60_000);
        build.ok(1, json!({}));
        assert!(kinds(&build).is_empty());
    }

    #[test]
    fn what_the_machine_took_is_not_counted() {
        let mut history = beside("kill-leader", 5_000, 0).history();
        history.meta.insert(LATE.into(), json!([0, 900, 900]));
        assert!(anomalies(&history).is_empty());
        history.meta.insert(LATE.into(), json!([0, 100, 100, 0, 0, 0, 900, 900]));
        assert_eq!(anomalies(&history).len(), 1);
    }
}
