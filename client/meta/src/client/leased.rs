//! Queries that the cache may answer, and the prefetches that fill it. A query never waits for a prefetch: it goes to
//! the leader as well, and takes the first answer.

use super::{MetaClient, NO_LOG_INDEX, finish};
use crate::connection::wire::Wire;
use crate::leases::prefetch::{Advice, Cached};
use crate::leases::returns::Era;
use crate::leases::validity::RENEW_PAUSE;
use crate::leases::{self, Known, Leases};
use crate::outcome::{Limits, Outcome};
use crate::{Answer, Reply, own_creds};
use futures::FutureExt;
use holdfast_common::error::ClientError;
use holdfast_common::metrics;
use holdfast_daemon::process::task;
use holdfast_proto::op::ask_name;
use holdfast_proto::{Ask, pb};
use std::any::Any;
use std::sync::Arc;
use std::time::{Duration, Instant};

/// Directories of which all names are asked for at once: about 200 entries.
const NAMES_BYTES_MAX: u32 = 32 << 10;

impl MetaClient {
    /// Lets the cache answer for so long after the leader's promise has ended. Answers may then be that old.
    pub fn set_grace(&self, grace: Duration) {
        // Only answers on the stream of the recalls cannot overtake them.
        self.leases.iter().filter(|_| self.reader.is_none()).for_each(|leases| leases.set_grace(grace));
    }

    /// Turns the read-ahead of metadata off.
    pub fn stop_prefetching(&self) {
        self.leases.iter().for_each(|leases| leases.stop_prefetching());
    }

    pub(super) async fn query_leased(
        &self,
        leases: &Arc<Leases>,
        creds: &pb::Creds,
        ask: pb::query::Ask,
        limits: Limits,
    ) -> Result<Answer<Reply>, ClientError> {
        let advice = leases.advise(&ask);
        if let Some(answer) = self.follow(leases, advice).map(answer_of) {
            metrics::record(metrics::META_SECONDS, "leased", limits.began.elapsed());
            return answer;
        }
        let cached = async {
            loop {
                leases.cache_updated.notified().await;
                if let Some(answer) = leases.cached(&ask).map(answer_of) {
                    metrics::record(metrics::META_SECONDS, ask_name(&ask), limits.began.elapsed());
                    return answer;
                }
            }
        };
        tokio::select! {
            biased;
            answer = self.ask_cluster(leases, creds, &ask, limits) => answer,
            answer = cached => answer,
        }
    }

    fn follow(&self, leases: &Arc<Leases>, advice: Advice) -> Option<Cached> {
        if advice.renews {
            self.link.renew_promise();
        }
        if advice.keeps_promise {
            self.runtime.spawn(renew_in_background(self.wire.clone(), leases.clone()).boxed());
        }
        if let Some(ask) = advice.prefetch {
            self.runtime.spawn(prefetch(self.wire.clone(), leases.clone(), ask, advice.era).boxed());
        }
        advice.cached
    }

    /// Asks the node that `--read-from` names, and then the leader.
    async fn ask_cluster(
        &self,
        leases: &Leases,
        creds: &pb::Creds,
        ask: &pb::query::Ask,
        limits: Limits,
    ) -> Result<Answer<Reply>, ClientError> {
        if let pb::query::Ask::Lookup(pb::LookupQuery { parent: ino, .. }) = *ask
            && leases.wants_names(ino)
        {
            // With all names of a small directory, the cache also knows which ones are not there.
            let all = pb::ReaddirQuery { ino, after: 0, bytes_max: NAMES_BYTES_MAX, with_attrs: true }.into_wire();
            let _ = self.learn(leases, creds, &all, limits).await;
            metrics::record(metrics::META_SECONDS, pb::ReaddirQuery::NAME, limits.began.elapsed());
            if let Some(answer) = leases.cached(ask).map(answer_of) {
                return answer;
            }
        }
        if let Some(answered) = self.ask_follower(creds, ask, leases::can_answer(ask)).await {
            return finish(ask_name(ask), limits.began, Ok(answered));
        }
        let outcome = self.learn(leases, creds, ask, limits).await;
        if let (Some(reader), Ok(answered)) = (&self.reader, &outcome) {
            reader.note(ask, answered.lease != 0);
        }
        finish(ask_name(ask), limits.began, outcome)
    }

    /// Asks the leader, whose answer may bring a lease.
    async fn learn(&self, leases: &Leases, creds: &pb::Creds, ask: &pb::query::Ask, limits: Limits) -> Outcome {
        let era = leases.era();
        let answered = self.wire.query(true, creds, ask.clone(), limits).await?;
        match ask {
            pb::query::Ask::ListXattr(list) if creds.uid == 0 => leases.learn_xattr_names(list.ino, &answered),
            _ => leases.learn_in(era, ask, &answered),
        }
        Ok(answered)
    }
}

/// Sends a prefetch, and caches its reply. A failure is not reported.
async fn prefetch(wire: Wire, leases: Arc<Leases>, ask: pb::PrefetchQuery, era: Era) {
    let limits = Limits { began: Instant::now(), wait: wire.link.config.call_deadline };
    let answered = wire.query(true, &own_creds(), ask.clone().into_wire(), limits).await.ok();
    metrics::record(metrics::META_SECONDS, pb::PrefetchQuery::NAME, limits.began.elapsed());
    let bytes = answered.iter().flat_map(|answered| &answered.reply).map(|reply| reply.len()).sum::<usize>();
    tracing::debug!(ask.budget, ask.with_pieces, bytes, took = ?limits.began.elapsed(), "guess");
    // A large answer takes milliseconds, in which this thread must confirm recalls.
    task::spawn_blocking(move || {
        leases.prefetched(&ask, era, answered.as_ref());
        if leases.has_returns() {
            wire.link.renew_promise();
        }
    });
}

async fn renew_in_background(wire: Wire, leases: Arc<Leases>) {
    while let Some(renews) = leases.poll_renewal() {
        if renews {
            wire.link.renew_promise();
        }
        tokio::time::sleep(RENEW_PAUSE / 4).await;
    }
}

fn answer_of(cached: Cached) -> Result<Answer<Reply>, ClientError> {
    let reply: Box<dyn Any + Send> = match cached {
        Cached::Known(Known::Attr(attr)) => Box::new(pb::EntryReply { attr: Some(attr), ..Default::default() }),
        Cached::Known(Known::NoXattrs) => Box::new(pb::ListXattrReply::default()),
        Cached::Known(Known::Page(page)) => Box::new(page),
        Cached::Known(Known::Refused(errno)) => return Err(ClientError::Refused(errno)),
        Cached::Slices(slices) => Box::new(slices),
        Cached::Target(target) => Box::new(target),
        Cached::Xattr(value) => Box::new(value),
        Cached::XattrNames(names) => Box::new(names),
    };
    Ok(Answer { reply: Reply::Decoded(reply), log_index: NO_LOG_INDEX })
}
