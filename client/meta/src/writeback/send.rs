//! Sends what was done ahead, and returns directories. Tells everybody concerned what is lost.

use super::engine::Engine;
use super::{Upstream, Writeback, decode};
use crate::config::NO_DEADLINE;
use crate::outcome::Limits;
use holdfast_common::metrics;
use holdfast_notes::kinds::STEPS;
use holdfast_proto::{Op, pb};
use holdfast_rules::apply::EVERY_DIR;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

/// How long operations gather before they are sent, if they are few and nobody waits for them.
const GATHER: Duration = Duration::from_millis(100);
/// Pause before a step is sent again that the cluster could not do yet.
const LATER: Duration = Duration::from_millis(10);
/// While objects are on their way and others wait for a directory, the leader hears so often of this mount.
const ALIVE_EVERY: Duration = Duration::from_millis(500);
/// How often idle directories are looked for.
const TIDY_EVERY: Duration = Duration::from_secs(1);
const WATCH_EVERY: Duration = Duration::from_millis(500);

impl Writeback {
    /// Sends what was done, until the link is stopped.
    pub async fn run(self: Arc<Self>, wire: Arc<dyn Upstream>) {
        let mut stopped = wire.stopped();
        let mut tidied = Instant::now();
        loop {
            tokio::select! {
                () = &mut stopped => return,
                () = self.work.notified() => {}
                () = tokio::time::sleep(TIDY_EVERY) => {}
            }
            self.tidy(&*wire, &mut tidied);
            while self.state.lock().has_work() {
                if !self.state.lock().engine.queue.fills_batch() {
                    let _ = tokio::time::timeout(GATHER, self.urgent.notified()).await;
                }
                self.tidy(&*wire, &mut tidied);
                tokio::select! {
                    () = &mut stopped => return,
                    () = self.send(&*wire) => {}
                }
            }
        }
    }

    /// Tells the metrics what waits. Runs until the client is dropped.
    pub async fn watch(self: Arc<Self>) {
        while !self.lost.is_closed() {
            let (count, age) = self.waiting();
            metrics::unsent(count, age);
            tokio::time::sleep(WATCH_EVERY).await;
        }
    }

    fn tidy(&self, wire: &dyn Upstream, tidied: &mut Instant) {
        if tidied.elapsed() < TIDY_EVERY {
            return;
        }
        *tidied = Instant::now();
        let idle = self.state.lock().engine.tidy(*tidied);
        if !idle.is_empty() {
            wire.clear_owned(idle);
        }
    }

    /// Waits until the objects are stored that the next step names, or until the leader must hear of this mount.
    async fn wait_for_objects(&self) {
        loop {
            let (needed, is_awaited) = {
                let mut state = self.state.lock();
                state.engine.queue.stored = self.uploads.stored();
                (state.engine.queue.needs(), state.engine.owes() || state.wants_proof)
            };
            if needed <= self.uploads.stored() {
                return;
            }
            let is_late = tokio::time::timeout(ALIVE_EVERY, self.uploads.reached(needed)).await.is_err();
            if is_late && is_awaited {
                return;
            }
        }
    }

    async fn send(&self, wire: &dyn Upstream) {
        self.wait_for_objects().await;
        let (batch, session, sent_before) = {
            let mut state = self.state.lock();
            state.wants_proof = false;
            (state.engine.batch(), state.engine.session(), state.engine.queue.done)
        };
        let limits = Limits { began: Instant::now(), wait: NO_DEADLINE };
        let answer = (STEPS, sent_before);
        let outcome = wire.send_steps((session, answer), batch.op.clone().into_wire(), &batch.dirs, limits).await;
        metrics::record(metrics::META_SECONDS, "sent_ahead", limits.began.elapsed());
        let reply = outcome.and_then(|answered| decode::<pb::AheadReply>(answered.reply?));
        match reply {
            Ok(reply) => {
                let pb::AheadReply { done, later, returns_all, .. } = reply;
                let is_same = {
                    let mut state = self.state.lock();
                    state.batch_answered(limits.began);
                    let before = state.engine.queue.done;
                    let is_same = state.engine.confirmed(&batch.op, reply, Instant::now());
                    self.note_confirmed(before..state.engine.queue.done, answer);
                    is_same
                };
                if !is_same {
                    let step = batch.op.steps.get(done as usize);
                    tracing::error!(?step, "the cluster has another result than this mount: please report it");
                    self.lose("the cluster has another result");
                } else if returns_all {
                    wire.clear_owned(self.recalled(&[EVERY_DIR]));
                }
                if is_same && later {
                    tokio::time::sleep(LATER).await;
                }
            }
            Err(error) => {
                self.lose(&error.to_string());
                self.note_confirmed(0..0, answer);
            }
        }
        self.progress.notify_waiters();
    }

    fn lose(&self, why: &str) {
        self.give_up(Engine::lose, why);
    }

    /// `lose` drops all steps, and returns the inodes concerned.
    fn give_up(&self, lose: impl FnOnce(&mut Engine) -> Vec<u64>, why: &str) {
        let mut state = self.state.lock();
        (state.heard, state.is_doubtful) = (None, false);
        let before = state.engine.queue.done;
        let lost = lose(&mut state.engine);
        self.note_lost(before..state.engine.queue.done, &lost);
        // Under the lock: who finds the queue empty also finds the loss.
        if !lost.is_empty() {
            self.count_loss(&lost, why);
            // Nobody listens after the unmount.
            drop(self.lost.send(lost));
        }
    }

    pub(super) fn count_loss(&self, lost: &[u64], why: &str) {
        let files = lost.len();
        tracing::error!(files, why, "what this mount had done and not sent is lost: fsync and close fail with EIO");
        self.losses.fetch_add(1, Ordering::AcqRel);
        metrics::failed(metrics::LOSSES);
    }

    pub fn keep_to_token(&self) {
        self.state.lock().engine.queue.is_of_token = true;
    }

    pub fn set_volume(&self, volume: u32) {
        self.state.lock().engine.set_volume(volume);
    }

    /// A session begins, and owns nothing yet. 0: the last one has ended.
    pub fn begin(&self, session: u64) {
        self.give_up(|engine| engine.begin(session), "the session has ended");
        self.progress.notify_waiters();
    }
}
