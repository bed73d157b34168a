//! Tries what a mount needs: its options, certificate, grant, key, bucket and the disk of its stage. The CSI driver
//! asks for this before it replaces a running mount.
//!
//! Invariant: the running mount's cache, stage and files are not touched.

use super::plan::Plan;
use crate::cli::block_on;
use holdfast_common::error::ClientError;
use holdfast_vfs::Jobs;
use holdfast_volume::Volume;
use std::time::Duration;

/// A mount itself would wait for the cluster without a limit.
const DEADLINE: Duration = Duration::from_secs(90);

pub fn run(plan: &Plan) -> Result<(), ClientError> {
    let mut setup = plan.setup()?;
    if let Some(disks) = setup.disks.take().filter(|disks| disks.stage_bytes > 0) {
        holdfast_csi::stage::check(&disks.cache.dirs)?;
    }
    setup.meta.writeback = false;
    setup.vfs.jobs = Jobs::None;
    // The running mount keeps its directory, also if that was renamed.
    setup.subdir = None;
    let config = setup.meta.clone();
    let rehearse = async {
        let volume = Volume::open(setup.into()).await?;
        let layers = volume.layers();
        let reached = holdfast_admin::doctor::reach_bucket(&config, &layers.meta, &layers.settings).await;
        volume.close().await?;
        reached
    };
    block_on(async {
        let late = |_| ClientError::Unavailable(format!("no answer within {} s", DEADLINE.as_secs()));
        tokio::time::timeout(DEADLINE, rehearse).await.map_err(late)?
    })
}
