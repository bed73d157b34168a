//! Pure: the smallest and the largest size that the kernel can have of a file.
//!
//! Invariant: the bounds hold now, and after each message that the kernel has not acted on yet. Only a proof narrows
//! them: a later request, or an observation of the size.

/// The reply to a request that holds the inode's lock, and changes the kernel's size.
#[derive(Clone, Copy, Debug)]
pub(super) struct SizeReply {
    /// The thread that gets the reply. 0: hidden, or the reply is not sent yet.
    pub thread: u32,
    pub size: u64,
    pub effect: Effect,
    /// No other message can give the kernel this size (`Raises`), or another one after it (`Sets`).
    is_alone: bool,
    /// The kernel may have got an error in its place.
    may_be_missed: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Effect {
    /// A write, a fallocate or a copy.
    Raises,
    /// A setattr or a link. The kernel takes the size however old it is.
    Sets,
}

/// A FUSE_NOTIFY_STORE that may not have raised the size yet.
#[derive(Clone, Copy, Debug)]
struct Store {
    size: u64,
    /// No other message can give the kernel this size.
    is_alone: bool,
    /// A reply may set a smaller size after it.
    may_be_undone: bool,
}

#[derive(Clone, Debug)]
pub(super) struct Bounds {
    pub min: u64,
    pub max: u64,
    /// The last such reply, unless the kernel has surely taken it. The lock proves that it has taken the earlier ones.
    pub reply: Option<SizeReply>,
    store: Option<Store>,
}

impl Default for Bounds {
    /// The size is unknown.
    fn default() -> Bounds {
        Bounds { min: 0, max: u64::MAX, reply: None, store: None }
    }
}

impl Bounds {
    pub fn exactly(size: u64) -> Bounds {
        Bounds { min: size, max: size, ..Bounds::default() }
    }

    pub fn exact(&self) -> Option<u64> {
        (self.min == self.max).then_some(self.min)
    }

    /// Some reply was not delivered. It may be the last one or an earlier one.
    pub fn miss_reply(&mut self) {
        self.min = 0;
        self.max = u64::MAX;
        self.reply = self.reply.map(|reply| SizeReply { may_be_missed: true, ..reply });
    }

    /// The kernel gets attributes that it may take or ignore.
    pub fn offer(&mut self, size: u64) {
        self.min = self.min.min(size);
        self.max = self.max.max(size);
        if let Some(reply) = &mut self.reply {
            reply.is_alone &= reply.effect == Effect::Sets && reply.size == size;
            if reply.effect == Effect::Raises {
                reply.size = reply.size.min(size);
            }
        }
    }

    /// Narrows the bounds to a size that the kernel was just seen to have.
    /// `ends_writes`: a write that has raised the size never raises it a second time.
    pub fn observe(&mut self, size: u64, ends_writes: bool) {
        self.store.take_if(|store| store.is_alone && size >= store.size);
        self.reply.take_if(|it| ends_writes && it.effect == Effect::Raises && it.is_alone && size >= it.size);
        let coming = self.reply.map(|reply| reply.size).max(self.store.map(|store| store.size));
        self.max = size.max(coming.unwrap_or(0));
        self.min = size.min(self.pending_set().unwrap_or(size));
    }

    // ---- replies under the inode's lock ------------------------------------------------------------------------

    /// A reply will raise the size to `end`. `appends`: the kernel's size was smaller when it sent the request.
    pub fn expect_raise(&mut self, thread: u32, end: u64, appends: bool) {
        self.confirm_set();
        // A large write(2) sends several requests, and the kernel raises its size after the last one.
        let size = self.reply.filter(|earlier| !earlier.may_be_missed).map_or(end, |earlier| earlier.size.max(end));
        let is_alone = self.max < end || (appends && self.max == u64::MAX);
        self.reply = Some(SizeReply { thread, size, effect: Effect::Raises, is_alone, may_be_missed: false });
        self.max = self.max.max(end);
        self.store.iter_mut().for_each(|store| store.is_alone &= end < store.size);
    }

    /// A reply will set the size.
    pub fn expect_set(&mut self, thread: u32, size: u64) {
        self.offer(size);
        self.reply = Some(SizeReply {
            thread,
            size,
            effect: Effect::Sets,
            is_alone: self.store.is_none(),
            may_be_missed: false,
        });
        self.store = self.store.map(|store| Store { is_alone: false, may_be_undone: true, ..store });
    }

    /// The size of a reply that may still replace the kernel's.
    pub fn pending_set(&self) -> Option<u64> {
        self.reply.filter(|reply| reply.effect == Effect::Sets).map(|reply| reply.size)
    }

    /// The size to which a reply may still raise the kernel's.
    pub fn pending_raise(&self) -> Option<u64> {
        self.reply.filter(|reply| reply.effect == Effect::Raises).map(|reply| reply.size)
    }

    /// The bounds for the next holder of the inode's lock.
    pub fn under_lock(&self) -> Bounds {
        let mut confirmed = self.clone();
        confirmed.confirm();
        confirmed
    }

    /// The system call of the last reply has returned.
    pub fn confirm(&mut self) {
        match self.reply.take().filter(|reply| !reply.may_be_missed) {
            Some(SizeReply { effect: Effect::Raises, size, .. }) => self.min = self.min.max(size),
            Some(SizeReply { effect: Effect::Sets, size, is_alone: true, .. }) => {
                self.min = size;
                self.max = size;
            }
            _ => {}
        }
    }

    /// The same if that was a setattr or a link.
    pub fn confirm_set(&mut self) {
        if self.pending_set().is_some() {
            self.confirm();
        }
    }

    // ---- stores ------------------------------------------------------------------------------------------------

    pub fn begin_store(&mut self, size: u64) {
        self.store = Some(Store { size, is_alone: self.max < size, may_be_undone: false });
        self.max = self.max.max(size);
        if let Some(reply) = self.reply.as_mut().filter(|reply| reply.effect == Effect::Raises) {
            reply.is_alone &= size < reply.size;
        }
    }

    pub fn has_pending_store(&self) -> bool {
        self.store.is_some()
    }

    /// A store waits for its page only after it has raised the size. So one that waits for this fill is done with that.
    pub fn end_store_blocked_by(&mut self, fill: &std::ops::Range<u64>) {
        self.store.take_if(|store| fill.contains(&store.size.saturating_sub(1)));
    }

    pub fn end_store(&mut self) {
        if let Some(store) = self.store.take().filter(|store| !store.may_be_undone) {
            self.min = self.min.max(store.size);
        }
    }
}
