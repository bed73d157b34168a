//! What a server does to the kernel unasked: notifications, the calls of its agent, and its look at callers.

use crate::cluster::Session;
use crate::dice::{self, pause};
use crate::inode::{ALL, Inode, Linux};
use crate::server::{Attr, PAGE, Thread, bytes_of, cells_of};
use futures::future::BoxFuture;
use holdfast_common::Ino;
use holdfast_vfs::process::system_call::{Callers, SystemCall};
use holdfast_vfs::{Agent, AgentError, AgentFile, KernelCache, KernelUse, LastByte};
use std::sync::{Arc, Weak};
use tokio::sync::oneshot;

/// Each notification has a thread of its own.
#[derive(Clone)]
pub struct Notifier {
    inode: Weak<Inode>,
    session: Weak<Session>,
}

impl Notifier {
    pub fn new(inode: &Arc<Inode>, session: &Arc<Session>) -> Notifier {
        Notifier { inode: Arc::downgrade(inode), session: Arc::downgrade(session) }
    }

    /// None: the server was replaced.
    fn inode(&self) -> Option<Arc<Inode>> {
        self.session.upgrade().filter(|session| !session.is_replaced()).and(self.inode.upgrade())
    }

    /// A call that has begun outlives its server. A later one never returns.
    fn call<F>(&self, work: impl FnOnce(Arc<Inode>) -> F + Send + 'static) -> BoxFuture<'static, F::Output>
    where
        F: Future<Output: Send> + Send,
    {
        let notifier = self.clone();
        Box::pin(async move {
            pause().await;
            let Some(inode) = notifier.inode() else { return std::future::pending().await };
            let output = work(inode).await;
            pause().await;
            output
        })
    }

    fn aside<F>(&self, done: oneshot::Sender<()>, work: impl FnOnce(Arc<Inode>) -> F + Send + 'static)
    where
        F: Future<Output = ()> + Send,
    {
        let call = self.call(work);
        tokio::spawn(async move {
            call.await;
            done.send(())
        });
    }
}

impl KernelCache for Notifier {
    fn drop_attr(&self, _: Ino) {
        self.inode().inspect(|inode| inode.state.lock().invalidate_attr());
    }

    /// `fuse_reverse_inval_inode`
    fn drop_pages(&self, _: Ino, offset: u64, len: u32, done: oneshot::Sender<()>) {
        let end = if len == 0 { usize::MAX } else { cells_of(offset + u64::from(len) + bytes_of(1) - 1) };
        let cells = cells_of(offset)..end;
        self.aside(done, move |inode| async move {
            dice::trace(format_args!("{}x   drop {cells:?}", inode.machine));
            inode.state.lock().invalidate_attr();
            inode.state.lock().drops_count += u32::from(cells == ALL);
            inode.invalidate(cells.clone()).await;
            dice::trace(format_args!("{}x   dropped {cells:?}", inode.machine));
        });
    }

    /// `fuse_notify_store`
    fn grow(&self, _: Ino, size: u64, done: oneshot::Sender<()>) {
        let size = cells_of(size);
        self.aside(done, move |inode| async move {
            dice::trace(format_args!("{}x   grow {size}", inode.machine));
            if size > inode.size() {
                inode.state.lock().extend(size);
            }
            inode.lock_page((size - 1) / PAGE, true).await;
            inode.unlock_page((size - 1) / PAGE);
        });
    }

    fn agent(&self) -> Option<&dyn Agent> {
        Some(self)
    }

    fn callers(&self) -> &dyn Callers {
        self
    }

    fn has_large_folios(&self) -> bool {
        self.inode().is_some_and(|inode| inode.linux >= Linux::V7_4)
    }

    fn maps_direct_files(&self) -> bool {
        self.inode().is_some_and(|inode| inode.linux >= Linux::V6_18)
    }

    fn drop_inode(&self, _: Ino) {
        panic!("only `pages` may drop the pages of a file");
    }

    fn refresh(&self, _: Ino, _: bool, _: Option<LastByte>, _: oneshot::Sender<()>) {
        panic!("only `pages` may refresh a file");
    }

    fn drop_name(&self, _: Ino, _: &[u8]) {}

    fn find_used(&self, _: Vec<Ino>, _: oneshot::Sender<KernelUse>) {}
}

impl Callers for Notifier {
    fn system_call(&self, thread: u32) -> BoxFuture<'static, Option<SystemCall>> {
        self.call(move |inode| async move {
            (thread != 0).then(|| inode.state.lock().system_calls.get(&thread).copied().unwrap_or(SystemCall::Other))
        })
    }
}

fn new_agent(inode: &Inode) -> Thread {
    let mut state = inode.state.lock();
    state.agents_count += 1;
    Thread { number: 1000 * state.agents_count + 100 * inode.machine as u32, is_hidden: false }
}

impl Agent for Notifier {
    fn attach(&self, ino: Ino, _: u64) -> BoxFuture<'static, Result<Arc<dyn AgentFile>, AgentError>> {
        let file: Arc<dyn AgentFile> = Arc::new(self.clone());
        self.call(move |inode| async move {
            // A mount without root looks a name up.
            if dice::one_in(2) {
                let version = inode.state.lock().attr_version;
                let attr = inode.server.ask(new_agent(&inode), "the agent's lookup", |vfs, _| async move {
                    Ok(Attr::uncached(&vfs.lookup_for_agent(ino).await?))
                });
                inode.take_attr(Some(version), attr.await).await;
            }
            Ok(file)
        })
    }

    fn wait_for_exit(&self, process: u32) -> BoxFuture<'static, ()> {
        self.call(move |inode| async move {
            while inode.state.lock().system_calls.contains_key(&process) {
                dice::sleep(2).await;
            }
        })
    }
}

impl AgentFile for Notifier {
    fn size(&self) -> Result<u64, AgentError> {
        self.inode().map(|inode| bytes_of(inode.size())).ok_or(AgentError)
    }

    fn stat(self: Arc<Self>) -> BoxFuture<'static, Result<(), AgentError>> {
        let parent = self.clone();
        self.call(move |inode| async move {
            let agent = new_agent(&inode);
            let ino = inode.server.ino;
            let parent = &parent;
            let stat = async {
                let version = inode.state.lock().attr_version;
                let attr = inode.server.ask(agent, "the agent's getattr", |vfs, state| async move {
                    // A later server takes it for any other program.
                    let attr = match parent.inode() {
                        Some(_) => vfs.getattr_for_agent(agent.caller().pid, ino).await,
                        None => vfs.getattr_for_kernel(state.context(), agent.caller(), ino, None).await,
                    };
                    Ok(Attr::uncached(&attr?))
                });
                inode.take_attr(Some(version), attr.await).await;
            };
            inode.in_system_call(agent, SystemCall::Other, stat).await;
            Ok(())
        })
    }

    /// `vfs_removexattr`
    fn lock(self: Arc<Self>) -> BoxFuture<'static, Result<(), AgentError>> {
        self.call(|inode| async move {
            let ino = inode.server.ino;
            let _lock = inode.lock.lock().await;
            let held = inode.server.ask(new_agent(&inode), "the agent's lock", |vfs, state| async move {
                vfs.lock_for_agent(state.context(), ino).await;
                Ok(())
            });
            held.await;
            Ok(())
        })
    }
}
