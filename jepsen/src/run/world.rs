//! World: the cluster under test. Each node has a network namespace and a disk of its own, clients have other
//! namespaces. Everything is removed with the `World`, also if the run ends by a signal or a panic.

use super::Plan;
use super::logs::Logs;
use super::provision::{certify, format, member};
use super::recorder::Done;
use super::sandbox::Sandbox;
use super::setup::{HOME, Setup, WRITEBACK};
use crate::checker::calls::TAKE_OVER;
use crate::nemesis::Family;
use crate::nemesis::store::Store;
use holdfast_common::error::ClientError;
use holdfast_meta::config::MetaConfig;
use holdfast_meta::url::MetaUrl;
use holdfast_meta::{Answer, MetaClient};
use holdfast_proto::{Ask, FsErrno, Op, pb};
use holdfast_tests::cluster::{Cluster, Shape};
use holdfast_tests::files::object_count;
use holdfast_tests::member::{GROUP, Member};
use holdfast_tests::mount::{Mount, detach, lasting, parent_of};
use holdfast_tests::net::Net;
use holdfast_tests::shim::Shim;
use holdfast_tests::{process, tls};
use nix::errno::Errno;
use nix::fcntl::{AT_FDCWD, RenameFlags, renameat2};
use parking_lot::{Mutex, RwLock, RwLockReadGuard};
use serde_json::{Value, json};
use std::fs::Permissions;
use std::ops::Deref;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

pub(crate) const VOLUME: &str = "jepsen";
const SECOND: &str = "second";
/// A sparse file. Each node keeps 256 MiB of its disk in reserve.
const DISK_MIB: u64 = 1024;
/// Short, so that stopped or disconnected clients lose their sessions. Long enough that others keep theirs on a busy
/// machine.
pub(crate) const SESSION_LEASE_S: u64 = 8;
/// Inode number of each volume's root.
pub(crate) const ROOT: u64 = 1;
const KEEP_CHANGES: &str = "1d";
const DELETES_WITHIN: Duration = Duration::from_secs(5);
const CONNECT_PAUSE: Duration = Duration::from_millis(200);

/// A mount that workloads use.
pub struct Mounted {
    mount: Mount,
    /// Readers use the mount. The writer mounts again.
    gate: RwLock<()>,
    keeper: AtomicU32,
    /// Beside those that all mounts have.
    options: &'static [&'static str],
}

impl Mounted {
    fn new(mount: Mount, options: &'static [&'static str]) -> Mounted {
        let mounted = Mounted { mount, gate: RwLock::new(()), keeper: AtomicU32::new(0), options };
        mounted.find_keeper();
        mounted
    }

    /// Call it while a process serves.
    fn find_keeper(&self) {
        self.keeper.store(parent_of(self.pid().expect("a new mount has a process")), Ordering::Relaxed);
    }

    /// The process that stays through hand-overs. It changes only when the directory is mounted again.
    pub(crate) fn keeper(&self) -> u32 {
        self.keeper.load(Ordering::Relaxed)
    }

    /// Hold the result during every call on the mount: the directory is not mounted again meanwhile.
    pub(crate) fn in_use(&self) -> RwLockReadGuard<'_, ()> {
        self.gate.read()
    }
}

impl Deref for Mounted {
    type Target = Mount;

    fn deref(&self) -> &Mount {
        &self.mount
    }
}

pub struct World {
    // Declared before the cluster, so that unmounting still reaches the nodes.
    pub mounts: Vec<Mounted>,
    /// A mount of the second volume, if the setup has one.
    pub second: Option<Mounted>,
    /// The members of a cache group. Only if the plan has their faults.
    pub(crate) group: Mutex<Vec<Member>>,
    has_group: bool,
    /// Only in the setup `tokens`.
    pub(super) sandbox: Option<Sandbox>,
    pub cluster: Cluster,
    /// After the mounts and the cluster, which write to these pipes until they end.
    pub(crate) logs: Logs,
    pub meta: String,
    pub client_count: u64,
    /// A mount outlives the process that serves it. Only if the plan has that fault.
    pub takes_over: bool,
    pub(crate) setup: &'static Setup,
    store: Option<Store>,
    shim: Option<Shim>,
}

impl World {
    /// Starts a cluster with a volume and mounts, and with what faults of these families need.
    pub fn start(plan: &Plan, families: &[Family]) -> World {
        let mut env = vec![("HOLDFAST_METAD_SESSION_LEASE_S".to_owned(), SESSION_LEASE_S.to_string())];
        env.extend(Logs::env_of_nodes(plan));
        let node_count = plan.nodes + u64::from(families.contains(&Family::Members));
        let shim = families.contains(&Family::Clock).then(|| {
            let members = (1..=node_count).chain((0..plan.clients).map(Net::client));
            let shim = Shim::new(&process::scratch_dir("shim"), members);
            env.extend(shim.env("{id}"));
            shim
        });
        let certificates = plan.setup.tls.then(|| process::scratch_dir("tls"));
        env.extend(certificates.iter().flat_map(|dir| tls::env_of_nodes(dir)));
        let cluster = Cluster::prepare(Shape {
            node_count,
            founders: Some(plan.nodes),
            partitions: true,
            names: plan.has_fault("dns-"),
            clients: plan.clients,
            disk_mib: Some(DISK_MIB),
            torn: families.contains(&Family::Torn),
            unverified: true,
            env,
            ..Shape::default()
        });
        if let Some(dir) = &certificates {
            certify(dir, &cluster);
        }
        let logs = Logs::before_nodes(plan, &cluster);
        cluster.start_founders();
        let loses = families.contains(&Family::LosingStore);
        let is_spoilt = loses || families.contains(&Family::Store);
        let store = is_spoilt.then(|| Store::start(&cluster.net().outside()));
        let meta = match &store {
            Some(store) => format(&cluster, store, loses, plan.retry_deadline_ms),
            None => cluster.format(VOLUME),
        };
        // A cluster of the last release refuses that, and its runs do without.
        cluster.holdfast(&["config", &meta, "--keep-changes", KEEP_CHANGES]);
        if plan.needs_objects_for_pages() {
            cluster.holdfast(&["config", &meta, "--inline-max", "0"]).ok("holdfast config");
        }
        let (client_count, setup) = (plan.clients, plan.setup);
        let (mounts, takes_over) = (Vec::new(), plan.nemeses.iter().any(|name| name == TAKE_OVER));
        let has_group = plan.has_fault("group-");
        let group = Mutex::new(
            (0..3).filter(|_| has_group).map(|_| member(&cluster, &meta, certificates.as_deref())).collect(),
        );
        let authority = certificates.as_deref().filter(|_| setup.has_tokens);
        let sandbox = authority.map(|dir| Sandbox::start(&cluster, &meta, dir, client_count));
        let mut world = World {
            mounts,
            second: None,
            group,
            has_group,
            sandbox,
            cluster,
            logs,
            meta,
            client_count,
            takes_over,
            setup,
            store,
            shim,
        };
        world.mount_all(plan.mounts);
        // A power loss shall destroy what clients did, and not the volume itself: else there would be nothing to check.
        world.cluster.nodes.iter().for_each(|node| node.disk().sync());
        world
    }

    fn mount_all(&mut self, count: u64) {
        if self.setup.options.contains(&HOME) {
            let root = Mount::start(&self.meta);
            let home = root.dir.join(HOME);
            std::fs::create_dir(&home).expect("make a home");
            std::fs::set_permissions(&home, Permissions::from_mode(0o777)).expect("open it to everybody");
        }
        let count = count.min(self.client_count);
        for number in 0..count {
            let options: &[&str] = if number < self.setup.plain_count(count) { &[] } else { &[WRITEBACK] };
            let mount = if self.logs.are_piped {
                let wrap = |command| self.mount_at(number, command);
                let (mount, pipe) = Mount::start_piped(self.meta_of_mounts(), &self.options(options), wrap);
                self.logs.mounts.push(pipe);
                mount
            } else {
                self.mount(number, self.meta_of_mounts(), options)
            };
            self.mounts.push(Mounted::new(mount, options));
        }
        if self.setup.two_volumes {
            self.second = Some(Mounted::new(self.mount(0, &self.cluster.format(SECOND), &[]), &[]));
        }
    }

    /// The mounts without options of their own, for workloads that do not sync what they change.
    pub(crate) fn plain_mounts(&self) -> &[Mounted] {
        &self.mounts[..self.mounts.partition_point(|mount| mount.options.is_empty())]
    }

    pub(crate) fn has_writeback(&self, mount: &Mounted) -> bool {
        self.options(mount.options).contains(&WRITEBACK)
    }

    /// Only if the plan has faults of the store.
    pub(crate) fn store(&self) -> &Store {
        self.store.as_ref().expect("a world with a store that can be spoilt")
    }

    /// Otherwise the objects are in a local directory.
    pub(crate) fn has_s3(&self) -> bool {
        self.store.is_some()
    }

    /// Only if the plan has faults of clocks, or slow disks.
    pub(crate) fn shim(&self) -> &Shim {
        self.shim.as_ref().expect("a world with clocks that can be spoilt")
    }

    /// The node that is not a member. Only if the plan has changes of membership.
    pub(crate) fn spare(&self) -> u64 {
        self.cluster.nodes.len() as u64
    }

    /// Nodes that run now.
    pub(crate) fn members(&self) -> Vec<u64> {
        self.cluster.running()
    }

    /// The META argument, with the addresses of the nodes that run now.
    pub(crate) fn meta_of_members(&self) -> String {
        let addrs: Vec<_> = self.members().into_iter().map(|id| self.cluster.node(id).addr()).collect();
        format!("holdfast://{}/{VOLUME}", addrs.join(","))
    }

    /// Runs `holdfast fsck --deep` on each volume.
    ///
    /// # Errors
    /// Its output, if a volume is damaged.
    pub(crate) fn fsck(&self) -> Result<(), String> {
        let second = self.second.as_ref().map(|_| self.cluster.meta(SECOND));
        for meta in std::iter::once(self.meta.clone()).chain(second) {
            let ended = self.cluster.holdfast(&["fsck", &meta, "--deep"]);
            if ended.code != Some(0) {
                return Err(format!("{}{}", ended.stdout, ended.stderr));
            }
        }
        Ok(())
    }

    /// The directory with the objects.
    pub(crate) fn bucket(&self) -> PathBuf {
        self.store.as_ref().map_or_else(|| self.cluster.bucket(VOLUME), |store| store.server.bucket_dir())
    }

    /// Removes all files, the root's extended attributes and the change log. Leaked objects stay to be counted, unless
    /// faults excuse them. Returns how many objects `gc` has spared for sessions that may still come back.
    pub(crate) fn empty(&self, may_leak: bool) -> Result<u64, String> {
        for mount in self.mounts.first().into_iter().chain(&self.second) {
            let mut remove = Command::new("sh");
            remove.args(["-c", r#"find "$0" -mindepth 1 -maxdepth 1 -exec "$1" rmr {} + && sync "$0""#]);
            remove.arg(&mount.dir).arg(process::bin_dir().join("holdfast"));
            let ended = remove.output().map_err(|error| format!("start sh: {error}"))?;
            if !ended.status.success() {
                return Err(format!("empty the volume: {}", String::from_utf8_lossy(&ended.stderr)));
            }
        }
        std::thread::scope(|scope| {
            scope.spawn(|| self.with_client(0, remove_root_xattrs));
        });
        // Mounts delete objects in the background.
        let (mut before, mut left) = (usize::MAX, object_count(&self.bucket()));
        while 0 < left && left < before {
            std::thread::sleep(DELETES_WITHIN);
            (before, left) = (left, object_count(&self.bucket()));
        }
        let mut spared = 0;
        if may_leak {
            let gc = self.cluster.holdfast(&["gc", &self.meta, "--delete", "--json"]).ok("holdfast gc");
            let report: serde_json::Value = serde_json::from_str(&gc.stdout).map_err(|error| format!("gc: {error}"))?;
            spared = report["uncommitted"]["objects"].as_u64().ok_or("gc does not count uncommitted objects")?;
        }
        for keep in ["0", KEEP_CHANGES] {
            self.cluster.holdfast(&["config", &self.meta, "--keep-changes", keep]).ok("holdfast config");
        }
        std::thread::sleep(Duration::from_millis(self.setup.stale_ms));
        Ok(spared)
    }

    /// A new read-only mount for the final reads. It has nothing cached.
    pub(crate) fn cold(&self) -> Mount {
        self.mount(0, self.meta_of_mounts(), &["--read-only"])
    }

    /// The same for the second volume.
    pub(crate) fn cold_second(&self) -> Mount {
        self.mount(0, &self.cluster.meta(SECOND), &["--read-only"])
    }

    /// One more mount on a client's machine.
    fn mount(&self, client: u64, meta: &str, options: &[&str]) -> Mount {
        Mount::start_as(meta, &self.options(options), |command| self.mount_at(client, command))
    }

    fn meta_of_mounts(&self) -> &str {
        self.sandbox.as_ref().map_or(&self.meta, |sandbox| &sandbox.meta)
    }

    fn options<'a>(&'a self, own: &[&'a str]) -> Vec<&'a str> {
        let group = ["--cache-group", GROUP, "--fill-group-cache"].into_iter().filter(|_| self.has_group);
        let token = self.sandbox.iter().flat_map(|sandbox| ["--token-file", &sandbox.token_file]);
        self.setup.options.iter().chain(own).copied().chain(group).chain(token).collect()
    }

    fn mount_at(&self, client: u64, command: Command) -> Command {
        self.at_client(client, if self.takes_over { lasting(command) } else { command })
    }

    /// The command, in the client's network and with the client's clock.
    fn at_client(&self, client: u64, mut command: Command) -> Command {
        let member = Net::client(client % self.client_count.max(1));
        if let Some(shim) = &self.shim {
            command.envs(shim.env(&member.to_string()));
        }
        self.cluster.net().inside(member, &command)
    }

    /// Hands a mount to a new process.
    ///
    /// # Errors
    /// The old one goes on, as when there is no leader.
    pub(crate) fn hand_over(&self, number: usize) -> Result<(), String> {
        let mut command = process::command("holdfast");
        command.arg("remount").arg(&self.mounts[number].dir);
        let ended = process::run(self.at_client(number as u64, command));
        if ended.code == Some(0) { Ok(()) } else { Err(ended.stderr) }
    }

    /// Mounts again after the process of a mount was killed. No workload may see the empty directory meanwhile.
    pub(crate) fn remount(&self, number: usize) {
        let mounted = &self.mounts[number];
        let _alone = mounted.gate.write();
        // `holdfast mount` gives up after a while, and soon after other faults there may be no leader yet.
        process::wait_for("a mount in place of the one whose process is gone", || {
            detach(&mounted.dir);
            let mount = |command| self.mount_at(number as u64, command);
            (mounted.try_again_as(self.meta_of_mounts(), &self.options(mounted.options), mount).code == Some(0))
                .then_some(())
        });
        mounted.find_keeper();
    }

    /// Waits until every node runs and has applied all committed entries, and then compares the nodes' states.
    ///
    /// # Errors
    /// The states differ, or one is damaged.
    pub(crate) fn settle(&self) -> Result<(), String> {
        self.cluster.wait_ready();
        self.cluster.wait_caught_up();
        self.cluster.try_verify().map(drop)
    }

    /// Runs `work` on this thread, with a metadata client whose sockets are in the namespace of client `number`.
    pub(crate) fn with_client<F: Future<Output = ()>>(&self, number: u64, work: impl FnOnce(Arc<MetaClient>) -> F) {
        // The namespaces of a sandbox reach no node.
        if self.sandbox.is_none() {
            self.cluster.net().enter(Net::client(number % self.client_count.max(1)));
        }
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().expect("a runtime");
        runtime.block_on(async {
            let client = Arc::new(self.connect().await);
            let answers = tokio::spawn(holdfast_tests::crowd::answer(client.clone()));
            work(client.clone()).await;
            answers.abort();
            // If this fails, the session ends with its lease.
            let _ = client.close_session().await;
        });
    }

    async fn connect(&self) -> MetaClient {
        let url = MetaUrl::from_arg_or_env(Some(&self.meta)).expect("META");
        let config = || MetaConfig { read_from: self.setup.read_from, ..MetaConfig::new(&url, tls::config()) };
        loop {
            if let Ok(client) = MetaClient::connect(config()).await
                && client.open_session(VOLUME, "jepsen", "none").await.is_ok()
            {
                return client;
            }
            tokio::time::sleep(CONNECT_PAUSE).await;
        }
    }
}

async fn remove_root_xattrs(client: Arc<MetaClient>) {
    let creds = pb::Creds::default();
    for name in client.query(&creds, pb::ListXattrQuery { ino: ROOT }).await.expect("lists").reply.names {
        client.mutate(&creds, pb::RemoveXattrOp { ino: ROOT, name }).await.expect("removes");
    }
}

/// Errnos for a temporary lack of space: nothing happened.
fn is_shortage(errno: FsErrno) -> bool {
    matches!(errno.name(), "ENOSPC" | "EDQUOT")
}

/// How an operation ended, by the error of a metadata client.
pub(crate) fn ending(error: ClientError) -> Done {
    match error {
        ClientError::Refused(errno) if is_shortage(errno) => Done::Fail(errno.name().to_owned()),
        ClientError::Refused(errno) => Done::Refused(errno.name().to_owned()),
        // The server may have applied a mutation before the session was lost or the connection failed.
        other => Done::Info(other.to_string()),
    }
}

/// The name of the errno of a failed system call.
pub(crate) fn errno_name(error: &std::io::Error) -> String {
    error.raw_os_error().map_or_else(|| error.to_string(), |number| format!("{:?}", Errno::from_raw(number)))
}

/// How an operation ended, by the error of a system call on a mount.
pub(crate) fn ending_of_call(error: &std::io::Error) -> Done {
    let name = errno_name(error);
    if error.raw_os_error().is_none() {
        return Done::Info(name);
    }
    match name.as_str() {
        "ENOSPC" | "EDQUOT" => Done::Fail(name),
        "EIO" | "EINTR" | "ETIMEDOUT" | "ENOTCONN" | "ECONNABORTED" | "ENODEV" => Done::Info(name),
        _ => Done::Refused(name),
    }
}

/// A rename that replaces nothing. Only that is one step on a mount.
///
/// The kernel looks up both names, one after the other, before it asks the filesystem. So a refusal may describe a
/// state that never existed. And if a concurrent rename makes both names look like the same file, the kernel reports
/// success without doing anything.
pub(crate) fn rename_apart(from: &Path, to: &Path) -> Done {
    match renameat2(AT_FDCWD, from, AT_FDCWD, to, RenameFlags::RENAME_NOREPLACE) {
        Ok(()) => Done::Ok(json!({})),
        Err(errno @ (Errno::EISDIR | Errno::ENOTDIR | Errno::EEXIST)) => Done::Fail(format!("{errno:?}")),
        Err(errno) => ending_of_call(&std::io::Error::from_raw_os_error(errno as i32)),
    }
}

/// A directory in the root, created if missing. None if no node answers.
pub(crate) async fn dir(client: &MetaClient, name: &str) -> Option<u64> {
    dir_in(client, ROOT, name).await
}

/// The same in another directory.
pub(crate) async fn dir_in(client: &MetaClient, parent: u64, name: &str) -> Option<u64> {
    let (creds, name) = (pb::Creds::default(), bytes::Bytes::copy_from_slice(name.as_bytes()));
    // If it exists, this is refused, and the lookup finds it.
    let _ = client.mutate(&creds, pb::MkdirOp { parent, name: name.clone(), mode: 0o777, umask: 0 }).await;
    let found = client.query(&creds, pb::LookupQuery { parent, name }).await.ok()?;
    Some(found.reply.attr?.ino)
}

/// Sends a mutation. Returns how it ended, and the log index of the reply.
pub(crate) async fn mutate<O: Op>(
    client: &MetaClient,
    op: O,
    see: impl FnOnce(O::Reply) -> Value,
) -> (Done, Option<u64>) {
    judged(client.mutate(&pb::Creds::default(), op).await, see)
}

/// The same for a query.
pub(crate) async fn query<Q: Ask>(
    client: &MetaClient,
    ask: Q,
    see: impl FnOnce(Q::Reply) -> Value,
) -> (Done, Option<u64>) {
    judged(client.query(&pb::Creds::default(), ask).await, see)
}

fn judged<R>(answer: Result<Answer<R>, ClientError>, see: impl FnOnce(R) -> Value) -> (Done, Option<u64>) {
    match answer {
        Ok(answer) => (Done::Ok(see(answer.reply)), Some(answer.log_index)),
        Err(error) => (ending(error), None),
    }
}
