//! `Bug::TwoStepRename`, planted for the checkers of jepsen: a rename is a link and an unlink.

use crate::{Caller, NameInDir, RequestContext, Vfs, attr_of, wire_name};
use holdfast_common::HasIno;
use holdfast_common::error::ClientError;
use holdfast_proto::bugs::{self, Bug};
use holdfast_proto::pb;

pub(crate) fn are_planted() -> bool {
    bugs::planted(Bug::TwoStepRename)
}

impl Vfs {
    pub(super) async fn rename_in_two_steps(
        &self,
        cx: RequestContext<'_>,
        caller: Caller,
        from: NameInDir,
        to: NameInDir,
    ) -> Result<(), ClientError> {
        let ask = pb::LookupQuery { parent: from.parent.get(), name: wire_name(from.name.clone())? };
        let ino = attr_of(self.meta.query(&caller.creds(), ask).await?.reply)?.ino();
        self.link(cx, caller, ino, to.parent, to.name).await?;
        self.unlink(cx, caller, from, None).await
    }
}
