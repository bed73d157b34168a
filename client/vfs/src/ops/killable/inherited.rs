//! Abandoned work from one process of a mount to the next. The kernel has had its reply, and does not send the request
//! again. So the next process ends the locks, closes what was opened, and corrects the kernel's caches.

use super::{Killable, Undelivered};
use crate::abandoned::{Footprint, Kind};
use crate::{Caller, Fh, RequestState, Vfs};
use holdfast_common::error::ClientError;
use holdfast_daemon::process::task;
use holdfast_notes::kinds::Abandoned;
use holdfast_proto::bugs::{Bug, planted};
use std::sync::Arc;

impl Vfs {
    /// `notes`: by request, oldest first.
    pub(crate) fn resume_abandoned(self: &Arc<Self>, notes: Vec<(u64, Abandoned)>) {
        for (id, note) in notes.into_iter().filter(|_| !planted(Bug::ForgottenWork)) {
            let footprint = Footprint::of_note(note);
            let state = Arc::new(RequestState::new(self.notes.request(id, true)));
            let work = Box::pin(self.clone().end_inherited(id, state.clone(), footprint.kind));
            let rest = Killable::begin(self.clone(), id, state, footprint).abandon(work);
            task::spawn(rest);
        }
    }

    async fn end_inherited(
        self: Arc<Self>,
        id: u64,
        state: Arc<RequestState>,
        kind: Kind,
    ) -> Result<Undelivered, ClientError> {
        match kind {
            Kind::Closes(closing) => self.close(closing).await?,
            Kind::Unlocks(request) => self.set_lock(state.context(), Caller::ROOT, request, false).await?,
            // The handle of an open has the number of its request. Other requests have no such handle.
            _ => return Ok(Undelivered::Handle(Fh(id))),
        }
        Ok(Undelivered::Nothing)
    }
}
