//! What a client has learnt of its cluster: the id, which never changes once it is set, and the members. All
//! connections of a command share it, and a mount notes it for its next process.

use crate::config::MetaConfig;
use holdfast_notes::kinds::Cluster;
use parking_lot::{Mutex, RwLock};
use std::sync::Arc;

/// A read of the notes can fail while the last process of the mount still writes them.
const READ_TRIES: usize = 3;

/// The addresses in META of a process that works with one cluster, and what it has learnt. Programs that use the
/// library have none: each of their volumes learns by itself.
static OF_PROCESS: RwLock<Option<(Vec<String>, Known)>> = RwLock::new(None);

/// From now on, all clients and calls of this process with the same nodes stay with one cluster, and share its members.
pub fn share_in_process(config: &MetaConfig) {
    *OF_PROCESS.write() = Some((config.nodes.clone(), Known::default()));
}

/// Clones share what they learn.
#[derive(Clone, Debug, Default)]
pub(crate) struct Known(Arc<Mutex<Cluster>>);

// Each change is one assignment. `Nodes` is public, and has always had this trait.
impl std::panic::UnwindSafe for Known {}

impl Known {
    pub fn of(config: &MetaConfig) -> Known {
        let found = (0..READ_TRIES).find_map(|_| config.notes.read().ok());
        if let Some(noted) = found.and_then(|found| found.get(Cluster::KEY)) {
            return Known(Arc::new(Mutex::new(noted)));
        }
        let shared = OF_PROCESS.read();
        shared.as_ref().filter(|(nodes, _)| *nodes == config.nodes).map(|(_, known)| known.clone()).unwrap_or_default()
    }

    pub fn get(&self) -> Cluster {
        self.0.lock().clone()
    }

    /// Takes the word of a leader. The first one decides the cluster, and leaders of other clusters change nothing.
    pub fn follow(&self, cluster: &str, members: &[String]) {
        let mut known = self.0.lock();
        if !cluster.is_empty() && (known.id.is_empty() || known.id == cluster) {
            *known = Cluster { id: cluster.to_owned(), members: members.to_vec() };
        }
    }
}
