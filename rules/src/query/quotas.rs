//! Quotas: limits and usage of directories, users and groups with a quota, by number.

use super::View;
use crate::apply::context::Ruling;
use crate::store::codec::Record;
use crate::store::quota_record::Quota;
use crate::store::{keys, read};
use holdfast_proto::{limits, pb};
use std::ops::ControlFlow;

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
