//! A metadata cluster for unit tests, which script its answers and see the order of calls. What operations do is tested
//! with the real state machine, in the crate `tests`.

use crate::base::Base;
use crate::{Access, FileHandle, KernelCache, KernelUse, LastByte, Owners, RequestContext, Vfs, VfsOptions};
use async_trait::async_trait;
use holdfast_blocks::object::refusing;
use holdfast_common::error::ClientError;
use holdfast_common::{HasIno, Ino};
use holdfast_data::{Data, DataConfig, testing};
use holdfast_meta::requests::clock::ClusterClock;
use holdfast_meta::{Answer, Deadline, Leasing, MetaApi, MutationContext, Notice, Reply, WorkingAhead};
use holdfast_notes::Notes;
use holdfast_proto::pb;
use holdfast_proto::pb::mutation::Op as WireOp;
use holdfast_proto::pb::query::Ask as WireAsk;
use parking_lot::Mutex;
use prost::Message;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;
use tokio::sync::{mpsc, oneshot};

/// The tests have no kernel that could repeat or interrupt a request.
pub const CX: RequestContext<'static> = RequestContext::NONE;

/// A request of vfs.
#[derive(Clone, Debug, PartialEq)]
pub enum Call {
    Op(WireOp),
    Ask(WireAsk),
}

/// The encoded reply message, or a refusal.
pub type Said = Result<Vec<u8>, ClientError>;

pub struct FakeMeta {
    answer: Box<dyn Fn(&Call) -> Said + Send + Sync>,
    calls: Mutex<Vec<Call>>,
    pushes: Mutex<Option<mpsc::UnboundedReceiver<pb::Push>>>,
    pub push: mpsc::UnboundedSender<pb::Push>,
    losses: Mutex<Option<mpsc::UnboundedReceiver<Vec<u64>>>>,
    pub lose: mpsc::UnboundedSender<Vec<u64>>,
    pub session: AtomicU64,
    pub longest_wait: Mutex<Duration>,
    /// While it is held, commits of data happen, but their answers wait.
    pub late_commits: tokio::sync::Mutex<()>,
}

impl FakeMeta {
    pub fn new(answer: impl Fn(&Call) -> Said + Send + Sync + 'static) -> Arc<FakeMeta> {
        let (push, pushes) = mpsc::unbounded_channel();
        let pushes = Mutex::new(Some(pushes));
        let (lose, losses) = mpsc::unbounded_channel();
        Arc::new(FakeMeta {
            answer: Box::new(answer),
            calls: Mutex::default(),
            pushes,
            push,
            losses: Mutex::new(Some(losses)),
            lose,
            session: AtomicU64::new(1),
            longest_wait: Mutex::default(),
            late_commits: tokio::sync::Mutex::default(),
        })
    }

    /// Requests since the last call.
    pub fn take_calls(&self) -> Vec<Call> {
        std::mem::take(&mut self.calls.lock())
    }

    pub fn call_count(&self) -> usize {
        self.calls.lock().len()
    }

    async fn call(&self, call: Call) -> Result<Answer<Reply>, ClientError> {
        // Other tasks run before a real answer comes.
        tokio::task::yield_now().await;
        self.calls.lock().push(call.clone());
        let reply = (self.answer)(&call)?;
        if matches!(call, Call::Op(WireOp::CommitWrite(_))) {
            drop(self.late_commits.lock().await);
        }
        Ok(Answer::encoded(reply, 1))
    }
}

#[async_trait]
impl MetaApi for FakeMeta {
    async fn send_mutation(
        &self,
        cx: MutationContext<'_>,
        _: &pb::Creds,
        op: pb::mutation::Op,
        _: Deadline,
    ) -> Result<Answer<Reply>, ClientError> {
        cx.check_session(self.session())?;
        self.call(Call::Op(op)).await
    }

    async fn send_query(&self, _: &pb::Creds, ask: pb::query::Ask) -> Result<Answer<Reply>, ClientError> {
        self.call(Call::Ask(ask)).await
    }

    fn notify(&self, _: Notice) -> bool {
        false
    }

    fn take_pushes(&self) -> Option<mpsc::UnboundedReceiver<pb::Push>> {
        self.pushes.lock().take()
    }

    async fn overdue(&self) -> ClientError {
        std::future::pending().await
    }

    async fn outcomes_known(&self) -> Result<(), ClientError> {
        Ok(())
    }

    fn longest_wait(&self) -> Duration {
        *self.longest_wait.lock()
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
        self.session.load(Ordering::Relaxed)
    }

    fn level(&self) -> u32 {
        holdfast_proto::version::levels().newest
    }

    fn time_at(&self, moment: std::time::Instant) -> pb::TimeSpec {
        ClusterClock::default().at(moment)
    }

    fn notes(&self) -> Notes {
        Notes::default()
    }

    fn leasing(&self) -> Option<&dyn Leasing> {
        None
    }

    fn working_ahead(&self) -> Option<&dyn WorkingAhead> {
        Some(self)
    }
}

/// It answers nothing ahead. A test can still report a loss.
#[async_trait]
impl WorkingAhead for FakeMeta {
    fn owns(&self, _: u64) -> bool {
        false
    }

    async fn barrier(&self) -> Result<(), ClientError> {
        Ok(())
    }

    fn losses(&self) -> u64 {
        0
    }

    fn take_losses(&self) -> Option<mpsc::UnboundedReceiver<Vec<u64>>> {
        self.losses.lock().take()
    }
}

/// A kernel that drops pages only when the test says so.
#[derive(Clone, Default)]
pub struct SlowKernel(pub Arc<Mutex<Vec<oneshot::Sender<()>>>>);

impl KernelCache for SlowKernel {
    fn drop_inode(&self, _: Ino) {}
    fn drop_attr(&self, _: Ino) {}
    fn refresh(&self, _: Ino, _: bool, _: Option<LastByte>, done: oneshot::Sender<()>) {
        self.0.lock().push(done);
    }
    fn drop_pages(&self, _: Ino, _: u64, _: u32, done: oneshot::Sender<()>) {
        self.0.lock().push(done);
    }
    fn drop_name(&self, _: Ino, _: &[u8]) {}
    fn find_used(&self, _: Vec<Ino>, _: oneshot::Sender<KernelUse>) {}
}

pub fn say(reply: &impl Message) -> Said {
    Ok(reply.encode_to_vec())
}

pub fn say_attr(attr: pb::Attr) -> Said {
    say(&pb::EntryReply { attr: Some(attr), created: true, ..Default::default() })
}

pub fn file_attr(ino: Ino, size: u64, data_version: u64) -> pb::Attr {
    pb::Attr {
        ino: ino.get(),
        size,
        data_version,
        kind: pb::FileKind::Regular as i32,
        mode: 0o644,
        ..pb::Attr::default()
    }
}

/// Has a store that no test of vfs writes to: written data is committed inline.
fn data(meta: &Arc<FakeMeta>) -> Arc<Data> {
    let store = refusing("the tests of vfs have no store".to_owned());
    testing::data(meta.clone().into(), store, DataConfig { inline_max: 4096, ..DataConfig::default() })
}

pub fn vfs(meta: &Arc<FakeMeta>, options: VfsOptions) -> Arc<Vfs> {
    Vfs::new(meta.clone().into(), data(meta), options)
}

/// For the tests of a single part.
pub(crate) fn base(meta: &Arc<FakeMeta>, options: VfsOptions) -> Base {
    Base::new(meta.clone().into(), data(meta), options)
}

/// The handle of a file that is opened with these flags of open(2).
pub(crate) fn handle(base: &Base, attr: &pb::Attr, flags: i32) -> FileHandle {
    base.inodes.opening(attr.ino());
    FileHandle::new(base.data.open(attr), Owners::of(attr), Access::of_flags(flags), false, true)
}
