//! Note check: records the result of a periodic check. A volume that is being removed gets no new record.

use crate::apply::context::{Context, Ruling};
use crate::store::records::Settings;
use crate::store::upkeep_record::Upkeep;
use crate::store::{KvRead, keys, read, txn::Txn};
use holdfast_proto::checks::{self, PARTS, TEXT_BYTES_MAX};
use holdfast_proto::features::Feature;
use holdfast_proto::{FsErrno, pb, probes};

pub fn apply(txn: &mut Txn<'_>, cx: &mut Context<'_>, op: &pb::NoteCheckOp) -> Ruling<pb::NoteCheckReply> {
    if let Some(verified) = op.verified.filter(|_| cx.supports(Feature::BackupFindings)) {
        return change(txn, op.volume, |state| state.verified = Some(verified));
    }
    if let Some(report) = op.usage.as_ref().filter(|_| cx.supports(Feature::UsageReports)) {
        return change(txn, op.volume, |state| state.usage = Some(Box::new(report.summary())));
    }
    if let Some(run) = op.schedule.as_ref().filter(|_| cx.supports(Feature::SnapshotSchedules)) {
        return note_schedule(txn, op.volume, run);
    }
    if let Some(probe) = op.probe.as_ref().filter(|_| cx.supports(Feature::Probes)) {
        return note_probe(txn, op.volume, pb::Probe { time: cx.now.sec, ..probe.clone() });
    }
    let check = pb::Check::try_from(op.check).map_err(|_| FsErrno::Inval)?;
    if op.part >= Some(PARTS) || op.error.len().max(op.finding.len()) > TEXT_BYTES_MAX {
        return Err(FsErrno::Inval.into());
    }
    let volume = match check {
        pb::Check::Verify => keys::CLUSTER,
        // The first step of a removal deletes the settings.
        _ if txn.get(&keys::settings(op.volume))?.is_some() => op.volume,
        _ => return Err(FsErrno::NoEnt.into()),
    };
    let mut record = Upkeep::of(txn, volume)?;
    let mut state = record.take(check);
    let without_key = op.without_key && cx.supports(Feature::Custody);
    checks::note(&mut state, &pb::NoteCheckOp { without_key, ..op.clone() }, cx.now.sec);
    record.0.checks.push(state);
    txn.put(&keys::upkeep(volume), &record);
    Ok(pb::NoteCheckReply {})
}

fn note_probe(txn: &mut Txn<'_>, volume: u32, probe: pb::Probe) -> Ruling<pb::NoteCheckReply> {
    if probe.faults.len() > probes::STEPS.len() || probe.faults.iter().any(|fault| fault.error.len() > TEXT_BYTES_MAX) {
        return Err(FsErrno::Inval.into());
    }
    change(txn, volume, |state| state.probe = Some(probe))
}

/// Also forgets the runs of schedules that have ended.
fn note_schedule(txn: &mut Txn<'_>, volume: u32, run: &pb::ScheduleState) -> Ruling<pb::NoteCheckReply> {
    if run.error.len() > TEXT_BYTES_MAX {
        return Err(FsErrno::Inval.into());
    }
    let Settings(settings) = read::record(txn, &keys::settings(volume))?.ok_or(FsErrno::NoEnt)?;
    change(txn, volume, |state| {
        let earlier = state.schedules.extract_if(.., |earlier| earlier.id == run.id).last().unwrap_or_default();
        let succeeded = if run.error.is_empty() { run.tried } else { earlier.succeeded };
        state.schedules.push(pb::ScheduleState { succeeded, ..run.clone() });
        state.schedules.retain(|state| settings.snapshot_schedules.iter().any(|schedule| schedule.id == state.id));
    })
}

fn change(txn: &mut Txn<'_>, volume: u32, edit: impl FnOnce(&mut pb::UpkeepState)) -> Ruling<pb::NoteCheckReply> {
    txn.get(&keys::settings(volume))?.ok_or(FsErrno::NoEnt)?;
    let mut record = Upkeep::of(txn, volume)?;
    edit(&mut record.0);
    txn.put(&keys::upkeep(volume), &record);
    Ok(pb::NoteCheckReply {})
}
