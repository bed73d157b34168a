//! Quotas: limits and usage of directories, users and groups with a quota, by number.

use super::View;
use crate::apply::context::Ruling;
use crate::store::codec::Record;
use crate::store::quota_record::Quota;
use crate::store::{keys, read};
use holdfast_proto::account::Account;
use holdfast_proto::{limits, pb};
use std::collections::BTreeSet;
use std::ops::ControlFlow;

/// A reply has at most so many quotas.
const OWN_MAX: usize = 128;
/// Groups of one caller that are looked up.
const GROUPS_MAX: usize = 1024;

pub fn answer(view: &View<'_>, query: &pb::QuotasQuery) -> Ruling<pb::QuotasReply> {
    if query.ino != 0 {
        let quota = read::quota(view.kv, view.volume, query.ino)?;
        return Ok(pb::QuotasReply { quotas: vec![quota.into_wire(query.ino)], is_end: true });
    }
    let prefix = keys::quotas(view.volume);
    let start = match query.after {
        0 => prefix.clone(),
        after => keys::quota(view.volume, after).end(),
    };
    let mut reply = pb::QuotasReply { quotas: Vec::new(), is_end: true };
    read::scan(view.kv, &start, &prefix.end(), |key, value| {
        if reply.quotas.len() == limits::BACKGROUND_BATCH_MAX {
            reply.is_end = false;
            return Ok(ControlFlow::Break(()));
        }
        reply.quotas.push(Quota::decode(value)?.into_wire(keys::parse_number(key)?));
        Ok(ControlFlow::Continue(()))
    })?;
    Ok(reply)
}

pub fn own(view: &View<'_>, creds: &pb::Creds, query: &pb::OwnQuotasQuery) -> Ruling<pb::QuotasReply> {
    let groups = creds.groups.iter().take(GROUPS_MAX).chain([&creds.gid]).map(|gid| Account::Group(*gid));
    let mut numbers: BTreeSet<u64> = groups.chain([Account::User(creds.uid)]).map(Account::number).collect();
    numbers.insert(view.inode(query.ino)?.quota);
    let mut quotas = Vec::new();
    for number in numbers {
        let quota = read::quota(view.kv, view.volume, number)?;
        if quota.capacity_bytes != 0 || quota.inodes_max != 0 {
            quotas.push(quota.into_wire(number));
        }
    }
    let is_end = quotas.len() <= OWN_MAX && creds.groups.len() <= GROUPS_MAX;
    quotas.truncate(OWN_MAX);
    Ok(pb::QuotasReply { quotas, is_end })
}
