//! Pure: the size in a reply with attributes.
//!
//! Invariant: while a file is open, only the replies to the agent and to a truncation change the kernel's size.

use super::bounds::Bounds;
use super::{Known, Next, Pages, Step, poll};
use holdfast_proto::bugs::{Bug, planted};
use std::time::Instant;

/// How to send the reply to a lookup or a getattr.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Delivery {
    Plain,
    /// After an invalidation of the attributes. The kernel then ignores the reply, and stat(2) still shows it.
    Voided,
}

impl Pages {
    /// The kernel gets attributes of a file that is not open, so no program can see its pages change.
    pub(crate) fn show_closed(&mut self, attr: Known) {
        let kept = &mut self.kept;
        if kept.newest == 0 && kept.bounds.reply.is_none() {
            kept.bounds = Bounds::exactly(attr.size);
            kept.is_size_assumed = true;
        }
        kept.bounds.offer(attr.size);
        kept.newest = kept.newest.max(attr.version);
    }

    /// The kernel takes the size in the reply to a create, before any program can use the file.
    pub(crate) fn show_created(&mut self, attr: Known) {
        if self.handles == 0 {
            self.kept.bounds = Bounds::exactly(attr.size);
            self.kept.newest = attr.version;
        }
    }

    /// Decides on a reply that the kernel ignores if anything has overtaken it. `is_fresh`: a refresh has ended.
    pub fn show(&mut self, attr: Known, is_fresh: bool, now: Instant) -> Next<Delivery> {
        if self.handles == 0 {
            self.show_closed(attr);
            return Next::Done(Delivery::Plain);
        }
        if (is_fresh && self.kept.bounds.exact() == Some(attr.size)) || planted(Bug::UnvoidedReply) {
            return Next::Done(Delivery::Plain);
        }
        if self.agent.needs_quiet() { poll(now) } else { Next::Done(Delivery::Voided) }
    }

    /// The size for the reply to a link, or to a setattr that does not truncate: the one that the kernel has.
    pub(crate) fn repeat_size(&mut self, thread: u32, attr: Known, now: Instant) -> Next<u64> {
        if self.handles == 0 {
            return Next::Done(self.truncated(thread, attr, attr));
        }
        if self.agent.is_lowering() {
            return Next::Wait(None);
        }
        let size = match self.kept.bounds.exact() {
            Some(size) => size,
            // A killed caller has got its reply, and has released the lock.
            None if self.agent.has_failed(now) || self.kept.lock_holder.is_none() => self.size,
            None => return self.agent.attach().unwrap_or(poll(now)),
        };
        self.set_by_reply(thread, size);
        Next::Done(size)
    }

    /// The size for the reply to a truncation.
    pub(crate) fn truncated(&mut self, thread: u32, attr: Known, known: Known) -> u64 {
        if self.handles == 0 || self.kept.version < attr.version {
            self.size = if self.handles == 0 { attr.size } else { attr.size.min(known.size) };
            self.kept.newest = self.kept.newest.max(attr.version);
            match &mut self.running {
                Some(running) if running.step == Step::Drop && running.known.version < attr.version => {
                    running.known.size = self.size;
                }
                None if self.handles > 0 && self.kept.cached.is_empty() => self.kept.version = attr.version,
                _ => {}
            }
        }
        self.set_by_reply(thread, self.size);
        self.size
    }

    fn set_by_reply(&mut self, thread: u32, size: u64) {
        self.kept.lock_holder = None;
        self.append_offsets = None;
        self.append_end = None;
        self.kept.bounds.expect_set(thread, size);
    }
}
