//! Changes: a page of a volume's change log, as a client sees it from its root. It learns no name above that.

use super::View;
use crate::apply::context::Ruling;
use crate::store::change_record;
use bytes::Bytes;
use holdfast_proto::pb::{self, ChangeKind, ChangedPath, change_log::Phase};
use holdfast_proto::{FsErrno, ROOT_INO};
use std::ops::ControlFlow;

/// A reply ends behind the record with which it has read so many bytes.
const READ_BYTES_MAX: usize = 256 << 10;

pub fn answer(view: &View<'_>, query: &pb::ChangesQuery) -> Ruling<pb::ChangesReply> {
    let log = match change_record::log(view.kv, view.volume)? {
        Some(log) if log.phase() == Phase::Recording => log,
        _ if crate::store::read::settings(view.kv, view.volume)?.keep_changes_s == 0 => {
            return Err(FsErrno::NoData.into());
        }
        _ => return Err(FsErrno::Again.into()),
    };
    let (first, last) = (log.first.unwrap_or_default(), log.last.unwrap_or_default());
    let after = query.after.unwrap_or(if query.from_oldest { first } else { last });
    let mut reply = pb::ChangesReply { changes: Vec::new(), began: Some(after), reached: Some(after), is_end: true };
    if after == last {
        return Ok(reply);
    }
    let root = if query.root == 0 { view.root } else { query.root };
    let sight = Sight { granted: view.root, root, below: &query.below };
    let (mut is_known, mut read_bytes) = (after == first, 0);
    // The first record has the change before the cursor, unless that is trimmed.
    let from = after.number.saturating_add(u64::from(is_known));
    change_record::each_from(view.kv, view.volume, from, |end, record, bytes| {
        is_known |= after.number > first.number && record.time == after.time;
        if !is_known {
            return ControlFlow::Break(());
        }
        let numbers = (end + 1).saturating_sub(record.changes.len() as u64)..;
        for (number, change) in numbers.zip(record.changes).filter(|(number, _)| *number > after.number) {
            let cursor = Some(pb::ChangeCursor { number, time: record.time });
            reply.changes.extend(sight.of(change).map(|seen| pb::Change { cursor, ..seen }));
        }
        reply.reached = Some(pb::ChangeCursor { number: end, time: record.time });
        read_bytes += bytes;
        if read_bytes < READ_BYTES_MAX || end == after.number {
            ControlFlow::Continue(())
        } else {
            ControlFlow::Break(())
        }
    })?;
    reply.is_end = reply.reached == Some(last);
    if is_known { Ok(reply) } else { Err(FsErrno::Stale.into()) }
}

/// The part of a volume that a client asks about.
struct Sight<'a> {
    /// The session's root. `root` is below it now, but may have been elsewhere at the time of a change.
    granted: u64,
    root: u64,
    below: &'a Bytes,
}

enum Lies {
    /// With its path from the root.
    Inside(Bytes),
    /// On the way from the root to `below`.
    Above,
    Outside,
}

fn starts_with(path: &[u8], above: &[u8]) -> bool {
    above.is_empty() || path.strip_prefix(above).is_some_and(|rest| matches!(rest.first(), None | Some(b'/')))
}

impl Sight<'_> {
    fn place(&self, at: Option<ChangedPath>, kind: ChangeKind) -> Lies {
        let Some(ChangedPath { path, inos }) = at else { return Lies::Outside };
        if self.granted != ROOT_INO && !inos.contains(&self.granted) {
            return Lies::Outside;
        }
        let path = match inos.iter().position(|ino| *ino == self.root) {
            _ if self.root == ROOT_INO => path,
            Some(at) if at + 1 < inos.len() => {
                path.slice_ref(path.splitn(at + 2, |byte| *byte == b'/').last().unwrap_or_default())
            }
            // The name of the root lies above it.
            Some(_) if kind == ChangeKind::Attributes => Bytes::new(),
            _ => return Lies::Outside,
        };
        match (starts_with(&path, self.below), starts_with(self.below, &path)) {
            (true, _) => Lies::Inside(path),
            (false, true) => Lies::Above,
            (false, false) => Lies::Outside,
        }
    }

    /// What moves into sight is created, and what moves out of it is removed.
    fn of(&self, mut change: pb::Change) -> Option<pb::Change> {
        let kind = change.kind();
        let bare = |path| Some(ChangedPath { path, inos: Vec::new() });
        let whole =
            |kind: ChangeKind, path, change| pb::Change { kind: kind.into(), at: bare(path), whole: true, ..change };
        // Nothing tells what `below` is in a directory that has come or gone.
        let unknown = pb::Change::default();
        let moves = kind == ChangeKind::Renamed || change.whole;
        Some(match (self.place(change.at.take(), kind), self.place(change.from.take(), kind)) {
            _ if kind == ChangeKind::Unknown => change,
            (Lies::Inside(at), Lies::Inside(from)) => pb::Change { at: bare(at), from: bare(from), ..change },
            (Lies::Inside(at), _) if kind == ChangeKind::Renamed => whole(ChangeKind::Created, at, change),
            (Lies::Inside(at), _) => pb::Change { at: bare(at), ..change },
            (_, Lies::Inside(from)) => whole(ChangeKind::Removed, from, change),
            (Lies::Above, _) if moves && kind != ChangeKind::Removed => {
                whole(ChangeKind::Created, self.below.clone(), unknown)
            }
            (Lies::Above, _) | (_, Lies::Above) if moves => whole(ChangeKind::Removed, self.below.clone(), unknown),
            _ => return None,
        })
    }
}
