//! Pure: the state of a volume, and its sessions.

use super::{CacheGroup, Settings, Usage, cache_group, settings, time, usage};
use crate::credentials::{access_key, gateway_name};
use holdfast_proto::date::rfc3339;
use holdfast_proto::{checks, pb, probes, role_keys, schedules};
use serde::Serialize;
use serde_json::{Value, json};
use std::collections::BTreeMap;

/// A volume's settings and usage, without its sessions.
#[derive(Serialize)]
pub struct Status {
    #[serde(flatten)]
    pub settings: Settings,
    pub used_bytes: u64,
    pub used_inodes: u64,
    pub backed_up: Option<String>,
    pub unsaved: Vec<Unsaved>,
    pub upkeep: Option<Upkeep>,
    pub history: Option<History>,
    pub usage: Option<Usage>,
    pub cache_groups: Vec<CacheGroup>,
    /// In the order of `VolumeStatusReply::sources`.
    pub sources: Vec<Value>,
    #[serde(flatten)]
    only_printed: Value,
}

/// Data that only one client has.
#[derive(Serialize)]
pub struct Unsaved {
    pub session: u64,
    pub host: String,
    pub mountpoint: String,
    pub since: Option<String>,
    pub staged_bytes: u64,
    pub operations: u64,
    stage: Vec<String>,
    pub ended: bool,
}

#[derive(Serialize)]
pub struct Upkeep {
    pub runner: Option<String>,
    pub leased_until: Option<String>,
    pub probe: Option<Probe>,
    /// By the name of each check.
    #[serde(flatten)]
    checks: BTreeMap<&'static str, Value>,
}

#[derive(Serialize)]
pub struct Probe {
    pub tried: String,
    pub faults: Vec<Value>,
}

#[derive(Serialize)]
pub struct History {
    bytes: u64,
    pub followed_until: Option<String>,
    expired_before: Option<String>,
    pins: Vec<Option<String>>,
}

#[derive(Serialize)]
pub struct Session {
    pub session: u64,
    pub kind: SessionKind,
    pub host: String,
    pub mountpoint: String,
    pub identity: String,
    pid: u32,
    pub version: String,
    pub opened: Option<String>,
}

#[derive(Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(into = "&str")]
pub enum SessionKind {
    Mount,
    Gateway,
    Command,
    /// A caller with a grant for one directory gets only the numbers of the sessions of others.
    Hidden,
}

impl From<SessionKind> for &str {
    fn from(kind: SessionKind) -> Self {
        match kind {
            SessionKind::Mount => "mount",
            SessionKind::Gateway => "gateway",
            SessionKind::Command => "command",
            SessionKind::Hidden => "hidden",
        }
    }
}

/// With `now_ms`, the milliseconds since 1970, each replica also has the age of its state.
pub fn status(status: &pb::VolumeStatusReply, now_ms: Option<i64>) -> Status {
    let mut settings = settings(&status.settings.clone().unwrap_or_default());
    for (shown, (_, state)) in settings.snapshot_schedules.iter_mut().zip(schedules::with_states(status)) {
        shown["succeeded"] = optional_time(state.succeeded).into();
        shown["problem"] = Some(state.error).filter(|error| !error.is_empty()).into();
    }
    Status {
        settings,
        used_bytes: status.used_bytes,
        used_inodes: status.used_inodes,
        backed_up: status.backed_up.as_ref().map(time),
        unsaved: status.unsaved.iter().map(unsaved).collect(),
        upkeep: upkeep(status),
        history: status.custody.as_ref().map(history),
        usage: holdfast_proto::usage::recorded(status).map(usage),
        cache_groups: status.cache_groups.iter().map(cache_group).collect(),
        sources: status.sources.iter().map(|of| source(of, &status.sources_without_credentials)).collect(),
        only_printed: json!({
            "orphans": status.orphans,
            "deleted_slices": status.deleted_slices,
            "inline_bytes": status.inline_bytes,
            "waiting_jobs": status.waiting_jobs.as_ref().map(|jobs| waiting_jobs(jobs, status)),
            "fenced": status.fenced.iter().map(|program| fenced(program, &status.sessions)).collect::<Value>(),
            "owner": status.custody.as_ref().map(owner),
            "trash": trash(status),
            "replicas": replicas(status, now_ms),
        }),
    }
}

/// With `now_ms`, the milliseconds since 1970, each replica also has the age of its state.
pub fn replicas(status: &pb::VolumeStatusReply, now_ms: Option<i64>) -> Value {
    status.replicas.iter().map(|one| replica(one, now_ms)).collect()
}

pub fn sessions(status: &pb::VolumeStatusReply) -> Vec<Session> {
    status.sessions.iter().map(session).collect()
}

/// 0 is no time.
fn optional_time(seconds: i64) -> Option<String> {
    (seconds != 0).then(|| rfc3339(seconds))
}

fn owner(custody: &pb::Custody) -> Value {
    json!({
        "generation": custody.claim.as_ref().map(|claim| claim.generation),
        "problem": Some(&custody.doubt).filter(|doubt| !doubt.is_empty()),
        "keeps_inherited_until": optional_time(custody.inherits_until),
    })
}

fn history(custody: &pb::Custody) -> History {
    History {
        bytes: custody.history_bytes,
        followed_until: optional_time(custody.followed),
        expired_before: optional_time(custody.expired_before),
        pins: custody.pins.iter().map(|made| optional_time(*made)).collect(),
    }
}

fn trash(status: &pb::VolumeStatusReply) -> Value {
    let custody = status.custody.clone().unwrap_or_default();
    json!({
        "since": optional_time(status.trash_since),
        "evicted_entries": custody.evicted_entries,
        "last_eviction": optional_time(custody.evicted),
    })
}

fn replica(replica: &pb::Replica, now_ms: Option<i64>) -> Value {
    let storage = replica.storage.clone().unwrap_or_default();
    let progress = replica.progress.clone().unwrap_or_default();
    let time = |position: pb::LogPosition| rfc3339(position.time_ms / 1000);
    let mut shown = json!({
        "name": replica.name,
        "kind": storage.kind,
        "url": storage.url,
        "options": storage.options,
        "access_key": access_key::id(&storage),
        "reader_access_key": replica.readers.as_ref().and_then(access_key::id),
        "upload_limit": replica.upload_limit,
        "state_of": progress.stored.map(time),
        "copier_seen": progress.noted.map(time),
        "lacking_blocks": progress.lacking,
        "problem": Some(progress.problem).filter(|problem| !problem.is_empty()),
    });
    if let Some(now_ms) = now_ms {
        let age_ms = progress.stored.map(|stored| now_ms.saturating_sub(stored.time_ms).max(0));
        shown["age_seconds"] = age_ms.map(|age_ms| age_ms as f64 / 1000.0).into();
    }
    shown
}

fn upkeep(status: &pb::VolumeStatusReply) -> Option<Upkeep> {
    let upkeep = status.upkeep.as_ref()?;
    let has_runner = !upkeep.runner.is_empty();
    let named = |(state, deadline): (&pb::CheckState, _)| (checks::name(state.check()), check(state, deadline));
    Some(Upkeep {
        runner: has_runner.then(|| upkeep.runner.clone()),
        leased_until: has_runner.then(|| rfc3339(upkeep.leased_until)),
        probe: upkeep.probe.as_ref().map(probe),
        checks: checks::with_deadlines(status).map(named).collect(),
    })
}

fn check(state: &pb::CheckState, deadline: Option<i64>) -> Value {
    let mut shown = json!({
        "succeeded": state.succeeded.map(rfc3339),
        "tried": state.tried.map(rfc3339),
        "overdue_after": deadline.map(rfc3339),
        "problem": checks::problem(state),
    });
    if state.check() == pb::Check::Scrub {
        shown["percent"] = (state.next_part.saturating_mul(100) / checks::PARTS).into();
        shown["without_key"] = (state.keyless_parts != 0).into();
    }
    shown
}

fn probe(probe: &pb::Probe) -> Probe {
    let fault = |fault: &pb::ProbeFault| json!({ "step": probes::name(fault.step()), "error": fault.error });
    Probe { tried: rfc3339(probe.time), faults: probe.faults.iter().map(fault).collect() }
}

/// A bucket from which files were imported.
fn source(source: &pb::Source, without_credentials: &[u64]) -> Value {
    json!({
        "kind": source.kind,
        "url": source.url,
        "options": source.options,
        "imported_bytes": source.shown_bytes,
        "lacks_credentials": without_credentials.contains(&source.id),
    })
}

fn waiting_jobs(jobs: &pb::WaitingJobs, status: &pb::VolumeStatusReply) -> Value {
    let remedy = if jobs.deleting && status.settings.as_ref().is_some_and(role_keys::limits_writers) {
        "space is not being freed, because the keys of writers cannot delete: run `holdfast upkeep` for this volume"
    } else {
        "no client runs background jobs: mount the volume with a full grant, without --read-only and --no-bgjob"
    };
    json!({
        "since": jobs.since.as_ref().map(time),
        "deleting": jobs.deleting,
        "packing": jobs.packing,
        "remedy": remedy,
    })
}

fn fenced(program: &pb::FencedProgram, sessions: &[pb::SessionInfo]) -> Value {
    let client = sessions.iter().find(|info| info.session == program.session);
    let holder = Some(program).filter(|program| program.pid != 0);
    json!({
        "session": program.session,
        "host": client.map(|client| &client.host),
        "mountpoint": client.map(|client| &client.mountpoint),
        "pid": holder.map(|holder| holder.pid),
        "program": holder.map(|holder| &holder.program),
        "inode": program.ino,
        "file": program.file,
    })
}

fn unsaved(data: &pb::UnsavedData) -> Unsaved {
    let pb::UnsavedData { session, host, mountpoint, since, staged_bytes, operations, stage, ended } = data.clone();
    Unsaved { session, host, mountpoint, since: since.as_ref().map(time), staged_bytes, operations, stage, ended }
}

fn session(info: &pb::SessionInfo) -> Session {
    let pb::SessionInfo { session, host, mountpoint, identity, pid, version, opened, .. } = info.clone();
    Session { session, kind: kind(info), host, mountpoint, identity, pid, version, opened: opened.as_ref().map(time) }
}

/// A mount names its directory, a gateway its protocol and address, and a command itself.
fn kind(session: &pb::SessionInfo) -> SessionKind {
    match &session.mountpoint {
        place if place.starts_with('/') => SessionKind::Mount,
        place if gateway_name::is_one(place) => SessionKind::Gateway,
        _ if session.opened.is_none() => SessionKind::Hidden,
        _ => SessionKind::Command,
    }
}
