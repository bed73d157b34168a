//! Updates the gauges for Prometheus: role, disk, followers, age of backups. Values that only a leader knows are NaN
//! elsewhere, so that no alert goes by old numbers.

use crate::disk_room::DiskRoom;
use crate::metrics::{
    APPLIED_INDEX, BACKUP_TIME, DISK_FREE_BYTES, DISK_FULL, FOLLOWER_ANSWERS, FOLLOWER_LAG, IMAGE_INDEX, LEADER,
    LOG_BYTES, READY, SESSIONS, TERM,
};
use crate::raft::node::RaftNode;
use crate::raft::node::members::MemberView;
use crate::rpc::clients::push::Hub;
use holdfast_rules::query::background;
use holdfast_rules::store::{KvCommit, StoreError, backup_record};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// Backups are looked up in one of this many turns.
const BACKUP_TURNS: u32 = 15;

pub struct Gauges {
    node: Arc<RaftNode>,
    hub: Arc<Hub>,
    room: Arc<DiskRoom>,
    turn: u32,
    followers: BTreeSet<u64>,
    volumes: BTreeSet<String>,
}

fn flag(is_true: bool) -> f64 {
    f64::from(u8::from(is_true))
}

impl Gauges {
    pub fn new(node: Arc<RaftNode>, hub: Arc<Hub>, room: Arc<DiskRoom>) -> Gauges {
        Gauges { node, hub, room, turn: 0, followers: BTreeSet::new(), volumes: BTreeSet::new() }
    }

    /// Called once a second.
    pub fn set(&mut self) {
        let facts = self.node.facts();
        metrics::gauge!(READY).set(flag(self.node.is_ready()));
        metrics::gauge!(LEADER).set(flag(self.node.leadership().is_self));
        metrics::gauge!(TERM).set(facts.term as f64);
        metrics::gauge!(APPLIED_INDEX).set(facts.applied as f64);
        metrics::gauge!(IMAGE_INDEX).set(self.node.image_index() as f64);
        metrics::gauge!(SESSIONS).set(self.hub.attached().len() as f64);
        metrics::gauge!(DISK_FREE_BYTES).set(self.room.free_bytes() as f64);
        metrics::gauge!(DISK_FULL).set(flag(self.room.is_tight()));
        metrics::gauge!(LOG_BYTES).set(self.node.log_disk_bytes() as f64);
        let view = self.node.member_view();
        self.set_followers(view.as_ref());
        if self.turn == 0 || view.is_none() {
            self.set_backups(view.is_some());
        }
        self.turn = (self.turn + 1) % BACKUP_TURNS;
    }

    fn set_followers(&mut self, view: Option<&MemberView>) {
        let members = view.into_iter().flat_map(|view| view.voters.union(&view.learners)).copied();
        let now: BTreeSet<u64> = members.filter(|id| *id != self.node.id).collect();
        for id in self.followers.union(&now) {
            let (lag, answers) = match view.filter(|_| now.contains(id)) {
                Some(view) => {
                    let matched = view.matched.get(id).copied().unwrap_or(0);
                    (view.last_log.saturating_sub(matched) as f64, flag(view.answering.contains(id)))
                }
                None => (f64::NAN, f64::NAN),
            };
            metrics::gauge!(FOLLOWER_LAG, "member" => id.to_string()).set(lag);
            metrics::gauge!(FOLLOWER_ANSWERS, "member" => id.to_string()).set(answers);
        }
        self.followers = now;
    }

    fn set_backups(&mut self, leads: bool) {
        let times = if leads { self.backup_times() } else { Ok(BTreeMap::new()) };
        let times = times.unwrap_or_else(|error| {
            tracing::warn!(%error, "look for the volumes' backups");
            BTreeMap::new()
        });
        for gone in self.volumes.iter().filter(|name| !times.contains_key(*name)) {
            metrics::gauge!(BACKUP_TIME, "volume" => gone.clone()).set(f64::NAN);
        }
        for (name, sec) in &times {
            metrics::gauge!(BACKUP_TIME, "volume" => name.clone()).set(*sec as f64);
        }
        self.volumes = times.into_keys().collect();
    }

    /// When the newest backup of each volume was recorded, in seconds since 1970. 0: there is none.
    fn backup_times(&self) -> Result<BTreeMap<String, i64>, StoreError> {
        self.node.store().view(|view| {
            let volumes = background::volumes(view)?.into_iter();
            let time = |volume: holdfast_proto::pb::VolumeSettings| {
                let noted = backup_record::backed_up(view, volume.id)?.map_or(0, |time| time.sec);
                Ok((volume.name, noted))
            };
            volumes.map(time).collect()
        })
    }
}
