//! Rights: what each reader may do, as the cluster has said within the last minute and since the last revocation.

use crate::tls::Caller;
use holdfast_common::lru::Lru;
use holdfast_meta::{MetaClient, own_creds};
use holdfast_proto::pb::{self, GroupRight, group_query::About};
use parking_lot::Mutex;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;
use tokio::time::Instant;

const KNOWN_FOR: Duration = Duration::from_secs(60);
/// A new grant counts soon.
const REFUSED_FOR: Duration = Duration::from_secs(2);
const KNOWN_MAX: usize = 1 << 14;

/// Locked while the cluster is asked. With the time until which it counts.
type Known = tokio::sync::Mutex<Option<(GroupRight, Instant)>>;

pub struct Rights {
    meta: Arc<MetaClient>,
    group: String,
    known: Mutex<Lru<Caller, Arc<Known>, KNOWN_MAX>>,
    revocations: AtomicU64,
}

impl Rights {
    pub fn new(meta: Arc<MetaClient>, group: String) -> Rights {
        Rights { meta, group, known: Mutex::default(), revocations: AtomicU64::new(0) }
    }

    /// `version`: as in `pb::GroupReply`.
    pub(crate) fn note_revocations(&self, version: u64) {
        if self.revocations.swap(version, Ordering::Relaxed) != version {
            self.known.lock().clear();
        }
    }

    /// None: the cluster does not say.
    pub async fn of(&self, caller: &Caller) -> Option<GroupRight> {
        let known = self.known.lock().get_or_default(caller.clone()).clone();
        let mut known = known.lock().await;
        if known.is_none_or(|(_, until)| until < Instant::now()) {
            let (about, reader_key_id) = (Some(About::Reader(caller.identity.clone())), caller.key_id.clone());
            let ask = pb::GroupQuery { group: self.group.clone(), about, reader_key_id };
            let right = self.meta.query(&own_creds(), ask).await.ok()?.reply.right();
            *known = Some((right, Instant::now() + if right < GroupRight::Read { REFUSED_FOR } else { KNOWN_FOR }));
        }
        known.map(|(right, _)| right)
    }
}
