//! Pure: what the custody record and the retention of a volume mean, for nodes and commands alike. Times are seconds
//! since 1970, by the cluster's clock.

use crate::date::rfc3339;
use crate::limits::BACKUP_KEEPS_OBJECTS_S;
use crate::pb::{Custody, Retention, VolumeSettings, VolumeStatusReply};

pub const HOUR_S: i64 = 3600;
pub const DAY_S: i64 = 24 * HOUR_S;
pub const WEEK_S: i64 = 7 * DAY_S;
/// A new owner deletes no inherited object for this long, so that the previous owner has time to object.
pub const INHERITANCE_S: i64 = WEEK_S;
/// A following backup that is further behind has stopped. As the alert in deploy/monitoring.
pub(crate) const FOLLOW_LAG_MAX_S: i64 = 300;
/// With a longer interval between writes, a following backup would count as stopped.
pub const BACKUP_INTERVAL_MAX_S: u64 = 240;
/// Pinned backups of one volume that the cluster records.
pub const PINS_MAX: usize = 1000;
/// Backups in one catalog, and results of checks there.
pub const CATALOG_ENTRIES_MAX: usize = 10_000;
pub const DEFAULT_RETENTION: Retention = Retention { hourly: 24, daily: 0, weekly: 0 };

/// Whether the volume still spares the objects that it has found in its prefix.
pub fn inherits(custody: &Custody, now: i64) -> bool {
    now < custody.inherits_until
}

/// How long after the last backup the cluster keeps the objects that backups need.
pub fn objects_kept_s(settings: &VolumeSettings) -> i64 {
    let Retention { hourly, daily, weekly } = settings.retention.unwrap_or(DEFAULT_RETENTION);
    let spans = [i64::from(hourly) * HOUR_S, i64::from(daily) * DAY_S, i64::from(weekly) * WEEK_S];
    spans.into_iter().fold(BACKUP_KEEPS_OBJECTS_S, i64::max).max(i64::try_from(settings.history_s).unwrap_or(i64::MAX))
}

/// Whether the last backup is so old that mounts delete objects as if there were none.
pub fn have_backups_expired(volume: &VolumeStatusReply, now: i64) -> bool {
    match &volume.custody {
        Some(custody) if custody.aged != 0 => custody.has_expired && volume.backed_up.is_some(),
        _ => is_backup_overdue(volume, now),
    }
}

pub fn is_backup_overdue(volume: &VolumeStatusReply, now: i64) -> bool {
    let (Some(last), Some(settings)) = (volume.backed_up, &volume.settings) else { return false };
    now.saturating_sub(last.sec) >= objects_kept_s(settings)
}

/// Whether a job appends changes to a backup in the primary bucket.
pub fn has_follower(custody: &Custody, now: i64) -> bool {
    custody.followed != 0 && !has_stopped_following(custody, now)
}

pub fn has_stopped_following(custody: &Custody, now: i64) -> bool {
    custody.followed != 0 && now.saturating_sub(custody.followed) > FOLLOW_LAG_MAX_S
}

/// What an operator should look at.
pub fn complaints(volume: &VolumeStatusReply, now: i64) -> Vec<String> {
    let custody = volume.custody.clone().unwrap_or_default();
    let mut found = Vec::new();
    if !custody.doubt.is_empty() {
        found.push(format!("owner: nothing is deleted, because {}", custody.doubt));
    }
    if have_backups_expired(volume, now) {
        found.push("backup: all have expired, and may lack removed files: run `holdfast backup`".to_owned());
    } else if is_backup_overdue(volume, now) {
        found.push("backup: none was made for days, and no deleted data is freed: run `holdfast backup`".to_owned());
    } else if has_stopped_following(&custody, now) {
        let since = rfc3339(custody.followed);
        found.push(format!("backup: no changes were saved since {since}: see the log of `holdfast upkeep`"));
    }
    found
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::pb::TimeSpec;

    #[test]
    fn a_stopped_follower_is_reported_within_minutes_and_expiry_after_the_retention() {
        let retention = Some(Retention { weekly: 4, ..DEFAULT_RETENTION });
        let volume = VolumeStatusReply {
            settings: Some(VolumeSettings { retention, ..Default::default() }),
            backed_up: Some(TimeSpec { sec: 10, nsec: 0 }),
            custody: Some(Custody { followed: 10, ..Default::default() }),
            ..Default::default()
        };
        assert!(complaints(&volume, 300).is_empty());
        assert!(complaints(&volume, 400)[0].contains("no changes were saved"));
        assert!(complaints(&volume, 3 * WEEK_S)[0].contains("no changes were saved"));
        assert!(complaints(&volume, 5 * WEEK_S)[0].contains("expired"));
    }
}
