//! Report losses: records the files in which a client has lost data that it had accepted. The files stay as they are.
//! Invariant: the record is bounded, and an identity that reports much displaces only its own entries.

use crate::apply::context::{Context, Ruling, Stop};
use crate::apply::sessions::reach::Reach;
use crate::apply::tree::trash;
use crate::store::loss_record::{self, Losses};
use crate::store::{keys, read, txn::Txn};
use holdfast_proto::limits::{LOSS_KEPT_S, LOSSES_MAX};
use holdfast_proto::pb;
use std::cmp::Reverse;
use std::collections::BTreeMap;

/// Of a host and of a mount point.
const TEXT_CHARS_MAX: usize = 128;

pub fn apply(txn: &mut Txn<'_>, cx: &mut Context<'_>, op: &pb::ReportLossesOp) -> Ruling<pb::Empty> {
    let session = read::session(txn, cx.session)?.ok_or(Stop::Failed(pb::FailureCode::SessionLost))?;
    let info = read::session_details(txn, cx.session)?.map(|details| details.info).unwrap_or_default();
    let now = cx.now.sec;
    let reporter = pb::Loss {
        recorded: now,
        host: info.host.chars().take(TEXT_CHARS_MAX).collect(),
        mountpoint: info.mountpoint.chars().take(TEXT_CHARS_MAX).collect(),
        identity: info.identity,
        ..Default::default()
    };
    let before = loss_record::find(txn, cx.volume)?.unwrap_or_default();
    let mut losses = without_old(before.clone(), now);
    count_unnamed(&mut losses, op.unnamed, now);
    let mut reach = Reach::of((cx.session, &session));
    for file in &op.files {
        let is_writable = !trash::is_own(file.ino)
            && reach.has(txn, file.ino, &mut cx.work.budget)?
            && read::inode(txn, cx.volume, file.ino)?.is_some_and(|inode| !inode.read_only);
        if is_writable && !trash::is_removed(txn, cx.volume, file.ino)? {
            let file = Some(pb::LostFile { time: file.time.clamp(0, now.max(0)), ..*file });
            add(&mut losses, pb::Loss { file, ..reporter.clone() });
        }
    }
    if losses != before {
        txn.put(&keys::losses(cx.volume), &Losses(losses));
    }
    Ok(pb::Empty {})
}

fn without_old(mut losses: pb::Losses, now: i64) -> pb::Losses {
    let is_recent = |recorded: i64| now.saturating_sub(recorded) < LOSS_KEPT_S;
    losses.named.retain(|loss| is_recent(loss.recorded));
    if is_recent(losses.unnamed_recorded) { losses } else { pb::Losses { named: losses.named, ..Default::default() } }
}

fn count_unnamed(losses: &mut pb::Losses, count: u64, now: i64) {
    if count > 0 {
        losses.unnamed = losses.unnamed.saturating_add(count);
        losses.unnamed_recorded = now;
    }
}

/// A mount has one entry for a file, so a report that is repeated under the next session adds none.
fn add(losses: &mut pb::Losses, new: pb::Loss) {
    let ino = |loss: &pb::Loss| loss.file.unwrap_or_default().ino;
    let is_same_mount =
        |old: &pb::Loss| old.host == new.host && old.mountpoint == new.mountpoint && old.identity == new.identity;
    losses.named.retain(|old| ino(old) != ino(&new) || !is_same_mount(old));
    let now = new.recorded;
    losses.named.push(new);
    if losses.named.len() > LOSSES_MAX {
        let displaced = oldest_of_busiest(&losses.named);
        losses.named.remove(displaced);
        count_unnamed(losses, 1, now);
    }
}

/// The index of the oldest entry of the identity that has the most.
fn oldest_of_busiest(named: &[pb::Loss]) -> usize {
    let mut counts: BTreeMap<&str, usize> = BTreeMap::new();
    for loss in named {
        *counts.entry(&loss.identity).or_default() += 1;
    }
    (0..named.len()).min_by_key(|at| Reverse(counts[named[*at].identity.as_str()])).unwrap_or_default()
}

#[cfg(test)]
#[path = "report_losses_test.rs"]
mod tests;
