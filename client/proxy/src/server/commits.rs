//! The commits on a token's stream. The nodes cannot see the bucket, and one commit of a missing block would halt the
//! volume's replica. So the proxy checks each block first. It also compacts, which a token may not.

use super::holder::Holder;
use super::{Proxy, blocks};
use futures::stream::{self, StreamExt, TryStreamExt};
use holdfast_blocks::keys::slice_blocks;
use holdfast_common::Ino;
use holdfast_proto::limits::{CHUNK_BYTES, SESSION_SLOTS_MAX};
use holdfast_proto::pb::{self, mutation::Op, response};
use holdfast_proto::slice_id;
use parking_lot::Mutex;
use prost::Message;
use std::collections::{BTreeSet, HashMap};
use tonic::Status;

/// Blocks that are read back at a time, after another proxy has stored them.
const READS_MAX: usize = 8;

/// The commits in a mutation, each with the number of its step.
fn commits_in(mutation: &pb::Mutation) -> Vec<(Option<u32>, &pb::CommitWriteOp)> {
    fn commit_of(mutation: &pb::Mutation) -> Option<&pb::CommitWriteOp> {
        if let Some(Op::CommitWrite(commit)) = &mutation.op { Some(commit) } else { None }
    }
    let Some(Op::Ahead(ahead)) = &mutation.op else {
        return commit_of(mutation).map(|commit| (None, commit)).into_iter().collect();
    };
    let steps = (0..).zip(&ahead.steps);
    steps.filter_map(|(number, step)| Some((Some(number), commit_of(step.mutation.as_ref()?)?))).collect()
}

/// Whether the bucket has all blocks that a mutation commits, with their checksums.
pub(crate) async fn are_stored(proxy: &Proxy, holder: &Holder, mutation: &pb::Mutation) -> Result<bool, Status> {
    let mut named = Vec::new();
    let mut sessions = BTreeSet::new();
    for piece in commits_in(mutation).into_iter().flat_map(|(_, commit)| &commit.slices) {
        if piece.slice_len == 0 {
            continue;
        }
        let has_all_checksums = piece.block_crc32c.len() == piece.slice_len.div_ceil(proxy.block_bytes) as usize;
        if piece.slice_len > CHUNK_BYTES || !has_all_checksums {
            return Ok(false);
        }
        sessions.insert(slice_id::session(piece.slice_id));
        let names = slice_blocks(piece.slice_id, piece.slice_len, proxy.block_bytes);
        named.extend(names.zip(piece.block_crc32c.iter().copied()));
    }
    // The pieces of one object follow each other.
    named.dedup();
    // A look at the block of another token would confirm a guess of its checksum.
    for session in sessions {
        if !holder.has_session(session).await? {
            return Ok(false);
        }
    }
    let check = |(name, crc32c)| async move { Ok(blocks::checksum(proxy, holder, name).await? == Some(crc32c)) };
    stream::iter(named).map(check).buffer_unordered(READS_MAX).try_all(|is_stored| async move { is_stored }).await
}

/// A commit that adds to the pieces of a file.
struct Addition {
    step: Option<u32>,
    ino: u64,
    slices: u32,
}

/// The commits of one stream that wait for their answers. Only one that was done shows that the file is the token's.
#[derive(Default)]
pub struct Unanswered(Mutex<HashMap<u64, Vec<Addition>>>);

impl Unanswered {
    pub fn note(&self, request: u64, mutation: &pb::Mutation) {
        let mut commits = commits_in(mutation);
        // Most files are written once.
        commits.retain(|(_, commit)| !matches!(commit.slices[..], [] | [pb::Piece { chunk_offset: 0, .. }]));
        let mut waiting = self.0.lock();
        if !commits.is_empty() && waiting.len() < SESSION_SLOTS_MAX as usize {
            let addition = |(step, commit): (_, &pb::CommitWriteOp)| Addition {
                step,
                ino: commit.ino,
                slices: commit.slices.len() as u32,
            };
            waiting.insert(request, commits.into_iter().map(addition).collect());
        }
    }

    pub fn answered(&self, proxy: &Proxy, holder: &Holder, answer: &pb::Response) {
        let Some(additions) = self.0.lock().remove(&answer.id) else { return };
        let Some(response::Result::Reply(reply)) = &answer.result else { return };
        let steps_done = pb::AheadReply::decode(reply.clone()).map_or(0, |reply| reply.done);
        for addition in additions.iter().filter(|addition| addition.step.is_none_or(|step| step < steps_done)) {
            proxy.payers.lock().insert(addition.ino, holder.uploads.clone());
            proxy.data.compact_for_other(Ino::new(addition.ino), addition.slices);
        }
    }
}
