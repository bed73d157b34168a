//! A volume that is open for a look at all its slices and objects, as fsck and gc take it.

use crate::spill::Spill;
use crate::volume::objects::listing::{self, StoredBlock};
use crate::volume::tree::Tree;
use crate::{Operator, upkeep};
use holdfast_blocks::{Bucket, Listed};
use holdfast_common::error::ClientError;
use holdfast_meta::config::MetaConfig;
use holdfast_meta::upkeep::Upkeep;
use holdfast_meta::verify::{Agreement, Verified, cluster_verify};
use holdfast_meta::{MetaClient, own_creds};
use holdfast_proto::pb;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;

const PAGE_SLICES: u32 = 4096;
/// Maximum time to compare the nodes, and maximum time in which none of them reads a record.
const COMPARE_MAX: Duration = Duration::from_secs(24 * 3600);
const STALL_MAX: Duration = Duration::from_secs(600);

pub struct Inspection<'a> {
    pub(crate) meta: Arc<MetaClient>,
    pub(crate) settings: pb::VolumeSettings,
    pub(crate) bucket: Bucket,
    pub(crate) upkeep: Upkeep,
    pub(crate) block_bytes: u32,
    pub(crate) operator: &'a dyn Operator,
    tree: Tree,
}

impl<'a> Inspection<'a> {
    /// Opens a session. `holdfast status` shows it under the name of the command.
    ///
    /// # Errors
    /// The cluster does not answer, or has no such volume.
    pub async fn open(
        config: MetaConfig,
        name: &str,
        command: &str,
        operator: &'a dyn Operator,
    ) -> Result<Self, ClientError> {
        let tree = Tree::open(config.clone(), name, command).await?;
        let (meta, settings, stores) = (tree.meta.clone(), tree.settings.clone(), &tree.volume.layers().stores);
        let bucket = stores.unusable.clone().map_or(Ok(stores.blocks.bucket.clone()), Err)?;
        let upkeep = upkeep(config, settings.id);
        let block_bytes = settings.block_size.max(1);
        Ok(Inspection { meta, settings, bucket, upkeep, block_bytes, operator, tree })
    }

    /// As `listing::list`.
    pub(crate) async fn list(&self, see: impl FnMut(&Listed)) -> Result<Spill<StoredBlock>, ClientError> {
        listing::list(&self.bucket, self.operator, see).await
    }

    /// Visits all slices, with their files, page by page. The operator sees their count.
    ///
    /// # Errors
    /// The cluster does not answer, or `visit` fails.
    pub(crate) async fn each_page(
        &self,
        mut visit: impl AsyncFnMut(Vec<pb::FilePiece>) -> Result<(), ClientError>,
    ) -> Result<(), ClientError> {
        let (progress, mut after) = (self.operator.stage("reading slices", None), None);
        loop {
            let ask = pb::ScanSlicesQuery { after, count_max: PAGE_SLICES, ..Default::default() };
            let reply = self.meta.query(&own_creds(), ask).await?.reply;
            after = reply.slices.last().and_then(|slice| slice.key);
            let is_end = reply.is_end || reply.slices.is_empty();
            progress.advance(reply.slices.len() as u64);
            visit(reply.slices).await?;
            if is_end {
                return Ok(());
            }
        }
    }

    /// Compares the nodes, before something that cannot be undone. Returns the number of problems that they see.
    ///
    /// # Errors
    /// The nodes differ, or could not be compared. The message says that nothing is `done` (such as "deleted").
    pub(crate) async fn compare_nodes(&self, done: &str) -> Result<u64, ClientError> {
        let Some((nodes, agreement)) = self.verify().await? else {
            return Err(ClientError::Failed(format!(
                "nothing is {done}: the nodes could not be compared, because one makes no progress; `holdfast cluster \
                 verify` shows which"
            )));
        };
        let replies = nodes.iter().filter_map(|node| node.answer.as_ref().ok());
        match agreement {
            Agreement::Equal { .. } => Ok(replies.map(|reply| reply.problem_count).max().unwrap_or(0)),
            Agreement::Differ { index } => Err(ClientError::Failed(format!(
                "nothing is {done}: the states of the nodes differ at log index {index}, so a node is damaged, not the \
                 volume; find it with `holdfast cluster verify`, and start it with an empty data directory"
            ))),
            Agreement::Unknown => {
                let silent = nodes.iter().find_map(|node| node.answer.as_ref().err());
                let why = silent.map(|why| format!(" ({why})")).unwrap_or_default();
                Err(ClientError::Failed(format!("nothing is {done}: the nodes could not be compared{why}; try again")))
            }
        }
    }

    /// None: the comparison has stalled.
    async fn verify(&self) -> Result<Option<(Vec<Verified>, Agreement)>, ClientError> {
        let (progress, (tell, mut told)) = (self.operator.stage("comparing the nodes", None), watch::channel(0));
        let show = |_, read: u64| {
            let before = *tell.borrow();
            if read != before {
                progress.advance(read.saturating_sub(before));
                tell.send_replace(read);
            }
        };
        let stalled = async { while tokio::time::timeout(STALL_MAX, told.changed()).await.is_ok() {} };
        tokio::select! {
            verified = cluster_verify(&self.upkeep.config, COMPARE_MAX, &show) => verified.map(Some),
            () = stalled => Ok(None),
        }
    }

    /// Ends the session.
    pub async fn close(&self) {
        self.tree.close().await;
    }
}
