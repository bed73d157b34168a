//! On which inodes an answer depends. An answer must wait while a client can still contradict a change of one of them
//! (metad/src/rpc/clients/leases/recalls.md). Where that is not obvious, it depends on its whole volume.

use super::shown::Shows;
use crate::apply::tree::trash;
use crate::apply::{EVERY_DIR, Outcome, Verdict};
use holdfast_proto::FsErrno;
use holdfast_proto::pb::{self, mutation::Op, query::Ask};
use holdfast_proto::places::places;
use prost::Message;

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Depends {
    /// On the attributes and contents of these files, and on the names in these directories.
    On(Vec<u64>),
    OnVolume,
}

pub fn of_query(ask: &Ask, verdict: &Verdict) -> Depends {
    let named = match ask {
        Ask::Lookup(ask) => ask.parent,
        Ask::Getattr(ask) => ask.ino,
        Ask::Open(ask) => ask.ino,
        Ask::OrphanUse(ask) => ask.ino,
        Ask::Readdir(ask) => ask.ino,
        Ask::Owned(ask) => ask.ino,
        Ask::Readlink(ask) => ask.ino,
        Ask::GetXattr(ask) => ask.ino,
        Ask::ListXattr(ask) => ask.ino,
        Ask::ReadSlices(ask) => ask.ino,
        Ask::GetLock(ask) => ask.ino,
        Ask::LockWait(ask) => ask.ino,
        // No lease covers settings and sums.
        Ask::Follow(_) | Ask::Statfs(_) | Ask::Quotas(_) | Ask::Volume(_) | Ask::ListVolumes(_) | Ask::Group(_) => {
            return Depends::On(Vec::new());
        }
        // Nor does one cover locks and open files.
        Ask::OwnQuotas(_) | Ask::Who(_) => return Depends::On(Vec::new()),
        // It leaves out the directories that have an open change.
        Ask::Prefetch(_) => return Depends::On(Vec::new()),
        // A proxy only compares the answer with what its client has been told.
        Ask::Tokens(_) | Ask::Proxy(_) => return Depends::On(Vec::new()),
        Ask::Listings(ask) => return of_listings(ask, verdict),
        _ => return Depends::OnVolume,
    };
    with_answer(vec![named], Shows::of_ask(ask), verdict)
}

fn of_listings(ask: &pb::ListingsQuery, verdict: &Verdict) -> Depends {
    let Verdict::Reply(reply) = verdict else { return Depends::OnVolume };
    let listings = pb::ListingsReply::decode(reply.clone()).unwrap_or_default().listings;
    let dirs = ask.starts.iter().take(listings.len()).map(|start| start.ino);
    let entries = listings.iter().flat_map(|listing| &listing.entries).map(|entry| entry.ino);
    with_answer(dirs.chain(entries).collect(), Shows::Nothing, verdict)
}

pub fn of_mutation(op: &Op, Outcome { verdict, effects }: &Outcome) -> Depends {
    let reads_tree = match op {
        Op::BeginClone(_) | Op::ContinueClone(_) | Op::FinishClone(_) | Op::RemoveSnapshot(_) => true,
        Op::Import(_) | Op::SetQuota(_) | Op::JoinQuota(_) => true,
        Op::Rename(op) => moves_directory(op, verdict),
        _ => effects.dirs.contains(&EVERY_DIR),
    };
    if reads_tree {
        return Depends::OnVolume;
    }
    let mut inos: Vec<u64> = places(op).into_iter().map(|(ino, _)| ino).collect();
    // Each removal adds a name to the trash, whatever the trash has.
    inos.extend(effects.inos.iter().chain(&effects.dirs).filter(|ino| !trash::is_own(**ino)));
    with_answer(inos, Shows::of_op(op), verdict)
}

/// Such a rename has looked at all directories above its target.
fn moves_directory(op: &pb::RenameOp, verdict: &Verdict) -> bool {
    let Verdict::Reply(reply) = verdict else { return false };
    let is_moved =
        |attr: &pb::Attr| attr.kind() == pb::FileKind::Directory && ![op.parent, op.new_parent].contains(&attr.ino);
    op.parent != op.new_parent && pb::RemovedReply::decode(reply.clone()).unwrap_or_default().attrs.iter().any(is_moved)
}

fn with_answer(mut inos: Vec<u64>, shows: Shows, verdict: &Verdict) -> Depends {
    match verdict {
        Verdict::Reply(reply) => inos.extend(shows.ranges(reply).into_iter().map(|(first, _)| first)),
        Verdict::Failed(_) => inos.clear(),
        Verdict::Refused(FsErrno::NoEnt | FsErrno::Exist | FsErrno::Again | FsErrno::NoData) => {}
        // The reason may lie in an inode that the request does not name, as with ENOTEMPTY.
        Verdict::Refused(_) => return Depends::OnVolume,
    }
    Depends::On(inos)
}
