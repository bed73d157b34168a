//! The steps that wait are also notes, so the next process of the mount sends them.
//!
//! Invariant: a step is noted together with the answer to its request, and removed together with the marks of its loss.

use super::{State, Writeback, decode};
use crate::requests::answers;
use bytes::Bytes;
use holdfast_notes::kinds::{self, ONLY, STEPS};
use holdfast_notes::{Edit, Found, Key, Request};
use holdfast_proto::bugs::{Bug, planted};
use holdfast_proto::pb;
use holdfast_proto::pb::mutation::Op;
use holdfast_rules::store::owner_record::Owner;
use prost::Message;
use std::ops::Range;
use std::sync::atomic::Ordering;
use std::time::Instant;

/// `steps`: the counts of the queue before and after them.
fn remove(edit: &mut Edit, steps: Range<u64>) {
    steps.for_each(|before| edit.remove::<kinds::Step>((before + 1, 0)));
}

fn op_of(step: &pb::Step) -> Option<&Op> {
    step.mutation.as_ref()?.op.as_ref()
}

impl Writeback {
    /// As `MetaClient::pause_writeback`.
    pub fn pause(&self, is_paused: bool) {
        self.state.lock().is_paused = is_paused;
    }

    /// Notes the last step, if the queue has got one since it had `count`.
    pub(super) fn note_step(&self, state: &State, count: u64, request: Option<&Request>, op: &Op, reply: &Bytes) {
        let last = state.engine.queue.last().filter(|(number, ..)| *number > count && self.notes.are_on());
        let Some((number, step, changed)) = last else { return };
        let (note, answer) = (kinds::Step { step: step.clone(), changed: changed.to_vec() }, answers::key(request, op));
        self.notes.edit(|edit| {
            edit.put((number, 0), &note);
            answers::note(edit, answer, Some(reply));
        });
    }

    pub(super) fn note_owner(&self, state: &State) {
        let owner = state.engine.owner().map(|id| kinds::Owner { id });
        self.notes.edit(|edit| edit.set(ONLY, owner.as_ref()));
    }

    pub(super) fn note_confirmed(&self, steps: Range<u64>, answer: Key) {
        self.notes.edit(|edit| {
            remove(edit, steps);
            edit.remove::<kinds::Answer>(answer);
        });
    }

    pub(super) fn note_lost(&self, steps: Range<u64>, inos: &[u64]) {
        if steps.is_empty() {
            return;
        }
        self.notes.edit(|edit| {
            remove(edit, steps);
            inos.iter().for_each(|ino| edit.put((*ino, 0), &kinds::Lost {}));
            edit.put(ONLY, &kinds::Losses { count: self.losses() + 1 });
        });
    }

    /// As `MetaClient::resume_steps`. Steps keep their order, so the first one that is lost takes all later ones along.
    pub fn resume(&self, found: &Found, is_lost: &impl Fn(u64) -> bool) -> Vec<u64> {
        self.losses.store(found.get::<kinds::Losses>(ONLY).map_or(0, |losses| losses.count), Ordering::Release);
        let mut state = self.state.lock();
        let session = state.engine.session();
        let owner = found.get::<kinds::Owner>(ONLY).filter(|owner| Owner::session_of(owner.id) == session);
        owner.inspect(|owner| state.engine.inherit(owner.id));
        let mut steps = found.all::<kinds::Step>().map(|((number, _), step)| (number, step)).peekable();
        let before = steps.peek().map_or(0, |(number, _)| number.saturating_sub(1));
        let reply = found.get::<kinds::Answer>((STEPS, before)).and_then(|answer| answer.reply);
        let done = reply.and_then(|reply| decode::<pb::AheadReply>(reply).ok()).map_or(0, |reply| reply.done);
        let done = if planted(Bug::DroppedSteps) { usize::MAX } else { done as usize };
        let queue = &mut state.engine.queue;
        queue.done = before + steps.by_ref().take(done).count() as u64;
        self.note_confirmed(before..queue.done, (STEPS, before));
        found.all_of::<kinds::Answer>(STEPS).for_each(|(key, _)| self.notes.remove::<kinds::Answer>(key));
        let names_lost = |step: &pb::Step| match op_of(step) {
            Some(Op::CommitWrite(op)) => op.slices.iter().any(|slice| is_lost(slice.slice_id)),
            _ => false,
        };
        while let Some((_, noted)) = steps.next_if(|(_, noted)| owner.is_some() && !names_lost(&noted.step)) {
            let (bytes, uploads) =
                (noted.step.encoded_len() + 8, op_of(&noted.step).map(|op| self.uploads.named_by(op)));
            queue.push(noted.step, bytes, noted.changed, Instant::now());
            queue.last_names(uploads.unwrap_or_default());
        }
        let lost: Vec<Vec<u64>> = steps.map(|(_, noted)| noted.changed).collect();
        let (count, inos) = (queue.count(), lost.concat());
        self.note_lost(count..count + lost.len() as u64, &inos);
        drop(state);
        if !lost.is_empty() {
            self.count_loss(&inos, "the last process of the mount has died with their data, or their session");
        }
        self.hurry();
        inos
    }
}
