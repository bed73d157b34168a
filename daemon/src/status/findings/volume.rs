//! Pure: the findings in the status of a volume, and in the result of its probe.

use super::Severity::{Advice, AvailabilityAtRisk, DataAtRisk, Outage};
use super::{Command, Finding, Kind, NotChecked, Remedy, Severity, losses};
use crate::credentials::token;
use crate::status::show;
use crate::text::units::show_size;
use holdfast_proto::date::rfc3339;
use holdfast_proto::pb::{self, Check, ProbeStep, VolumeStatusReply};
use holdfast_proto::{checks, custody, probes, replicas, schedules, usage};

/// As the alerts in deploy/monitoring.
const BACKUP_AGE_MAX_S: i64 = 3 * 3600;
const UNSAVED_AGE_MAX_S: i64 = 600;

pub fn name_of(volume: &VolumeStatusReply) -> &str {
    volume.settings.as_ref().map_or("", |settings| &settings.name)
}

pub fn has_upkeep(volume: &VolumeStatusReply, now: i64) -> bool {
    volume.upkeep.as_ref().is_some_and(|upkeep| upkeep.leased_until > now)
}

fn start_upkeep() -> Remedy {
    Command::OnNode("systemctl enable --now holdfast-upkeep".to_owned()).into()
}

pub fn back_up(name: &str) -> Command {
    Command::Admin(format!("backup {name}"))
}

pub fn run_check(name: &str, check: Check) -> Command {
    Command::Admin(match check {
        Check::Verify => "cluster verify".to_owned(),
        Check::Fsck => format!("fsck {name}"),
        Check::Scrub => format!("fsck {name} --deep"),
        Check::Gc => format!("gc {name} --delete"),
    })
}

pub fn check_subject(name: &str, check: Check) -> String {
    format!("{name}/{}", checks::name(check))
}

pub(super) fn problems(volume: &VolumeStatusReply, now: i64) -> Vec<Finding> {
    let name = name_of(volume);
    let mut found = Vec::from_iter(volume.unsaved.iter().filter_map(|data| of_unsaved(name, data, now)));
    found.extend(losses::all(volume, now).into_iter().filter(|finding| finding.severity != Advice));
    let faults = probes::recent(volume, now).into_iter().flat_map(|probe| &probe.faults);
    found.extend(faults.map(|fault| of_probe(name, "upkeep", fault)));
    if found.iter().all(|finding| finding.kind != Kind::OwnerInDoubt) {
        found.extend(of_owner(volume));
    }
    found.extend(
        checks::with_deadlines(volume)
            .filter_map(|(state, deadline)| of_check(name, state, deadline.is_some_and(|deadline| deadline < now))),
    );
    found.extend(volume.replicas.iter().filter_map(|replica| of_replica(name, replica, now)));
    found.extend(of_dropped_replicas(volume));
    found.extend(of_limits(volume).into_iter().flatten());
    found.extend(of_backups(volume, now));
    found.extend(of_tokens(volume));
    found.extend(schedules::stopped(volume, now).map(|(schedule, state)| of_schedule(volume, schedule, &state, now)));
    if volume.custody.as_ref().is_some_and(|custody| custody::has_stopped_following(custody, now)) {
        found.push(backup_stopped(volume, now));
    }
    found
}

fn of_tokens(volume: &VolumeStatusReply) -> Option<Finding> {
    let (name, count) = (name_of(volume), volume.live_tokens);
    if count == 0 || !token::proxies(volume).is_empty() {
        return None;
    }
    let problem = format!("volume {name:?} has live tokens ({count}), but no proxy serves them");
    let remedy = format!("start holdfast-proxy@{name} on its machine, or add one with `holdfast invite --proxy`");
    Some(Finding::new(Kind::NoProxy, Outage, problem, remedy).about(name))
}

pub(super) fn precautions(volume: &VolumeStatusReply, now: i64) -> Vec<Finding> {
    let pb::VolumeSettings { name, trash_days, storage, .. } = volume.settings.clone().unwrap_or_default();
    let mut found = Vec::new();
    let mut advise = |kind, problem: &str, remedy: Remedy| {
        found.push(Finding::new(kind, Advice, format!("volume {name:?} {problem}"), remedy).about(&name));
    };
    let is_on_one_disk = storage.is_some_and(|storage| storage.kind == "file") && volume.replicas.is_empty();
    // A promoted replica has a finding of its own, which says the same.
    if is_on_one_disk && promoted_replica(volume).is_none() {
        let remedy = "add a replica (docs/operate/second-region.md)";
        let problem = "has only one copy, so a failure of its bucket's disk would destroy its files and backups";
        advise(Kind::OneCopy, problem, remedy.into());
    }
    if !has_upkeep(volume, now) {
        advise(Kind::NoUpkeep, "has no upkeep, which makes its backups and checks", start_upkeep());
    }
    if trash_days == 0 {
        advise(Kind::NoTrash, "has no trash", Command::Admin(format!("config {name} --trash-days 7")).into());
    }
    found.extend(losses::all(volume, now).into_iter().filter(|finding| finding.severity == Advice));
    found.extend(usage::recorded(volume).filter(|report| report.is_bloated()).map(|report| of_bloat(&name, report)));
    let has_just_failed = |replica: &&pb::Replica| {
        replicas::problem(replica, now).is_none() && replica.progress.as_ref().is_some_and(|it| !it.problem.is_empty())
    };
    let failing = volume.replicas.iter().filter(has_just_failed);
    found.extend(failing.map(|replica| about_replica(&name, replica, Advice, "has failed at its last attempt")));
    found
}

/// The dashboard has no paths.
fn of_bloat(name: &str, report: &pb::UsageReport) -> Finding {
    let live = report.live.unwrap_or_default().stored_bytes;
    let trash = report.trash.unwrap_or_default().stored_bytes;
    let (lead, origin, remedy) = if trash >= report.history_bytes {
        let remedy = format!(
            "limit the trash with `holdfast config {name} --trash-size SIZE`, or let a directory bypass it with \
             `chattr -R +s DIR`"
        );
        ("most of the trash is from", &report.trash_origin, remedy)
    } else {
        let remedy = format!("shorten the history with --history or --keep-hourly of `holdfast config {name}`");
        ("most data of the last day was written in", &report.write_origin, remedy)
    };
    let [live, trash, history] = [live, trash, report.history_bytes].map(show_size);
    let place = if origin.is_empty() { String::new() } else { format!("; {lead} {origin}") };
    let problem =
        format!("volume {name:?} stores {trash} of trash and {history} of history for {live} of live data{place}");
    Finding::new(Kind::MuchRemovedData, Advice, problem, format!("see `holdfast usage {name}`; {remedy}")).about(name)
}

/// The dashboard has no paths.
fn of_schedule(
    volume: &VolumeStatusReply,
    schedule: &pb::SnapshotSchedule,
    state: &pb::ScheduleState,
    now: i64,
) -> Finding {
    let name = name_of(volume);
    let pb::SnapshotSchedule { path, label, id, .. } = schedule;
    let (what, remedy) = if !state.error.is_empty() {
        let remedy = "remove the cause, or end the schedule with --snapshot-every 0 of `holdfast config`";
        (state.error.as_str(), remedy.into())
    } else if has_upkeep(volume, now) {
        ("overdue", "see the log of upkeep, which needs version 0.9 and must not exclude the volume".into())
    } else {
        ("overdue", start_upkeep())
    };
    let place = if path.is_empty() { String::new() } else { format!(" of {path}") };
    let problem = format!("volume {name:?}, snapshots {label}{place}: {what}");
    Finding::new(Kind::SnapshotsStopped, DataAtRisk, problem, remedy).about(format!("{name}/{label}/{id:x}"))
}

/// For the dashboard, which makes no probe itself.
pub fn unprobed(volume: &VolumeStatusReply, now: i64) -> Option<NotChecked> {
    let name = name_of(volume);
    let why = "upkeep has recorded no probe in the last three hours; `holdfast doctor` makes its own";
    probes::recent(volume, now).is_none().then(|| NotChecked::new(name, format!("the bucket of volume {name:?}"), why))
}

/// `prober`: the subject of the sentence.
pub fn of_probe(name: &str, prober: &str, fault: &pb::ProbeFault) -> Finding {
    let finding = |kind, severity, action: &str, remedy: Remedy| {
        let problem = format!("{prober} cannot {action} volume {name:?} ({})", fault.error);
        Finding::new(kind, severity, problem, remedy).about(name)
    };
    match fault.step() {
        ProbeStep::Reach => {
            let remedy = "check the store, the network, and the volume's credentials";
            finding(Kind::BucketUnreachable, Outage, "reach", remedy.into())
        }
        ProbeStep::Write => {
            let remedy = "check the bucket's free space, and that its keys may write, read and delete";
            finding(Kind::BucketUnwritable, Outage, "change the bucket of", remedy.into())
        }
        ProbeStep::Owner => {
            let take = Command::Admin(format!("owner {name} --take"));
            let remedy = Remedy::after("make sure that no other cluster uses the volume", take);
            finding(Kind::OwnerInDoubt, DataAtRisk, "find the owner of", remedy)
        }
        ProbeStep::Backup => {
            finding(Kind::BackupUnreadable, DataAtRisk, "open the newest backup of", back_up(name).into())
        }
        ProbeStep::Blocks => {
            let remedy = format!(
                "`holdfast fsck {name} --deep` names the files. With a replica, add --repair, which copies their \
                 objects back. Otherwise restore the objects, or replace the files"
            );
            finding(Kind::BlocksUnreadable, DataAtRisk, "read the data of", remedy.into())
        }
    }
}

pub fn backup_stopped(volume: &VolumeStatusReply, now: i64) -> Finding {
    let name = name_of(volume);
    let since = rfc3339(volume.custody.as_ref().map_or(0, |custody| custody.followed));
    let remedy = match volume.upkeep.as_ref().filter(|_| has_upkeep(volume, now)) {
        Some(upkeep) => format!("see the log of upkeep on {}", upkeep.runner).into(),
        None => start_upkeep(),
    };
    let problem = format!("volume {name:?}, backup: no changes were saved since {since}");
    Finding::new(Kind::BackupStopped, DataAtRisk, problem, remedy).about(name)
}

fn of_backups(volume: &VolumeStatusReply, now: i64) -> Option<Finding> {
    let name = name_of(volume);
    let (kind, problem) = match volume.backed_up {
        None => (Kind::NoBackup, "has no backup"),
        Some(_) if custody::have_backups_expired(volume, now) => {
            (Kind::BackupOld, "has only expired backups, which may lack removed files")
        }
        Some(_) if custody::is_backup_overdue(volume, now) => {
            (Kind::BackupOld, "has no backup of the last days, so no deleted data is freed")
        }
        Some(last) if last.sec < now - BACKUP_AGE_MAX_S => (Kind::BackupOld, "has no backup of the last three hours"),
        Some(_) => return None,
    };
    Some(Finding::new(kind, DataAtRisk, format!("volume {name:?} {problem}"), back_up(name)).about(name))
}

fn of_owner(volume: &VolumeStatusReply) -> Option<Finding> {
    let name = name_of(volume);
    let doubt = Some(&volume.custody.as_ref()?.doubt).filter(|doubt| !doubt.is_empty())?;
    let problem = format!("volume {name:?}, owner: nothing is deleted, because {doubt}");
    let remedy = format!("decide which cluster keeps the volume; `holdfast owner {name}` lists them");
    Some(Finding::new(Kind::OwnerInDoubt, DataAtRisk, problem, remedy).about(name))
}

fn of_unsaved(name: &str, data: &pb::UnsavedData, now: i64) -> Option<Finding> {
    let since = data.since.filter(|since| data.ended || since.sec < now - UNSAVED_AGE_MAX_S)?;
    let pb::UnsavedData { host, mountpoint, session, .. } = data;
    let remedy = if data.ended {
        format!(
            "mount the volume there with the same --cache-dir; if that disk is lost, run \
             `holdfast cluster evict {session}`"
        )
    } else {
        format!("keep it running, and see the log of its mount {mountpoint}")
    };
    let problem = format!("only the machine {host} has data of volume {name:?}, since {}", show::time(&since));
    Some(Finding::new(Kind::UnsavedData, DataAtRisk, problem, remedy).about(format!("{name}/{session}")))
}

fn of_check(name: &str, state: &pb::CheckState, is_overdue: bool) -> Option<Finding> {
    let check = state.check();
    let command = run_check(name, check);
    // Garbage only costs space.
    let severity = if check == Check::Gc { Advice } else { DataAtRisk };
    let finding = |kind, problem: &str, remedy: Remedy| {
        let problem = format!("volume {name:?}, {}: {problem}", checks::name(check));
        Finding::new(kind, severity, problem, remedy).about(check_subject(name, check))
    };
    if !state.finding.is_empty() {
        Some(finding(Kind::CheckFails, &state.finding, Remedy::after("repair that (docs/operate/checks.md)", command)))
    } else if !state.error.is_empty() {
        Some(finding(Kind::CheckFails, &state.error, Remedy::after("remove the cause", command)))
    } else {
        is_overdue.then(|| finding(Kind::CheckOverdue, "overdue", command.into()))
    }
}

fn of_replica(name: &str, replica: &pb::Replica, now: i64) -> Option<Finding> {
    Some(about_replica(name, replica, DataAtRisk, replicas::problem(replica, now)?))
}

fn about_replica(name: &str, replica: &pb::Replica, severity: Severity, what: &str) -> Finding {
    let problem = format!("volume {name:?}, replica {} {what}", replica.name);
    let remedy = format!("see `holdfast replica list {name}`, and the log of its copier");
    Finding::new(Kind::ReplicaBehind, severity, problem, remedy).about(format!("{name}/{}", replica.name))
}

fn promoted_replica(volume: &VolumeStatusReply) -> Option<&str> {
    replicas::promoted(volume.settings.as_ref()?)
}

fn of_promoted_replica(name: &str, replica: &str) -> Finding {
    let problem = format!(
        "volume {name:?} has only one copy of its data, since a restore made replica {replica} its primary bucket"
    );
    let remedy = format!(
        "add a replica in another bucket with `holdfast replica add {name} NAME --bucket URL`, or accept one copy with \
         `holdfast replica remove {name} {replica}`"
    );
    Finding::new(Kind::ReplicaPromoted, DataAtRisk, problem, remedy).about(name)
}

fn of_dropped_replicas(volume: &VolumeStatusReply) -> impl Iterator<Item = Finding> {
    let name = name_of(volume);
    let restored = volume.settings.iter().filter_map(|settings| settings.restored.as_ref());
    restored.flat_map(|restored| &restored.dropped_replicas).map(move |(replica, url)| {
        if promoted_replica(volume) == Some(replica.as_str()) {
            return of_promoted_replica(name, replica);
        }
        let problem = format!("volume {name:?} has no replica {replica} since its restore (it was in {url})");
        let remedy = format!(
            "add it with `holdfast replica add {name} {replica} --bucket URL`, or give it up with `holdfast replica \
             remove {name} {replica}`"
        );
        Finding::new(Kind::ReplicaDropped, DataAtRisk, problem, remedy).about(format!("{name}/{replica}"))
    })
}

fn of_limits(volume: &VolumeStatusReply) -> [Option<Finding>; 2] {
    let pb::VolumeSettings { name, capacity_bytes, inodes_max, .. } = volume.settings.clone().unwrap_or_default();
    let is_near = |used: u64, max: u64| max != 0 && used >= max - max / 10;
    let finding = |kind, flag: &str, doubled: String| {
        let problem = format!("volume {name:?} has used nine tenths of its {flag}");
        let raise = Command::Admin(format!("config {name} --{flag} {doubled}"));
        let remedy = Remedy::after("see whether files can be removed instead", raise);
        Finding::new(kind, AvailabilityAtRisk, problem, remedy).about(&name)
    };
    let bytes = format!("{}MiB", volume.used_bytes.max(capacity_bytes).div_ceil(1 << 20) * 2);
    let inodes = volume.used_inodes.max(inodes_max).saturating_mul(2).to_string();
    [
        is_near(volume.used_bytes, capacity_bytes).then(|| finding(Kind::CapacityUsed, "capacity", bytes)),
        is_near(volume.used_inodes, inodes_max).then(|| finding(Kind::InodesUsed, "inodes", inodes)),
    ]
}
