//! `--writeback` for both models: the real `Writeback` of `client/meta` and the real stage in memory, on a simulated
//! connection. This file stands in for `MetaClient`, and for the part of `client/volume` that puts them together.
//!
//! It has no stage on disk, whose threads no seed can order.

use crate::dice::{self, one_in};
use crate::server::copy_notes;
use crate::store::Uplink;
use async_trait::async_trait;
use bytes::Bytes;
use futures::future::{BoxFuture, join_all};
use holdfast_blocks::BlockStore;
use holdfast_blocks::staging::memory::MemoryStage;
use holdfast_common::Ino;
use holdfast_common::error::ClientError;
use holdfast_data::DataConfig;
use holdfast_meta::config::NO_DEADLINE;
use holdfast_meta::leases::LEFT_FOR_KERNEL;
use holdfast_meta::outcome::{Answered, AnsweredBy, Limits, Outcome};
use holdfast_meta::requests::answers;
use holdfast_meta::writeback::{Upstream, Writeback};
use holdfast_meta::{
    Answer, Deadline, Leasing, Meta, MetaApi, MutationContext, NameCache, Notice, Reply, WorkingAhead, own_creds,
};
use holdfast_notes::{Found, Key, Notes, Parcel, kinds};
use holdfast_proto::lease::covering;
use holdfast_proto::op::op_name;
use holdfast_proto::pb::{mutation::Op, query::Ask};
use holdfast_proto::{ROOT_INO, pb};
use holdfast_vfs::{Resumed, Vfs};
use parking_lot::Mutex;
use std::sync::{Arc, OnceLock, Weak};
use std::time::{Duration, Instant};
use tokio::sync::{mpsc, watch};

/// After so many changes in a row, a mount asks for the root.
const CHANGES_FOR_ROOT: usize = 16;
/// A planned hand-over waits so long for the steps to be sent.
const STEPS_WAIT: Duration = Duration::from_millis(250);
const INSTANT_ANSWERS_MAX: u32 = 1000;

/// Whether the next mount has `--writeback`.
pub fn draw() -> bool {
    one_in(3)
}

/// The simulated way to the leader, which answers nothing by itself.
#[async_trait]
pub trait Connection: MetaApi {
    /// As long as a message takes now.
    async fn one_way(&self);

    /// A frame without requests, and its answer.
    async fn exchange_frame(&self);

    /// The client hears of recalls and of new sessions from here on.
    fn attach(&self, writeback: Weak<WritebackClient>);

    fn volume(&self) -> u32;

    /// How long a call with the usual deadline waits.
    fn deadline(&self) -> Duration;
}

/// The cluster and the store as one server of a mount knows them, with or without `--writeback`.
#[derive(Clone)]
pub struct MountClient {
    pub meta: Meta,
    pub blocks: BlockStore,
    writeback: Option<Arc<WritebackClient>>,
}

impl MountClient {
    pub fn start(connection: Arc<impl Connection>, uplink: &Arc<Uplink>, has_writeback: bool) -> MountClient {
        let mut blocks = uplink.blocks();
        if !has_writeback {
            return MountClient { meta: connection.into(), blocks, writeback: None };
        }
        let client = WritebackClient::start(connection);
        let (uploads, uploads_max) = (client.writeback.uploads.clone(), DataConfig::default().uploads_max);
        let stage = MemoryStage::new(blocks.bucket.clone(), Arc::default(), uploads, uploads_max, client.notes());
        blocks.memory_stage = Some(stage);
        MountClient { meta: client.clone().into(), blocks, writeback: Some(client) }
    }

    pub fn has_writeback(&self) -> bool {
        self.writeback.is_some()
    }

    /// With `--writeback`, another program tries so many changes in the root that the mount wants to own it. The mount
    /// declines if it has had to return the root a moment ago.
    pub async fn earn_directory(&self) {
        let Some(client) = self.writeback.as_ref().filter(|client| !client.writeback.knows(ROOT_INO)) else { return };
        let unlink = async || {
            let op = pb::UnlinkOp { parent: ROOT_INO, name: Bytes::from_static(b"missing"), ..Default::default() };
            self.meta.mutate(&own_creds(), op).await.expect_err("no file has that name");
        };
        let changes = async {
            // Changes count only after the mount has heard from the leader.
            unlink().await;
            join_all((0..CHANGES_FOR_ROOT).map(|_| unlink())).await;
        };
        tokio::select! {
            biased;
            () = client.stopped() => {}
            () = changes => {}
        }
    }

    pub async fn sometimes_earn_directory(&self) {
        if self.has_writeback() && one_in(2) {
            self.earn_directory().await;
        }
    }

    /// Half of the hand-overs send their steps first, as a remount does. The others leave them in the notes.
    pub async fn prepare_hand_over(&self) {
        if let Some(client) = self.writeback.as_ref().filter(|_| one_in(2)) {
            client.writeback.pause(true);
            let _ = tokio::time::timeout(STEPS_WAIT, client.barrier()).await;
        }
    }

    /// Gives the staged blocks to the next server. With `--writeback`, this one answers nothing more.
    pub fn stop(&self, parcel: &mut Parcel<'_>) {
        self.writeback.iter().for_each(|client| _ = client.is_stopped.send_replace(true));
        if let Some(stage) = &self.blocks.memory_stage {
            stage.pack(parcel);
            stage.stop();
        }
    }

    /// As `Vfs::resume`. It also goes on with the blocks and the steps that the last server has not sent.
    pub fn resume(&self, vfs: &Vfs, found: &Found, parcel: &Found) -> Resumed {
        let Some(client) = &self.writeback else { return vfs.resume(found, Some(parcel)) };
        let notes = client.notes();
        copy_notes::<kinds::Owner>(found, &notes);
        copy_notes::<kinds::Step>(found, &notes);
        copy_notes::<kinds::Losses>(found, &notes);
        copy_notes::<kinds::Lost>(found, &notes);
        copy_notes::<kinds::Unsynced>(found, &notes);
        copy_notes::<kinds::Answer>(found, &notes);
        copy_notes::<kinds::Failed>(found, &notes);
        notes.inherit_requests(found);
        let resumed = vfs.resume(found, Some(parcel));
        self.blocks.memory_stage.iter().for_each(|stage| stage.unpack(parcel));
        resumed.with_lost(client.writeback.resume(found, &|_| false).into_iter().map(Ino::new).collect())
    }
}

pub struct WritebackClient {
    this: Weak<WritebackClient>,
    writeback: Arc<Writeback>,
    connection: Arc<dyn Connection>,
    /// The directories whose recalls are on their way. They arrive no later than the next answer, as on one stream.
    recalls: Mutex<Vec<u64>>,
    /// When the newest frame was sent that the leader has answered.
    last_answered: Mutex<Option<Instant>>,
    /// A moment, and how many queries were answered ahead of the cluster in it.
    instant_answers: Mutex<(Instant, u32)>,
    name_cache: OnceLock<Arc<dyn NameCache>>,
    losses: Mutex<Option<mpsc::UnboundedReceiver<Vec<u64>>>>,
    is_stopped: watch::Sender<bool>,
}

impl WritebackClient {
    fn start(connection: Arc<dyn Connection>) -> Arc<WritebackClient> {
        dice::keep_clock_exact();
        let (writeback, losses) = Writeback::with_notes(connection.notes());
        writeback.set_volume(connection.volume());
        writeback.begin(connection.session());
        let client = Arc::new_cyclic(|this| WritebackClient {
            this: this.clone(),
            writeback: writeback.clone(),
            connection,
            recalls: Mutex::default(),
            last_answered: Mutex::default(),
            instant_answers: Mutex::new((Instant::now(), 0)),
            name_cache: OnceLock::new(),
            losses: Mutex::new(Some(losses)),
            is_stopped: watch::Sender::new(false),
        });
        client.connection.attach(Arc::downgrade(&client));
        tokio::spawn(writeback.run(client.clone()));
        client
    }

    /// The leader asks for a directory.
    pub fn recall(self: &Arc<Self>, dir: u64) {
        if std::mem::replace(&mut *self.recalls.lock(), vec![dir]).is_empty() {
            let this = self.clone();
            tokio::spawn(async move {
                this.connection.one_way().await;
                this.receive_recalls();
            });
        }
    }

    /// This session replaces a lost one.
    pub fn begin_session(&self, session: u64) {
        self.recalls.lock().clear();
        self.writeback.begin(session);
    }

    fn receive_recalls(&self) {
        let dirs = std::mem::take(&mut *self.recalls.lock());
        if !dirs.is_empty() {
            dice::trace(format_args!(
                "    session {}: recalled, {:?} unsent",
                self.session(),
                self.writeback.waiting()
            ));
            self.clear_owned(self.writeback.recalled(&dirs));
        }
    }

    /// The leader has answered a frame that was sent at this moment.
    fn heard(&self, sent: Instant) {
        self.receive_recalls();
        // A request may wait at the leader, but the answers to frames keep their order.
        if *self.last_answered.lock() <= Some(sent) {
            *self.last_answered.lock() = Some(sent);
            self.writeback.heard(sent);
        }
    }

    async fn exchange(&self, request: impl Future<Output = Result<Answer<Reply>, ClientError>>) -> Outcome {
        let sent = Instant::now();
        let answered = match request.await {
            Ok(Answer { reply: Reply::Encoded(reply), log_index }) => {
                Answered { reply: Ok(reply), log_index, lease: 0 }
            }
            Ok(answer) => panic!("the cluster encodes its replies, but not {answer:?}"),
            // A cancelled mutation is refused without having been sent, so a refusal with EIO proves nothing.
            Err(ClientError::Refused(errno @ holdfast_proto::FsErrno::Io)) => return Err(errno.into()),
            Err(ClientError::Refused(errno)) => Answered { reply: Err(errno), log_index: 0, lease: 0 },
            Err(error) => return Err(error),
        };
        self.heard(sent);
        Ok(answered)
    }

    /// The tasks of a replaced server cannot be killed, so they wait here for ever.
    async fn hang_if_stopped(&self) {
        if *self.is_stopped.borrow() {
            std::future::pending().await
        }
    }

    /// An answer ahead of the cluster takes no time. So a loop that asks again and again would never reach a timeout.
    fn check_progress(&self, ask: &Ask) {
        let (at, count) = &mut *self.instant_answers.lock();
        *count = if std::mem::replace(at, Instant::now()) == *at { *count + 1 } else { 0 };
        assert!(*count < INSTANT_ANSWERS_MAX, "a hang: the mount repeats {ask:?}");
    }

    fn limits(&self, deadline: Deadline) -> Limits {
        let wait = if deadline == Deadline::Never { NO_DEADLINE } else { self.connection.deadline() };
        Limits { began: Instant::now(), wait }
    }
}

fn answer_of(answered: Answered) -> Result<Answer<Reply>, ClientError> {
    Ok(Answer::encoded(answered.reply?, answered.log_index))
}

impl Upstream for WritebackClient {
    fn mutate<'a>(
        &'a self,
        cx: MutationContext<'a>,
        creds: &'a pb::Creds,
        op: Op,
        limits: Limits,
    ) -> BoxFuture<'a, Outcome> {
        let deadline = if limits.wait == NO_DEADLINE { Deadline::Never } else { Deadline::Usual };
        Box::pin(self.exchange(self.connection.send_mutation(cx, creds, op, deadline)))
    }

    fn send_steps<'a>(&'a self, origin: (u64, Key), op: Op, _: &'a [u64], limits: Limits) -> BoxFuture<'a, Outcome> {
        let cx = MutationContext::NONE.pinned_to(Some(origin.0));
        Box::pin(async move { self.mutate(cx, &own_creds(), op, limits).await })
    }

    fn query<'a>(&'a self, creds: &'a pb::Creds, ask: Ask, _: Limits) -> BoxFuture<'a, Outcome> {
        Box::pin(self.exchange(self.connection.send_query(creds, ask)))
    }

    fn renew_promise(&self) {
        let (this, sent) = (self.this.upgrade().expect("it is in use"), Instant::now());
        tokio::spawn(async move {
            this.connection.exchange_frame().await;
            this.heard(sent);
        });
    }

    fn clear_owned(&self, dirs: Vec<u64>) {
        let cleared = self.name_cache.get().and_then(|cache| cache.recalled(&dirs));
        assert!(cleared.is_none(), "the models have no cache of names to wait for");
        self.writeback.forgotten(&dirs);
    }

    fn time_at(&self, moment: Instant) -> pb::TimeSpec {
        self.connection.time_at(moment)
    }

    fn level(&self) -> u32 {
        self.connection.level()
    }

    fn stopped(&self) -> BoxFuture<'_, ()> {
        Box::pin(async { _ = self.is_stopped.subscribe().wait_for(|is_stopped| *is_stopped).await })
    }
}

#[async_trait]
impl MetaApi for WritebackClient {
    async fn send_mutation(
        &self,
        cx: MutationContext<'_>,
        creds: &pb::Creds,
        op: Op,
        deadline: Deadline,
    ) -> Result<Answer<Reply>, ClientError> {
        self.hang_if_stopped().await;
        if let Some(earlier) = cx.request.and_then(|request| answers::earlier(request, &op)) {
            return earlier.map(|reply| Answer::encoded(reply, 0));
        }
        let name = op_name(&op);
        let answered = self.writeback.mutate(self, cx, creds, op, self.limits(deadline)).await;
        self.hang_if_stopped().await;
        match answered? {
            AnsweredBy::Cluster(answered) => answer_of(answered),
            AnsweredBy::Writeback(reply) => {
                let reply = reply?;
                dice::trace(format_args!("    session {}: {name} is done ahead", self.session()));
                Ok(Answer::encoded(reply, 0))
            }
        }
    }

    async fn send_query(&self, creds: &pb::Creds, ask: Ask) -> Result<Answer<Reply>, ClientError> {
        self.hang_if_stopped().await;
        let limits = self.limits(Deadline::Usual);
        let ask_cluster = || async { answer_of(self.query(creds, ask.clone(), limits).await?) };
        let answered = self.writeback.query(self, creds, &ask, limits, ask_cluster).await;
        self.hang_if_stopped().await;
        match answered? {
            AnsweredBy::Cluster(answer) => Ok(answer),
            AnsweredBy::Writeback(reply) => {
                self.check_progress(&ask);
                Ok(Answer::encoded(reply?, 0))
            }
        }
    }

    async fn overdue(&self) -> ClientError {
        self.connection.overdue().await
    }

    async fn outcomes_known(&self) -> Result<(), ClientError> {
        self.connection.outcomes_known().await
    }

    delegate::delegate! {
        to self.connection {
            fn notify(&self, notice: Notice) -> bool;
            fn take_pushes(&self) -> Option<mpsc::UnboundedReceiver<pb::Push>>;
            fn longest_wait(&self) -> Duration;
            fn trouble(&self) -> String;
            fn has_stopped(&self) -> bool;
            fn is_frozen(&self) -> bool;
            fn session(&self) -> u64;
            fn level(&self) -> u32;
            fn time_at(&self, moment: Instant) -> pb::TimeSpec;
            fn notes(&self) -> Notes;
        }
    }

    fn leasing(&self) -> Option<&dyn Leasing> {
        Some(self)
    }

    fn working_ahead(&self) -> Option<&dyn WorkingAhead> {
        Some(self)
    }
}

/// Ownership counts as a lease. The connection's own leases cache no answer.
impl Leasing for WritebackClient {
    fn has_lease(&self, dir: u64) -> bool {
        let is_leased = self.connection.leasing().is_some_and(|leasing| leasing.has_lease(dir));
        is_leased || self.writeback.owns_for(dir, LEFT_FOR_KERNEL)
    }

    fn covers(&self, file: &pb::Attr) -> bool {
        let is_leased = self.connection.leasing().is_some_and(|leasing| leasing.covers(file));
        is_leased || self.writeback.owns_for(covering(file), LEFT_FOR_KERNEL)
    }

    fn directory_of(&self, file: &pb::Attr) -> u64 {
        file.parent
    }

    fn leased_attr(&self, parent: u64, name: &Bytes) -> Option<pb::Attr> {
        self.writeback.attr_for(parent, name, LEFT_FOR_KERNEL)
    }

    fn leased_dir(&self, _: u64) -> Option<pb::Attr> {
        None
    }

    fn attr_for_path(&self, _: u64, _: Option<&Bytes>) -> Option<pb::Attr> {
        None
    }

    fn forget_slices(&self, ino: u64) {
        self.writeback.forget_slices(ino);
    }

    fn set_name_cache(&self, cache: Box<dyn NameCache>) {
        let shared = SharedNameCache(self.name_cache.get_or_init(|| cache.into()).clone());
        if let Some(leasing) = self.connection.leasing() {
            leasing.set_name_cache(Box::new(shared));
        }
    }
}

/// Recalls of leases and of owned directories clear the same cache.
#[derive(Debug)]
struct SharedNameCache(Arc<dyn NameCache>);

impl NameCache for SharedNameCache {
    fn recalled(&self, dirs: &[u64]) -> Option<BoxFuture<'static, ()>> {
        self.0.recalled(dirs)
    }
}

#[async_trait]
impl WorkingAhead for WritebackClient {
    fn owns(&self, dir: u64) -> bool {
        self.writeback.owns_for(dir, Duration::ZERO)
    }

    async fn barrier(&self) -> Result<(), ClientError> {
        self.writeback.barrier(self.limits(Deadline::Usual)).await
    }

    fn losses(&self) -> u64 {
        self.writeback.losses()
    }

    fn take_losses(&self) -> Option<mpsc::UnboundedReceiver<Vec<u64>>> {
        self.losses.lock().take()
    }
}
