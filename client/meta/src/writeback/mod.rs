//! Writeback: a client answers operations by itself in directories that its session owns, and sends them to the cluster
//! in order, many at a time. `engine` decides and keeps them. This file waits, and `send` sends.
//!
//! - What the engine cannot do goes to the cluster, after everything that waits.
//! - The engine answers only while the leader cannot have taken the directories away (`is_sure`).
//! - What the cluster does not take is lost. Everybody concerned hears of it.
//!
#![doc = include_str!("owners.md")]

pub mod engine;
mod noted;
mod own;
mod ownership_policy;
mod proof;
pub mod queue;
mod room;
mod send;
mod upstream;
#[cfg(test)]
mod writeback_test;

use crate::outcome::{Answered, AnsweredBy, Limits, Outcome};
use crate::requests::core::OwnedDirs;
use crate::{Answer, MutationContext, Reply};
use bytes::Bytes;
use engine::{Asked, Engine, Tried};
use futures::future::BoxFuture;
use holdfast_common::error::ClientError;
use holdfast_common::uploads::Uploads;
use holdfast_notes::Notes;
use holdfast_proto::bugs::{Bug, planted};
use holdfast_proto::limits::OWNER_ANSWER_MS;
use holdfast_proto::pb::{self, mutation, query};
use holdfast_proto::places::places;
use holdfast_proto::{Ask, FsErrno, Op};
use parking_lot::Mutex;
use prost::Message;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};
use tokio::sync::{Notify, mpsc};
pub use upstream::Upstream;

/// The leader may take the directories away after OWNER_ANSWER_MS. Clocks may run at different rates.
pub const TRUST: Duration = Duration::from_millis(OWNER_ANSWER_MS * 9 / 10);
/// A query for the free space waits so long for operations that wait for a slow store. Its answer may lack them: they
/// were done only because there was much room.
const USAGE_WAIT: Duration = Duration::from_secs(1);

#[derive(Debug, Default)]
struct State {
    engine: Engine,
    /// When this client last knew that it was still an owner. A frame that the leader has answered proves it, unless
    /// the leader waits for a directory, or was not heard for too long.
    heard: Option<Instant>,
    suspends: holdfast_common::suspend::Suspends,
    /// Only the answer to a request can prove it.
    is_doubtful: bool,
    /// Somebody waits for that proof.
    wants_proof: bool,
    /// The process is about to stop, so it takes no further steps.
    is_paused: bool,
}

#[derive(Debug)]
pub struct Writeback {
    state: Mutex<State>,
    /// There is something to send.
    work: Notify,
    /// Somebody waits until it is sent.
    urgent: Notify,
    /// Steps were done or lost, a directory was loaded, or the leader was heard.
    progress: Notify,
    /// Objects on their way to the store.
    pub uploads: Uploads,
    losses: AtomicU64,
    lost: mpsc::UnboundedSender<Vec<u64>>,
    notes: Notes,
}

impl Writeback {
    /// Also returns where it reports the inodes of what is lost.
    pub fn new() -> (Arc<Writeback>, mpsc::UnboundedReceiver<Vec<u64>>) {
        Writeback::with_notes(Notes::default())
    }

    pub fn with_notes(notes: Notes) -> (Arc<Writeback>, mpsc::UnboundedReceiver<Vec<u64>>) {
        let (lost, told) = mpsc::unbounded_channel();
        let state = Mutex::default();
        let (work, urgent, progress) = (Notify::new(), Notify::new(), Notify::new());
        let (uploads, losses) = (Uploads::default(), AtomicU64::new(0));
        (Arc::new(Writeback { state, work, urgent, progress, uploads, losses, lost, notes }), told)
    }

    // ---- called by the link ------------------------------------------------------------------------------------

    /// The leader has answered a frame that was sent at this moment.
    pub fn heard(&self, sent: Instant) {
        self.state.lock().frame_answered(sent);
    }

    /// Others ask for directories. Returns which: call `forgotten` when the kernel has no names of them.
    pub fn recalled(&self, dirs: &[u64]) -> Vec<u64> {
        let mut state = self.state.lock();
        let leaving = state.engine.recalled(dirs, Instant::now());
        // Only an owner has something to prove.
        state.is_doubtful &= state.engine.is_owner();
        drop(state);
        self.progress.notify_waiters();
        self.hurry();
        leaving
    }

    pub fn forgotten(&self, dirs: &[u64]) {
        self.state.lock().engine.forgotten(dirs);
        self.hurry();
    }

    fn hurry(&self) {
        self.work.notify_one();
        self.urgent.notify_one();
    }

    // ---- called by the client ----------------------------------------------------------------------------------

    pub fn losses(&self) -> u64 {
        self.losses.load(Ordering::Acquire)
    }

    /// Whether this client decides about a directory or file.
    pub fn knows(&self, ino: u64) -> bool {
        self.state.lock().engine.knows(ino)
    }

    /// As `MetaApi::forget_slices`.
    pub fn forget_slices(&self, ino: u64) {
        self.state.lock().engine.forget_slices(ino);
    }

    /// Whether this client owns a directory for so long at least.
    pub fn owns_for(&self, dir: u64, time: Duration) -> bool {
        let state = self.state.lock();
        state.is_sure(Instant::now() + time) && state.engine.owns(dir)
    }

    /// The attributes behind a name in a directory that this client owns for so long at least.
    pub fn attr_for(&self, parent: u64, name: &Bytes, time: Duration) -> Option<pb::Attr> {
        let state = self.state.lock();
        if !state.is_sure(Instant::now() + time) || !state.engine.owns(parent) {
            return None;
        }
        let ask = pb::LookupQuery { parent, name: name.clone() }.into_wire();
        match state.engine.ask(&pb::Creds::default(), &ask) {
            Asked::Known(reply) => pb::EntryReply::decode(reply.ok()?).ok()?.attr,
            Asked::Flush | Asked::Ask => None,
        }
    }

    /// Brings attributes up to date that a lease covers. None: they may have changed.
    pub fn correct_for(&self, mut attr: pb::Attr, time: Duration) -> Option<pb::Attr> {
        let state = self.state.lock();
        let is_own = state.engine.knows(attr.ino);
        ((!is_own || state.is_sure(Instant::now() + time)) && state.engine.correct(&mut attr)).then_some(attr)
    }

    /// Steps that wait, and how long the first one has waited.
    pub fn waiting(&self) -> (usize, Duration) {
        let state = self.state.lock();
        let (count, since) = (state.engine.queue.len(), state.engine.queue.since);
        (count, since.map_or(Duration::ZERO, |since| since.elapsed()))
    }

    /// Does an operation, ahead of the cluster where it can.
    pub async fn mutate(
        &self,
        wire: &dyn Upstream,
        cx: MutationContext<'_>,
        creds: &pb::Creds,
        op: mutation::Op,
        limits: Limits,
    ) -> Result<AnsweredBy, ClientError> {
        if let mutation::Op::TouchAtimes(op) = op {
            return Box::pin(self.touch_atimes(wire, cx, creds, op, limits)).await;
        }
        let mut owned = None;
        // What waits is boxed, so that nothing large is moved for each operation that does not.
        loop {
            match self.attempt(wire, cx, creds, &op) {
                Some(Tried::Done(reply)) => return Ok(AnsweredBy::Writeback(Ok(reply))),
                Some(Tried::Refused(errno)) => return Ok(AnsweredBy::Writeback(Err(errno))),
                Some(Tried::Full) => Box::pin(self.until(limits, |state| !state.engine.queue.is_full())).await?,
                Some(Tried::Own(dir)) if owned != Some(dir) => {
                    owned = Some(dir);
                    Box::pin(self.own(wire, dir, limits)).await;
                }
                Some(Tried::Own(_) | Tried::Unsure) => {
                    return Box::pin(self.ask_cluster(wire, cx, creds, op, limits)).await.map(AnsweredBy::Cluster);
                }
                None => self.prove(wire, limits).await?,
            }
        }
    }

    /// None: first prove that this client is still an owner.
    fn attempt(
        &self,
        wire: &dyn Upstream,
        cx: MutationContext<'_>,
        creds: &pb::Creds,
        op: &mutation::Op,
    ) -> Option<Tried> {
        let now = Instant::now();
        let time = wire.time_at(now);
        let mut state = self.state.lock();
        if !state.is_sure(now) {
            if places(op).iter().any(|(ino, _)| state.engine.knows(*ino)) {
                return None;
            }
            // The next operation may be in a directory that is worth owning.
            state.wants_proof = state.is_doubtful;
            drop(state);
            self.work.notify_one();
            return Some(Tried::Unsure);
        }
        if state.is_paused || cx.check_session(state.engine.session()).is_err() || cx.check_cancelled().is_err() {
            return Some(Tried::Unsure);
        }
        let (had_work, count) = (state.has_work(), state.engine.queue.count());
        let tried = state.engine.attempt(creds, op, time.into(), now);
        if let Tried::Done(reply) = &tried {
            // A step cannot be taken back. Others wait for it, as for all that an owner has done.
            cx.cancellation_of(op).inspect(|cancellation| _ = cancellation.try_send());
            state.engine.queue.last_names(self.uploads.named_by(op));
            self.note_step(&state, count, cx.request, op, reply);
        }
        // Where there are limits, the next operation needs a new word of the cluster.
        state.wants_proof |= matches!(tried, Tried::Unsure) && state.engine.wants_room(now);
        let begins = !had_work && state.has_work();
        drop(state);
        if begins {
            self.work.notify_one();
        }
        Some(tried)
    }

    /// Reads of files that this client decides about are noted here, and others by the cluster.
    async fn touch_atimes(
        &self,
        wire: &dyn Upstream,
        cx: MutationContext<'_>,
        creds: &pb::Creds,
        op: pb::TouchAtimesOp,
        limits: Limits,
    ) -> Result<AnsweredBy, ClientError> {
        let (own, others): (Vec<_>, Vec<_>) = op.reads.into_iter().partition(|read| self.knows(read.ino));
        for reads in [own, others].into_iter().filter(|reads| !reads.is_empty()) {
            let op = pb::TouchAtimesOp { reads }.into_wire();
            if !matches!(self.attempt(wire, cx, creds, &op), Some(Tried::Done(_))) {
                self.ask_cluster(wire, cx, creds, op, limits).await?;
            }
        }
        Ok(AnsweredBy::Writeback(Ok(Bytes::new())))
    }

    /// Sends an operation to the cluster, after everything that was done before.
    async fn ask_cluster(
        &self,
        wire: &dyn Upstream,
        cx: MutationContext<'_>,
        creds: &pb::Creds,
        op: mutation::Op,
        limits: Limits,
    ) -> Outcome {
        let moved = self.directories_behind(wire, &op, limits).await;
        self.until(limits, |state| state.engine.begins(&op, &moved, Instant::now())).await?;
        let mut ending = Ending { writeback: self, op: &op, moved: &moved, attr: None };
        self.flush(limits).await?;
        self.stored(&op, limits).await?;
        let outcome = wire.mutate(cx, creds, op.clone(), limits).await;
        if let Ok(Answered { reply: Ok(reply), .. }) = &outcome {
            // Only replies with attributes begin like this one.
            ending.attr = pb::EntryReply::decode(reply.clone()).ok().and_then(|reply| reply.attr);
        }
        outcome
    }

    /// Waits until the objects that an operation names are in the store.
    pub async fn stored(&self, op: &mutation::Op, limits: Limits) -> Result<(), ClientError> {
        let reached = self.uploads.reached(self.uploads.named_by(op));
        let late = |_| ClientError::store("the store has not taken an object in time");
        tokio::time::timeout(limits.left(), reached).await.map_err(late)
    }

    /// The directories behind the names that an operation moves or removes. Their records change with it.
    async fn directories_behind(&self, wire: &dyn Upstream, op: &mutation::Op, limits: Limits) -> Vec<u64> {
        let mut found = Vec::new();
        if !matches!(op, mutation::Op::Rename(_) | mutation::Op::Rmdir(_)) {
            return found;
        }
        for (parent, name) in places(op) {
            let ask = pb::LookupQuery { parent, name: name.cloned().unwrap_or_default() }.into_wire();
            let known = match self.ask(&super::own_creds(), &ask) {
                Asked::Known(reply) => reply.ok(),
                Asked::Flush | Asked::Ask => {
                    wire.query(&super::own_creds(), ask, limits).await.ok().and_then(|answered| answered.reply.ok())
                }
            };
            found.extend(known.and_then(|reply| pb::EntryReply::decode(reply).ok()?.attr).map(|attr| attr.ino));
        }
        found
    }

    /// Waits until the cluster has done everything that was done here before this call. What is lost does not count.
    fn flush(&self, limits: Limits) -> BoxFuture<'_, Result<(), ClientError>> {
        Box::pin(async move {
            let through = {
                let state = self.state.lock();
                if state.engine.queue.is_empty() {
                    return Ok(());
                }
                state.engine.queue.count()
            };
            self.hurry();
            self.until(limits, |state| state.engine.queue.done >= through).await
        })
    }

    /// As `MetaApi::barrier`.
    pub async fn barrier(&self, limits: Limits) -> Result<(), ClientError> {
        if planted(Bug::HollowSync) {
            return Ok(());
        }
        let losses = self.losses();
        self.flush(limits).await?;
        if self.losses() == losses { Ok(()) } else { Err(ClientError::WritebackLost) }
    }

    /// Waits until this is true.
    async fn until(&self, limits: Limits, is_true: impl Fn(&mut State) -> bool) -> Result<(), ClientError> {
        loop {
            let mut progress = pin!(self.progress.notified());
            // Registered first, so that no progress is missed.
            progress.as_mut().enable();
            if is_true(&mut self.state.lock()) {
                return Ok(());
            }
            let overdue = |_| {
                let seconds = limits.wait.as_secs();
                ClientError::Unavailable(format!("it has not taken for {seconds} s what this mount has done"))
            };
            tokio::time::timeout(limits.left(), progress).await.map_err(overdue)?;
        }
    }

    // ---- questions ---------------------------------------------------------------------------------------------

    fn ask(&self, creds: &pb::Creds, ask: &query::Ask) -> Asked {
        self.state.lock().engine.ask(creds, ask)
    }

    /// Answers a query here, or else with `ask_cluster`. Asks again while this client changes files of the answer.
    pub async fn query<F: Future<Output = Result<Answer<Reply>, ClientError>>>(
        &self,
        wire: &dyn Upstream,
        creds: &pb::Creds,
        ask: &query::Ask,
        limits: Limits,
        ask_cluster: impl Fn() -> F,
    ) -> Result<AnsweredBy<Answer<Reply>>, ClientError> {
        loop {
            if let Some(reply) = self.answer(wire, creds, ask, limits).await? {
                return Ok(AnsweredBy::Writeback(reply));
            }
            let Answer { reply, log_index } = Box::pin(ask_cluster()).await?;
            if let Some(reply) = self.corrected(ask, reply)? {
                return Ok(AnsweredBy::Cluster(Answer { reply, log_index }));
            }
            if limits.began.elapsed() >= limits.wait {
                let seconds = limits.wait.as_secs();
                let why = format!("for {seconds} s, this client has changed the files of each answer before it came");
                return Err(ClientError::Unavailable(why));
            }
            self.flush(limits).await?;
        }
    }

    /// What this client knows by itself. None: ask the cluster, which has done everything from before this call that
    /// the answer depends on. Later operations are not waited for: a busy mount always has some.
    async fn answer(
        &self,
        wire: &dyn Upstream,
        creds: &pb::Creds,
        ask: &query::Ask,
        limits: Limits,
    ) -> Result<Option<Result<Bytes, FsErrno>>, ClientError> {
        loop {
            let (asked, is_sure) = {
                let state = self.state.lock();
                (state.engine.ask(creds, ask), state.is_sure(Instant::now()))
            };
            match asked {
                Asked::Known(_) if !is_sure => self.prove(wire, limits).await?,
                Asked::Known(reply) => return Ok(Some(reply)),
                Asked::Flush if matches!(ask, query::Ask::Statfs(_)) => {
                    let _ = self.flush(Limits { wait: USAGE_WAIT, ..limits }).await;
                    return Ok(None);
                }
                Asked::Flush => return self.flush(limits).await.map(|()| None),
                Asked::Ask => return Ok(None),
            }
        }
    }

    /// Brings a reply of the cluster up to what was done here since. None: it is outdated, so ask again.
    fn corrected(&self, ask: &query::Ask, reply: Reply) -> Result<Option<Reply>, ClientError> {
        Ok(match ask {
            query::Ask::Lookup(_) | query::Ask::Getattr(_) | query::Ask::Open(_) => {
                let mut entry: pb::EntryReply = reply.into_message()?;
                let is_correct = entry.attr.as_mut().is_none_or(|attr| self.state.lock().engine.correct(attr));
                is_correct.then(|| Reply::Decoded(Box::new(entry)))
            }
            query::Ask::Readdir(_) => {
                let mut page: pb::ReaddirReply = reply.into_message()?;
                let state = self.state.lock();
                let mut attrs = page.entries.iter_mut().filter_map(|entry| entry.attr.as_mut());
                attrs.all(|attr| state.engine.correct(attr)).then(|| Reply::Decoded(Box::new(page)))
            }
            _ => Some(reply),
        })
    }
}

impl OwnedDirs for Writeback {
    fn session_began(&self, session: u64) {
        self.begin(session);
    }

    fn session_ended(&self) {
        self.begin(0);
    }

    fn heard(&self, sent: Instant) {
        Writeback::heard(self, sent);
    }

    fn recalled(&self, dirs: &[u64]) -> Vec<u64> {
        Writeback::recalled(self, dirs)
    }

    fn forgotten(&self, dirs: &[u64]) {
        Writeback::forgotten(self, dirs);
    }
}

impl State {
    fn has_work(&self) -> bool {
        self.engine.has_work() || (self.wants_proof && self.engine.is_owner())
    }
}

/// An operation of the cluster that is under way.
struct Ending<'a> {
    writeback: &'a Writeback,
    op: &'a mutation::Op,
    moved: &'a [u64],
    /// Of the file or directory that it has made or changed.
    attr: Option<pb::Attr>,
}

impl Drop for Ending<'_> {
    fn drop(&mut self) {
        self.writeback.state.lock().engine.ended(self.op, self.moved, self.attr.as_ref(), Instant::now());
        self.writeback.progress.notify_waiters();
    }
}

fn decode<R: Message + Default>(reply: Bytes) -> Result<R, ClientError> {
    R::decode(reply).map_err(|error| ClientError::Protocol(format!("a reply does not decode: {error}")))
}
