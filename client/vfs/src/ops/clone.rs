//! `holdfast clone`: asks the cluster for one step of a clone after the other, in the caller's name.

use crate::permissions::namespace::Namespace;
use crate::permissions::{W_OK, X_OK};
use crate::{Caller, Jobs, RequestContext, Vfs, wire_name};
use futures::future::BoxFuture;
use holdfast_common::Ino;
use holdfast_common::error::ClientError;
use holdfast_meta::MutationContext;
use holdfast_proto::{FsErrno, pb};
use std::time::{Duration, Instant};

/// One call takes about so long. Then the caller can show how far it is, and can be stopped.
const CALL_MAX: Duration = Duration::from_millis(500);
/// A clone needs no object store, so it does not wait for the end of an outage.
const PACK_TIMEOUT: Duration = Duration::from_secs(10);

impl Vfs {
    /// Does as much of a clone as can be done in one call. `id` is 0 at first, and then that of the last reply. The
    /// clone has its name when the reply says that it is whole.
    ///
    /// # Errors
    /// Those of proto/clone.proto. ENOTEMPTY: the source has mounts below it in the caller's namespace. ENXIO: the
    /// mount cannot find the source there.
    pub fn clone_tree<'a>(
        &'a self,
        cx: RequestContext<'a>,
        caller: Caller,
        op: pb::BeginCloneOp,
        id: u64,
    ) -> BoxFuture<'a, Result<pb::CloneReply, ClientError>> {
        Box::pin(async move {
            self.writable()?;
            let session = self.fence.may_change(cx, caller.pid).await?;
            self.access(caller, Ino::new(op.parent), W_OK | X_OK).await?;
            if id == 0 {
                Box::pin(self.pack_for_clone()).await;
                // The stage would not know that the copies need its blocks.
                self.data.drain_stage(Some(Ino::new(op.ino))).await?;
                Box::pin(self.refuse_masked_source(&caller, Ino::new(op.ino))).await?;
            }
            let (creds, parent, name) = (caller.creds_with_groups(), op.parent, wire_name(op.name.clone())?);
            let id = if id == 0 { self.meta.mutate_in(cx.mutation(None), &creds, op).await?.reply.id } else { id };
            let done = self.clone_steps(cx.mutation(session), &creds, pb::FinishCloneOp { id, parent, name }).await;
            if matches!(done, Err(ClientError::Refused(_)))
                && let Err(error) = self.meta.mutate(&creds, pb::CancelCloneOp { id }).await
            {
                tracing::debug!(%error, "a clone is not cancelled: the leader gives it up by itself");
            }
            done
        })
    }

    /// None: /proc does not show the caller.
    pub(super) async fn namespace_of(&self, caller: &Caller) -> Result<Option<Namespace>, ClientError> {
        Namespace::of(caller, &self.meta, self.root(), self.device.get().copied()).await
    }

    /// The cluster would also copy the files that a mount hides from the caller.
    async fn refuse_masked_source(&self, caller: &Caller, source: Ino) -> Result<(), ClientError> {
        let namespace = self.namespace_of(caller).await?;
        if let Some(namespace) = &namespace {
            if namespace.has_mounts_below(source.get()) {
                return Err(FsErrno::NotEmpty.into());
            }
            if namespace.shows_all(self.root()) {
                return Ok(());
            }
        }
        // The caller has a file open, so nothing hides it.
        if self.attributes.fresh_attr(caller, source).await?.kind() != pb::FileKind::Directory {
            return Ok(());
        }
        match namespace {
            Some(namespace) if namespace.shows_dir(&self.meta, self.root(), source.get()).await? => Ok(()),
            _ => Err(FsErrno::NxIo.into()),
        }
    }

    async fn pack_for_clone(&self) {
        if self.options.jobs != Jobs::All {
            return;
        }
        let packed = tokio::time::timeout(PACK_TIMEOUT, self.data.pack_for_clone()).await;
        if !matches!(packed, Ok(Ok(()))) {
            tracing::debug!(?packed, "inline data is not packed, so the clone copies it");
        }
    }

    async fn clone_steps(
        &self,
        pinned: MutationContext<'_>,
        creds: &pb::Creds,
        last: pb::FinishCloneOp,
    ) -> Result<pb::CloneReply, ClientError> {
        let began = Instant::now();
        loop {
            let reply = self.meta.mutate_in(pinned, creds, pb::ContinueCloneOp { id: last.id }).await?.reply;
            if reply.is_whole {
                self.meta.mutate_in(pinned, creds, last.clone()).await?;
                self.tell_kernel_of(Ino::new(last.parent), &last.name).await;
            }
            if reply.is_whole || began.elapsed() > CALL_MAX {
                return Ok(reply);
            }
        }
    }

    /// Waits until the kernel has forgotten a name that has changed without it, and the attributes of its directory.
    pub(super) async fn tell_kernel_of(&self, parent: Ino, name: &[u8]) {
        self.tell_kernel_of_all(&[(parent, name)]).await;
    }

    /// The same for several names, each with its directory.
    pub(super) async fn tell_kernel_of_all(&self, names: &[(Ino, &[u8])]) {
        let Some(kernel) = self.pages.kernel() else { return };
        let mut refreshes = Vec::new();
        for of_one_dir in names.chunk_by(|one, next| one.0 == next.0) {
            let (done, forgotten) = tokio::sync::oneshot::channel();
            of_one_dir.iter().for_each(|(parent, name)| kernel.drop_name(*parent, name));
            kernel.refresh(of_one_dir[0].0, false, None, done);
            refreshes.push(forgotten);
        }
        // There is no answer if the mount ends.
        futures::future::join_all(refreshes).await;
    }
}
