//! `holdfast quota mine`: the quotas that limit a caller at a file or directory.

use crate::{Caller, Vfs};
use futures::future::BoxFuture;
use holdfast_common::Ino;
use holdfast_common::error::ClientError;
use holdfast_proto::account::Account;
use holdfast_proto::pb;

impl Vfs {
    /// Users and groups have the numbers of this machine.
    ///
    /// # Errors
    /// The cluster does not answer.
    pub fn own_quotas(&self, caller: Caller, ino: Ino) -> BoxFuture<'_, Result<pb::QuotasReply, ClientError>> {
        Box::pin(async move {
            let ask = pb::OwnQuotasQuery { ino: ino.get() };
            let mut reply = self.meta.query(&caller.creds_with_groups(), ask).await?.reply;
            for quota in &mut reply.quotas {
                quota.ino = match Account::of(quota.ino) {
                    Some(Account::User(uid)) => Account::User(caller.ids.uid_to_local(uid)).number(),
                    Some(Account::Group(gid)) => Account::Group(caller.ids.gid_to_local(gid)).number(),
                    None => quota.ino,
                };
            }
            Ok(reply)
        })
    }
}
