//! What takes the space of a volume, and how that adds up to the size of its bucket. It changes nothing there.

use super::gc;
use crate::volume::catalog::{backups_of, is_absent};
use crate::volume::inspection::Inspection;
use holdfast_common::error::ClientError;
use holdfast_proto::pb;

pub struct Usage {
    pub report: pb::UsageReport,
    /// The data of small files that the metadata nodes have, and not the bucket.
    pub inline_bytes: u64,
    /// The data that files show of other buckets.
    pub imported_bytes: u64,
    pub bucket: Option<BucketSize>,
}

/// By a listing.
#[derive(Clone, Copy, Debug)]
pub struct BucketSize {
    /// The backups of the metadata.
    pub backups_bytes: u64,
    /// Objects that `gc` deletes.
    pub leaked_bytes: u64,
    /// Objects that no file has named yet, and those of other clusters and programs.
    pub other_bytes: u64,
    /// All objects but the backups, after compression. Leaked and other blocks count above as if they were plain.
    pub objects_bytes: u64,
}

impl BucketSize {
    pub fn total_bytes(self) -> u64 {
        self.backups_bytes + self.objects_bytes
    }

    /// What the bucket has beyond the other parts and the stored bytes of the report. Negative after compression.
    pub fn difference_bytes(self, report: &pb::UsageReport) -> i64 {
        self.objects_bytes.wrapping_sub(self.leaked_bytes + self.other_bytes).wrapping_sub(report.stored_bytes()) as i64
    }
}

/// `count`: of the largest users, groups and directories.
///
/// # Errors
/// The cluster or the store does not answer, or the caller is no administrator.
pub async fn measure(volume: &Inspection<'_>, count: u32, lists_bucket: bool) -> Result<Usage, ClientError> {
    let stage = volume.operator.stage("reading the metadata", None);
    let report = volume.upkeep.usage(count).await?;
    drop(stage);
    let status = volume.meta.volume(&volume.settings.name).await?;
    let bucket = if lists_bucket { Some(list_bucket(volume, &status).await?) } else { None };
    let imported_bytes = status.sources.iter().map(|source| source.shown_bytes).fold(0, u64::saturating_add);
    Ok(Usage { report, inline_bytes: status.inline_bytes, imported_bytes, bucket })
}

async fn list_bucket(volume: &Inspection<'_>, status: &pb::VolumeStatusReply) -> Result<BucketSize, ClientError> {
    let objects = gc::collect(volume, false).await?;
    let others = [objects.uncommitted, objects.for_backups, objects.of_others];
    let other_bytes = others.iter().map(|tally| tally.bytes).sum::<u64>() + objects.foreign_bytes;
    let backups = backups_of(&status.settings.clone().unwrap_or_default())?;
    let of_backups = match backups.store.list("").await.map_err(ClientError::from) {
        // A bucket in a directory has no place for backups before the first one.
        Err(error) if is_absent(&error) => Vec::new(),
        listed => listed?,
    };
    Ok(BucketSize {
        backups_bytes: of_backups.iter().map(|(_, size)| size).sum(),
        leaked_bytes: objects.leaked.bytes,
        other_bytes,
        objects_bytes: objects.true_bytes,
    })
}
