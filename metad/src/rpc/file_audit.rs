//! Logs each change of files that a client makes, with path and result, if `audit-files` is set. Changes of volumes are
//! always logged. Paths are looked up in a separate task, because results arrive on Raft's thread.

use super::audit;
use crate::metrics::AUDIT_LINES_DROPPED;
use crate::raft::node::RaftNode;
use bytes::Bytes;
use holdfast_proto::FsErrno;
use holdfast_proto::op::{Sender, op_name, op_sender};
use holdfast_proto::pb::{self, mutation::Op};
use holdfast_proto::places::places;
use holdfast_rules::apply::Verdict;
use holdfast_rules::query::path::{self, Hints};
use holdfast_rules::store::{KvCommit, StoreError, read};
use parking_lot::Mutex;
use prost::Message;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use tokio::sync::mpsc;

/// Most lines that wait to be written. Further ones are dropped, and their number is logged.
const WAITING_MAX: usize = 65_536;

/// What a client asked for.
pub struct Asked {
    who: String,
    session: u64,
    did: Did,
}

enum Did {
    /// A description in words.
    Volume(String),
    /// The operation and its places: names in directories, or inodes.
    Files(&'static str, Vec<(u64, Option<Bytes>)>),
    /// What the mount has done ahead.
    Steps(Vec<Did>),
    /// Each name gets the line of a single unlink.
    Unlinks(pb::UnlinkManyOp),
    /// Each name that has come back gets a line.
    Untrashes(Vec<pb::Returning>),
}

struct Line {
    asked: Asked,
    refused: Option<FsErrno>,
}

/// Passes lines that need a path to the task that looks it up.
pub struct FileAudit {
    lines: Option<mpsc::Sender<Line>>,
    /// Taken by `run`.
    inbox: Mutex<Option<mpsc::Receiver<Line>>>,
    lost: AtomicU64,
}

impl FileAudit {
    /// `enabled`: log changes of files, too.
    pub fn new(enabled: bool) -> Arc<FileAudit> {
        let (sender, inbox) = mpsc::channel(WAITING_MAX);
        let (lines, inbox) = (enabled.then_some(sender), Mutex::new(Some(inbox)));
        Arc::new(FileAudit { lines, inbox, lost: AtomicU64::new(0) })
    }

    /// Writes the lines that need a path. Runs until the process ends. Returns at once if the audit of files is off.
    pub async fn run(self: Arc<FileAudit>, node: Arc<RaftNode>) {
        let inbox = self.inbox.lock().take();
        let (Some(mut inbox), mut hints) = (inbox, Hints::default()) else { return };
        while let Some(line) = inbox.recv().await {
            match in_words(&node, &line, &mut hints) {
                Ok(did) => audit::note(&line.asked.who, did, &line.refused.map_or(Ok(()), Err)),
                Err(error) => {
                    metrics::counter!(AUDIT_LINES_DROPPED).increment(1);
                    tracing::warn!(%error, "look for the path of what was changed");
                }
            }
            let lost = self.lost.swap(0, Ordering::Relaxed);
            if lost > 0 {
                tracing::error!(lost, "audit: some changes came too fast to be logged");
            }
            // Lets requests of clients go first.
            tokio::task::yield_now().await;
        }
    }

    /// What to remember of a mutation until its result is known.
    pub fn asked(&self, who: &str, mutation: &pb::Mutation) -> Option<Box<Asked>> {
        let did = match mutation.op.as_ref()? {
            Op::FormatVolume(op) => {
                Did::Volume(format!("format volume {}", op.settings.as_ref().map_or("", |settings| &settings.name)))
            }
            Op::ConfigVolume(op) => Did::Volume(changed_settings(op)),
            Op::SetReplica(op) => {
                let pb::Replica { name, volume, storage, .. } = op.replica.as_deref()?;
                let verb = if storage.is_some() { "set" } else { "remove" };
                Did::Volume(format!("{verb} replica {name:?} of volume {volume}"))
            }
            Op::SetSource(op) => Did::Volume(format!("change a source of imports of volume {}", op.volume)),
            Op::CreateToken(op) => Did::Volume(format!(
                "create token {:?} for inode {}, {} s and {} bytes",
                op.id, op.root, op.lifetime_s, op.capacity_bytes
            )),
            Op::ChangeToken(op) if op.revokes => Did::Volume(format!("revoke token {:?}", op.id)),
            Op::ChangeToken(op) => Did::Volume(format!("extend token {:?}", op.id)),
            Op::Ahead(op) if self.lines.is_some() => {
                let ops = op.steps.iter().filter_map(|step| step.mutation.as_ref()?.op.as_ref());
                Did::Steps(ops.map(|op| Did::Files(op_name(op), places_of(op).unwrap_or_default())).collect())
            }
            Op::UnlinkMany(op) if self.lines.is_some() => Did::Unlinks(op.clone()),
            Op::Untrash(op) if self.lines.is_some() => Did::Untrashes(op.entries.clone()),
            op if self.lines.is_some() => Did::Files(op_name(op), places_of(op)?),
            _ => return None,
        };
        Some(Box::new(Asked { who: who.to_owned(), session: mutation.session, did }))
    }

    pub fn ended(&self, asked: Asked, verdict: &Verdict) {
        let (reply, refused) = match verdict {
            Verdict::Reply(reply) => (&reply[..], None),
            Verdict::Refused(errno) => (&[][..], Some(*errno)),
            // The request broke the protocol and changed nothing.
            Verdict::Failed(_) => return,
        };
        let Asked { who, session, did } = asked;
        let send = |did| self.send(Line { asked: Asked { who: who.clone(), session, did }, refused });
        match did {
            Did::Volume(did) => audit::note(&who, did, &refused.map_or(Ok(()), Err)),
            Did::Files(..) => send(did),
            Did::Steps(steps) => {
                let done = pb::AheadReply::decode(reply).unwrap_or_default().done;
                steps.into_iter().take(done as usize).for_each(send);
            }
            Did::Untrashes(entries) => {
                let errnos = pb::UntrashReply::decode(reply).unwrap_or_default().errnos;
                for (entry, _) in entries.into_iter().zip(errnos).filter(|(_, errno)| *errno == 0) {
                    send(Did::Files("untrash", vec![(entry.new_parent, Some(entry.new_name))]));
                }
            }
            Did::Unlinks(op) => {
                // A refusal is that of the first name.
                let count = pb::UnlinkManyReply::decode(reply).unwrap_or_default().done.max(1);
                for name in op.names.into_iter().take(count as usize) {
                    send(Did::Files("unlink", vec![(op.parent, Some(name))]));
                }
            }
        }
    }

    fn send(&self, line: Line) {
        if self.lines.as_ref().is_some_and(|lines| lines.try_send(line).is_err()) {
            self.lost.fetch_add(1, Ordering::Relaxed);
            metrics::counter!(AUDIT_LINES_DROPPED).increment(1);
        }
    }
}

fn changed_settings(op: &pb::ConfigVolumeOp) -> String {
    // Without `..`, so that a new setting cannot be forgotten.
    let pb::ConfigVolumeOp {
        name,
        capacity_bytes,
        inodes_max,
        storage,
        trash_days,
        inline_max,
        moves,
        keep_changes_s,
        keep_changes_bytes,
        retention,
        history_s,
        backup_interval_s,
        backup_key,
        role_keys,
        derived_key,
        trash_bytes_max,
        snapshot_schedule,
    } = op;
    let changes = [
        (capacity_bytes.is_some(), "capacity"),
        (inodes_max.is_some(), "inodes"),
        (trash_days.is_some() || trash_bytes_max.is_some(), "trash"),
        (snapshot_schedule.is_some(), "schedules of snapshots"),
        (inline_max.is_some(), "inline data"),
        (storage.is_some(), "store and credentials"),
        (*moves, "bucket"),
        (retention.is_some() || history_s.is_some(), "retention of backups"),
        (backup_interval_s.is_some(), "interval of backups"),
        (backup_key.is_some() || derived_key.is_some(), "key of backups"),
        (role_keys.is_some(), "keys of roles"),
        (keep_changes_s.is_some() || keep_changes_bytes.is_some(), "keep-changes"),
    ];
    let names: Vec<_> = changes.into_iter().filter(|(is_set, _)| *is_set).map(|(_, name)| name).collect();
    format!("change {} of volume {name}", if names.is_empty() { "nothing".to_owned() } else { names.join(", ") })
}

/// Where an operation changes something that users see. None: nowhere.
fn places_of(op: &Op) -> Option<Vec<(u64, Option<Bytes>)>> {
    let is_seen =
        op_sender(op) == Sender::User && !matches!(op, Op::JoinQuota(_) | Op::ContinueClone(_) | Op::CancelClone(_));
    is_seen.then(|| places(op).into_iter().map(|(ino, name)| (ino, name.cloned())).collect())
}

fn in_words(node: &RaftNode, line: &Line, hints: &mut Hints) -> Result<String, StoreError> {
    let Did::Files(op, places) = &line.asked.did else { return Ok(String::new()) };
    node.store().view(|view| {
        let volume = read::session(view, line.asked.session)?.map_or(0, |session| session.volume);
        let path = |(ino, name): &(u64, Option<Bytes>)| match name {
            Some(name) => path::of_name(view, volume, *ino, name, hints),
            None => path::of_inode(view, volume, *ino, hints),
        };
        let paths = places.iter().map(path).collect::<Result<Vec<_>, _>>()?;
        Ok(format!("{op} {} in volume {}", paths.join(" -> "), volume))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_line_names_the_change_log_and_a_move() {
        let nothing = || pb::ConfigVolumeOp { name: "v".into(), ..Default::default() };
        let storage = Some(Default::default());
        for (op, names) in [
            (pb::ConfigVolumeOp { keep_changes_s: Some(0), ..nothing() }, "keep-changes"),
            (
                pb::ConfigVolumeOp { keep_changes_bytes: Some(1), trash_days: Some(1), ..nothing() },
                "trash, keep-changes",
            ),
            (pb::ConfigVolumeOp { moves: true, storage, ..nothing() }, "store and credentials, bucket"),
            (nothing(), "nothing"),
        ] {
            assert_eq!(changed_settings(&op), format!("change {names} of volume v"));
        }
    }
}
