//! MetaClient: puts each operation into the link's queue and waits for its answer. The driver in `connection` follows
//! the leader, retries, and replaces lost sessions.

mod explain;
mod frozen;
mod leased;
mod proxied;
mod resume;
mod session;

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
use crate::{Answer, MetaApi, MutationContext, NameCache, renewal};
use bytes::Bytes;
use futures::future::BoxFuture;
use holdfast_common::error::ClientError;
use holdfast_common::metrics;
use holdfast_common::uploads::Uploads;
use holdfast_daemon::task;
use holdfast_notes::Notes;
use holdfast_proto::lease::covering;
use holdfast_proto::version::levels;
use holdfast_proto::{Ask, FsErrno, Op, pb};
use parking_lot::Mutex;
use prost::Message;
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
    /// Runs the guesses.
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
    pub async fn connect(config: MetaConfig) -> Result<MetaClient, ClientError> {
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
        if client.link.finds_leader(deadline).await {
            return Ok(client);
        }
        let why = format!("{} (gave up after {:.0} s)", client.link.trouble(), deadline.as_secs_f64());
        Err(client.link.refusal().unwrap_or(ClientError::Unavailable(why)))
    }

    /// A mutation that needs no session, such as format_volume, config_volume or open_session.
    ///
    /// # Errors
    /// Those of the operation; Unavailable after the call deadline.
    pub async fn mutate_unbound<O: Op>(&self, op: O) -> Result<Answer<O::Reply>, ClientError> {
        let mut op = Some(op.into_wire());
        let limits = Limits { began: Instant::now(), wait: self.link.config.call_deadline };
        let outcome = self.wire.launch(limits, |core, waiter| core.take_unbound(&mut op, waiter, limits)).await;
        finish(O::NAME, limits.began, outcome)
    }

    /// A query that needs no session, such as volume or list_volumes.
    ///
    /// # Errors
    /// Those of the query; Unavailable after the call deadline.
    pub async fn query_unbound<Q: Ask>(&self, ask: Q) -> Result<Answer<Q::Reply>, ClientError> {
        let limits = Limits { began: Instant::now(), wait: self.link.config.call_deadline };
        self.query_within::<Q>(false, &pb::Creds::default(), ask.into_wire(), limits).await
    }

    /// The settings, usage and sessions of a volume.
    ///
    /// # Errors
    /// The volume does not exist, this client may not use it, or the cluster does not answer.
    pub async fn volume(&self, name: &str) -> Result<pb::VolumeStatusReply, ClientError> {
        let asked = self.query_unbound(pb::VolumeQuery { name: name.to_owned(), without_sessions: false }).await;
        asked.map(|answer| answer.reply).map_err(|error| explain_volume(error, name))
    }

    /// Only the settings, which costs the cluster little also if many mounts use the volume.
    pub async fn settings(&self, name: &str) -> Result<pb::VolumeSettings, ClientError> {
        let asked = self.query_unbound(pb::VolumeQuery { name: name.to_owned(), without_sessions: true }).await;
        asked.map(|answer| answer.reply.settings.unwrap_or_default()).map_err(|error| explain_volume(error, name))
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

    /// The part of a mutation that is the same for all operations.
    fn mutate_within<'a>(
        &'a self,
        cx: MutationContext<'a>,
        creds: &'a pb::Creds,
        op: pb::mutation::Op,
        limits: Limits,
    ) -> BoxFuture<'a, Result<AnsweredBy, ClientError>> {
        Box::pin(async move {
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
        })
    }

    /// Asks a lease first, then the node that `--read-from` names, and then the leader. `bound`: in this client's
    /// session.
    async fn query_within<Q: Ask>(
        &self,
        bound: bool,
        creds: &pb::Creds,
        ask: pb::query::Ask,
        limits: Limits,
    ) -> Result<Answer<Q::Reply>, ClientError> {
        if let Some(state) = &self.frozen {
            let answered = |reply| Answered { reply: Ok(reply), log_index: NO_LOG_INDEX, lease: 0 };
            return finish(Q::NAME, limits.began, state.answer(creds, ask).await.map(answered));
        }
        let may_be_cached = bound && (leases::can_answer(&ask) || leases::guesses::is_for_content(&ask));
        if let Some(leases) = self.leases.as_ref().filter(|_| may_be_cached) {
            return self.query_leased::<Q>(leases, creds, ask, limits).await;
        }
        if bound && let Some(answered) = self.ask_follower(creds, &ask, false).await {
            return finish(Q::NAME, limits.began, Ok(answered));
        }
        finish(Q::NAME, limits.began, self.wire.query(bound, creds, ask, limits).await)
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
        task::spawn(writeback.run(wire.clone()));
    }
}

impl MetaApi for MetaClient {
    async fn mutate_in<O: Op>(
        &self,
        cx: MutationContext<'_>,
        creds: &pb::Creds,
        op: O,
    ) -> Result<Answer<O::Reply>, ClientError> {
        if self.is_frozen() {
            return Err(FsErrno::ROFs.into());
        }
        let (op, limits) = (op.into_wire(), Limits { began: Instant::now(), wait: self.link.config.op_deadline });
        finish(O::NAME, limits.began, self.mutate_within(cx, self.link.creds_for(creds), op, limits).await)
    }

    async fn commit(&self, cx: MutationContext<'_>, op: pb::CommitWriteOp) -> Result<pb::EntryReply, ClientError> {
        let limits = Limits { began: Instant::now(), wait: NO_DEADLINE };
        let creds = super::own_creds();
        let outcome = self.mutate_within(cx, self.link.creds_for(&creds), op.into_wire(), limits).await;
        Ok(finish(pb::CommitWriteOp::NAME, limits.began, outcome)?.reply)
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

    fn trouble(&self) -> String {
        self.link.trouble()
    }

    async fn query<Q: Ask>(&self, creds: &pb::Creds, ask: Q) -> Result<Answer<Q::Reply>, ClientError> {
        let (ask, limits) = (ask.into_wire(), Limits { began: Instant::now(), wait: self.link.config.op_deadline });
        let creds = self.link.creds_for(creds);
        let Some(writeback) = self.writeback() else { return self.query_within::<Q>(true, creds, ask, limits).await };
        let ask_cluster = || self.query_within::<Q>(true, creds, ask.clone(), limits);
        match writeback.query(&self.wire, creds, &ask, limits, ask_cluster).await? {
            AnsweredBy::Cluster(answer) => Ok(answer),
            AnsweredBy::Writeback(reply) => finish(Q::NAME, limits.began, Ok(AnsweredBy::Writeback(reply))),
        }
    }

    fn has_stopped(&self) -> bool {
        self.link.stop.is_cancelled()
    }

    fn forget_slices(&self, ino: u64) {
        self.leases.iter().for_each(|leases| leases.forget_content(ino));
        self.writeback.iter().for_each(|writeback| writeback.forget_slices(ino));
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

    fn session(&self) -> u64 {
        self.link.session.load(Ordering::Acquire)
    }

    fn level(&self) -> u32 {
        self.link.level.load(Ordering::Acquire)
    }

    fn time_at(&self, moment: Instant) -> pb::TimeSpec {
        self.link.core.lock().clock.at(moment)
    }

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

    fn is_frozen(&self) -> bool {
        self.frozen.is_some()
    }

    fn owns(&self, dir: u64) -> bool {
        self.writeback().is_some_and(|writeback| writeback.owns_for(dir, Duration::ZERO))
    }

    fn attr_for_path(&self, dir: u64, name: Option<&Bytes>) -> Option<pb::Attr> {
        let attr = self.leases.as_ref()?.attr_for_path(dir, name)?;
        let is_ahead = self.writeback().is_some_and(|writeback| writeback.knows(dir) || writeback.knows(attr.ino));
        (!is_ahead).then_some(attr)
    }

    fn leased_dir(&self, dir: u64) -> Option<pb::Attr> {
        let leased = self.leases.as_ref()?.leased_dir(dir)?;
        self.writeback().map_or(Some(leased), |writeback| writeback.correct_for(leased, LEFT_FOR_KERNEL))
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

    fn notes(&self) -> Notes {
        self.link.config.notes.clone()
    }

    fn set_name_cache(&self, cache: Box<dyn NameCache>) {
        // A second call would mean two mounts of one client. That never happens.
        let _ = self.link.name_cache.set(cache);
    }

    fn offer_jobs(&self, jobs: pb::TakenJobs) {
        self.link.offer_jobs(jobs);
    }

    fn tell_page_bases(&self, has_any: bool) {
        self.link.tell_page_bases(has_any);
    }

    fn tell_unneeded(&self, slices: pb::SliceIds) {
        self.link.tell_unneeded(slices);
    }

    fn tell_file_use(&self, file_use: pb::FileUse) {
        self.link.tell_file_use(file_use);
    }

    fn tell_no_orphans(&self, through_index: u64) -> bool {
        self.link.tell_no_orphans(through_index);
        true
    }

    fn take_pushes(&self) -> Option<mpsc::UnboundedReceiver<pb::Push>> {
        self.pushes.lock().take()
    }
}

impl Drop for MetaClient {
    fn drop(&mut self) {
        self.link.stop.cancel();
    }
}

fn finish<R: Message + Default>(
    name: &'static str,
    began: Instant,
    outcome: Result<impl Into<AnsweredBy>, ClientError>,
) -> Result<Answer<R>, ClientError> {
    let (label, answered) = match outcome.map(Into::into) {
        Ok(AnsweredBy::Cluster(Answered { reply, log_index, .. })) => (name, Ok((reply, log_index))),
        Ok(AnsweredBy::Writeback(reply)) => ("ahead", Ok((reply, NO_LOG_INDEX))),
        Err(error) => (name, Err(error)),
    };
    let answer = answered.and_then(|(reply, log_index)| match R::decode(reply?) {
        Ok(reply) => Ok(Answer { reply, log_index }),
        Err(error) => Err(ClientError::Protocol(format!("the reply to {name} does not decode: {error}"))),
    });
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
