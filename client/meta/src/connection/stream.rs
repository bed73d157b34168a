//! The driver of the stream to the leader. This single task reads answers, follows the leader and checks deadlines. No
//! request has its own task or timer. `Core` makes all decisions.

use super::leader::{self, Attached, Suspect};
use super::link::Link;
use super::pace::{idle_pause, proves_leader};
use crate::requests::core::Effects;
use futures::future::{BoxFuture, OptionFuture};
use holdfast_daemon::credentials::gateway_name;
use holdfast_proto::limits::KEEP_ALIVE_MS;
use holdfast_proto::pb;
use holdfast_proto::pb::push::Event;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};
use tokio::sync::watch;
use tracing::{error, info, warn};

/// How often the driver checks deadlines and silence while requests are in flight.
const TICK: Duration = Duration::from_millis(50);
const KEEP_ALIVE: Duration = Duration::from_millis(KEEP_ALIVE_MS);
/// Minimum number of keep-alives within the timeout of a session.
const KEEP_ALIVES_A_TIMEOUT: u32 = 4;
/// Pause after each stream that ended without an answer. It grows with their number.
const FRUITLESS_PAUSE_MS: u64 = 10;
const FRUITLESS_PAUSE_MS_MAX: u64 = 500;
/// A late answer starts no search if the node has proved in this time that it leads. Short, because a leader that is
/// cut off from its followers goes on answering until shortly before they elect another one.
const PROOF_LASTS: Duration = Duration::from_millis(150);
/// The connections of a search are kept for so long. A leader that was slow once is likely to be slow again.
const SPARE_LASTS: Duration = Duration::from_secs(30);
/// Pause between two warnings that the nodes' disks are nearly full.
const TIGHT_PAUSE: Duration = Duration::from_secs(60);

/// Why a stream ended.
enum End {
    Stopped,
    Lost,
    Redirect(Option<String>),
    /// There is a better stream.
    Switched(Box<Attached>),
}

/// Runs until the link is stopped.
pub async fn drive(link: Arc<Link>) {
    let mut hint = None;
    let (mut next, mut has_time) = (None, false);
    let mut fruitless_count = 0u32;
    let mut renewals = link.renewals.subscribe();
    loop {
        let attached = match next.take() {
            Some(attached) => attached,
            None => match detached(&link, (hint.take(), std::mem::take(&mut has_time)), fruitless_count).await {
                Some(attached) => attached,
                None => break,
            },
        };
        let session_timeout = attached.session_timeout;
        let mut run = Run::new(&link, attached);
        let end = run.run(&mut renewals).await;
        let fruitful = run.frame_count > 0;
        run.finish();
        fruitless_count = if fruitful { 0 } else { fruitless_count.saturating_add(1) };
        match end {
            End::Stopped => break,
            End::Lost => has_time = let_busy_clients_go_first(&link, session_timeout).await,
            End::Redirect(to) => hint = to,
            End::Switched(attached) => next = Some(*attached),
        }
    }
    link.core.lock().stop();
    if let Some(refusal) = link.refusal() {
        if link.session.load(Ordering::Relaxed) != 0 {
            error!("{refusal}; all operations fail from now on");
        }
        link.core.lock().shut_out(refusal);
    }
    link.room.notify_waiters();
}

/// Waits until this client has a request, or until its turn among the idle clients has come. True: the latter.
async fn let_busy_clients_go_first(link: &Link, session_timeout: Duration) -> bool {
    let pause = {
        let mut core = link.core.lock();
        let is_gateway = core.session.owner.as_ref().is_some_and(|opener| gateway_name::is_one(&opener.mountpoint));
        // Others may wait for the directories of an owner or for locks, and a gateway has a short timeout.
        if core.crowd == 0 || !core.flights.is_empty() || core.owned_dirs.is_some() || core.has_locked || is_gateway {
            return false;
        }
        core.driver_idle = true;
        idle_pause(core.crowd, session_timeout, rand::random())
    };
    tokio::select! {
        () = tokio::time::sleep(pause) => true,
        () = link.poke.notified() => false,
        () = link.stop.cancelled() => false,
    }
}

/// Finds the leader, and checks deadlines meanwhile. None if the link was stopped.
async fn detached(
    link: &Arc<Link>,
    (hint, has_time): (Option<String>, bool),
    fruitless_count: u32,
) -> Option<Attached> {
    let pause = Duration::from_millis((FRUITLESS_PAUSE_MS * u64::from(fruitless_count)).min(FRUITLESS_PAUSE_MS_MAX));
    let mut find = pin!(async {
        if !pause.is_zero() {
            tokio::time::sleep(pause).await;
        }
        leader::search(link, None, hint, has_time).await
    });
    let mut effects = Effects::default();
    let mut ticks = tokio::time::interval(TICK);
    loop {
        tokio::select! {
            attached = &mut find => return Some(attached),
            _ = ticks.tick() => link.tick(&mut effects),
            () = link.stop.cancelled() => return None,
        }
    }
}

/// Ends the stream to `addr` after the client has got other certificates.
async fn renewed(link: &Arc<Link>, addr: String, is_relayed: bool, renewals: &mut watch::Receiver<()>) -> End {
    // The link has the sender.
    let _ = renewals.changed().await;
    if link.config.only_reads {
        return End::Redirect(None);
    }
    loop {
        tokio::select! {
            attached = leader::reconnect(link, addr.clone(), is_relayed) => return End::Switched(Box::new(attached)),
            _ = renewals.changed() => {}
        }
    }
}

/// The driver's state for one stream.
struct Run<'a> {
    link: &'a Arc<Link>,
    addr: String,
    relayed: bool,
    inbound: tonic::Streaming<pb::ServerFrame>,
    effects: Effects,
    /// Searches another leader while this one is silent.
    probe: OptionFuture<BoxFuture<'a, Attached>>,
    probing: bool,
    /// When the node last sent what only a leader can send.
    proved_at: Option<Instant>,
    /// When another leader was last searched, while the link has connections from that.
    probed_at: Option<Instant>,
    /// Behind a relay: tries to reach the leader directly.
    direct: OptionFuture<BoxFuture<'a, Attached>>,
    /// No request is in flight. The timer is far off, and the next caller wakes the driver.
    idle: bool,
    /// How often the session is named, to keep it alive.
    keep_alive: Duration,
    keep_alive_at: Instant,
    taken_count: u64,
    frame_count: u64,
    /// When the log was last told that the nodes' disks are nearly full.
    told_tight: Option<Instant>,
}

impl<'a> Run<'a> {
    fn new(link: &'a Arc<Link>, attached: Attached) -> Run<'a> {
        let now = Instant::now();
        link.note_cluster();
        link.nodes.prefetch_addresses();
        link.spare.lock().clear();
        link.core.lock().begin_stream(attached.stream, now);
        // If the outbound half is gone already, the inbound half reports it.
        let _ = attached.gate.send(());
        let relayed_to = attached.relayed_to;
        link.leader.send_replace(Some(relayed_to.clone().unwrap_or_else(|| attached.addr.clone())));
        let _ = link.pushes.send(pb::Push { event: Some(Event::NewStream(pb::NewStream {})) });
        // Grants on the old stream may be lost, so callers that wait for locks ask again.
        let _ = link.pushes.send(pb::Push { event: Some(Event::LockGranted(pb::LockGranted::default())) });
        let keep_alive = KEEP_ALIVE.min(attached.session_timeout / KEEP_ALIVES_A_TIMEOUT);
        Run {
            link,
            addr: attached.addr,
            relayed: relayed_to.is_some(),
            inbound: attached.inbound,
            effects: Effects::default(),
            probe: OptionFuture::default(),
            probing: false,
            proved_at: None,
            probed_at: None,
            direct: relayed_to
                .map(|leader| -> BoxFuture<'a, _> { Box::pin(leader::reach_directly(link, leader)) })
                .into(),
            idle: false,
            keep_alive,
            keep_alive_at: now + keep_alive,
            taken_count: 0,
            frame_count: 0,
            told_tight: None,
        }
    }

    async fn run(&mut self, renewals: &mut watch::Receiver<()>) -> End {
        let link = self.link;
        // Made once, so that a frame does not cost a registration.
        let mut renewed = Box::pin(renewed(link, self.addr.clone(), self.relayed, renewals));
        let mut stopped = pin!(link.stop.cancelled());
        let mut timer = pin!(tokio::time::sleep(TICK));
        loop {
            tokio::select! {
                frame = self.inbound.message() => match frame {
                    Ok(Some(frame)) => {
                        if let Some(end) = self.on_frame(frame) {
                            return end;
                        }
                        if let Some(due) = self.effects.due.take() && due < timer.deadline().into_std() {
                            timer.as_mut().reset(due.into());
                        }
                    }
                    Ok(None) => return self.lost("the node ended the stream"),
                    Err(status) => return self.lost(&crate::transport::channel::describe(&status)),
                },
                () = &mut timer => {
                    let at = self.on_timer();
                    timer.as_mut().reset(at.into());
                }
                () = link.poke.notified(), if self.idle => {
                    self.idle = false;
                    timer.as_mut().reset((Instant::now() + TICK).into());
                }
                Some(attached) = &mut self.probe => {
                    let (silent, to) = (&self.addr, &attached.addr);
                    warn!(silent, to, relayed_to = attached.relayed_to, "the node is silent: using another stream");
                    return End::Switched(Box::new(attached));
                }
                Some(attached) = &mut self.direct => {
                    info!(relay = self.addr, leader = attached.addr, "the leader can be reached directly again");
                    return End::Switched(Box::new(attached));
                }
                end = &mut renewed => return end,
                () = &mut stopped => return End::Stopped,
            }
        }
    }

    fn lost(&self, why: &str) -> End {
        info!(addr = self.addr, why, "the stream is lost");
        End::Lost
    }

    fn on_frame(&mut self, frame: pb::ServerFrame) -> Option<End> {
        self.frame_count += 1;
        // Only failures need a random number.
        let failed = frame.responses.iter().any(|r| matches!(r.result, Some(pb::response::Result::Failure(_))));
        if frame.responses.iter().any(|response| response.tight) {
            self.tell_tight(Instant::now());
        }
        let jitter = if failed { rand::random() } else { 0.0 };
        if let Some(welcome) = frame.welcome.as_ref().filter(|welcome| welcome.is_leader) {
            info!(members = ?welcome.members, "the members of the cluster have changed");
            self.link.nodes.follow(welcome);
            self.link.note_cluster();
            self.link.nodes.prefetch_addresses();
        }
        let resigned = frame.welcome.as_ref().is_some_and(|w| !w.is_leader).then(|| frame.welcome.clone()).flatten();
        let now = Instant::now();
        if proves_leader(&frame) {
            self.proved_at = Some(now);
        }
        self.link.step(&mut self.effects, |core, effects| core.on_frame(frame, now, jitter, effects));
        if let Some(to) = self.effects.redirect.take() {
            info!(addr = self.addr, to, "this node does not lead any more");
            return Some(End::Redirect(to));
        }
        resigned.map(|welcome| End::Redirect((!welcome.leader.is_empty()).then_some(welcome.leader)))
    }

    /// Applications only see ENOSPC, while `df` shows free space.
    fn tell_tight(&mut self, now: Instant) {
        if self.told_tight.is_none_or(|told| now.saturating_duration_since(told) >= TIGHT_PAUSE) {
            self.told_tight = Some(now);
            warn!(
                "no space left (ENOSPC) on the metadata nodes, whatever df shows: `holdfast cluster status` names the \
                 nodes whose disks are nearly full; files can still be removed"
            );
        }
    }

    /// Searches another leader while an answer is late, unless this node shows that it is only slow.
    fn probe_if_silent(&mut self, now: Instant) {
        let is_proved = self.proved_at.is_some_and(|at| now.saturating_duration_since(at) < PROOF_LASTS);
        if !self.effects.suspicious {
            (self.probe, self.probing) = (OptionFuture::default(), false);
        } else if !self.probing && !is_proved {
            let (link, suspect) = (self.link, Suspect { addr: self.addr.clone(), relayed: self.relayed });
            let find: BoxFuture<'a, Attached> = Box::pin(leader::find(link, Some(suspect), None));
            (self.probe, self.probing) = (OptionFuture::from(Some(find)), true);
        }
        if self.probing {
            self.probed_at = Some(now);
        } else if self.probed_at.take_if(|at| now.saturating_duration_since(*at) > SPARE_LASTS).is_some() {
            self.link.spare.lock().clear();
        }
    }

    /// Checks deadlines and the session's keep-alive. Returns when to check again.
    fn on_timer(&mut self) -> Instant {
        self.link.tick(&mut self.effects);
        let now = Instant::now();
        self.probe_if_silent(now);
        let mut core = self.link.core.lock();
        if now >= self.keep_alive_at {
            self.keep_alive_at = now + self.keep_alive;
            core.keep_alive = core.session.id();
        }
        self.idle = core.flights.is_empty() && core.taken_count == self.taken_count;
        self.taken_count = core.taken_count;
        core.driver_idle = self.idle;
        let waker = if core.keep_alive == 0 { None } else { core.waker.take() };
        drop(core);
        if let Some(waker) = waker {
            waker.wake();
        }
        let tick = if self.idle { self.keep_alive_at } else { now + TICK };
        self.effects.due.take().map_or(tick, |due| due.min(tick))
    }

    /// Leaves the stream, and wakes its outbound half, so that it ends.
    fn finish(self) {
        self.link.nodes.heard_ours();
        self.link.leader.send_replace(None);
        let mut core = self.link.core.lock();
        core.end_stream();
        let waker = core.waker.take();
        drop(core);
        if let Some(waker) = waker {
            waker.wake();
        }
    }
}
