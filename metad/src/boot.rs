//! Boot: opens a node's data, starts Raft on it, and puts the parts of the node together. A `Host` gives the network
//! and the disk. The server has real ones, and the simulation its own.

use crate::config::Config;
use crate::disk_room::DiskRoom;
use crate::error::{Fatal, MetadError};
use crate::identity::{ClusterId, Identity};
use crate::memory::Memory;
use crate::parts::Parts;
use crate::raft::node::peer_calls::PeerCalls;
use crate::raft::node::start::{self, RaftOptions, RunningRaft};
use crate::raft::peers::channel::{Caller, ClusterCell};
use crate::raft::peers::dial::Dial;
use crate::raft::peers::network::SNAPSHOT_FRAME_BYTES;
use crate::raft::peers::reach::Reach;
use crate::raft::state::state_machine::{NodeStore, Witness};
use crate::raft::wal::log_flush::FlushWatch;
use crate::rpc::clients::leases::Leases;
use crate::rpc::clients::push::Hub;
use crate::rpc::members::admission::Admission;
use crate::rpc::members::raft_service::RaftService;
use crate::rpc::members::standing::Standing;
use crate::store::durable::DurableOptions;
use std::sync::{Arc, OnceLock, Weak};
use tokio::task::JoinSet;

/// What a node runs on.
pub trait Host: Send + Sync {
    fn dial(&self) -> Dial;

    /// Whether Raft gets a thread of its own. Otherwise it runs on the caller's runtime.
    fn has_threads(&self) -> bool {
        true
    }

    /// Learns of each flush of the log.
    fn flush_watch(&self) -> Option<Arc<dyn FlushWatch>> {
        None
    }

    fn state_options(&self, memory: Memory) -> DurableOptions {
        memory.state_options()
    }

    /// A checkpoint is sent to a peer in pieces of this size.
    fn snapshot_frame_bytes(&self) -> usize {
        SNAPSHOT_FRAME_BYTES
    }

    /// The state is open. It must be closed before it can be opened again.
    fn opened(&self, _state: &Arc<NodeStore>) {}

    /// Whether a node that has lost its log joins again as a new one. Only a planted bug says no.
    fn notices_losses(&self) -> bool {
        true
    }
}

/// A node that runs, and does not serve anybody yet.
pub struct Node {
    pub raft: RunningRaft,
    pub standing: Arc<Standing>,
    pub room: Arc<DiskRoom>,
    pub parts: Parts,
}

impl Node {
    /// Returns when the committed log has been applied.
    ///
    /// # Errors
    /// The node's data cannot be opened.
    pub async fn start(
        config: &Config,
        mut identity: Identity,
        host: &dyn Host,
        fatal: &Fatal,
    ) -> Result<Node, MetadError> {
        let cluster = ClusterCell::new(identity.cluster());
        let (leases, hub) = (Arc::<Leases>::default(), Arc::<OnceLock<Arc<Hub>>>::default());
        let witness = witness(leases.clone(), hub.clone());
        let raft = start_raft(config, &mut identity, &cluster, host, &witness, fatal).await?;
        let standing = Standing::new(config.id, identity, cluster.clone(), !raft.node.blank);
        if standing.serves() && cluster.get().is_none() {
            // An earlier start founded the cluster alone, and ended before it recorded the cluster's id.
            standing.begin(ClusterId::random(), false)?;
        }
        let room = DiskRoom::new(&config.data_dir, config.reserve_bytes).map_err(|source| MetadError::File {
            what: "ask for free space",
            path: config.data_dir.clone(),
            source,
        })?;
        let parts = Parts::new(config, raft.node.clone(), standing.clone(), room.clone(), host.dial(), leases, fatal);
        hub.get_or_init(|| parts.hub.clone());
        Ok(Node { raft, standing, room, parts })
    }

    /// What answers other nodes.
    pub fn peer_service(&self, dial: &Dial) -> RaftService {
        let Node { standing, room, parts, .. } = self;
        let node = self.raft.node.clone();
        RaftService {
            admission: Admission { node: node.clone(), standing: standing.clone(), proposer: parts.proposer.clone() },
            calls: PeerCalls::new(node.clone()),
            node,
            clock: parts.clock.clone(),
            fitness: parts.fitness.clone(),
            room: room.clone(),
            reach: Reach::new(dial.clone()),
            gate: parts.gate.clone(),
        }
    }

    /// Starts what the node does unasked.
    pub fn begin(&self, config: &Config, dial: Dial, fatal: Fatal, tasks: &mut JoinSet<()>) {
        self.parts.start_background(tasks);
        self.parts.start_membership(config, self.standing.clone(), dial, fatal, tasks);
    }
}

/// The hub exists only after the log was replayed, and before any client is served.
fn witness(leases: Arc<Leases>, hub: Arc<OnceLock<Arc<Hub>>>) -> Witness {
    Arc::new(move |index, entry, outcomes| {
        leases.applied(index, entry, outcomes);
        if let Some(hub) = hub.get() {
            hub.interests.applied(entry, outcomes);
            hub.removals.applied(index, entry);
        }
    })
}

/// Opens the state and starts Raft on it. If the log is damaged or gone, votes and acknowledged entries may be lost.
/// The node then moves its old data aside and joins again like a new one.
async fn start_raft(
    config: &Config,
    identity: &mut Identity,
    cluster: &ClusterCell,
    host: &dyn Host,
    witness: &Witness,
    fatal: &Fatal,
) -> Result<RunningRaft, MetadError> {
    let mut renewed = false;
    if identity.is_new() && config.data_dir.join("wal").exists() {
        let kept = identity.set_aside()?;
        tracing::error!(kept = %kept.display(), "a log without an identity was moved aside: this node joins as new");
    }
    loop {
        let mut open = Weak::new();
        let open_state = || {
            let image = config.data_dir.join("image");
            let state = NodeStore::open(&image, host.state_options(config.memory));
            let state = Arc::new(state.map_err(|source| MetadError::OpenState { path: image, source })?);
            host.opened(&state);
            open = Arc::downgrade(&state);
            Ok(state)
        };
        match start::start_opening(raft_options(config, identity, cluster, host, witness, fatal), open_state).await {
            Err(lost) if lost.is_loss() => {
                let why = lost.one_line();
                closed(&open).await;
                let aside = identity.set_aside()?;
                tracing::error!(
                    why,
                    kept = %aside.display(),
                    store = %identity.store(),
                    "this node's data is damaged or incomplete: it was moved aside, and this node joins again as new"
                );
            }
            // An identity without a cluster is normal here: the node has never taken part before.
            Ok(raft) if raft.node.blank && identity.cluster().is_some() && !renewed && host.notices_losses() => {
                raft.stop().await;
                closed(&open).await;
                identity.renew_store()?;
                tracing::error!(store = %identity.store(), "this node's log is gone: it joins again as new");
            }
            started => return started,
        }
        renewed = true;
    }
}

fn raft_options(
    config: &Config,
    identity: &Identity,
    cluster: &ClusterCell,
    host: &dyn Host,
    witness: &Witness,
    fatal: &Fatal,
) -> RaftOptions {
    RaftOptions {
        id: config.id,
        dir: config.data_dir.clone(),
        addrs: config.peers.clone(),
        caller: Caller { node: config.id, cluster: cluster.clone(), store: identity.store(), target: None },
        dial: host.dial(),
        timing: config.timing,
        sync: config.sync,
        flush_watch: host.flush_watch(),
        log_chunk_bytes: config.checkpoint_log_bytes,
        snapshot_frame_bytes: host.snapshot_frame_bytes(),
        admission_pending: identity.admission_pending(),
        skip_entry: config.skip_entry,
        witness: witness.clone(),
        own_thread: host.has_threads(),
        fatal: fatal.clone(),
    }
}

/// Tasks of a Raft that has stopped may use the state for another moment.
async fn closed(state: &Weak<NodeStore>) {
    while state.strong_count() > 0 {
        tokio::task::yield_now().await;
    }
}
