//! Pure: volumes and sessions as JSON, for people and scripts. Secrets are left out here.

use crate::{access_key, gateway_name};
use holdfast_proto::date::rfc3339;
use holdfast_proto::{checks, pb, probes, role_keys, schedules};
use serde_json::{Value, json};

/// The option of a store that has the sealed key of an encrypted volume.
const DATA_KEY: &str = "data_key";

/// A volume's settings. Shows the names of the credentials and the ids of access keys, but no secret.
pub fn settings(settings: &pb::VolumeSettings) -> Value {
    let storage = settings.storage.clone().unwrap_or_default();
    let roles = role_keys::each(settings.role_keys.as_deref()).map(|(role, _)| role_keys::name(role));
    let id_of = |(role, keys)| (role_keys::name(role).to_owned(), json!(access_key::id(keys)));
    let role_ids: serde_json::Map<_, _> = role_keys::each(settings.role_keys.as_deref()).map(id_of).collect();
    let keep_changes_bytes = match settings.keep_changes_bytes {
        0 => holdfast_proto::limits::CHANGES_BYTES_DEFAULT,
        bytes => bytes,
    };
    json!({
        "name": settings.name,
        "id": settings.id,
        "uuid": hex::encode(&settings.uuid),
        "storage": {
            "kind": storage.kind,
            "url": storage.url,
            "options": storage.options,
            "credentials": storage.secrets.keys().chain(storage.sealed.keys()).collect::<Vec<_>>(),
            "access_key": access_key::id(&storage),
            "role_access_keys": role_ids,
            "role": role_keys::name(storage.role()),
            "roles": roles.collect::<Vec<_>>(),
        },
        "block_size": settings.block_size,
        "capacity_bytes": settings.capacity_bytes,
        "inodes_max": settings.inodes_max,
        "trash_days": settings.trash_days,
        "trash_bytes_max": settings.trash_bytes_max,
        "snapshot_schedules": settings.snapshot_schedules.iter().map(schedule).collect::<Vec<_>>(),
        "inline_max": settings.inline_max,
        "keep_changes_seconds": settings.keep_changes_s,
        "keep_changes_bytes": keep_changes_bytes,
        "keep_backups": settings.retention.map(retention),
        "history_seconds": settings.history_s,
        "backup_interval_seconds": settings.backup_interval_s,
        "backup_key": settings.backup_key.filter(|key| *key != 0).map(|key| format!("{key:08x}")),
        "encrypted": storage.options.contains_key(DATA_KEY),
        "encrypted_backups": settings.derived_key.is_some() || settings.backup_key.is_some_and(|key| key != 0),
        "created": settings.created.as_ref().map(time),
    })
}

/// A volume's settings, usage and sessions.
pub fn status(status: &pb::VolumeStatusReply) -> Value {
    let mut value = settings(&status.settings.clone().unwrap_or_default());
    value["used_bytes"] = status.used_bytes.into();
    value["used_inodes"] = status.used_inodes.into();
    value["orphans"] = status.orphans.into();
    value["deleted_slices"] = status.deleted_slices.into();
    value["inline_bytes"] = status.inline_bytes.into();
    value["backed_up"] = status.backed_up.as_ref().map(time).into();
    value["sessions"] = status.sessions.iter().map(session).collect();
    value["unsaved"] = status.unsaved.iter().map(unsaved).collect();
    value["waiting_jobs"] = status.waiting_jobs.as_ref().map(|jobs| waiting_jobs(jobs, status)).into();
    value["fenced"] = status.fenced.iter().map(|program| fenced(program, &status.sessions)).collect();
    value["upkeep"] = upkeep(status).into();
    value["owner"] = status.custody.as_ref().map(owner).into();
    value["history"] = status.custody.as_ref().map(history).into();
    value["trash"] = trash(status);
    value["usage"] = holdfast_proto::usage::recorded(status).map(usage).into();
    for (at, (_, state)) in schedules::with_states(status).enumerate() {
        let shown = &mut value["snapshot_schedules"][at];
        shown["succeeded"] = optional_time(state.succeeded).into();
        shown["problem"] = Some(state.error).filter(|error| !error.is_empty()).into();
    }
    value["replicas"] = status.replicas.iter().map(replica).collect();
    value["cache_groups"] = status.cache_groups.iter().map(cache_group).collect();
    value["sources"] = status.sources.iter().map(|of| source(of, &status.sources_without_credentials)).collect();
    value
}

/// The same with the age of each replica's state. `now_ms`: milliseconds since 1970.
pub fn status_at(volume: &pb::VolumeStatusReply, now_ms: i64) -> Value {
    let mut value = status(volume);
    for (at, replica) in volume.replicas.iter().enumerate() {
        let stored = replica.progress.as_ref().and_then(|progress| progress.stored);
        let age_ms = stored.map(|stored| now_ms.saturating_sub(stored.time_ms).max(0));
        value["replicas"][at]["age_seconds"] = age_ms.map(|age_ms| age_ms as f64 / 1000.0).into();
    }
    value
}

/// What takes the space of a volume.
pub fn usage(report: &pb::UsageReport) -> Value {
    let part = |part: Option<pb::UsagePart>| {
        let pb::UsagePart { inodes, size_bytes, stored_bytes } = part.unwrap_or_default();
        json!({ "inodes": inodes, "size_bytes": size_bytes, "stored_bytes": stored_bytes })
    };
    let share = |share: &pb::UsageShare, key: &str, name: Value| {
        json!({
            key: name,
            "live_bytes": share.live_bytes,
            "trash_bytes": share.trash_bytes,
            "snapshot_bytes": share.snapshot_bytes,
            "live_inodes": share.live_inodes,
        })
    };
    let users: Vec<_> = report.users.iter().map(|user| share(user, "uid", user.id.into())).collect();
    let groups: Vec<_> = report.groups.iter().map(|group| share(group, "gid", group.id.into())).collect();
    let directories: Vec<_> = report.directories.iter().map(|dir| share(dir, "path", json!(dir.path))).collect();
    json!({
        "measured": rfc3339(report.time),
        "live": part(report.live),
        "trash": part(report.trash),
        "snapshots": part(report.snapshots),
        "history": { "stored_bytes": report.history_bytes },
        "garbage": { "stored_bytes": report.garbage_bytes },
        "users": users,
        "groups": groups,
        "directories": directories,
        "trash_origin": Some(&report.trash_origin).filter(|path| !path.is_empty()),
        "write_origin": Some(&report.write_origin).filter(|path| !path.is_empty()),
    })
}

fn schedule(schedule: &pb::SnapshotSchedule) -> Value {
    json!({ "path": schedule.path, "label": schedule.label, "every_seconds": schedule.every_s, "keep": schedule.keep })
}

fn retention(retention: pb::Retention) -> Value {
    json!({ "hourly": retention.hourly, "daily": retention.daily, "weekly": retention.weekly })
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

fn history(custody: &pb::Custody) -> Value {
    json!({
        "bytes": custody.history_bytes,
        "followed_until": optional_time(custody.followed),
        "expired_before": optional_time(custody.expired_before),
        "pins": custody.pins.iter().map(|made| optional_time(*made)).collect::<Vec<_>>(),
    })
}

fn trash(status: &pb::VolumeStatusReply) -> Value {
    let custody = status.custody.clone().unwrap_or_default();
    json!({
        "since": optional_time(status.trash_since),
        "evicted_entries": custody.evicted_entries,
        "last_eviction": optional_time(custody.evicted),
    })
}

fn replica(replica: &pb::Replica) -> Value {
    let (storage, progress) =
        (replica.storage.clone().unwrap_or_default(), replica.progress.clone().unwrap_or_default());
    let time = |position: pb::LogPosition| rfc3339(position.time_ms / 1000);
    json!({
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
    })
}

fn upkeep(status: &pb::VolumeStatusReply) -> Option<Value> {
    let runner = Some(status.upkeep.as_ref()?).filter(|upkeep| !upkeep.runner.is_empty());
    let mut value = json!({
        "runner": runner.map(|upkeep| &upkeep.runner),
        "leased_until": runner.map(|upkeep| rfc3339(upkeep.leased_until)),
        "probe": status.upkeep.as_ref()?.probe.as_ref().map(probe),
    });
    for (state, deadline) in checks::with_deadlines(status) {
        let shown = &mut value[checks::name(state.check())];
        *shown = json!({
            "succeeded": state.succeeded.map(rfc3339),
            "tried": state.tried.map(rfc3339),
            "overdue_after": deadline.map(rfc3339),
            "problem": checks::problem(state),
        });
        if state.check() == pb::Check::Scrub {
            shown["percent"] = (state.next_part.saturating_mul(100) / checks::PARTS).into();
            shown["without_key"] = (state.keyless_parts != 0).into();
        }
    }
    Some(value)
}

fn probe(probe: &pb::Probe) -> Value {
    let fault = |fault: &pb::ProbeFault| json!({ "step": probes::name(fault.step()), "error": fault.error });
    json!({ "tried": rfc3339(probe.time), "faults": probe.faults.iter().map(fault).collect::<Vec<_>>() })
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

/// Of the members that a group has now, since each has started.
pub fn cache_group(group: &pb::GroupStatus) -> Value {
    let member = |member: &pb::GroupMember| {
        let pb::GroupCounts { reads, served_bytes, fetches, fetched_bytes } = member.counts.unwrap_or_default();
        json!({
            "address": member.address,
            "host": member.host,
            "identity": member.identity,
            "capacity_bytes": member.capacity_bytes,
            "reads": reads,
            "hits": reads.saturating_sub(fetches),
            "served_bytes": served_bytes,
            "fetched_bytes": fetched_bytes,
        })
    };
    let members: Vec<_> = group.members.iter().map(member).collect();
    let sum = |key: &str| members.iter().filter_map(|member| member[key].as_u64()).fold(0, u64::saturating_add);
    json!({
        "name": group.name,
        "capacity_bytes": sum("capacity_bytes"),
        "reads": sum("reads"),
        "hits": sum("hits"),
        "spared_bytes": spared_bytes(group),
        "members": members,
    })
}

/// What the store would have sent in addition, without the group.
pub fn spared_bytes(group: &pb::GroupStatus) -> u64 {
    let counts = group.members.iter().filter_map(|member| member.counts);
    counts.map(|counts| counts.served_bytes.saturating_sub(counts.fetched_bytes)).fold(0, u64::saturating_add)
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

fn unsaved(data: &pb::UnsavedData) -> Value {
    json!({
        "session": data.session,
        "host": data.host,
        "mountpoint": data.mountpoint,
        "since": data.since.as_ref().map(time),
        "staged_bytes": data.staged_bytes,
        "operations": data.operations,
        "stage": data.stage,
        "ended": data.ended,
    })
}

fn session(session: &pb::SessionInfo) -> Value {
    json!({
        "session": session.session,
        "kind": kind(session),
        "host": session.host,
        "mountpoint": session.mountpoint,
        "identity": session.identity,
        "pid": session.pid,
        "version": session.version,
        "opened": session.opened.as_ref().map(time),
    })
}

/// A mount names its directory, a gateway its protocol and address, and a command itself.
fn kind(session: &pb::SessionInfo) -> &'static str {
    match &session.mountpoint {
        place if place.starts_with('/') => "mount",
        place if gateway_name::is_one(place) => "gateway",
        // A caller with a grant for one directory gets only the numbers of the sessions of others.
        _ if session.opened.is_none() => "hidden",
        _ => "command",
    }
}

/// RFC 3339, UTC, whole seconds.
pub fn time(time: &pb::TimeSpec) -> String {
    rfc3339(time.sec)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn secrets_are_shown_by_name_only() {
        let secrets = [("secret_access_key".to_owned(), "hunter2".to_owned())].into();
        let storage = Some(pb::Storage { kind: "s3".into(), url: "s3://b".into(), secrets, ..Default::default() });
        let volume = pb::VolumeSettings { name: "v".into(), storage, ..Default::default() };
        let status = status(&pb::VolumeStatusReply { settings: Some(volume.clone()), ..Default::default() });
        for text in [settings(&volume).to_string(), status.to_string()] {
            assert!(text.contains("secret_access_key") && !text.contains("hunter2"), "{text}");
        }
    }
}
