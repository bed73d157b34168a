//! Which past state is wanted, and the backup that has it. The choice between two histories is never silent.

use super::table::RecentParts;
use crate::choice::{self, Choice};
use crate::completeness;
use crate::store::Stored;
use crate::time;
use holdfast_blocks::codec::key::KeyFile;
use holdfast_common::error::ClientError;
use holdfast_proto::date::rfc3339;
use holdfast_proto::pb;
use std::collections::BTreeMap;

const BACKUP_KEY_ENV: &str = "HOLDFAST_BACKUP_KEY";

#[derive(Clone, Debug, Default)]
pub struct Request {
    /// Seconds since 1970. None: the newest state.
    pub at: Option<i64>,
    /// The key of encrypted backups.
    pub backup_key: KeyFile,
    /// The beginning of a UUID, if the bucket has several volumes of the name.
    pub uuid: Option<String>,
    /// The beginning of a cluster id, if several clusters have backed the volume up.
    pub cluster: Option<String>,
    /// The state that an earlier process of the same mount has served. It replaces the choice.
    pub pinned: Option<Pinned>,
    /// The state takes at most a quarter of the free space of its temporary disk, because any user may ask for it.
    pub spares_disk: bool,
    /// Set by a reader of one volume that opens many states.
    pub recent_parts: Option<RecentParts>,
}

/// Names one state for good. The notes of a mount have it, so the numbers of its fields never change.
#[derive(Clone, PartialEq, prost::Message)]
pub struct Pinned {
    /// The name of the backup's directory.
    #[prost(string, tag = 1)]
    pub backup: String,
    /// How many objects with changes are applied.
    #[prost(uint64, tag = 2)]
    pub changes: u64,
    #[prost(fixed64, tag = 3)]
    pub hold_id: u64,
    /// Changes after this second are left out. 0: a version before 0.10 has applied whole objects.
    #[prost(int64, tag = 4)]
    pub time: i64,
}

/// What the cluster has said of a volume that it has.
pub struct Living {
    pub settings: pb::VolumeSettings,
    pub cluster: String,
    /// None: a replica is read, and the custody describes only the primary bucket.
    pub custody: Option<pb::Custody>,
}

/// Parses the value of `--at`. None: the newest state.
///
/// # Errors
/// Usage: it is neither a time nor `latest`.
pub fn parse_at(text: &str) -> Result<Option<i64>, ClientError> {
    if text.trim().eq_ignore_ascii_case("latest") { Ok(None) } else { time::parse(text).map(Some) }
}

impl Request {
    /// The key of backups that the environment names.
    pub fn key_of_variable() -> KeyFile {
        let path = std::env::var_os(BACKUP_KEY_ENV).filter(|path| !path.is_empty());
        path.map_or(KeyFile::None, |path| KeyFile::IfNeeded(path.into()))
    }

    /// Leaves the backups of the chosen history in `all`, which begins with the oldest.
    pub(super) fn choose(
        &self,
        all: &mut Vec<Stored>,
        volume: &str,
        living: Option<&Living>,
        review: impl FnOnce(&mut Choice),
    ) -> Result<Choice, ClientError> {
        if let Some(pinned) = &self.pinned {
            return pinned.find(all);
        }
        let uuid = self.uuid.clone().or(living.map(|living| hex::encode(&living.settings.uuid)));
        keep_one(all, "uuid", uuid, i64::MAX, |stored| &stored.backup.uuid)?;
        let at = self.at.unwrap_or(i64::MAX);
        let has_state = |id: &String| all.iter().any(|it| it.history.cluster == *id && it.backup.made <= at);
        let cluster = self.cluster.clone().or(living.map(|living| living.cluster.clone()).filter(has_state));
        keep_one(all, "of-cluster", cluster, at, |stored| &stored.history.cluster)?;
        if let Some(Living { cluster, custody: Some(custody), .. }) = living {
            completeness::confirm(all, custody, cluster);
        }
        let mut choice = choice::choose(all, volume, self.at)?;
        review(&mut choice);
        match &choice.damage {
            None => Ok(choice),
            Some(damage) => Err(ClientError::Failed(format!(
                "{damage}. If the bucket is a replica, wait until it has caught up. Otherwise take the last state \
                 before the gap: --at {}",
                rfc3339(choice.time)
            ))),
        }
    }
}

/// Leaves the backups whose id begins with `wanted`, and those of old versions that have none. Fails if those until
/// `at` still have several ids.
fn keep_one(
    all: &mut Vec<Stored>,
    flag: &str,
    wanted: Option<String>,
    at: i64,
    id_of: fn(&Stored) -> &String,
) -> Result<(), ClientError> {
    if let Some(wanted) = wanted.map(|wanted| wanted.replace('-', "").to_ascii_lowercase()) {
        if !all.iter().any(|stored| id_of(stored).starts_with(&wanted)) {
            return Err(ClientError::Failed(format!("no backup in the bucket fits --{flag} {wanted}")));
        }
        all.retain(|stored| id_of(stored).is_empty() || id_of(stored).starts_with(&wanted));
    }
    let known = all.iter().filter(|stored| !id_of(stored).is_empty() && stored.backup.made <= at);
    let newest: BTreeMap<&String, i64> = known.map(|stored| (id_of(stored), stored.backup.until())).collect();
    if newest.len() <= 1 {
        return Ok(());
    }
    let describe =
        |(id, until): (&String, i64)| format!("--{flag} {} (until {})", id.escape_debug(), time::show(until));
    let choices: Vec<String> = newest.into_iter().map(describe).collect();
    Err(ClientError::Failed(format!("the bucket has several histories of this name: choose {}", choices.join(" or "))))
}

impl Pinned {
    fn find(&self, all: &[Stored]) -> Result<Choice, ClientError> {
        let gone = || ClientError::Failed(format!("the backup {} is no longer whole: mount again", self.backup));
        let stored = all.iter().find(|stored| stored.backup.name() == self.backup).ok_or_else(gone)?;
        let changes = stored.changes.usable.get(..self.changes as usize).ok_or_else(gone)?.to_vec();
        let time = if self.time == 0 { choice::saved_at(&stored.backup, &changes) } else { self.time };
        Ok(Choice { backup: stored.backup.clone(), changes, time, unsaved: None, damage: None })
    }
}
