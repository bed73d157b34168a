//! Totals: how much is below a directory, from the sums that the cluster keeps.

use crate::{Caller, Vfs};
use futures::future::BoxFuture;
use holdfast_common::error::ClientError;
use holdfast_proto::pb;

impl Vfs {
    /// The next part of a tree.
    ///
    /// # Errors
    /// ESTALE: the cluster does not know the directory.
    pub fn totals(&self, caller: Caller, ask: pb::TotalsQuery) -> BoxFuture<'_, Result<pb::TotalsReply, ClientError>> {
        Box::pin(async move { Ok(self.meta.query(&caller.creds_with_groups(), ask).await?.reply) })
    }
}
