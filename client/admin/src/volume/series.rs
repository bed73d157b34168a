//! The snapshots of a directory that have one label. Upkeep and the CSI driver take them here, without a mount, in the
//! way of root's `holdfast snapshot`.
//!
//! Invariant: only read-only directories with names of the label are removed.

use super::dirs::{self, change, unless};
use super::tree::Tree;
use holdfast_common::error::ClientError;
use holdfast_common::random;
use holdfast_common::schedule::{self, DIRECTORY, HIDDEN, Label, MODE};
use holdfast_proto::{FsErrno, pb};

pub struct Series<'a> {
    tree: &'a Tree,
    label: &'a Label,
    /// The directory that the snapshots show.
    source: u64,
    /// Its `.snapshots`.
    dir: u64,
    /// The snapshots that `open` has found, each with the attributes of its top.
    earlier: Vec<(String, pb::Attr)>,
}

impl<'a> Series<'a> {
    /// Makes `.snapshots` if it is missing.
    ///
    /// # Errors
    /// The cluster refuses a step, or does not answer.
    pub async fn open(tree: &'a Tree, source: u64, label: &'a Label) -> Result<Series<'a>, ClientError> {
        let dir = directory_of_snapshots(tree, source, label).await?;
        let earlier = snapshots(tree, dir, label).await?;
        Ok(Series { tree, label, source, dir, earlier })
    }

    /// The inode of `.snapshots`.
    pub fn dir(&self) -> u64 {
        self.dir
    }

    /// Takes a snapshot, and returns its name. `now`: seconds since 1970.
    ///
    /// # Errors
    /// EEXIST: this second has one. ENOSPC, EDQUOT.
    pub async fn add(&self, now: i64) -> Result<String, ClientError> {
        let name = self.label.name_at(now);
        dirs::clone(self.tree, self.source, (self.dir, &name), true).await?;
        Ok(name)
    }

    /// Lets a snapshot that was taken within these seconds stand in for a new one. Returns whether there is one.
    pub fn adopt(&mut self, period: std::ops::Range<i64>) -> bool {
        let names = self.label.name_at(period.start)..self.label.name_at(period.end);
        // A user who once owned the directory may have left snapshots with the names of later periods.
        let is_current = |(name, top): &(String, pb::Attr)| {
            names.contains(name) && top.btime.unwrap_or_default().sec >= period.start
        };
        let current = self.earlier.iter().position(is_current);
        current.map(|current| self.earlier.remove(current)).is_some()
    }

    /// Removes the oldest snapshots. `keep` includes the new one, so call this only after `add` or `adopt`.
    ///
    /// # Errors
    /// The cluster does not answer.
    pub async fn prune(self, keep: u32) -> Result<(), ClientError> {
        let earlier = self.earlier.into_iter().map(|(name, _)| name).collect();
        for name in schedule::expired(earlier, keep) {
            dirs::remove_snapshot(self.tree, (self.dir, &name)).await?;
        }
        Ok(())
    }
}

/// The snapshots with this label. Anything else with such a name is somebody's data.
async fn snapshots(tree: &Tree, dir: u64, label: &Label) -> Result<Vec<(String, pb::Attr)>, ClientError> {
    let is_own = |name: &str, attr: &pb::Attr| {
        attr.read_only && attr.kind() == pb::FileKind::Directory && label.own(name.as_bytes()).is_some()
    };
    dirs::list_some(tree, dir, &is_own).await
}

/// No user can stop a schedule: this takes the directory back after a `chown -R`, and moves anything else aside.
async fn directory_of_snapshots(tree: &Tree, parent: u64, label: &Label) -> Result<u64, ClientError> {
    if let Some(made) = unless(FsErrno::Exist, make(tree, parent, DIRECTORY).await)? {
        return Ok(made);
    }
    let found = dirs::lookup(tree, (parent, DIRECTORY)).await?;
    if let Some(dir) = found.filter(|found| found.kind() == pb::FileKind::Directory && !found.read_only) {
        if dir.uid == 0 && dir.mode & 0o022 == 0 {
            return Ok(dir.ino);
        }
        // Only an administrator can have given it a quota, as the CSI driver does.
        let has_quota = dir.quota == dir.ino;
        if has_quota || !snapshots(tree, dir.ino, label).await?.is_empty() {
            tree.set_owner(dir.ino, (0, dir.gid), dir.mode & MODE).await?;
            return Ok(dir.ino);
        }
    }
    let aside = schedule::aside_name(random::number());
    let made = make(tree, parent, &aside).await?;
    dirs::exchange(tree, (parent, &aside), (parent, DIRECTORY)).await?;
    Ok(made)
}

async fn make(tree: &Tree, parent: u64, name: &str) -> Result<u64, ClientError> {
    let ino = dirs::create(tree, (parent, name), MODE).await?;
    // A default ACL may have closed it to the users.
    change(tree, pb::SetattrOp { ino, mode: Some(MODE), ..Default::default() }).await?;
    change(tree, pb::SetXattrOp { ino, name: HIDDEN.into(), value: "1".into(), flags: 0 }).await?;
    Ok(ino)
}
