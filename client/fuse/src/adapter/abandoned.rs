//! Requests whose callers were killed. The kernel gets an error at once. The work goes on to its end, so a mutation
//! happens at most once and is never left half done (docs/internals/kernel.md).
//!
//! Invariant: a request that the kernel would have held back until the reply waits for the end of the work.

use holdfast_meta::MetaApi;
use holdfast_vfs::{Fh, NameInDir, Vfs};
use parking_lot::RwLock;
use std::sync::Arc;
use tokio::sync::watch;

/// What a request works on.
#[derive(Debug, Default)]
pub(super) struct Footprint {
    pub kind: Kind,
    pub ino: u64,
    /// The open files that it uses.
    pub handles: [Option<Fh>; 2],
    /// The names that it changes.
    pub names: Vec<NameInDir>,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum Kind {
    /// It waits for no other request. A change may be waiting for it, as for a read of pages.
    #[default]
    Unordered,
    /// The same for the pages of a mapping.
    WritesBack,
    /// It must see earlier changes of its inode or its names.
    Observes,
    ChangesInode,
    ChangesNames,
    Releases,
}

/// What a reply would have given to the kernel.
#[derive(Clone, Copy, Debug)]
pub(super) enum Undelivered {
    Nothing,
    Attr(u64),
    Handle(Fh),
}

impl Footprint {
    pub fn of(kind: Kind) -> Footprint {
        Footprint { kind, ..Footprint::default() }
    }

    pub fn through(kind: Kind, fh: Fh) -> Footprint {
        Footprint { handles: [Some(fh), None], ..Footprint::of(kind) }
    }

    pub fn changing(parent: u64, name: &bytes::Bytes) -> Footprint {
        Footprint { names: vec![NameInDir { parent, name: name.clone() }], ..Footprint::of(Kind::ChangesNames) }
    }

    fn follows(&self, earlier: &Footprint) -> bool {
        match (self.kind, earlier.kind) {
            (Kind::Unordered | Kind::WritesBack, _) => false,
            (Kind::Releases, _) => earlier.handles.contains(&self.handles[0]),
            (_, Kind::ChangesInode) => self.ino == earlier.ino,
            (_, Kind::ChangesNames) => {
                earlier.names.iter().any(|name| name.parent == self.ino || self.names.contains(name))
            }
            (_, Kind::Unordered | Kind::WritesBack | Kind::Observes | Kind::Releases) => false,
        }
    }

    /// Brings the kernel up to date after the work has ended. `result`: None if it has failed.
    pub async fn clean_up<M: MetaApi>(&self, vfs: &Vfs<M>, result: Option<Undelivered>) {
        if self.kind == Kind::ChangesInode {
            vfs.kernel_has_missed(self.ino, true);
        }
        match result {
            None => return,
            Some(Undelivered::Nothing) => {}
            Some(Undelivered::Attr(ino)) => vfs.kernel_has_missed(ino, false),
            Some(Undelivered::Handle(fh)) => Box::pin(vfs.undo_open(fh)).await,
        }
        if let Some(kernel) = vfs.kernel() {
            self.names.iter().for_each(|place| kernel.drop_name(place.parent, &place.name));
        }
    }
}

/// The work that goes on without a caller. `Interrupts` bounds it.
#[derive(Debug, Default)]
pub(super) struct Abandoned(RwLock<Vec<Work>>);

#[derive(Debug)]
struct Work {
    footprint: Arc<Footprint>,
    /// Closed at the end of the work.
    running: watch::Sender<()>,
}

/// The drop lets later requests go on.
pub(super) struct Running<'a> {
    table: &'a Abandoned,
    pub footprint: Arc<Footprint>,
    _running: watch::Receiver<()>,
}

impl Drop for Running<'_> {
    fn drop(&mut self) {
        self.table.0.write().retain(|work| !Arc::ptr_eq(&work.footprint, &self.footprint));
    }
}

impl Abandoned {
    /// Call it before the reply.
    pub fn add(&self, footprint: Footprint) -> Running<'_> {
        let footprint = Arc::new(footprint);
        let (running, receiver) = watch::channel(());
        self.0.write().push(Work { footprint: footprint.clone(), running });
        Running { table: self, footprint, _running: receiver }
    }

    /// Waits for the work that a new request follows. Work that is abandoned later does not count.
    pub fn wait_for_earlier(&self, new: &Footprint) -> impl Future<Output = ()> + use<> {
        let all = self.0.read();
        let earlier = all.iter().filter(|work| new.follows(&work.footprint));
        let earlier: Vec<_> = earlier.map(|work| work.running.clone()).collect();
        async move {
            for running in earlier {
                running.closed().await;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures::FutureExt;

    #[test]
    fn a_request_waits_only_for_abandoned_work_that_the_kernel_would_have_put_first() {
        let table = Abandoned::default();
        let on = |ino, kind, fh| Footprint { ino, ..Footprint::through(kind, Fh(fh)) };
        let waits = |new: Footprint| table.wait_for_earlier(&new).now_or_never().is_none();
        let truncation = table.add(on(5, Kind::ChangesInode, 1));
        let _unlink = table.add(Footprint::changing(7, &"name".into()));
        assert!(waits(on(5, Kind::ChangesInode, 2)) && waits(on(5, Kind::Releases, 1)));
        assert!(waits(on(7, Kind::Observes, 2)) && waits(Footprint::changing(7, &"name".into())));
        assert!(
            ![on(6, Kind::ChangesInode, 2), on(5, Kind::Releases, 2), on(5, Kind::Unordered, 1)].into_iter().any(waits)
        );
        let write = table.wait_for_earlier(&on(5, Kind::ChangesInode, 2));
        drop(truncation);
        assert_eq!(write.now_or_never(), Some(()));
    }
}
