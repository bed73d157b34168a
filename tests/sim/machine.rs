//! One simulated machine: a node started like metad's server does it, but without sockets and threads. Its runtime has
//! a paused clock that moves in steps. Dropping the runtime ends the process wherever its tasks are, like kill -9.

use crate::carry::{Port, answer};
use crate::disk::{self, Crash, Disk, Lengths};
use crate::net::{Net, address};
use crate::os;
use crate::plan::Plan;
use crate::planted::Planted;
use crate::repair;
use holdfast_proto::limits::FRAME_BYTES_MAX;
use holdfast_proto::pb::admin_server::AdminServer as AdminRpc;
use holdfast_proto::pb::meta_server::MetaServer as MetaRpc;
use holdfast_proto::pb::raft_server::RaftServer as RaftRpc;
use holdfast_proto::pb::upkeep_server::UpkeepServer as UpkeepRpc;
use holdfast_rules::store::node_record::StoreId;
use metad::boot::{Host, Node};
use metad::config::{Config, LogFormat};
use metad::error::Fatal;
use metad::identity::Identity;
use metad::memory::Memory;
use metad::parts::Parts;
use metad::raft::node::RaftNode;
use metad::raft::node::timing::Timing;
use metad::raft::peers::channel::PEER_MESSAGE_BYTES_MAX;
use metad::raft::peers::dial::Dial;
use metad::raft::state::state_machine::NodeStore;
use metad::raft::wal::log_flush::FlushWatch;
use metad::rpc::members::raft_service::{PeerServer, RaftService};
use metad::rpc::members::standing::Standing;
use metad::store::durable::DurableOptions;
use parking_lot::Mutex;
use rand::RngExt;
use rand::rngs::StdRng;
use std::collections::BTreeMap;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::atomic::Ordering;
use std::sync::{Arc, Weak};
use std::time::Duration;
use tokio::runtime::Runtime;
use tokio::task::JoinSet;
use tokio::time::Instant;

const TIMING: Timing = Timing { heartbeat_ms: 50, election_min_ms: 150, election_max_ms: 250 };
const LOG_CHUNK_BYTES: u64 = 64 << 10;
/// Small, so that a transfer takes several frames although states are small here.
const SNAPSHOT_FRAME_BYTES: usize = 1 << 10;

/// Parts of a node that has started.
#[derive(Default)]
struct Booted {
    node: Option<Arc<RaftNode>>,
    store: Weak<NodeStore>,
    life: Option<StoreId>,
    standing: Option<Arc<Standing>>,
    failed: Option<String>,
}

struct Process {
    runtime: Runtime,
    booted: Arc<Mutex<Booted>>,
    fatal: Fatal,
    disk: Arc<Disk>,
    started: Instant,
    /// The machine's clock at the start, milliseconds.
    local_start: u64,
}

pub struct Machine {
    pub id: u64,
    dir: PathBuf,
    lives: u32,
    process: Option<Process>,
    /// The machine's clock in milliseconds, and its speed in thousandths.
    local: u64,
    pub rate: u64,
    fraction: u64,
    /// The process is stopped until this time, as by SIGSTOP.
    pub stopped_until: u64,
    /// How long a sync takes, milliseconds.
    pub sync_ms: Range<u64>,
    session_lease: Duration,
    planted: Planted,
    /// Synced lengths of the log that a killed process has left.
    durable: Option<Lengths>,
    /// The node is one of the first members, which create the cluster.
    init: bool,
}

pub fn paused_runtime() -> Runtime {
    tokio::runtime::Builder::new_current_thread().enable_time().start_paused(true).build().expect("a runtime")
}

impl Machine {
    pub fn new(root: &Path, id: u64, plan: &Plan) -> Machine {
        let dir = root.join(format!("n{id}"));
        Machine {
            id,
            dir,
            lives: 0,
            process: None,
            local: 0,
            rate: 1000,
            fraction: 0,
            stopped_until: 0,
            sync_ms: disk::FAST,
            // These clients send no keep-alives.
            session_lease: Duration::from_secs(if plan.has_lasting_condition() { 600 } else { 60 }),
            planted: plan.planted,
            durable: None,
            init: id <= plan.founders_count(),
        }
    }

    /// Repairs the process, the clock and the disk.
    pub fn heal(&mut self) {
        self.stopped_until = 0;
        self.rate = 1000;
        self.sync_ms = disk::FAST;
        if let Some(process) = &self.process {
            process.disk.hurry();
        }
    }

    /// Planted bug: a node that has lost its log goes on as if nothing had happened.
    fn forgets(&self) -> bool {
        self.planted == Planted::ForgottenDisk
    }

    pub fn is_up(&self) -> bool {
        self.process.is_some()
    }

    /// The node, if it has started.
    pub fn node(&self) -> Option<Arc<RaftNode>> {
        self.process.as_ref()?.booted.lock().node.clone()
    }

    /// The id of its current disk, while it runs.
    pub fn life(&self) -> Option<StoreId> {
        self.process.as_ref()?.booted.lock().life
    }

    /// Whether the node runs, and does not vote yet because it does not know that it was admitted.
    pub fn learns(&self) -> bool {
        let standing = self.process.as_ref().and_then(|process| process.booted.lock().standing.clone());
        standing.is_some_and(|standing| standing.admission_pending())
    }

    /// Why the node could not start, or has stopped.
    pub fn failure(&self) -> Option<String> {
        let process = self.process.as_ref()?;
        let failed = process.booted.lock().failed.clone();
        failed.or_else(|| process.fatal.why())
    }

    pub fn start(&mut self, net: &Arc<Net>, peers: &BTreeMap<u64, String>) {
        os::set_clock(self.local * 1_000_000);
        self.lives += 1;
        let runtime = paused_runtime();
        let wal = self.dir.join("wal");
        let disk = Arc::new(Disk::new(&wal, self.planted, self.durable.take()));
        let (booted, fatal) = (Arc::<Mutex<Booted>>::default(), Fatal::default());
        let port = Arc::new(Port { net: net.clone(), id: self.id });
        let boot = Boot {
            config: self.config(peers),
            port,
            disk: disk.clone(),
            fatal: fatal.clone(),
            forgets: self.forgets(),
            planted: self.planted,
            booted: booted.clone(),
        };
        let (outcome, started) = (booted.clone(), runtime.block_on(async { Instant::now() }));
        runtime.spawn(async move {
            if let Err(why) = boot.run().await {
                outcome.lock().failed = Some(why);
            }
        });
        self.process = Some(Process { runtime, booted, fatal, disk, started, local_start: self.local });
    }

    fn config(&self, peers: &BTreeMap<u64, String>) -> Config {
        Config {
            id: self.id,
            listen: address(self.id),
            advertise: address(self.id),
            peers: peers.clone(),
            data_dir: self.dir.clone(),
            admin_listen: None,
            log_format: LogFormat::Human,
            rpc_threads: 1,
            memory: Memory::default(),
            checkpoint_log_bytes: LOG_CHUNK_BYTES,
            reserve_bytes: 0,
            session_lease: self.session_lease,
            upgrade_hold: Duration::from_secs(3600),
            disk_stall_max: Duration::from_secs(20),
            grow_in_pairs: false,
            init: self.init,
            enforce_grants: false,
            skip_entry: None,
            sync: true,
            tls: None,
            insecure: false,
            sealing: Arc::default(),
            audit_files: false,
            timing: TIMING,
        }
    }

    /// Moves the machine's clock, and runs everything that is due.
    pub fn step(&mut self, now: u64, tick: u64, rng: &mut StdRng) {
        self.fraction += tick * self.rate;
        self.local += self.fraction / 1000;
        self.fraction %= 1000;
        let Some(process) = &self.process else { return };
        if self.stopped_until > now {
            return;
        }
        os::set_clock(self.local * 1_000_000);
        process.disk.complete(now);
        let target = process.started + Duration::from_millis(self.local - process.local_start);
        process.runtime.block_on(async {
            let behind = target.saturating_duration_since(Instant::now());
            if behind > Duration::from_millis(20) {
                // The process was stopped: its clock jumps.
                tokio::time::advance(behind).await;
            }
            tokio::time::sleep_until(target).await;
        });
        process.disk.settle(|| rng.random_range(self.sync_ms.clone()), now);
    }

    /// Ends the process. Returns a description of what is left of the log.
    pub fn crash(&mut self, crash: Crash, rng: &mut StdRng) -> String {
        let Some(process) = self.process.take() else { return String::new() };
        os::set_clock(self.local * 1_000_000);
        let wal = self.dir.join("wal");
        // A node may be killed before it has created its directory.
        std::fs::create_dir_all(&wal).expect("a log's directory");
        let left = self.dir.join("wal.left");
        let story = process.disk.crash(&left, crash, rng).expect("a copy of the log");
        let store = process.booted.lock().store.clone();
        self.durable = (crash == Crash::Kill).then(|| process.disk.durable());
        process.disk.abandon();
        drop(process);
        // Threads of the old process may use the state for another moment.
        while store.strong_count() > 0 {
            std::thread::yield_now();
        }
        std::fs::rename(&wal, self.dir.join(format!("wal.{}", self.lives))).expect("the old log is moved");
        // A log without an identity is one that somebody has put there.
        if self.dir.join("IDENTITY").exists() {
            std::fs::rename(&left, &wal).expect("the log that is left");
        } else {
            std::fs::remove_dir_all(&left).expect("there was no log");
        }
        story
    }

    /// Removes everything. Planted bug: the identity stays.
    pub fn wipe(&self) {
        let identity = self.dir.join("IDENTITY");
        let bytes = std::fs::read(&identity).ok().filter(|_| self.forgets());
        std::fs::remove_dir_all(&self.dir).expect("a disk is lost");
        std::fs::create_dir(&self.dir).expect("an empty disk");
        if let Some(bytes) = bytes {
            std::fs::write(identity, bytes).expect("an identity that was kept");
        }
    }

    /// Runs a task on the node's runtime.
    pub fn spawn(&self, work: impl Future<Output = ()> + Send + 'static) {
        if let Some(process) = &self.process {
            process.runtime.spawn(work);
        }
    }
}

struct Boot {
    config: Config,
    port: Arc<Port>,
    disk: Arc<Disk>,
    fatal: Fatal,
    forgets: bool,
    planted: Planted,
    booted: Arc<Mutex<Booted>>,
}

impl Host for Boot {
    fn dial(&self) -> Dial {
        Dial { certificates: None, carrier: Some(self.port.clone()) }
    }

    fn has_threads(&self) -> bool {
        false
    }

    fn flush_watch(&self) -> Option<Arc<dyn FlushWatch>> {
        Some(self.disk.clone())
    }

    fn state_options(&self, _: Memory) -> DurableOptions {
        DurableOptions { cache_bytes: 4 << 20, ..DurableOptions::default() }
    }

    fn snapshot_frame_bytes(&self) -> usize {
        SNAPSHOT_FRAME_BYTES
    }

    fn opened(&self, state: &Arc<NodeStore>) {
        self.booted.lock().store = Arc::downgrade(state);
    }

    fn notices_losses(&self) -> bool {
        !self.forgets
    }
}

impl Boot {
    async fn run(self) -> Result<(), String> {
        let Config { id, data_dir, .. } = &self.config;
        let identity = Identity::open(data_dir, *id).map_err(|error| error.to_string())?;
        let node = Node::start(&self.config, identity, &self, &self.fatal).await.map_err(|error| error.one_line())?;
        // Nothing flips bits here, so a damaged log is a bug.
        if data_dir.join("damaged-1").exists() {
            return Err("a log was damaged".to_owned());
        }
        {
            let mut booted = self.booted.lock();
            (booted.node, booted.standing) = (Some(node.raft.node.clone()), Some(node.standing.clone()));
            booted.life = Some(node.standing.store);
        }
        let mut tasks = JoinSet::new();
        node.begin(&self.config, self.dial(), self.fatal.clone(), &mut tasks);
        tasks.spawn(make_wanted_checkpoints(node.raft.node.clone()));
        let disk = self.disk.clone();
        tasks.spawn(node.check_health(self.dial(), Box::new(move || disk.oldest_sync())));
        serve(self.port.net.clone(), *id, node.peer_service(&self.dial()), node.parts.clone(), self.planted).await;
        Ok(())
    }
}

/// The run chooses all other checkpoints. This one is for a follower that is behind a log that was cut.
async fn make_wanted_checkpoints(node: Arc<RaftNode>) {
    loop {
        tokio::time::sleep(Duration::from_millis(100)).await;
        if node.store().checkpoints().is_wanted.load(Ordering::Relaxed) {
            // The follower asks again after a failure.
            drop(node.checkpoint().await);
        }
    }
}

async fn serve(net: Arc<Net>, id: u64, peers: RaftService, parts: Parts, planted: Planted) {
    let raft = RaftRpc::new(PeerServer(Arc::new(peers)))
        .max_decoding_message_size(PEER_MESSAGE_BYTES_MAX)
        .max_encoding_message_size(PEER_MESSAGE_BYTES_MAX);
    let meta = MetaRpc::new(parts.meta).max_decoding_message_size(FRAME_BYTES_MAX);
    let admin = AdminRpc::new(parts.admin);
    let upkeep = UpkeepRpc::new(parts.upkeep);
    let mut door = net.open_door(id);
    while let Some(incoming) = door.recv().await {
        let net = net.clone();
        if incoming.uri.path().contains("Raft/") {
            tokio::spawn(answer(net, raft.clone(), incoming));
        } else if incoming.uri.path().contains("Admin/") {
            tokio::spawn(answer(net, admin.clone(), incoming));
        } else if incoming.uri.path().contains("Upkeep/") {
            if planted == Planted::HastyRepair && incoming.uri.path().ends_with("/Repair") {
                tokio::spawn(repair::hastily(parts.node.clone(), parts.proposer.clone()));
            }
            tokio::spawn(answer(net, upkeep.clone(), incoming));
        } else {
            tokio::spawn(answer(net, meta.clone(), incoming));
        }
    }
}
