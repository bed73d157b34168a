//! Ends a stream of answers when its caller is no administrator any more. Each message is checked after it was made, so
//! none shows a change that followed the revocation.

use crate::raft::node::RaftNode;
use crate::rpc::connections::principal::Principal;
use holdfast_daemon::process::task;
use holdfast_rules::store::KvCommit;
use std::sync::{Arc, Weak};
use std::time::Duration;
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tonic::Status;

/// How often the caller is checked while no message moves.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);

type Answers<T> = ReceiverStream<Result<T, Status>>;

/// Passes `source` on while `principal` is an administrator. Then the stream ends with PERMISSION_DENIED.
pub(super) fn pass<T: Send + 'static>(node: &Arc<RaftNode>, principal: Principal, source: Answers<T>) -> Answers<T> {
    let caller = Caller { node: Arc::downgrade(node), principal };
    let (sender, receiver) = mpsc::channel(1);
    task::spawn(async move {
        let end = tokio::select! {
            biased;
            end = caller.forward(source.into_inner(), &sender) => end,
            end = caller.watch() => end,
            () = sender.closed() => Ok(()),
        };
        // The source is dropped by now, so its work ends even if the client reads nothing more.
        if let Err(refusal) = end {
            drop(sender.send(Err(refusal)).await);
        }
    });
    ReceiverStream::new(receiver)
}

/// The receiver of a stream.
struct Caller {
    /// Weak, so that a stream does not keep a stopped node's store open.
    node: Weak<RaftNode>,
    principal: Principal,
}

impl Caller {
    fn check(&self) -> Result<(), Status> {
        let node = self.node.upgrade().ok_or_else(|| Status::unavailable("this node stops"))?;
        node.store().view(|view| self.principal.check_admin(view)).map(drop)
    }

    async fn forward<T>(&self, mut source: mpsc::Receiver<T>, sender: &mpsc::Sender<T>) -> Result<(), Status> {
        while let Some(message) = source.recv().await {
            self.check()?;
            if sender.send(message).await.is_err() {
                break;
            }
        }
        Ok(())
    }

    /// Returns only with a refusal.
    async fn watch(&self) -> Result<(), Status> {
        loop {
            tokio::time::sleep(CHECK_INTERVAL).await;
            self.check()?;
        }
    }
}
