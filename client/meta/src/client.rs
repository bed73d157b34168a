//! MetaClient: puts each operation into the link's queue and waits for its answer. The driver in `connection` follows
//! the leader, retries, and replaces lost sessions.

mod explain;
mod frozen;
mod leased;
mod proxied;
mod resume;
mod session;
mod unbound;

pub use explain::explain_volume;
pub use frozen::Frozen;

use crate::config::{MetaConfig, NO_DEADLINE, TlsConfig};
use crate::connection::link::Link;
use crate::connection::reader::Reader;
use crate::connection::stream::drive;
use crate::connection::wire::Wire;
use crate::leases::{self, LEFT_FOR_KERNEL, Leases};
use crate::outcome::{Answered, AnsweredBy, Limits};
use crate::requests::core::OwnedDirs;
use crate::requests::session::State;
use crate::requests::{answers, retry};
use crate::transport::channel;
use crate::writeback::Writeback;
use crate::{Answer, Deadline, Leasing, MetaApi, MutationContext, NameCache, Notice, Reply, WorkingAhead, renewal};
use async_trait::async_trait;
use bytes::Bytes;
use futures::future::BoxFuture;
use holdfast_common::error::ClientError;
use holdfast_common::metrics;
use holdfast_common::uploads::Uploads;
use holdfast_daemon::process::task;
use holdfast_notes::Notes;
use holdfast_proto::lease::covering;
use holdfast_proto::op::{ask_name, op_name};
use holdfast_proto::version::levels;
use holdfast_proto::{Ask, FsErrno, Op, pb};
use parking_lot::Mutex;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};
use tokio::sync::mpsc;
use tracing::debug;

/// Pause between two looks at operations whose callers gave up.
const OUTCOME_POLL: Duration = Duration::from_millis(50);
/// `Answer::log_index` of an answer that the cluster has not given.
const NO_LOG_INDEX: u64 = 0;

/// A client of the metadata cluster. Create it within a tokio runtime. Dropping it stops the driver.
#[derive(Debug)]
pub struct MetaClient {
    link: Arc<Link>,
    /// Answers in place of the cluster.
    frozen: Option<Arc<dyn Frozen>>,
    leases: Option<Arc<Leases>>,
    wire: Wire,
    /// Runs the prefetches.
    runtime: tokio::runtime::Handle,
    writeback: Option<Arc<Writeback>>,
    reader: Option<Reader>,
    pushes: Mutex<Option<mpsc::UnboundedReceiver<pb::Push>>>,
    losses: Mutex<Option<mpsc::UnboundedReceiver<Vec<u64>>>>,
}

impl MetaClient {
    /// Connects to the leader.
    ///
    /// # Errors
    /// Unavailable, with the names of the nodes, if no leader is found within the call deadline. Usage, for an invalid
    /// address.
    pub fn connect(config: MetaConfig) -> BoxFuture<'static, Result<MetaClient, ClientError>> {
        Box::pin(async move {
            // The keys are checked once, which takes as long as a handshake.
            for (at, addr) in config.nodes.iter().enumerate() {
                channel::endpoint(addr, config.tls.as_ref().filter(|_| at == 0))?;
            }
            let (sender, pushes) = mpsc::unbounded_channel();
            let (deadline, has_writeback) = (config.call_deadline, config.writeback);
            let link = Link::new(config, sender);
            let reader = Reader::new(&link);
            link.watch_tls(reader.as_ref().map(|reader| reader.link.clone()));
            let new_writeback = || Writeback::with_notes(link.config.notes.clone());
            let leases = link.core.lock().leases.clone();
            let wire = Wire { link: link.clone(), leases: leases.clone() };
            let (writeback, losses) = (has_writeback && leases.is_some()).then(new_writeback).unzip();
            writeback.iter().filter(|_| link.bearer.is_some()).for_each(|writeback| writeback.keep_to_token());
            link.core.lock().owned_dirs = writeback.clone().map(|writeback| writeback as Arc<dyn OwnedDirs>);
            spawn_drivers(&wire, writeback.clone());
            let (pushes, losses) = (Mutex::new(Some(pushes)), Mutex::new(losses));
            let runtime = tokio::runtime::Handle::current();
            let client = MetaClient { link, frozen: None, leases, wire, runtime, writeback, reader, pushes, losses };
            let began = Instant::now();
            if client.link.finds_leader(deadline).await {
                return Ok(client);
            }
            let why = format!("{} (gave up after {:.0} s)", client.link.trouble(), began.elapsed().as_secs_f64());
            Err(client.link.refusal().unwrap_or(ClientError::Unavailable(why)))
        })
    }

    /// As `Meta::mutate`.
    pub async fn mutate<O: Op>(&self, creds: &pb::Creds, op: O) -> Result<Answer<O::Reply>, ClientError> {
        self.send_mutation(MutationContext::NONE, creds, op.into_wire(), Deadline::Usual).await?.decode()
    }

    /// As `Meta::query`.
    pub async fn query<Q: Ask>(&self, creds: &pb::Creds, ask: Q) -> Result<Answer<Q::Reply>, ClientError> {
        self.send_query(creds, ask.into_wire()).await?.decode()
    }

    /// Uses other TLS files from now on. The current connection goes on until the leader has accepted them.
    ///
    /// # Errors
    /// Usage, if a file is invalid. Then the old ones stay in use.
    pub fn renew_tls(&self, tls: Option<TlsConfig>) -> Result<(), ClientError> {
        for addr in &self.link.config.nodes {
            channel::endpoint(addr, tls.as_ref())?;
        }
        self.reader.iter().for_each(|reader| reader.link.renew_tls(tls.clone()));
        self.link.renew_tls(tls);
        Ok(())
    }

    /// Changes with the TLS files.
    pub fn renewals(&self) -> tokio::sync::watch::Receiver<()> {
        self.link.renewals.subscribe()
    }

    /// The TLS files for new connections.
    pub fn tls(&self) -> Option<TlsConfig> {
        self.link.tls.read().clone()
    }

    /// Whether this client has a stream to the leader, or needs none.
    pub fn is_connected(&self) -> bool {
        self.is_frozen() || self.link.leader.borrow().is_some()
    }

    /// Why this client will never work again. Only a new one can use the volume.
    pub fn dead_end(&self) -> Option<ClientError> {
        if !self.is_connected() && self.link.nodes.are_replaced() {
            return Some(ClientError::Failed("a new cluster has replaced the metadata nodes".to_owned()));
        }
        match &self.link.core.lock().session.state {
            State::Over(why @ (ClientError::Failed(_) | ClientError::Caused(_))) => Some(why.clone()),
            _ => None,
        }
    }

    /// When the certificate for new connections expires, in seconds since 1970. 0: there is none, or it is unreadable.
    pub fn certificate_ends(&self) -> u64 {
        self.link.tls.read().as_ref().map_or(0, renewal::ends)
    }

    /// Addresses of all known nodes.
    pub fn nodes(&self) -> Vec<String> {
        self.link.nodes.addrs()
    }

    async fn mutate_within(
        &self,
        cx: MutationContext<'_>,
        creds: &pb::Creds,
        op: pb::mutation::Op,
        limits: Limits,
    ) -> Result<AnsweredBy, ClientError> {
        if let Some(earlier) = cx.request.and_then(|request| answers::earlier(request, &op)) {
            return earlier.map(|reply| AnsweredBy::Writeback(Ok(reply)));
        }
        if let Some(writeback) = self.writeback() {
            return writeback.mutate(&self.wire, cx, creds, op, limits).await;
        }
        if let Some(writeback) = &self.writeback {
            writeback.stored(&op, limits).await?;
        }
        self.wire.mutate(cx, creds, op, limits).await.map(AnsweredBy::Cluster)
    }

    /// Asks a lease first, then the node that `--read-from` names, and then the leader. `bound`: in this client's
    /// session.
    async fn query_within(
        &self,
        bound: bool,
        creds: &pb::Creds,
        ask: pb::query::Ask,
        limits: Limits,
    ) -> Result<Answer<Reply>, ClientError> {
        let name = ask_name(&ask);
        if let Some(state) = &self.frozen {
            let answered = |reply| Answered { reply: Ok(reply), log_index: NO_LOG_INDEX, lease: 0 };
            return finish(name, limits.began, state.answer(creds, ask).await.map(answered));
        }
        let may_be_cached = bound && (leases::can_answer(&ask) || leases::prefetch::is_for_content(&ask));
        if let Some(leases) = self.leases.as_ref().filter(|_| may_be_cached) {
            return self.query_leased(leases, creds, ask, limits).await;
        }
        if bound && let Some(answered) = self.ask_follower(creds, &ask, false).await {
            return finish(name, limits.began, Ok(answered));
        }
        finish(name, limits.began, self.wire.query(bound, creds, ask, limits).await)
    }

    /// As `Reader::ask`.
    async fn ask_follower(&self, creds: &pb::Creds, ask: &pb::query::Ask, leasable: bool) -> Option<Answered> {
        let (reader, session) = (self.reader.as_ref()?, self.link.core.lock().session.live()?);
        reader.ask(session, creds, ask, leasable).await
    }

    /// Numbers the objects that metadata waits for. None: an object is stored before metadata names it.
    pub fn uploads(&self) -> Option<Uploads> {
        self.writeback.as_ref().map(|writeback| writeback.uploads.clone())
    }

    /// Operations that the cluster does not have yet, and how long the first one has waited.
    pub fn unsent(&self) -> (usize, Duration) {
        self.writeback.as_ref().map(|writeback| writeback.waiting()).unwrap_or_default()
    }

    /// Tells the leader what only this client has.
    pub fn tell_unsaved(&self, unsaved: pb::Unsaved) {
        self.link.tell_unsaved(unsaved);
    }

    /// None: the cluster decides each operation.
    fn writeback(&self) -> Option<&Writeback> {
        // With a higher level than this build knows, the nodes have other rules.
        self.writeback.as_deref().filter(|_| self.level() <= levels().newest)
    }
}

/// Not part of `connect`, whose body is compiled again in each crate that awaits it.
fn spawn_drivers(wire: &Wire, writeback: Option<Arc<Writeback>>) {
    task::spawn(drive(wire.link.clone()));
    if let Some(writeback) = writeback {
        task::spawn(writeback.clone().watch());
        task::spawn(writeback.run(Arc::new(wire.clone())));
    }
}

#[async_trait]
impl MetaApi for MetaClient {
    async fn send_mutation(
        &self,
        cx: MutationContext<'_>,
        creds: &pb::Creds,
        op: pb::mutation::Op,
        deadline: Deadline,
    ) -> Result<Answer<Reply>, ClientError> {
        if self.is_frozen() {
            return Err(FsErrno::ROFs.into());
        }
        let wait = if deadline == Deadline::Never { NO_DEADLINE } else { self.link.config.op_deadline };
        let limits = Limits { began: Instant::now(), wait };
        finish(op_name(&op), limits.began, self.mutate_within(cx, self.link.creds_for(creds), op, limits).await)
    }

    async fn send_query(&self, creds: &pb::Creds, ask: pb::query::Ask) -> Result<Answer<Reply>, ClientError> {
        let limits = Limits { began: Instant::now(), wait: self.link.config.op_deadline };
        let creds = self.link.creds_for(creds);
        let Some(writeback) = self.writeback() else { return self.query_within(true, creds, ask, limits).await };
        let ask_cluster = || self.query_within(true, creds, ask.clone(), limits);
        match writeback.query(&self.wire, creds, &ask, limits, ask_cluster).await? {
            AnsweredBy::Cluster(answer) => Ok(answer),
            AnsweredBy::Writeback(reply) => finish(ask_name(&ask), limits.began, Ok(AnsweredBy::Writeback(reply))),
        }
    }

    fn notify(&self, notice: Notice) -> bool {
        match notice {
            Notice::Jobs(jobs) => self.link.offer_jobs(jobs),
            Notice::HasPageBases(has_any) => self.link.tell_page_bases(has_any),
            Notice::Unneeded(slices) => self.link.tell_unneeded(slices),
            Notice::FileUse(file_use) => self.link.tell_file_use(file_use),
            Notice::NoOrphans { through_index } => self.link.tell_no_orphans(through_index),
        }
        true
    }

    fn take_pushes(&self) -> Option<mpsc::UnboundedReceiver<pb::Push>> {
        self.pushes.lock().take()
    }

    async fn overdue(&self) -> ClientError {
        let deadline = self.link.config.op_deadline;
        if deadline == NO_DEADLINE {
            return std::future::pending().await;
        }
        let extra_time = || self.link.core.lock().slow_disks.extra_time(Instant::now());
        // In steps, so that the time in which this process was stopped does not count.
        let mut waited = Duration::ZERO;
        while waited < deadline.saturating_add(extra_time()) {
            tokio::time::sleep(OUTCOME_POLL).await;
            waited += OUTCOME_POLL;
        }
        retry::overdue(&self.link.trouble(), waited.as_secs(), true)
    }

    async fn outcomes_known(&self) -> Result<(), ClientError> {
        let begun = Instant::now();
        while self.link.core.lock().flights.has_abandoned() {
            if begun.elapsed() >= self.link.config.op_deadline {
                let why = self.link.trouble();
                return Err(ClientError::Unavailable(format!("{why}, and it is unknown what it did before")));
            }
            tokio::time::sleep(OUTCOME_POLL).await;
        }
        Ok(())
    }

    fn longest_wait(&self) -> Duration {
        let core = self.link.core.lock();
        core.flights.iter().map(|(_, flight)| flight.submitted.elapsed()).max().unwrap_or_default()
    }

    fn trouble(&self) -> String {
        self.link.trouble()
    }

    fn has_stopped(&self) -> bool {
        self.link.stop.is_cancelled()
    }

    fn is_frozen(&self) -> bool {
        self.frozen.is_some()
    }

    fn session(&self) -> u64 {
        self.link.session.load(Ordering::Acquire)
    }

    fn level(&self) -> u32 {
        self.link.level.load(Ordering::Acquire)
    }

    fn time_at(&self, moment: Instant) -> pb::TimeSpec {
        self.link.core.lock().clock.at(moment)
    }

    fn notes(&self) -> Notes {
        self.link.config.notes.clone()
    }

    fn leasing(&self) -> Option<&dyn Leasing> {
        Some(self)
    }

    fn working_ahead(&self) -> Option<&dyn WorkingAhead> {
        self.writeback.is_some().then_some(self)
    }
}

impl Leasing for MetaClient {
    fn has_lease(&self, dir: u64) -> bool {
        let is_owned = || self.writeback().is_some_and(|writeback| writeback.owns_for(dir, LEFT_FOR_KERNEL));
        self.leases.as_ref().is_some_and(|leases| leases.has_lease(dir)) || is_owned()
    }

    fn covers(&self, file: &pb::Attr) -> bool {
        let is_owned = || self.writeback().is_some_and(|writeback| writeback.owns_for(covering(file), LEFT_FOR_KERNEL));
        self.leases.as_ref().is_some_and(|leases| leases.covers(file.ino)) || is_owned()
    }

    fn directory_of(&self, file: &pb::Attr) -> u64 {
        self.leases.as_ref().filter(|_| file.parent == 0).map_or(file.parent, |leases| leases.found_in(file.ino))
    }

    fn leased_attr(&self, parent: u64, name: &Bytes) -> Option<pb::Attr> {
        let leased = || self.leases.as_ref()?.leased_attr(parent, name);
        match self.writeback() {
            Some(writeback) if writeback.knows(parent) => writeback.attr_for(parent, name, LEFT_FOR_KERNEL),
            // The lease does not know what was done ahead.
            Some(writeback) => writeback.correct_for(leased()?, LEFT_FOR_KERNEL),
            None => leased(),
        }
    }

    fn leased_dir(&self, dir: u64) -> Option<pb::Attr> {
        let leased = self.leases.as_ref()?.leased_dir(dir)?;
        self.writeback().map_or(Some(leased), |writeback| writeback.correct_for(leased, LEFT_FOR_KERNEL))
    }

    fn attr_for_path(&self, dir: u64, name: Option<&Bytes>) -> Option<pb::Attr> {
        let attr = self.leases.as_ref()?.attr_for_path(dir, name)?;
        let is_ahead = self.writeback().is_some_and(|writeback| writeback.knows(dir) || writeback.knows(attr.ino));
        (!is_ahead).then_some(attr)
    }

    fn forget_slices(&self, ino: u64) {
        self.leases.iter().for_each(|leases| leases.forget_content(ino));
        self.writeback.iter().for_each(|writeback| writeback.forget_slices(ino));
    }

    fn set_name_cache(&self, cache: Box<dyn NameCache>) {
        // A second call would mean two mounts of one client. That never happens.
        let _ = self.link.name_cache.set(cache);
    }
}

#[async_trait]
impl WorkingAhead for MetaClient {
    fn owns(&self, dir: u64) -> bool {
        self.writeback().is_some_and(|writeback| writeback.owns_for(dir, Duration::ZERO))
    }

    async fn barrier(&self) -> Result<(), ClientError> {
        match &self.writeback {
            Some(writeback) => {
                writeback.barrier(Limits { began: Instant::now(), wait: self.link.config.op_deadline }).await
            }
            None => Ok(()),
        }
    }

    fn losses(&self) -> u64 {
        self.writeback.as_ref().map_or(0, |writeback| writeback.losses())
    }

    fn take_losses(&self) -> Option<mpsc::UnboundedReceiver<Vec<u64>>> {
        self.losses.lock().take()
    }
}

impl Drop for MetaClient {
    fn drop(&mut self) {
        self.link.stop.cancel();
    }
}

fn finish(
    name: &'static str,
    began: Instant,
    outcome: Result<impl Into<AnsweredBy>, ClientError>,
) -> Result<Answer<Reply>, ClientError> {
    let (label, answered) = match outcome.map(Into::into) {
        Ok(AnsweredBy::Cluster(Answered { reply, log_index, .. })) => (name, Ok((reply, log_index))),
        Ok(AnsweredBy::Writeback(reply)) => ("ahead", Ok((reply, NO_LOG_INDEX))),
        Err(error) => (name, Err(error)),
    };
    let answer = answered.and_then(|(reply, log_index)| Ok(Answer::encoded(reply?, log_index)));
    metrics::record(metrics::META_SECONDS, label, began.elapsed());
    log_answer(name, began, answer.as_ref().map(|answer| answer.log_index));
    answer
}

fn log_answer(op: &'static str, began: Instant, log_index: Result<u64, &ClientError>) {
    match log_index {
        Ok(log_index) => debug!(op, log_index, took = ?began.elapsed(), "meta"),
        Err(error) => debug!(op, %error, took = ?began.elapsed(), "meta"),
    }
}
