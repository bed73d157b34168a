//! The connection of one server to the cluster, with outages. As in the real client, a mutation goes on after its
//! caller has given up unless it is cancelled, and a client learns of an expired session only by its next request.

use crate::cluster::{Cluster, Session};
use crate::dice;
use crate::writeback::{Connection, WritebackClient};
use async_trait::async_trait;
use holdfast_common::error::ClientError;
use holdfast_meta::cancellation::{self, Cancellation};
use holdfast_meta::{Answer, Deadline, Leasing, MetaApi, MutationContext, Notice, Reply, WorkingAhead};
use holdfast_notes::Notes;
use holdfast_proto::pb::push::Event;
use holdfast_proto::{FsErrno, pb};
use parking_lot::Mutex;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::sync::{Arc, Weak};
use std::time::Duration;
use tokio::sync::{mpsc, watch};
use tokio::time::{Instant, sleep, sleep_until, timeout};

const TIMEOUT: Duration = Duration::from_secs(60);
/// Of an outage, the client notices nothing for so long. What it sends meanwhile arrives afterwards.
const UNNOTICED: Duration = Duration::from_secs(1);

struct State {
    session: Arc<Session>,
    away_since: Instant,
    away_until: Instant,
    is_dead: bool,
    /// The requests whose callers do not have their answers yet.
    requests: Vec<Weak<Request>>,
    receiver: Option<mpsc::UnboundedReceiver<pb::Push>>,
    /// Hears of each new session.
    writeback: Weak<WritebackClient>,
}

struct Request {
    began: Instant,
    is_applied: AtomicBool,
}

#[derive(Clone)]
pub struct Link {
    cluster: Arc<Mutex<Cluster>>,
    state: Arc<Mutex<State>>,
    pushes: mpsc::UnboundedSender<pb::Push>,
    /// For each mutation in flight, a channel whose receiver lives as long as its caller waits.
    flights: watch::Sender<Vec<watch::Sender<()>>>,
    notes: Notes,
}

async fn in_time<T>(work: impl Future<Output = T>) -> Result<T, ClientError> {
    timeout(TIMEOUT, work).await.map_err(|_| ClientError::Unavailable("an outage".into()))
}

impl Link {
    pub fn new(cluster: &Arc<Mutex<Cluster>>, session: Arc<Session>) -> Link {
        let (pushes, receiver) = mpsc::unbounded_channel();
        if session.is_alive() {
            session.push_to(pushes.clone());
        }
        let receiver = Some(receiver);
        let now = Instant::now();
        let state = State {
            session,
            away_since: now,
            away_until: now,
            is_dead: false,
            requests: Vec::new(),
            receiver,
            writeback: Weak::new(),
        };
        let notes = Notes::create().expect("shared memory");
        Link { cluster: cluster.clone(), state: Arc::new(state.into()), pushes, flights: Default::default(), notes }
    }

    /// The link of the next server. The tasks of this one never get another answer.
    pub fn replace(&self) -> Link {
        self.state.lock().is_dead = true;
        Link::new(&self.cluster, self.current())
    }

    pub fn current(&self) -> Arc<Session> {
        self.state.lock().session.clone()
    }

    pub fn cut_for(&self, time: Duration) {
        let mut state = self.state.lock();
        if state.away_until <= Instant::now() {
            state.away_since = Instant::now();
        }
        state.away_until = state.away_until.max(Instant::now() + time);
    }

    /// One way of a message.
    pub async fn travel(&self) {
        dice::sleep(4).await;
        let away_until = || self.state.lock().away_until;
        while Instant::now() < away_until() {
            sleep_until(away_until()).await;
            dice::sleep(20).await;
        }
        if self.is_dead() {
            std::future::pending().await
        }
    }

    fn is_dead(&self) -> bool {
        self.state.lock().is_dead
    }

    /// Replaces the session if it has ended while a request waited for an owner. Returns whether it has.
    fn notice_loss(&self, answer: &Result<Answer<Reply>, ClientError>) -> bool {
        let is_lost = matches!(answer, Err(ClientError::SessionLost)) && !self.is_dead();
        is_lost.then(|| self.live_session());
        is_lost
    }

    /// Whether a mutation has happened, and its caller does not know yet.
    pub fn awaits_answer(&self) -> bool {
        self.state.lock().requests.iter().filter_map(Weak::upgrade).any(|request| request.is_applied.load(Relaxed))
    }

    fn begin_request(&self) -> Arc<Request> {
        let request = Arc::new(Request { began: Instant::now(), is_applied: false.into() });
        let requests = &mut self.state.lock().requests;
        requests.retain(|request| request.strong_count() > 0);
        requests.push(Arc::downgrade(&request));
        request
    }

    fn has_stream(&self) -> bool {
        let state = self.state.lock();
        !(state.away_since + UNNOTICED..state.away_until).contains(&Instant::now())
    }

    /// Waits for a stream to the leader. False: the mutation was cancelled first.
    async fn may_send(&self, cancellation: &Cancellation) -> bool {
        while !self.has_stream() && !cancellation.is_cancelled() {
            sleep(Duration::from_millis(50)).await;
        }
        cancellation.try_send()
    }

    fn live_session(&self) -> Arc<Session> {
        let old = self.current();
        if !old.is_alive() {
            let new = Session::open(&self.cluster);
            new.push_to(self.pushes.clone());
            let writeback = self.state.lock().writeback.clone();
            new.attach(writeback.clone());
            writeback.upgrade().inspect(|writeback| writeback.begin_session(new.session()));
            self.state.lock().session = new;
            let lost = Event::SessionLost(pb::SessionLost { session: old.session() });
            self.pushes.send(pb::Push { event: Some(lost) }).expect("the server listens");
        }
        self.current()
    }
}

impl Link {
    async fn send(
        &self,
        cx: MutationContext<'_>,
        creds: &pb::Creds,
        op: pb::mutation::Op,
    ) -> Result<Answer<Reply>, ClientError> {
        let under = cx.check_session(self.session())?;
        let request = self.begin_request();
        if let Some(cancellation) = cx.cancellation_of(&op)
            && !self.may_send(cancellation).await
        {
            return Err(FsErrno::Io.into());
        }
        let _unanswered = request.clone();
        let (flight, _waiting) = watch::channel(());
        self.flights.send_modify(|flights| flights.push(flight.clone()));
        let link = self.clone();
        let creds = creds.clone();
        let sent = tokio::spawn(async move {
            link.travel().await;
            let session = link.live_session();
            let mut answer = Err(ClientError::SessionLost);
            if session.session() == under {
                answer = session.apply(&creds, op.clone(), || link.is_dead()).await;
                link.notice_loss(&answer);
            }
            request.is_applied.store(true, Relaxed);
            dice::trace(format_args!("    session {under}: {op:?}: {:?}", answer.as_ref().err()));
            link.travel().await;
            link.flights.send_modify(|flights| flights.retain(|other| !other.same_channel(&flight)));
            answer
        });
        sent.await.expect("the cluster works")
    }
}

#[async_trait]
impl Connection for Link {
    async fn one_way(&self) {
        self.travel().await;
    }

    async fn exchange_frame(&self) {
        self.travel().await;
        self.live_session();
        self.travel().await;
    }

    fn attach(&self, writeback: Weak<WritebackClient>) {
        self.current().attach(writeback.clone());
        self.state.lock().writeback = writeback;
    }

    fn volume(&self) -> u32 {
        self.current().volume()
    }

    fn deadline(&self) -> Duration {
        TIMEOUT
    }
}

/// Calls have the deadline of a library, so that the model of locks meets requests without an answer.
#[async_trait]
impl MetaApi for Link {
    async fn send_mutation(
        &self,
        cx: MutationContext<'_>,
        creds: &pb::Creds,
        op: pb::mutation::Op,
        deadline: Deadline,
    ) -> Result<Answer<Reply>, ClientError> {
        if cancellation::is_change(&op) || deadline == Deadline::Never {
            return self.send(cx, creds, op).await;
        }
        in_time(self.send(cx, creds, op)).await?
    }

    async fn send_query(&self, creds: &pb::Creds, ask: pb::query::Ask) -> Result<Answer<Reply>, ClientError> {
        let _unanswered = self.begin_request();
        in_time(self.travel()).await?;
        loop {
            let answer = in_time(self.live_session().answer(creds, ask.clone())).await?;
            if !self.notice_loss(&answer) {
                in_time(self.travel()).await?;
                return answer;
            }
        }
    }

    fn notify(&self, _: Notice) -> bool {
        false
    }

    fn take_pushes(&self) -> Option<mpsc::UnboundedReceiver<pb::Push>> {
        self.state.lock().receiver.take()
    }

    async fn overdue(&self) -> ClientError {
        std::future::pending().await
    }

    async fn outcomes_known(&self) -> Result<(), ClientError> {
        let mut flights = self.flights.subscribe();
        in_time(flights.wait_for(|flights| !flights.iter().any(watch::Sender::is_closed))).await.map(drop)
    }

    fn longest_wait(&self) -> Duration {
        let requests = &self.state.lock().requests;
        requests.iter().filter_map(Weak::upgrade).map(|request| request.began.elapsed()).max().unwrap_or_default()
    }

    fn trouble(&self) -> String {
        String::new()
    }

    fn has_stopped(&self) -> bool {
        false
    }

    fn is_frozen(&self) -> bool {
        false
    }

    fn session(&self) -> u64 {
        self.current().session()
    }

    fn level(&self) -> u32 {
        holdfast_proto::version::levels().newest
    }

    fn time_at(&self, _: std::time::Instant) -> pb::TimeSpec {
        self.cluster.lock().time()
    }

    fn notes(&self) -> Notes {
        self.notes.clone()
    }

    fn leasing(&self) -> Option<&dyn Leasing> {
        None
    }

    fn working_ahead(&self) -> Option<&dyn WorkingAhead> {
        None
    }
}
