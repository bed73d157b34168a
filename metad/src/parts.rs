//! The parts of a node beside Raft: what answers clients, and what works in the background.

use crate::background::{
    chores, clock_watch::ClockWatch, gauges::Gauges, hand_over, jobs, join::Join, leader_watch, membership::Reconciler,
    orphan_reclaim::OrphanReclaim, reach::ReachWatch, reseal, session_reaper, trash::TrashEmptier,
};
use crate::clock::SystemClock;
use crate::cluster_clock::ClusterClock;
use crate::config::Config;
use crate::disk_room::DiskRoom;
use crate::error::Fatal;
use crate::fitness::Fitness;
use crate::raft::node::RaftNode;
use crate::raft::peers::dial::Dial;
use crate::rpc::admin::admin_service::{AdminServer, AdminService};
use crate::rpc::admin::upkeep::{UpkeepServer, UpkeepService};
use crate::rpc::admin::usage::UsageMeter;
use crate::rpc::admin::verify::Verifier;
use crate::rpc::clients::leases::Leases;
use crate::rpc::clients::meta_service::{MetaServer, MetaService};
use crate::rpc::clients::notices;
use crate::rpc::clients::owners::Owners;
use crate::rpc::clients::push::Hub;
use crate::rpc::clients::relay::Relay;
use crate::rpc::clients::session_rate::SessionRate;
use crate::rpc::file_audit::FileAudit;
use crate::rpc::members::standing::Standing;
use crate::rpc::requests::leader_index::LeaderIndex;
use crate::rpc::requests::propose::{Clients, Proposer};
use crate::rpc::requests::read_gate::ReadGate;
use crate::sealing::Sealing;
use futures::FutureExt;
use std::sync::Arc;
use tokio::task::JoinSet;

/// What a running node consists of, beside Raft.
#[derive(Clone)]
pub struct Parts {
    pub node: Arc<RaftNode>,
    pub hub: Arc<Hub>,
    pub proposer: Arc<Proposer>,
    pub clock: Arc<ClusterClock>,
    pub fitness: Arc<Fitness>,
    room: Arc<DiskRoom>,
    sealing: Arc<Sealing>,
    audit: Arc<FileAudit>,
    pub gate: Arc<ReadGate>,
    owners: Arc<Owners>,
    pub meta: MetaServer,
    pub admin: AdminServer,
    pub upkeep: UpkeepServer,
}

impl Parts {
    pub fn new(
        config: &Config,
        node: Arc<RaftNode>,
        standing: Arc<Standing>,
        room: Arc<DiskRoom>,
        dial: Dial,
        leases: Arc<Leases>,
        fatal: &Fatal,
    ) -> Parts {
        let (cluster, sealing) = (standing.cluster.clone(), config.sealing.clone());
        let hub = Arc::new(Hub::new(config.session_lease));
        hub.pool.set_max(config.memory.unsent_bytes());
        leases.set_max(config.memory.leases_max());
        hub.notices.subscriptions.lock().files_max = config.memory.followed_max();
        let runtime = tokio::runtime::Handle::current();
        let (clock, fitness) = (Arc::new(ClusterClock::new(Arc::new(SystemClock))), Arc::new(Fitness::default()));
        let audit = FileAudit::new(config.audit_files);
        let owners = Owners::new(node.clone(), hub.clone());
        let clients = Clients { hub: hub.clone(), leases: leases.clone(), owners: owners.clone() };
        let proposer =
            Proposer::new(node.clone(), clients.clone(), clock.clone(), room.clone(), audit.clone(), runtime);
        let leader = LeaderIndex::new(node.clone(), standing.clone(), dial.clone());
        let gate = ReadGate::new(node.clone(), fatal.clone(), sealing.clone(), clients, leader);
        let meta = MetaService {
            node: node.clone(),
            cluster: cluster.clone(),
            proposer: proposer.clone(),
            gate: gate.clone(),
            hub: hub.clone(),
            leases: leases.clone(),
            owners: owners.clone(),
            relay: Relay::new(node.clone(), dial.clone()),
            sealing: sealing.clone(),
            activity: Arc::default(),
            session_rate: SessionRate::default(),
            audit: audit.clone(),
        };
        let verifier = Arc::new(Verifier::new(node.clone()).within(room.clone(), config.memory));
        let addr = config.advertise.clone();
        let upkeep = UpkeepService {
            owners: owners.clone(),
            node: node.clone(),
            proposer: proposer.clone(),
            verifier: verifier.clone(),
            meter: UsageMeter::new(node.clone(), room.clone(), config.memory),
            sealing: sealing.clone(),
        };
        let admin = AdminService {
            node: node.clone(),
            cluster,
            hub: hub.clone(),
            addr,
            dial,
            room: room.clone(),
            clock: clock.clone(),
            fitness: fitness.clone(),
            verifier,
            proposer: proposer.clone(),
            standing,
        };
        let (meta, admin) = (MetaServer(Arc::new(meta)), AdminServer(Arc::new(admin)));
        let upkeep = UpkeepServer(Arc::new(upkeep));
        Parts { node, hub, proposer, clock, fitness, room, sealing, audit, gate, owners, meta, admin, upkeep }
    }

    /// Starts the background tasks. They run until the node stops.
    pub(crate) fn start_background(&self, tasks: &mut JoinSet<()>) {
        let Parts { node, hub, proposer, clock, fitness, room, sealing, audit, .. } = self.clone();
        let gauges = Gauges::new(node.clone(), hub.clone(), room);
        tasks.spawn(audit.run(node.clone()).boxed());
        tasks.spawn(proposer.clone().sweep().boxed());
        tasks.spawn(self.meta.0.leases.clone().watch().boxed());
        tasks.spawn(notices::run(hub.clone()).boxed());
        tasks.spawn(self.owners.clone().run(proposer.clone()).boxed());
        tasks.spawn(reseal::run(node.clone(), proposer.clone(), sealing).boxed());
        tasks.spawn(leader_watch::run(node.clone(), hub.clone(), gauges).boxed());
        tasks.spawn(session_reaper::run(node.clone(), hub.clone(), proposer.clone()).boxed());
        tasks.spawn(jobs::run(node.clone(), hub.clone(), clock.clone()).boxed());
        tasks.spawn(TrashEmptier { node: node.clone(), proposer: proposer.clone(), clock }.run().boxed());
        tasks.spawn(chores::run(node.clone(), proposer.clone()).boxed());
        tasks.spawn(hand_over::run(node.clone(), fitness).boxed());
        tasks.spawn(OrphanReclaim { node, hub, proposer }.run().boxed());
    }

    /// Starts the tasks that deal with other members: joining, clocks, reachability, and the leader's changes of the
    /// membership.
    pub(crate) fn start_membership(
        &self,
        config: &Config,
        standing: Arc<Standing>,
        dial: Dial,
        fatal: Fatal,
        tasks: &mut JoinSet<()>,
    ) {
        let Parts { node, hub, proposer, clock, fitness, room, .. } = self.clone();
        let reconciler = Reconciler {
            node: node.clone(),
            standing: standing.clone(),
            proposer,
            dial: dial.clone(),
            peers: config.peers.clone(),
            init: config.init,
            enforce_grants: config.enforce_grants,
            hub: hub.clone(),
            upgrade_hold: config.upgrade_hold,
        };
        tasks.spawn(reconciler.run().boxed());
        let (asked, fit, peers) = (node.clone(), fitness.clone(), config.peers.clone());
        let watch = ClockWatch { node: asked, peers, dial: dial.clone(), clock, fitness: fit, room };
        tasks.spawn(watch.run().boxed());
        let (node_asked, caller) = (node.clone(), standing.caller());
        tasks.spawn(ReachWatch { node: node_asked, hub, caller, dial: dial.clone(), fitness }.run().boxed());
        tasks.spawn(Join::new(node, standing, config, dial, fatal).run().boxed());
    }
}
