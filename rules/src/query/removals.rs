//! Removals: what the trash has from some directories. A user learns only of the names that she has removed herself,
//! and of the time at which another user has last removed something there.

use super::View;
use crate::apply::context::Ruling;
use crate::store::codec::Record;
use crate::store::records::Stamp;
use crate::store::removal_record::{self, Removal};
use crate::store::{keys, read};
use holdfast_proto::pb;
use std::ops::ControlFlow;

/// Records that one reply reads.
const RECORDS_MAX: usize = 1024;

pub fn answer(view: &View<'_>, creds: &pb::Creds, query: &pb::RemovalsQuery) -> Ruling<pb::RemovalsReply> {
    let mut reply = pb::RemovalsReply { after: query.after, ..Default::default() };
    let mut read_count = 0;
    for &dir in &query.dirs {
        let start = keys::removal(view.volume, dir, reply.after.saturating_add(1));
        read::scan(view.kv, &start, &keys::removals(view.volume, dir).end(), |_, value| {
            let Removal(removal) = Removal::decode(value)?;
            reply.after = removal.id;
            let has_name = query.name.is_empty() || query.name == removal.name;
            if has_name && removal_record::is_open_to(&removal, creds, query.of_all) {
                reply.removals.push(removal);
            } else if has_name && (!query.name.is_empty() || !(removal.was_replaced || removal.is_transient())) {
                reply.withheld = reply.withheld.into_iter().chain(removal.time).max_by_key(|time| Stamp::from(*time));
            }
            read_count += 1;
            Ok(if read_count < RECORDS_MAX { ControlFlow::Continue(()) } else { ControlFlow::Break(()) })
        })?;
        if read_count == RECORDS_MAX {
            break;
        }
        reply.done += 1;
        reply.after = 0;
    }
    Ok(reply)
}
