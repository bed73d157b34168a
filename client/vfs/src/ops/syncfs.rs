//! sync(2) and syncfs(2). They return when all that programs have written on this mount is durable.

use crate::Vfs;
use futures::future::BoxFuture;
use holdfast_common::error::ClientError;
use holdfast_data::Scope;

impl Vfs {
    /// # Errors
    /// The first one of a file that cannot be saved, after all others were tried.
    pub fn syncfs(&self) -> BoxFuture<'_, Result<(), ClientError>> {
        Box::pin(async move {
            let flushed = self.data.flush_scope(Scope::All).await;
            flushed.and(self.save_closed_work().await)
        })
    }

    /// Returns when the cluster and the store have all that `--writeback` has answered ahead of them.
    pub(super) async fn save_closed_work(&self) -> Result<(), ClientError> {
        self.meta.barrier().await.and(self.data.drain_stage(None).await)
    }

    /// As `syncfs`, and first makes the kernel write the changed pages of mappings.
    ///
    /// # Errors
    /// As `syncfs`.
    pub fn save_with_mappings(&self) -> BoxFuture<'_, Result<(), ClientError>> {
        Box::pin(async move {
            let files = self.files.all_files();
            for (_, handle) in files.iter().filter(|(_, handle)| handle.writable) {
                self.pages.invalidate(handle.ino);
                self.pages.refresh(handle.ino).await;
            }
            self.syncfs().await
        })
    }
}
