//! Closes the folders of volumes in directories to other users. Earlier versions and copies by hand leave them open.

use super::{End, Runner, before, is_among};
use crate::volume::storage::folders::Folders;
use holdfast_common::error::ClientError;
use holdfast_daemon::text::printable::AsPrintable;
use holdfast_proto::pb;
use std::collections::BTreeSet;
use std::time::Duration;

const PAUSE: Duration = Duration::from_secs(30);

impl Runner<'_> {
    pub(super) async fn keep_folders_closed(&self, end: &End<'_>) {
        let mut told = BTreeSet::new();
        while let Some(problems) = before(end, Box::pin(self.close_folders())).await {
            problems.difference(&told).for_each(|problem| self.operator.remark(problem));
            told = problems;
            before(end, tokio::time::sleep(PAUSE)).await;
        }
    }

    /// Returns a line for each bucket that stays open.
    pub(super) async fn close_folders(&self) -> BTreeSet<String> {
        let mut problems = BTreeSet::new();
        // The renewal of the lease reports a silent cluster.
        let Ok(answer) = self.meta.query_unbound(pb::ListVolumesQuery {}).await else { return problems };
        let pb::ListVolumesReply { volumes, replicas } = answer.reply;
        for volume in volumes.into_iter().filter(|volume| !is_among(&self.options.excluded, volume)) {
            let name = volume.name.clone();
            for folders in Folders::find(volume, replicas.clone()).await {
                if let Err(error) = self.close(&name, &folders).await {
                    problems.insert(format!("{name}: bucket: {error}"));
                }
            }
        }
        problems
    }

    async fn close(&self, name: &str, folders: &Folders) -> Result<(), ClientError> {
        folders.share_backups()?;
        if !folders.are_open() {
            return Ok(());
        }
        if let Some(session) = folders.dependent(&self.meta.volume(name).await?.sessions) {
            return Err(ClientError::Failed(format!(
                "it stays open to other users, because the client {} on {} may need that: see `holdfast doctor`",
                session.mountpoint.printable(),
                session.host.printable()
            )));
        }
        folders.close().inspect(|()| self.operator.tell(&format!("{name}: bucket: closed to other users")))
    }
}
