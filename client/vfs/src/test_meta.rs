//! A metadata cluster for unit tests, which script its answers and see the order of calls. What operations do is tested
//! with the real state machine, in the crate `tests`.

use crate::base::Base;
use crate::{Access, FileHandle, KernelCache, KernelUse, LastByte, Owners, RequestContext, Vfs, VfsOptions};
use holdfast_blocks::object::refusing;
use holdfast_common::error::ClientError;
use holdfast_common::{HasIno, Ino};
use holdfast_data::{Data, DataConfig, testing};
use holdfast_meta::{Answer, MetaApi, MutationContext};
use holdfast_proto::pb::mutation::Op as WireOp;
use holdfast_proto::pb::query::Ask as WireAsk;
use holdfast_proto::{Ask, Op, pb};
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

    async fn call<R: Message + Default>(&self, call: Call) -> Result<Answer<R>, ClientError> {
        // Other tasks run before a real answer comes.
        tokio::task::yield_now().await;
        self.calls.lock().push(call.clone());
        let reply = R::decode(&(self.answer)(&call)?[..]).expect("the script's reply fits the call");
        if matches!(call, Call::Op(WireOp::CommitWrite(_))) {
            drop(self.late_commits.lock().await);
        }
        Ok(Answer { reply, log_index: 1 })
    }
}

impl MetaApi for FakeMeta {
    async fn mutate_in<O: Op>(
        &self,
        cx: MutationContext<'_>,
        _creds: &pb::Creds,
        op: O,
    ) -> Result<Answer<O::Reply>, ClientError> {
        cx.check_session(self.session())?;
        self.call(Call::Op(op.into_wire())).await
    }

    async fn query<Q: Ask>(&self, _creds: &pb::Creds, ask: Q) -> Result<Answer<Q::Reply>, ClientError> {
        self.call(Call::Ask(ask.into_wire())).await
    }

    async fn outcomes_known(&self) -> Result<(), ClientError> {
        Ok(())
    }

    fn longest_wait(&self) -> Duration {
        *self.longest_wait.lock()
    }

    fn session(&self) -> u64 {
        self.session.load(Ordering::Relaxed)
    }

    fn take_pushes(&self) -> Option<mpsc::UnboundedReceiver<pb::Push>> {
        self.pushes.lock().take()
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
fn data(meta: &Arc<FakeMeta>) -> Arc<Data<FakeMeta>> {
    let store = refusing("the tests of vfs have no store".to_owned());
    testing::data(meta.clone(), store, DataConfig { inline_max: 4096, ..DataConfig::default() })
}

pub fn vfs(meta: &Arc<FakeMeta>, options: VfsOptions) -> Arc<Vfs<FakeMeta>> {
    Vfs::new(meta.clone(), data(meta), options)
}

/// For the tests of a single part.
pub(crate) fn base(meta: &Arc<FakeMeta>, options: VfsOptions) -> Base<FakeMeta> {
    Base::new(meta.clone(), data(meta), options)
}

/// The handle of a file that is opened with these flags of open(2).
pub(crate) fn handle(base: &Base<FakeMeta>, attr: &pb::Attr, flags: i32) -> FileHandle {
    base.inodes.opening(attr.ino());
    FileHandle::new(base.data.open(attr), Owners::of(attr), Access::of_flags(flags), false, true)
}
