//! Link: what all parts of a client share, and the outbound half of its stream. That half puts all queued requests into
//! one frame whenever the transport has room. `Core` makes all decisions.

use super::bearer::Bearer;
use super::known::Known;
use super::nodes::{Nodes, Way};
use crate::NameCache;
use crate::config::{MetaConfig, TlsConfig};
use crate::renewal::{self, contents};
use crate::requests::core::{Core, Effects, NotTaken};
use crate::transport::channel::patience_with_tls;
use crate::transport::codec::OutFrame;
use futures::Stream;
use holdfast_common::error::ClientError;
use holdfast_common::metrics;
use holdfast_daemon::net::local_user;
use holdfast_daemon::process::{machine, task};
use holdfast_notes::kinds;
use holdfast_proto::limits::{FRAME_BYTES_MAX, FRAME_REQUESTS_MAX};
use holdfast_proto::{pb, version};
use parking_lot::{Mutex, RwLock};
use std::collections::{BTreeMap, VecDeque};
use std::pin::Pin;
use std::sync::atomic::{AtomicU32, AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use std::task::{Context, Poll};
use std::time::{Duration, Instant};
use tokio::sync::{Notify, mpsc, oneshot, watch};
use tokio_util::sync::CancellationToken;
use tonic::transport::Channel;

/// The state that all parts of a client share.
#[derive(Debug)]
pub struct Link {
    /// Its field `tls` is empty. See `tls` below.
    pub config: MetaConfig,
    /// The TLS files for new connections.
    pub tls: RwLock<Option<TlsConfig>>,
    /// None: the client has no token, and talks to the nodes.
    pub(crate) bearer: Option<Bearer>,
    pub(crate) renewals: watch::Sender<()>,
    pub core: Mutex<Core>,
    pub nodes: Nodes,
    /// Connections of the last searches for a leader, by address.
    pub(super) spare: Mutex<BTreeMap<String, Channel>>,
    /// Notified when there is room for new requests and a caller waits for it.
    pub room: Notify,
    /// Wakes an idle driver.
    pub poke: Notify,
    /// The newest session. 0 before the first one.
    pub session: AtomicU64,
    /// The cluster's feature level, as the last leader said.
    pub level: AtomicU32,
    /// Address of the current leader.
    pub leader: watch::Sender<Option<String>>,
    pub stop: CancellationToken,
    refused_user: OnceLock<ClientError>,
    /// Recalls clear this cache.
    pub name_cache: OnceLock<Box<dyn NameCache>>,
    pub pushes: mpsc::UnboundedSender<pb::Push>,
    streams: AtomicU64,
    standing: Mutex<Standing>,
    /// Answers about deleted slices that are not sent yet.
    unneeded: Mutex<VecDeque<pb::SliceIds>>,
    /// Answers about who has a file that are not sent yet.
    file_uses: Mutex<VecDeque<Box<pb::FileUse>>>,
    /// An answer about orphans that is not sent yet. 0: none.
    no_orphans_through: AtomicU64,
}

/// What each hello of a stream says.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
struct Standing {
    /// The background jobs that this client does.
    jobs: pb::TakenJobs,
    has_page_bases: bool,
}

impl Standing {
    fn news(self) -> pb::Hello {
        pb::Hello { jobs: self.jobs.into(), has_page_bases: self.has_page_bases, ..Default::default() }
    }
}

impl Link {
    pub fn new(config: MetaConfig, pushes: mpsc::UnboundedSender<pb::Push>) -> Arc<Link> {
        let known = Known::of(&config);
        Link::knowing(config, known, pushes)
    }

    /// Whether the link has a leader within this time. An election on slow disks gets more.
    pub(crate) async fn finds_leader(&self, within: Duration) -> bool {
        let mut leader = self.leader.subscribe();
        let mut wait =
            async |time| matches!(tokio::time::timeout(time, leader.wait_for(Option::is_some)).await, Ok(Ok(_)));
        let extra_time = || self.core.lock().slow_disks.extra_time(Instant::now());
        let first = patience_with_tls(within);
        let finds = async {
            if wait(first).await {
                return true;
            }
            !self.nodes.fail_tls_everywhere() && (wait(within - first).await || wait(extra_time()).await)
        };
        self.stop.run_until_cancelled(finds).await.unwrap_or(false)
    }

    /// Why no leader answers.
    pub(crate) fn trouble(&self) -> String {
        if let Some(addr) = &*self.leader.borrow() {
            return format!("the leader {addr} does not answer in time");
        }
        match self.bearer {
            Some(_) => format!("no proxy of the token serves it ({})", self.nodes.last_words()),
            None => self.lack_of_certificate().unwrap_or_else(|| self.nodes.trouble()),
        }
    }

    /// Nodes with TLS break off the connection of a user who cannot read the machine's certificate.
    fn lack_of_certificate(&self) -> Option<String> {
        let is_turned_away = self.tls.read().is_none() && !self.nodes.are_unreachable();
        let why = is_turned_away.then(machine::refusal)??;
        Some(format!("{why} ({})", self.nodes.last_words()))
    }

    /// Why this client will never work: its token or its user is refused.
    pub(crate) fn refusal(&self) -> Option<ClientError> {
        self.refused_user.get().cloned().or_else(|| self.bearer.as_ref()?.dead_end())
    }

    /// Stops a client that is starting. One that has a session waits until the node admits it again.
    pub(super) fn refuse_user(&self, addr: &str) {
        if self.session.load(Ordering::Relaxed) == 0 && !self.config.only_reads {
            self.refused_user.get_or_init(|| ClientError::Failed(format!("{addr} {}", local_user::REFUSAL)));
            self.stop.cancel();
        }
    }

    /// The credentials with which a caller's request is sent.
    pub(crate) fn creds_for<'a>(&'a self, caller: &'a pb::Creds) -> &'a pb::Creds {
        self.bearer.as_ref().map_or(caller, |bearer| &bearer.creds)
    }

    pub(super) fn knowing(mut config: MetaConfig, known: Known, pushes: mpsc::UnboundedSender<pb::Push>) -> Arc<Link> {
        Arc::new(Link {
            core: Mutex::new(Core::new(&config)),
            bearer: Bearer::of(&config),
            nodes: Nodes::knowing(&config.nodes, known),
            spare: Mutex::default(),
            tls: RwLock::new(config.tls.take()),
            renewals: watch::Sender::new(()),
            config,
            room: Notify::new(),
            poke: Notify::new(),
            session: AtomicU64::new(0),
            level: AtomicU32::new(version::FLOOR),
            leader: watch::Sender::new(None),
            stop: CancellationToken::new(),
            refused_user: OnceLock::new(),
            name_cache: OnceLock::new(),
            pushes,
            streams: AtomicU64::new(0),
            standing: Mutex::default(),
            unneeded: Mutex::default(),
            file_uses: Mutex::default(),
            no_orphans_through: AtomicU64::new(0),
        })
    }

    /// Renews the TLS files of this link and of its reader's, until it stops.
    pub(crate) fn watch_tls(self: &Arc<Self>, reader: Option<Arc<Link>>) {
        let Some(first) = self.tls.read().clone().filter(|tls| renewal::paths(tls).is_some()) else { return };
        let links = [Some(self.clone()), reader];
        let renew = move |tls: &TlsConfig| links.iter().flatten().for_each(|link| link.renew_tls(Some(tls.clone())));
        task::spawn(self.stop.clone().run_until_cancelled_owned(renewal::follow(first, renew)));
    }

    pub(crate) fn renew_tls(&self, tls: Option<TlsConfig>) {
        // Another token would be another identity, with another directory.
        if self.bearer.is_none() && self.tls.read().as_ref().map(contents) != tls.as_ref().map(contents) {
            *self.tls.write() = tls;
            self.spare.lock().clear();
            self.renewals.send_replace(());
        }
    }

    /// Queues a request with `take`, and wakes the tasks that send it.
    ///
    /// # Errors
    /// Those of `take`.
    pub fn submit(&self, take: impl FnOnce(&mut Core) -> Result<(), NotTaken>) -> Result<(), NotTaken> {
        let mut core = self.core.lock();
        take(&mut core)?;
        let waker = core.waker.take();
        let poke = std::mem::take(&mut core.driver_idle);
        drop(core);
        if let Some(waker) = waker {
            crate::cork::wake(waker);
        }
        if poke {
            self.poke.notify_one();
        }
        Ok(())
    }

    /// Runs `step` under the lock. Then does what it left to do.
    pub fn step(self: &Arc<Self>, effects: &mut Effects, step: impl FnOnce(&mut Core, &mut Effects)) {
        let mut core = self.core.lock();
        step(&mut core, effects);
        let (session, stream) = (core.session.id(), core.active_stream);
        drop(core);
        effects.recalls.drain(..).for_each(|dirs| self.clear_names(dirs, stream));
        effects.owned_recalls.drain(..).for_each(|dirs| self.clear_owned(dirs));
        if session != 0 && self.session.swap(session, Ordering::SeqCst) == 0 {
            self.note_cluster();
        }
        for (waiter, outcome) in effects.done.drain(..) {
            // The caller may be gone.
            let _ = waiter.send(outcome);
        }
        for push in effects.pushes.drain(..) {
            // Commands do not read the pushes.
            let _ = self.pushes.send(push);
        }
        if std::mem::take(&mut effects.room) {
            self.room.notify_waiters();
        }
        if let Some(waker) = effects.waker.take() {
            waker.wake();
        }
    }

    /// Notes the cluster for the next process of a mount. Without a session, the notes may still be another process's.
    pub(super) fn note_cluster(&self) {
        // Under the lock, so that an older list cannot be written last.
        let _core = self.core.lock();
        if self.session.load(Ordering::SeqCst) != 0 {
            self.config.notes.put(kinds::Cluster::KEY, &self.nodes.known.get());
        }
    }

    /// Sends a frame soon, so that the leader promises anew what this client may answer by itself.
    pub fn renew_promise(&self) {
        self.send_frame(|core| core.owes_frame = true);
    }

    /// Tells the leader what only this client has, if that has changed.
    pub fn tell_unsaved(&self, unsaved: pb::Unsaved) {
        self.send_frame(|core| {
            if core.session.unsaved.as_ref().unwrap_or(&pb::Unsaved::default()) != &unsaved {
                (core.session.unsaved, core.keep_alive, core.owes_frame) = (Some(unsaved), core.session.id(), true);
            }
        });
    }

    /// Tells this leader, and each later one, which background jobs this client does.
    pub(crate) fn offer_jobs(&self, jobs: pb::TakenJobs) {
        self.standing.lock().jobs = jobs;
        self.send_news();
    }

    /// Tells this leader, and each later one.
    pub(crate) fn tell_page_bases(&self, has_any: bool) {
        let had_any = std::mem::replace(&mut self.standing.lock().has_page_bases, has_any);
        if had_any != has_any {
            self.send_news();
        }
    }

    pub(crate) fn tell_unneeded(&self, slices: pb::SliceIds) {
        self.unneeded.lock().push_back(slices);
        self.send_news();
    }

    pub(crate) fn tell_file_use(&self, file_use: pb::FileUse) {
        self.file_uses.lock().push_back(Box::new(file_use));
        self.send_news();
    }

    /// Sent once. If the stream is lost, the leader asks again on the next one.
    pub(crate) fn tell_no_orphans(&self, through_index: u64) {
        self.no_orphans_through.store(through_index, Ordering::SeqCst);
        self.send_news();
    }

    /// Wakes the outbound stream, which looks for news.
    fn send_news(&self) {
        let waker = self.core.lock().waker.take();
        if let Some(waker) = waker {
            waker.wake();
        }
    }

    /// Confirms the recall of these directories when the kernel's cache has no entry for them.
    fn clear_names(self: &Arc<Self>, dirs: Vec<u64>, stream: Option<u64>) {
        let Some(cleared) = self.name_cache.get().and_then(|cache| cache.recalled(&dirs)) else {
            return self.send_frame(|core| core.recall_done(stream));
        };
        let link = self.clone();
        task::spawn(async move {
            cleared.await;
            link.send_frame(|core| core.recall_done(stream));
        });
    }

    /// Returns directories that this client owns when the kernel's cache has no entry for them.
    pub fn clear_owned(self: &Arc<Self>, dirs: Vec<u64>) {
        let Some(owned) = self.core.lock().owned_dirs.clone() else { return };
        match self.name_cache.get().and_then(|cache| cache.recalled(&dirs)) {
            None => owned.forgotten(&dirs),
            Some(cleared) => drop(task::spawn(async move {
                cleared.await;
                owned.forgotten(&dirs);
            })),
        }
    }

    /// Runs `step`. Sends a frame if the leader waits for one then.
    fn send_frame(&self, step: impl FnOnce(&mut Core)) {
        let mut core = self.core.lock();
        step(&mut core);
        let waker = if core.owes_frame { core.waker.take() } else { None };
        drop(core);
        if let Some(waker) = waker {
            waker.wake();
        }
    }

    pub fn tick(self: &Arc<Self>, effects: &mut Effects) {
        effects.suspicious = false;
        effects.due = None;
        self.step(effects, |core, effects| core.on_tick(Instant::now(), || self.trouble(), effects));
    }
}

/// The outbound half of one stream. Sends the hello. Takes requests from the queue after its gate has opened.
#[derive(Debug)]
pub struct Outbound {
    link: Arc<Link>,
    id: u64,
    hello: Option<pb::Hello>,
    gate: Option<oneshot::Receiver<()>>,
    /// What this stream has said last.
    told: Standing,
}

impl Outbound {
    pub fn new(link: Arc<Link>, way: Way, gate: oneshot::Receiver<()>) -> Outbound {
        let id = link.streams.fetch_add(1, Ordering::Relaxed) + 1;
        let (quiet, relay) = (link.config.quiet, way == Way::Relayed);
        // `begin_stream` names the session later. Here it would take the pushes away from the current stream.
        let leases = link.config.leases;
        let told = *link.standing.lock();
        let hello = pb::Hello {
            quiet,
            relay,
            leases,
            reads: link.config.only_reads,
            jobs: told.jobs.into(),
            has_page_bases: told.has_page_bases,
            ..version::hello()
        };
        Outbound { link, id, hello: Some(hello), gate: Some(gate), told }
    }

    pub fn id(&self) -> u64 {
        self.id
    }
}

impl Stream for Outbound {
    type Item = OutFrame;

    fn poll_next(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<OutFrame>> {
        if let Some(hello) = self.hello.take() {
            return Poll::Ready(Some(OutFrame { hello: Some(hello), ..Default::default() }));
        }
        if let Some(gate) = &mut self.gate {
            match Pin::new(gate).poll(cx) {
                Poll::Pending => return Poll::Pending,
                Poll::Ready(Err(_)) => return Poll::Ready(None),
                Poll::Ready(Ok(())) => self.gate = None,
            }
        }
        let Outbound { link, id, told, .. } = &mut *self;
        let mut core = link.core.lock();
        if core.active_stream != Some(*id) {
            return Poll::Ready(None);
        }
        // Read under the lock of the core, so that later news find the waker.
        let standing = *link.standing.lock();
        let no_orphans_through = link.no_orphans_through.swap(0, Ordering::SeqCst);
        let unneeded = link.unneeded.lock().pop_front();
        let file_use = link.file_uses.lock().pop_front();
        let has_answer = no_orphans_through != 0 || unneeded.is_some() || file_use.is_some();
        if std::mem::replace(told, standing) != standing || has_answer {
            let hello = Some(pb::Hello { no_orphans_through, unneeded, file_use, ..standing.news() });
            return Poll::Ready(Some(OutFrame { hello, ..Default::default() }));
        }
        let returned = core.leases.as_ref().map(|leases| leases.take_returned()).unwrap_or_default();
        let interest = core.take_interest();
        if interest.is_some() || !returned.is_empty() {
            // The frame names the session first.
            core.keep_alive = core.session.id();
            let hello = Some(pb::Hello { interest, returned, ..standing.news() });
            return Poll::Ready(Some(OutFrame { hello, ..next_frame(&mut core) }));
        }
        if core.outbox.is_empty() && core.keep_alive == 0 && !core.owes_frame {
            core.waker = Some(cx.waker().clone());
            return Poll::Pending;
        }
        Poll::Ready(Some(next_frame(&mut core)))
    }
}

/// All queued requests, up to half of the maximum frame size.
fn next_frame(core: &mut Core) -> OutFrame {
    let mut bytes_left = FRAME_BYTES_MAX / 2;
    let fits = |request: &bytes::Bytes| {
        let left = bytes_left.checked_sub(request.len());
        bytes_left = left.unwrap_or(0);
        left.is_some()
    };
    let count = core.outbox.iter().take(FRAME_REQUESTS_MAX).map(fits).take_while(|&fits| fits).count();
    let requests = core.outbox.drain(..count).collect();
    let keep_alive = std::mem::take(&mut core.keep_alive);
    core.owes_frame = false;
    if core.open_recalls == 0
        && let Some(at) = core.recalled_at.take()
    {
        metrics::record(metrics::META_SECONDS, "recalled", at.elapsed());
    }
    let moment_us = core.leases.as_ref().map_or(0, |leases| leases.moment_us());
    let (keep_alive_key, recalled) = (core.session.key(), core.recalled);
    let unsaved = if keep_alive == 0 { None } else { core.session.unsaved.clone() };
    OutFrame { hello: None, requests, keep_alive, keep_alive_key, moment_us, recalled, unsaved }
}
