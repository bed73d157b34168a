//! Rights: what each reader may do, as the cluster has said within the last minute.

use holdfast_meta::{MetaApi, MetaClient, own_creds};
use holdfast_proto::pb::{self, GroupRight, group_query::About};
use parking_lot::Mutex;
use std::collections::HashMap;
use std::sync::Arc;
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
    known: Mutex<HashMap<String, Arc<Known>>>,
}

impl Rights {
    pub fn new(meta: Arc<MetaClient>, group: String) -> Rights {
        Rights { meta, group, known: Mutex::default() }
    }

    /// None: the cluster does not say.
    pub async fn of(&self, identity: &str) -> Option<GroupRight> {
        let known = {
            let mut all = self.known.lock();
            if all.len() >= KNOWN_MAX {
                all.clear();
            }
            all.entry(identity.to_owned()).or_default().clone()
        };
        let mut known = known.lock().await;
        if known.is_none_or(|(_, until)| until < Instant::now()) {
            let ask = pb::GroupQuery { group: self.group.clone(), about: Some(About::Reader(identity.to_owned())) };
            let right = self.meta.query(&own_creds(), ask).await.ok()?.reply.right();
            *known = Some((right, Instant::now() + if right < GroupRight::Read { REFUSED_FOR } else { KNOWN_FOR }));
        }
        known.map(|(right, _)| right)
    }
}
