//! A metadata cluster of real `metad` processes on loopback, and everything a test does to it: kill, pause, stop,
//! restart. When a cluster is dropped, the state of every running node is verified first; then its processes end.

mod shape;

pub use shape::Shape;

use crate::disk::Disk;
use crate::files::tail;
use crate::net::Net;
use crate::process::{self, Ended, Leftover};
use crate::{admin, log_pipe, ports, verify};
use holdfast_proto::crash_points::CRASH;
use holdfast_proto::pb;
use std::collections::BTreeSet;
use std::fs::OpenOptions;
use std::path::PathBuf;
use std::process::{Child, Command};
use std::sync::Mutex;
use std::time::{Duration, Instant};

/// One node: a directory and, while it runs, a process.
#[derive(Debug)]
pub struct Node {
    pub id: u64,
    host: String,
    /// The host as peers and clients know it: a name, or else its address.
    pub name: String,
    pub port: u16,
    pub admin_port: u16,
    /// Holds `data`, the node's data directory, and the file `log`.
    pub dir: PathBuf,
    process: Mutex<Option<Child>>,
    disk: Option<Disk>,
}

impl Node {
    /// The disk of the data directory, in a cluster with `disk_mib`.
    pub fn disk(&self) -> &Disk {
        self.disk.as_ref().expect("a cluster with disks of its own")
    }

    pub fn addr(&self) -> String {
        format!("{}:{}", self.host, self.port)
    }

    pub fn data_dir(&self) -> PathBuf {
        self.dir.join("data")
    }

    /// The file that tells a node built with faults at which crash point to die (see `trap`).
    pub fn trap(&self) -> PathBuf {
        self.dir.join("crash")
    }

    pub fn log_path(&self) -> PathBuf {
        self.dir.join("log")
    }

    pub fn log(&self) -> String {
        std::fs::read_to_string(self.log_path()).unwrap_or_default()
    }
}

/// Node processes, ordered by id: `nodes[0]` has id 1.
#[derive(Debug)]
pub struct Cluster {
    pub dir: PathBuf,
    pub nodes: Vec<Node>,
    shape: Shape,
    net: Option<Net>,
}

impl Cluster {
    /// Three nodes that serve.
    pub fn start() -> Cluster {
        Cluster::start_as(Shape::default())
    }

    pub fn start_as(shape: Shape) -> Cluster {
        let cluster = Cluster::prepare(shape);
        cluster.start_founders();
        cluster
    }

    /// Starts the founders of a prepared cluster, and waits until they serve.
    pub fn start_founders(&self) {
        (1..=self.founders()).for_each(|id| self.start_node(id));
        self.wait_ready();
    }

    /// Makes directories and reserves ports; starts no process.
    pub fn prepare(shape: Shape) -> Cluster {
        let dir = process::scratch_dir("cluster");
        let new_net = if shape.names { Net::with_names } else { Net::new };
        let net = shape.partitions.then(|| new_net(shape.node_count, shape.clients));
        let nodes = (1..=shape.node_count).map(|id| {
            let node_dir = dir.join(format!("metad-{id}"));
            std::fs::create_dir_all(&node_dir).expect("node directory");
            let new = if shape.torn { Disk::that_tears } else { Disk::new };
            let disk = shape.disk_mib.map(|mib| new(&node_dir.join("data"), mib));
            let host = net.as_ref().map_or_else(|| "127.0.0.1".to_owned(), |net| net.host(id));
            let name = net.as_ref().filter(|_| shape.names).map_or_else(|| host.clone(), |net| net.name(id));
            Node {
                id,
                host,
                name,
                port: ports::free_port(),
                admin_port: ports::free_port(),
                dir: node_dir,
                process: Mutex::new(None),
                disk,
            }
        });
        Cluster { nodes: nodes.collect(), dir, shape, net }
    }

    fn founders(&self) -> u64 {
        self.shape.founders.unwrap_or(self.shape.node_count)
    }

    pub fn ids(&self) -> Vec<u64> {
        self.nodes.iter().map(|node| node.id).collect()
    }

    /// Process id of a node, while it runs.
    pub fn pid(&self, id: u64) -> Option<u32> {
        let process = self.node(id).process.lock().unwrap_or_else(|poisoned| poisoned.into_inner());
        process.as_ref().map(Child::id)
    }

    pub fn node(&self, id: u64) -> &Node {
        &self.nodes[(id - 1) as usize]
    }

    /// `1=host:port,2=...` for --peers. These are the advertised addresses, so peers go through the proxies too.
    pub fn peers(&self) -> String {
        self.peers_through(self.shape.node_count)
    }

    /// The same for nodes 1 to `last`.
    fn peers_through(&self, last: u64) -> String {
        let pairs = self.nodes.iter().zip(self.advertised()).take(last as usize);
        pairs.map(|(node, port)| format!("{}={}:{port}", node.id, node.name)).collect::<Vec<_>>().join(",")
    }

    fn advertised(&self) -> Vec<u16> {
        match &self.shape.advertise {
            Some(ports) => ports.clone(),
            None => self.nodes.iter().map(|node| node.port).collect(),
        }
    }

    /// META URL of a volume, with the advertised addresses.
    pub fn meta(&self, volume: &str) -> String {
        let addrs = self.nodes.iter().zip(self.advertised()).map(|(node, port)| format!("{}:{port}", node.name));
        let addrs: Vec<_> = addrs.collect();
        format!("holdfast://{}/{volume}", addrs.join(","))
    }

    /// The command that starts node `id`.
    pub fn command(&self, id: u64) -> Command {
        let node = self.node(id);
        let mut command = process::command("metad");
        // The founders do not know the nodes that join later.
        let peers = self.peers_through(self.founders().max(id));
        command.args(["--id", &id.to_string(), "--listen", &node.addr(), "--peers", &peers]);
        command.env(CRASH, node.trap());
        command.arg("--data-dir").arg(node.data_dir());
        command.args(["--admin-listen", &format!("127.0.0.1:{}", node.admin_port)]);
        if let Some(ports) = &self.shape.advertise {
            command.args(["--advertise", &format!("127.0.0.1:{}", ports[(id - 1) as usize])]);
        }
        command.envs(self.shape.env.iter().map(|(key, value)| (key, value.replace("{id}", &id.to_string()))));
        if id == 1 {
            command.arg("--init");
        }
        if self.shape.no_sync {
            command.arg("--no-sync");
        }
        match &self.net {
            Some(net) => {
                command.arg("--insecure");
                net.inside(id, &command)
            }
            None => command,
        }
    }

    /// The cluster's network, in a cluster with `partitions`.
    pub fn net(&self) -> &Net {
        self.net.as_ref().expect("a cluster with a network of its own")
    }

    pub fn start_node(&self, id: u64) {
        self.start_node_with(id, &[]);
    }

    /// `start_node` with further arguments.
    pub fn start_node_with(&self, id: u64, args: &[&str]) {
        let mut command = self.command(id);
        command.args(args);
        self.launch(id, command);
    }

    /// `start_node` with a changed `command`.
    pub fn launch(&self, id: u64, mut command: Command) {
        let node = self.node(id);
        let mut slot = node.process.lock().unwrap();
        assert!(slot.is_none(), "node {id} is running");
        let log = log_pipe::entrance(&node.log_path());
        let log = OpenOptions::new().create(true).append(true).open(log).expect("log file");
        command.stdout(log.try_clone().expect("dup")).stderr(log);
        let child = process::spawn(command).expect("start metad");
        process::register(Leftover::Process(child.id()));
        *slot = Some(child);
    }

    /// Removes everything from the data directory of a stopped node.
    pub fn wipe(&self, id: u64) {
        assert!(!self.is_running(id), "node {id} runs");
        std::fs::remove_dir_all(self.node(id).data_dir()).expect("remove the data directory");
    }

    /// Sends SIGKILL, and waits until the process has ended.
    pub fn kill(&self, id: u64) {
        self.end(id, libc::SIGKILL);
    }

    /// Cuts the power of all these nodes: their processes end at once, and their disks lose what was not synced. The
    /// processes end before ext4 does, because an fsync that meets its shutdown can return success for lost data.
    pub fn cut_power(&self, ids: &[u64]) {
        ids.iter().for_each(|&id| self.node(id).disk().cut());
        let running: Vec<_> = ids.iter().copied().filter(|&id| self.is_running(id)).collect();
        running.iter().for_each(|&id| self.signal(id, libc::SIGKILL));
        running.iter().for_each(|&id| self.kill(id));
        ids.iter().for_each(|&id| self.node(id).disk().power_off());
    }

    /// Sends SIGTERM, and waits until the process has ended. Returns its exit code.
    pub fn terminate(&self, id: u64) -> Option<i32> {
        self.end(id, libc::SIGTERM)
    }

    fn end(&self, id: u64, signal: i32) -> Option<i32> {
        let mut child = self.node(id).process.lock().unwrap().take().expect("the node runs");
        process::signal(child.id(), signal);
        let status = process::wait_for("metad to exit", || child.try_wait().expect("wait for metad"));
        process::unregister(&Leftover::Process(child.id()));
        status.code()
    }

    /// Waits until the node ends by itself. Returns its exit code.
    pub fn wait_ended(&self, id: u64) -> Option<i32> {
        let mut child = self.node(id).process.lock().unwrap().take().expect("the node runs");
        let status = process::wait_for("metad to end by itself", || child.try_wait().expect("wait for metad"));
        process::unregister(&Leftover::Process(child.id()));
        status.code()
    }

    /// Forgets the process of a node that has ended by itself. Does nothing if there is none.
    pub fn reap(&self, id: u64) {
        if !self.is_running(id)
            && let Some(child) = self.node(id).process.lock().unwrap().take()
        {
            process::unregister(&Leftover::Process(child.id()));
        }
    }

    /// Sends SIGSTOP: the node is silent, but its process lives.
    pub fn pause(&self, id: u64) {
        self.signal(id, libc::SIGSTOP);
    }

    /// Sends SIGCONT.
    pub fn resume(&self, id: u64) {
        self.signal(id, libc::SIGCONT);
    }

    fn signal(&self, id: u64, signal: i32) {
        let slot = self.node(id).process.lock().unwrap();
        let child = slot.as_ref().expect("the node runs");
        assert!(process::signal(child.id(), signal), "signal node {id}");
    }

    pub fn is_running(&self, id: u64) -> bool {
        let mut slot = self.node(id).process.lock().unwrap();
        slot.as_mut().is_some_and(|child| matches!(child.try_wait(), Ok(None)))
    }

    /// Nodes whose process is alive.
    pub fn running(&self) -> Vec<u64> {
        self.ids().into_iter().filter(|&id| self.is_running(id)).collect()
    }

    /// Waits at most `longest` for the node's process to end. Returns whether it has ended.
    pub fn stops_within(&self, id: u64, longest: Duration) -> bool {
        let start = Instant::now();
        while self.is_running(id) && start.elapsed() < longest {
            std::thread::sleep(Duration::from_millis(20));
        }
        !self.is_running(id)
    }

    /// The members as the leader lists them. None while there is no leader.
    pub fn members(&self) -> Option<Vec<pb::Member>> {
        Some(self.status(self.leader_now()?).ok()?.members)
    }

    /// # Errors
    /// The node does not answer.
    pub fn status(&self, id: u64) -> Result<pb::NodeStatus, String> {
        admin::status(&self.node(id).addr())
    }

    /// The leader that a majority follows now. None while there is none.
    pub fn leader_now(&self) -> Option<u64> {
        let says: Vec<_> = self.ids().into_iter().filter_map(|id| self.status(id).ok()).collect();
        let newest = says.iter().filter(|status| status.role == "leader").max_by_key(|status| status.term)?;
        let follow = says.iter().filter(|s| s.leader == newest.id && s.term == newest.term).count();
        let voters = newest.members.iter().filter(|member| member.voter).count();
        (follow * 2 > voters).then_some(newest.id)
    }

    pub fn leader(&self) -> u64 {
        process::wait_for("a leader", || self.leader_now())
    }

    /// A node that does not lead now.
    pub fn follower(&self) -> u64 {
        let leader = self.leader();
        self.ids().into_iter().find(|id| *id != leader).expect("a cluster of several nodes")
    }

    /// Waits until every running node is ready and follows one leader.
    pub fn wait_ready(&self) {
        let leader = self.leader();
        for id in self.ids() {
            let gone = || {
                format!(
                    "metad {id} exited while it started. Its log ends with:\n{}",
                    tail(&self.node(id).log_path(), 20)
                )
            };
            process::wait_for("every node to be ready", || {
                if self.node(id).process.lock().unwrap().is_none() {
                    return Some(());
                }
                assert!(self.is_running(id), "{}", gone());
                self.status(id).ok().filter(|status| status.ready && status.leader != 0).map(|_| ())
            });
        }
        assert!(leader <= self.shape.node_count);
    }

    /// Waits until all running nodes are voters. A node that restarts with an empty disk is no voter until it has
    /// joined again. A test that wipes the next disk before that can destroy a majority.
    pub fn wait_voters(&self) {
        process::wait_for("every node to vote", || {
            let members = self.members()?;
            let running: BTreeSet<_> = self.running().into_iter().collect();
            let voters: BTreeSet<_> = members.iter().filter(|m| m.state == "voter").map(|m| m.id).collect();
            (voters == running && members.len() == voters.len()).then_some(())
        });
        // A node shows as a voter before the membership change is committed. The change takes two log entries.
        (0..2).for_each(|_| self.wait_committed());
    }

    /// Waits until everything that is in the leader's log now is committed.
    fn wait_committed(&self) {
        let status = || self.status(self.leader_now()?).ok();
        let last = process::wait_for("the leader's status", status).last_log;
        process::wait_for("the log to be committed", || status().filter(|status| status.committed >= last));
    }

    /// Waits until all running nodes have applied what the leader has committed by now.
    pub fn wait_caught_up(&self) {
        let leader = self.leader();
        let target = process::wait_for("the leader's status", || self.status(leader).ok()).committed;
        for id in self.running() {
            process::wait_for("a node to catch up", || self.status(id).ok().filter(|s| s.applied >= target));
        }
    }

    /// Starts these nodes, and waits until they have caught up.
    pub fn bring_back(&self, ids: &[u64]) {
        ids.iter().for_each(|&id| self.start_node(id));
        self.wait_ready();
        self.wait_caught_up();
    }

    /// Verifies the state of every running node. If a majority runs, their states must also be equal.
    ///
    /// # Panics
    /// With the problems that were found.
    pub fn verify(&self) -> Vec<pb::VerifyReply> {
        self.try_verify().unwrap_or_else(|wrong| panic!("{wrong}"))
    }

    /// `verify` without the panic.
    ///
    /// # Errors
    /// The problems that were found.
    pub fn try_verify(&self) -> Result<Vec<pb::VerifyReply>, String> {
        let running = self.running();
        let addrs: Vec<_> = running.iter().map(|&id| self.node(id).addr()).collect();
        verify::verify(&addrs, running.len() * 2 > self.nodes.len())
    }

    /// Drop may run inside an async runtime, so the verification gets its own thread. Paused nodes are resumed first.
    fn verify_at_end(&self) -> Result<(), String> {
        if std::thread::panicking() || self.shape.unverified {
            return Ok(());
        }
        self.running().into_iter().for_each(|id| self.resume(id));
        let verified = std::thread::scope(|scope| scope.spawn(|| self.try_verify()).join());
        verified.unwrap_or_else(|_| Err("the verification panicked".to_owned())).map(drop)
    }

    /// Runs `holdfast` with these arguments, to its end.
    pub fn holdfast(&self, args: &[&str]) -> Ended {
        let mut command = process::command("holdfast");
        command.args(args);
        process::run(command)
    }

    /// Formats a volume whose objects are in a directory of the cluster, written without fsync. Returns its META URL.
    pub fn format(&self, volume: &str) -> String {
        let meta = self.meta(volume);
        let bucket = self.bucket(volume);
        std::fs::create_dir_all(&bucket).expect("bucket directory");
        let bucket = bucket.to_string_lossy().into_owned();
        self.holdfast(&["format", &meta, "--storage", "file", "--bucket", &bucket, "--no-sync"]).ok("holdfast format");
        meta
    }

    /// The directory with the objects of a volume made by `format`.
    pub fn bucket(&self, volume: &str) -> PathBuf {
        self.dir.join(format!("bucket-{volume}"))
    }
}

impl Drop for Cluster {
    fn drop(&mut self) {
        let verified = self.verify_at_end();
        for node in &self.nodes {
            let slot = node.process.lock().unwrap_or_else(|poisoned| poisoned.into_inner()).take();
            if let Some(mut child) = slot {
                process::signal(child.id(), libc::SIGCONT);
                let _ = child.kill();
                let _ = child.wait();
                process::unregister(&Leftover::Process(child.id()));
            }
            if std::thread::panicking() || verified.is_err() {
                eprintln!("--- the end of metad {}'s log\n{}", node.id, tail(&node.log_path(), 25));
            }
        }
        if let Err(wrong) = verified {
            panic!("at the end of the test, the cluster's state is wrong:\n{wrong}");
        }
    }
}
