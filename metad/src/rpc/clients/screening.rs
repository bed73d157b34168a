//! The leader's part in enforcing grants, between a stream and the log (rules/src/apply/sessions/access.md). Every
//! mutation of a client passes through here.

use super::meta_service::MetaService;
use super::outbox::Outbox;
use crate::rpc::requests::propose::ReplyTo;
use crate::rpc::requests::status;
use holdfast_daemon::process::task;
use holdfast_proto::pb;
use holdfast_rules::apply::sessions::screen;
use holdfast_rules::query::cut_off;
use holdfast_rules::store::{KvCommit, KvRead, StoreError};

/// What becomes of a mutation.
enum Screened {
    Propose,
    /// It is proposed after these sessions have sent their steps and lost their directories.
    AfterOwners(Vec<u64>),
    /// This leader's state is too old to judge it. The client sends it again.
    Retry,
}

/// `is_current`: the state has all that earlier leaders have acknowledged.
fn judge(view: &dyn KvRead, is_current: bool, mutation: &mut pb::Mutation) -> Result<Screened, StoreError> {
    if screen::is_due(view, mutation)? {
        if !is_current {
            return Ok(Screened::Retry);
        }
        screen::screen(view, mutation)?;
    }
    let owners = cut_off::owners(view, mutation)?;
    Ok(if owners.is_empty() { Screened::Propose } else { Screened::AfterOwners(owners) })
}

impl MetaService {
    /// Proposes the mutations of one frame, without the parts that their grants forbid.
    pub(super) fn propose_screened(&self, mut mutations: Vec<(ReplyTo, pb::Mutation)>, outbox: &Outbox) {
        let is_current = self.node.has_applied_own_term();
        let judge_all = |view: &dyn KvRead| -> Vec<_> {
            mutations.iter_mut().map(|(_, mutation)| judge(view, is_current, mutation)).collect()
        };
        let verdicts = self.node.store().view(judge_all);
        let mut ready = Vec::with_capacity(mutations.len());
        for ((reply_to, mutation), verdict) in mutations.into_iter().zip(verdicts) {
            match verdict {
                Ok(Screened::Propose) => ready.push((reply_to, mutation)),
                Ok(Screened::AfterOwners(sessions)) => {
                    let owners = self.owners.clone();
                    let proposer = self.proposer.clone();
                    task::spawn(async move {
                        owners.take_all_from(&sessions, &proposer).await;
                        proposer.submit([(reply_to, mutation)]);
                    });
                }
                Ok(Screened::Retry) => ask_to_retry(outbox, &reply_to, "the new leader is still applying its log"),
                Err(error) => {
                    tracing::warn!(%error, "check a request against its grant");
                    ask_to_retry(outbox, &reply_to, "the leader cannot read its state");
                }
            }
        }
        self.proposer.submit(ready);
    }
}

fn ask_to_retry(outbox: &Outbox, reply_to: &ReplyTo, why: &str) {
    if let ReplyTo::Stream { request, .. } = reply_to {
        outbox.respond([status::failed(*request, status::failure(pb::FailureCode::Unavailable, String::new(), why))]);
    }
}
