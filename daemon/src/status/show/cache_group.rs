//! Pure: a cache group with its members. The leader also sends it in this form to the dashboards of other nodes.

use holdfast_proto::pb;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

/// The counts are sums over the members that the group has now, since each has started.
#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
pub struct CacheGroup {
    pub name: String,
    pub capacity_bytes: u64,
    pub reads: u64,
    pub hits: u64,
    pub spared_bytes: u64,
    pub members: Vec<Value>,
}

pub fn cache_group(group: &pb::GroupStatus) -> CacheGroup {
    CacheGroup {
        name: group.name.clone(),
        capacity_bytes: group.members.iter().map(|member| member.capacity_bytes).fold(0, u64::saturating_add),
        reads: sum(group, |counts| counts.reads),
        hits: sum(group, hits),
        spared_bytes: spared_bytes(group),
        members: group.members.iter().map(member).collect(),
    }
}

/// What the store would have sent in addition, without the group.
pub fn spared_bytes(group: &pb::GroupStatus) -> u64 {
    sum(group, |counts| counts.served_bytes.saturating_sub(counts.fetched_bytes))
}

fn sum(group: &pb::GroupStatus, count: fn(pb::GroupCounts) -> u64) -> u64 {
    group.members.iter().filter_map(|member| member.counts).map(count).fold(0, u64::saturating_add)
}

fn hits(counts: pb::GroupCounts) -> u64 {
    counts.reads.saturating_sub(counts.fetches)
}

fn member(member: &pb::GroupMember) -> Value {
    let counts = member.counts.unwrap_or_default();
    json!({
        "address": member.address,
        "host": member.host,
        "identity": member.identity,
        "capacity_bytes": member.capacity_bytes,
        "reads": counts.reads,
        "hits": hits(counts),
        "served_bytes": counts.served_bytes,
        "fetched_bytes": counts.fetched_bytes,
    })
}
