//! Messages that the server sends on its own: stale caches, questions about orphans, granted locks, the end of the
//! session. One task serves them, so holds and releases of an inode leave in order.

use crate::orphans::{ASK_KERNEL_EVERY, Holds};
use crate::{Jobs, Vfs};
use futures::future::BoxFuture;
use holdfast_common::Ino;
use holdfast_daemon::process::task;
use holdfast_data::{Data, HasSession, SessionId};
use holdfast_meta::Notice;
use holdfast_proto::limits::BACKGROUND_BATCH_MAX;
use holdfast_proto::pb;
use holdfast_proto::pb::push::Event;
use std::future::poll_fn;
use std::sync::Arc;
use tokio::sync::{mpsc, watch};
use tokio::task::JoinSet;
use tokio::time::MissedTickBehavior;

/// Wakes those who wait for something of the volume.
#[derive(Debug, Default)]
pub struct Subscribers {
    /// The change log may have grown since the last question about it.
    pub changes: watch::Sender<()>,
    pub settings: watch::Sender<()>,
}

/// Serves the messages of a session until the client is closed. Returns at once if another task serves them.
pub fn run(vfs: Arc<Vfs>) -> BoxFuture<'static, ()> {
    Box::pin(async move {
        let (Some(mut pushes), Some(mut uses)) = (vfs.meta.take_pushes(), vfs.orphans.take_uses()) else {
            return;
        };
        let jobs = match vfs.options.jobs {
            Jobs::All if !vfs.options.read_only => pb::TakenJobs::All,
            Jobs::OnlyDeletions if !vfs.options.read_only => pb::TakenJobs::Deletions,
            _ => pb::TakenJobs::None,
        };
        vfs.meta.notify(Notice::Jobs(jobs));
        // The drop of the set ends the task.
        let mut tasks = JoinSet::new();
        tasks.spawn(vfs.fence.clone().watch());
        tasks.spawn(vfs.directory_locks.clone().watch(vfs.locks.clone()));
        let mut holds = Holds::new(&vfs.orphans);
        let mut ask_kernel = tokio::time::interval(ASK_KERNEL_EVERY);
        ask_kernel.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            tokio::select! {
                biased;
                push = pushes.recv() => match push {
                    Some(push) => handle_with_waiting(&vfs, &mut holds, push, &mut pushes).await,
                    None => return,
                },
                () = poll_fn(|context| vfs.writer.poll_loss(context)) => {}
                Some(noted) = uses.recv() => holds.note(noted, &mut || uses.try_recv().ok()).await,
                _ = ask_kernel.tick(), if holds.holds_for_kernel() => holds.ask_kernel().await,
            }
        }
    })
}

/// Handles a message and those that wait behind it. Many questions about orphans get one answer.
async fn handle_with_waiting(
    vfs: &Arc<Vfs>,
    holds: &mut Holds<'_>,
    first: pb::Push,
    pushes: &mut mpsc::UnboundedReceiver<pb::Push>,
) {
    let mut question = pb::OrphanQuestion::default();
    let mut next = Some(first);
    while let Some(push) = next {
        match push.event {
            Some(Event::Orphaned(asked)) => {
                question.through_index = question.through_index.max(asked.through_index);
                question.takes_news = asked.takes_news;
                question.inos.extend(asked.inos);
            }
            Some(other) => {
                holds.answer(std::mem::take(&mut question)).await;
                if matches!(other, Event::SessionLost(_)) {
                    holds.forget_session();
                }
                handle(vfs, other);
            }
            None => tracing::debug!("ignored a message of a kind that this version does not know"),
        }
        next = if question.inos.len() < BACKGROUND_BATCH_MAX { pushes.try_recv().ok() } else { None };
    }
    holds.answer(question).await;
}

fn handle(vfs: &Arc<Vfs>, event: Event) {
    match event {
        // Handled by the caller, and by meta/link.
        Event::Orphaned(_) | Event::Recall(_) | Event::RecallOwned(_) => {}
        Event::Invalidate(stale) => invalidate(vfs, &stale),
        // A read-only mount may lack the credentials, so it leaves the work to others.
        Event::Reclaim(_) | Event::Pack(_) | Event::Repack(_) if vfs.options.read_only => {}
        Event::Reclaim(_) if vfs.options.jobs == Jobs::None => {}
        Event::Pack(_) | Event::Repack(_) if vfs.options.jobs != Jobs::All => {}
        Event::Reclaim(_) | Event::Pack(_) | Event::Repack(_) => work(&vfs.data, event),
        Event::Deleting(slices) => _ = vfs.meta.notify(Notice::Unneeded(vfs.pages.release_slices(slices))),
        Event::Who(question) => {
            let vfs = vfs.clone();
            task::spawn(async move { vfs.meta.notify(Notice::FileUse(vfs.file_uses.answer(question).await)) });
        }
        Event::NewStream(_) => {
            vfs.files.followed().stream_is_new();
            vfs.subscribers.changes.send_replace(());
        }
        Event::LockGranted(over) => vfs.locks.granted(&over.waits),
        Event::Changed(changed) => {
            let inos: Vec<Ino> = changed.inos.iter().copied().map(Ino::new).collect();
            vfs.files.followed().ask_again(&inos, std::time::Duration::ZERO);
            (changed.has_settings || changed.has_quotas).then(|| vfs.writer.forget_room());
            changed.has_changes.then(|| vfs.subscribers.changes.send_replace(()));
            changed.has_settings.then(|| vfs.subscribers.settings.send_replace(()));
        }
        Event::RecallLocks(recall) => vfs.locks.recall_locks(&recall),
        Event::SessionLost(lost) => session_lost(vfs, lost.session()),
    }
}

fn invalidate(vfs: &Arc<Vfs>, stale: &pb::Invalidate) {
    stale.inos.iter().for_each(|ino| vfs.inodes.changed_elsewhere(Ino::new(*ino)));
    let Some(kernel) = vfs.pages.kernel() else { return };
    stale.inos.iter().for_each(|ino| vfs.pages.drop_attr(Ino::new(*ino)));
    stale.dentries.iter().for_each(|dentry| kernel.drop_name(Ino::new(dentry.parent), &dentry.name));
}

/// Works in the object store, in a task of its own, because it takes long.
pub fn work(data: &Arc<Data>, event: Event) {
    let data = data.clone();
    task::spawn(async move {
        let (done, result) = match event {
            Event::Pack(_) => ("packed inline data", data.pack().await),
            Event::Repack(_) => ("freed objects of which little was left", data.repack_volume().await),
            Event::Reclaim(_) => ("deleted the objects of removed data", data.reclaim().await),
            _ => return,
        };
        match result {
            Ok(count) => tracing::debug!(count, "{done}"),
            Err(error) => tracing::warn!(%error, "not {done}; it will be tried again"),
        }
    });
}

/// The kernel drops its pages: this client may have missed changes of others.
pub(crate) fn session_lost(vfs: &Arc<Vfs>, session: SessionId) {
    tracing::warn!(session = session.get(), "the session was lost: unsaved data is kept unless others overwrite it");
    vfs.data.session_lost();
    vfs.fence.reclaim_in_background(session);
    vfs.inodes.session_is_lost().into_iter().for_each(|ino| vfs.pages.invalidate(ino));
}
