//! Totals: how much is below a directory, from the sums that the cluster keeps.

use crate::{Caller, Vfs};
use holdfast_common::error::ClientError;
use holdfast_meta::MetaApi;
use holdfast_proto::pb;

impl<M: MetaApi> Vfs<M> {
    /// The next part of a tree.
    ///
    /// # Errors
    /// ESTALE: the cluster does not know the directory.
    pub async fn totals(&self, caller: Caller, ask: pb::TotalsQuery) -> Result<pb::TotalsReply, ClientError> {
        Ok(self.meta.query(&caller.creds_with_groups(), ask).await?.reply)
    }
}
