//! The record CUSTODY, a `pb::Custody`, from feature level 5 on. No backup has it: it is about one cluster.

use super::codec::{Reader, Record, Writer};
use super::keys::{self, kind};
use super::records::Settings;
use super::txn::Txn;
use super::{KvRead, StoreError, read};
use holdfast_proto::features::Feature;
use holdfast_proto::{custody, pb};
use prost::Message;

/// How often the leader counts the age of a volume's last backup. A pause of more than twice this time is an outage.
const AGING_INTERVAL_S: i64 = custody::HOUR_S;

#[derive(Clone, Debug, Default, PartialEq)]
struct Custody(pb::Custody);

impl Record for Custody {
    const KIND: u8 = kind::CUSTODY;
    const SIZE_HINT: usize = 128;

    fn write(&self, out: &mut Writer) {
        out.rest(&self.0.encode_to_vec());
    }

    fn read(input: &mut Reader<'_>) -> Result<Self, StoreError> {
        pb::Custody::decode(input.rest()).map(Custody).map_err(|e| input.damaged(&e.to_string()))
    }
}

/// The record of a volume. An inheritance that is over is left out.
pub(crate) fn of(view: &dyn KvRead, volume: u32) -> Result<pb::Custody, StoreError> {
    let mut found = read::record::<Custody>(view, &keys::custody(volume))?.unwrap_or_default().0;
    if !custody::inherits(&found, read::clock(view)?.sec) {
        found.inherits_until = 0;
        found.first_session = 0;
    }
    Ok(found)
}

pub(crate) fn put(txn: &mut Txn<'_>, volume: u32, custody: pb::Custody) {
    txn.put(&keys::custody(volume), &Custody(custody));
}

/// Makes the volume spare the objects of all sessions so far, for a week from `now`.
pub(crate) fn inherit(txn: &mut Txn<'_>, volume: u32, now: i64) -> Result<(), StoreError> {
    let mut record = of(txn, volume)?;
    record.inherits_until = now.saturating_add(custody::INHERITANCE_S);
    record.first_session = read::counters(txn)?.next_session;
    put(txn, volume, record);
    Ok(())
}

/// None: the feature level has no such record.
pub fn status(view: &dyn KvRead, volume: u32) -> Result<Option<pb::Custody>, StoreError> {
    if !Feature::Custody.is_at(read::level(view)?) {
        return Ok(None);
    }
    let newest_backup_index = read::backups(view, volume)?.map_or(0, |backups| backups.newest);
    let has_expired = have_backups_expired(view, volume, read::clock(view)?.sec)?;
    Ok(Some(pb::Custody { newest_backup_index, has_expired, ..of(view, volume)? }))
}

/// For how long the cluster has run since the backup at `noted`. Below feature level 6, outages count too.
pub(crate) fn backup_age_s(record: &pb::Custody, noted: i64, now: i64) -> i64 {
    if record.aged == 0 {
        return now.saturating_sub(noted);
    }
    let counted = if record.aged > noted { record.backup_age_s } else { 0 };
    let uncounted = now.saturating_sub(record.aged.max(noted));
    counted.saturating_add(uncounted.clamp(0, 2 * AGING_INTERVAL_S))
}

/// Whether the volume has backups that keep no objects any more. A pin prevents that.
pub(crate) fn have_backups_expired(view: &dyn KvRead, volume: u32, now: i64) -> Result<bool, StoreError> {
    let Some(backups) = read::backups(view, volume)? else { return Ok(false) };
    let record = of(view, volume)?;
    let settings = read::record::<Settings>(view, &keys::settings(volume))?.map(|found| found.0).unwrap_or_default();
    Ok(record.pins.is_empty() && backup_age_s(&record, backups.noted.sec, now) >= custody::objects_kept_s(&settings))
}

/// Whether an `AgeBackupsOp` is due.
pub(crate) fn needs_aging(view: &dyn KvRead, volume: u32, now: i64) -> Result<bool, StoreError> {
    Ok(read::backups(view, volume)?.is_some() && now.saturating_sub(of(view, volume)?.aged) >= AGING_INTERVAL_S)
}
