//! One listing of a volume's backups: the complete ones, and what the names in each directory say about holds,
//! deletions and lost manifests.

use crate::chain::Numbered;
use crate::choice::Choice;
use crate::holds::Held;
use crate::store::{BEGUN, Backup, Backups, CHANGES, FOLLOWED, HELD, INDEX, MANIFEST, PART, Stored, store_error};
use crate::{Operator, time};
use holdfast_common::error::ClientError;
use holdfast_proto::date::rfc3339;
use std::collections::BTreeMap;

pub(crate) const PRUNING: &str = "pruning-";

/// The directory of one backup.
#[derive(Clone, Debug, Default)]
pub struct Directory {
    /// Sizes by name. A full disk or a killed process leaves empty objects.
    pub objects: BTreeMap<String, u64>,
}

impl Directory {
    pub fn names<'a>(&'a self, prefix: &'a str) -> impl Iterator<Item = &'a String> {
        self.objects.range(prefix.to_owned()..).map(|(name, _)| name).take_while(move |name| name.starts_with(prefix))
    }

    pub fn has(&self, name: &str) -> bool {
        self.objects.get(name).is_some_and(|size| *size > 0)
    }

    pub fn index(&self) -> Option<&String> {
        self.names(INDEX).next()
    }

    /// The holds and pins that have not ended.
    pub fn holds(&self, now: i64) -> impl Iterator<Item = Held> {
        let all = self.names(HELD).filter(|name| self.has(name)).filter_map(|name| Held::parse(name));
        all.filter(move |held| held.until > now)
    }

    /// The hosts that hold the backup, each once.
    pub fn holders(&self, now: i64) -> Vec<String> {
        let readers = self.holds(now).filter(|held| !held.is_pin());
        let mut hosts: Vec<String> = readers.map(|held| held.host.unwrap_or("an unknown host".to_owned())).collect();
        hosts.sort();
        hosts.dedup();
        hosts
    }

    pub fn is_pinned(&self) -> bool {
        self.holds(0).any(|held| held.is_pin())
    }

    /// Whether it has a pin that does not just mirror the catalog, such as one by version 0.6.
    pub fn has_own_pin(&self) -> bool {
        let is_mirrored = |object| self.objects.get(&object) == Some(&(crate::holds::MIRRORED_PIN.len() as u64));
        self.holds(0).any(|held| held.is_pin() && !is_mirrored(held.object))
    }

    /// Whether a job may have read a state for this backup, and has not written its manifest. An empty claim is what a
    /// full disk leaves of a job that has not got so far.
    pub fn is_unfinished(&self) -> bool {
        !self.was_complete() && (self.names(BEGUN).any(|claim| self.has(claim)) || self.names(PART).next().is_some())
    }

    pub fn is_being_pruned(&self) -> bool {
        self.names(PRUNING).next().is_some()
    }

    /// Jobs of version 0.6 write no marker.
    pub fn is_followed(&self) -> bool {
        self.objects.contains_key(FOLLOWED) || self.last_change().is_some()
    }

    fn last_change(&self) -> Option<i64> {
        self.names(CHANGES).filter_map(|name| Numbered::parse(CHANGES, name)).map(|object| object.time).max()
    }

    /// Whether it has objects that only a complete backup gets. Changes alone may have come after its deletion.
    pub fn was_complete(&self) -> bool {
        let has_parts = self.names(PART).next().is_some();
        self.has(MANIFEST) || self.is_pinned() || (has_parts && self.last_change().is_some())
    }
}

#[derive(Debug, Default)]
pub struct Survey {
    /// The complete backups of all volumes of the name, oldest first.
    pub stored: Vec<Stored>,
    directories: BTreeMap<String, Directory>,
}

impl Survey {
    pub fn new(stored: Vec<Stored>, listed: &[(String, u64)]) -> Survey {
        let mut directories: BTreeMap<String, Directory> = BTreeMap::new();
        for (key, size) in listed {
            if let Some((directory, name)) = key.split_once('/') {
                directories.entry(directory.to_owned()).or_default().objects.insert(name.to_owned(), *size);
            }
        }
        Survey { stored, directories }
    }

    pub fn directory(&self, backup: &Backup) -> &Directory {
        static EMPTY: Directory = Directory { objects: BTreeMap::new() };
        self.directories.get(&backup.name()).unwrap_or(&EMPTY)
    }

    /// All directories of the volume with this UUID, with their times, oldest first.
    pub fn of_volume<'a>(&'a self, uuid: &'a str) -> impl Iterator<Item = (i64, &'a Directory)> {
        self.directories.iter().filter_map(move |(name, directory)| {
            let (made, volume) = name.split_once('-')?;
            (Some(volume) == uuid.get(..8)).then_some((made.parse().ok()?, directory))
        })
    }

    /// Those without a sound manifest, unless they are being deleted.
    pub fn incomplete<'a>(&'a self, uuid: &'a str) -> impl Iterator<Item = (i64, &'a Directory)> {
        let is_complete = move |made| self.stored.iter().any(|it| it.backup.made == made && it.backup.uuid == uuid);
        self.of_volume(uuid).filter(move |(made, directory)| !directory.is_being_pruned() && !is_complete(*made))
    }

    /// Says why the chosen state may be older than the wanted one. A backup without a manifest is damage if it has
    /// later changes. Any other one may still be written, and is only a warning.
    pub fn review(&self, choice: &mut Choice, at: Option<i64>, operator: &dyn Operator) {
        let wanted = at.unwrap_or(i64::MAX);
        for (made, directory) in self.incomplete(&choice.backup.uuid).filter(|(made, _)| *made <= wanted) {
            let problem = format!("the {MANIFEST} of the backup of {} is missing or damaged", rfc3339(made));
            let until = directory.last_change().filter(|_| directory.was_complete());
            if until.is_some_and(|until| until.min(wanted) > choice.time) {
                choice.damage.get_or_insert(problem);
            } else if made > choice.time {
                operator.remark(&format!("warning: {problem}, or not written yet, so an earlier state is taken"));
            }
        }
    }
}

/// Warns if the cluster has saved a later state than the newest one that was found.
pub fn warn_of_lost_state(found: i64, saved: i64, operator: &dyn Operator) {
    if saved > found {
        let saved = time::show(saved);
        operator.remark(&format!("warning: the state of {saved} was saved, but is missing: run `holdfast fsck`"));
    }
}

impl Backups {
    /// # Errors
    /// The store does not answer, or a backup is of a newer version.
    pub async fn survey(&self) -> Result<Survey, ClientError> {
        let listed = self.store.list("").await.map_err(store_error)?;
        let names = Survey::new(Vec::new(), &listed);
        Ok(Survey { stored: self.stored_among(listed).await?, ..names })
    }

    /// Lists the directory of this name.
    ///
    /// # Errors
    /// The store does not answer.
    pub async fn directory(&self, backup: &str) -> Result<Directory, ClientError> {
        let listed = self.store.list(backup).await.map_err(store_error)?;
        Ok(Survey::new(Vec::new(), &listed).directories.remove(backup).unwrap_or_default())
    }
}
