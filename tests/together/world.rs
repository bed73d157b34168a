//! The cluster, volume, mounts and gateway of one run, and a shell that knows them.

use crate::certificates;
use crate::quirks::QuirkyBucket;
use crate::roles::{self, RoleBucket};
use crate::setup::Setup;
use holdfast_tests::cluster::{Cluster, Shape};
use holdfast_tests::damage::{damage, edit};
use holdfast_tests::faulty_http::Quirk;
use holdfast_tests::files::write_key;
use holdfast_tests::gateway::Gateway;
use holdfast_tests::member::Member;
use holdfast_tests::mount::{Mount, lasting};
use holdfast_tests::process::{self, Ended};
use holdfast_tests::shell;
use holdfast_tests::tls::env_of_nodes;
use holdfast_tests::token_proxy::TokenProxy;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::path::PathBuf;
use std::process::Command;
use std::time::Duration;

pub const VOLUME: &str = "all";
/// A file whose wrong number of links is left for `fsck --repair`.
const DAMAGED: &str = "damaged";
const SCRIPT_MAX: Duration = Duration::from_secs(300);

/// The fields are dropped in this order.
pub struct World {
    pub setup: Setup,
    pub gateway: Gateway,
    pub mounts: [Mount; 2],
    /// Its server is killed again and again.
    pub killed: Mount,
    pub members: Mutex<Vec<Member>>,
    _proxy: Option<TokenProxy>,
    pub cluster: Cluster,
    pub quirky: QuirkyBucket,
    pub roles: Option<RoleBucket>,
    /// Has a file for each object.
    pub bucket: PathBuf,
    pub meta: String,
    /// A local directory: the key, caches, and what programs are compared with.
    pub dir: PathBuf,
    happened: Mutex<BTreeMap<&'static str, u64>>,
}

impl World {
    pub fn start(setup: Setup) -> World {
        let mut shape = Shape::without_sync();
        shape.env.extend(env_of_nodes(&certificates::DIR));
        let (cluster, dir) = (Cluster::start_as(shape), process::scratch_dir("together"));
        let (meta, key) = (cluster.meta(VOLUME), dir.join("key"));
        let roles = setup.has_roles().then(RoleBucket::start);
        let bucket = roles.as_ref().map_or_else(|| cluster.bucket(VOLUME), RoleBucket::dir);
        write_key(&key, cluster.holdfast(&["cert", "sealing-key"]).ok("key").stdout);
        let key = if setup.is_encrypted { format!("--encrypt-key {}", key.display()) } else { String::new() };
        let place = match &roles {
            Some(roles) => roles.format_flags(),
            None => format!("--storage file --no-sync --bucket {}", bucket.display()),
        };
        cluster.holdfast(&words(&format!("format {meta} {place} {} {key}", setup.format_flags()))).ok("format");
        let far = format!("--storage file --no-sync --bucket {}", dir.join("far").display());
        cluster.holdfast(&words(&format!("replica add {meta} far {far}"))).ok("a replica");
        plant_damage(&cluster, Mount::start_with(&meta, &words(&key)));
        if setup.has_changes() {
            cluster.holdfast(&["config", &meta, "--keep-changes", "1d"]).ok("a change log");
        }
        if let Some(roles) = &roles {
            roles.enforce(&cluster, &meta);
        }
        let member =
            |_| Member::start(&meta, &words(&format!("--cache-size 32MiB {key} {}", certificates::member_flags())));
        let members = Mutex::new((0..2).filter(|_| setup.has_group).map(member).collect());
        let mounts = [0, 1].map(|at| {
            let flags = setup.mounts[at].flags(&dir.join(format!("cache-{at}")).to_string_lossy());
            let group = setup.group_flags(["--fill-group-cache", "--copy-group-cache"][at]);
            Mount::start_as(&meta, &words(&format!("{flags} {group} {key}")), |mut command| {
                command.env("HOLDFAST_LOG", "holdfast_data=debug,info");
                // Smaller than the trees of the programs, so that directories are evicted.
                command.env("HOLDFAST_TEST_META_CACHE_BYTES", ["200000", "2000000"][at]);
                lasting(command)
            })
        });
        let flags = setup.mounts[0].flags(&dir.join("cache-killed").to_string_lossy());
        let killed = Mount::start_lasting(&meta, &words(&format!("{flags} --no-acl {key}")));
        let flags = setup.gateway_flags(&dir.join("cache-gateway").to_string_lossy());
        // Only one client has a job at a time, and jobs.rs counts on the mounts.
        let gateway = Gateway::s3(&meta, &words(&format!("{flags} --no-bgjob {} {key}", setup.group_flags(""))));
        let quirky = QuirkyBucket::start(&Quirk::draw(setup.seed));
        World {
            setup,
            gateway,
            mounts,
            killed,
            members,
            _proxy: setup.has_tokens().then(|| TokenProxy::start(&meta, &certificates::DIR)),
            cluster,
            quirky,
            roles,
            bucket,
            meta,
            dir,
            happened: Mutex::default(),
        }
    }

    pub fn count(&self, what: &'static str) {
        *self.happened.lock().entry(what).or_default() += 1;
    }

    pub fn count_of(&self, what: &str) -> u64 {
        self.happened.lock().get(what).copied().unwrap_or_default()
    }

    /// Runs a script in the local directory, and returns its output. Each of its commands must succeed.
    /// $A and $B are the mounts. $ONE and $OTHER are the same, and change places with each round $N.
    pub fn sh(&self, round: u64, script: &str) -> String {
        self.try_sh(round, script).ok(script).stdout
    }

    pub fn try_sh(&self, round: u64, script: &str) -> Ended {
        let (mut bash, [a, b]) = (Command::new("bash"), &self.mounts);
        process::copy_env(&process::command("holdfast"), &mut bash);
        let (one, other) = if round.is_multiple_of(2) { (a, b) } else { (b, a) };
        bash.envs([("A", a), ("B", b), ("ONE", one), ("OTHER", other)].map(|(name, mount)| (name, &mount.dir)));
        bash.env("N", round.to_string()).env("HOLDFAST_META", &self.meta);
        bash.env("PATH", format!("{}:{}", process::bin_dir().display(), std::env::var("PATH").expect("a PATH")));
        bash.envs(self.setup.is_encrypted.then(|| ("HOLDFAST_ENCRYPT_KEY", self.dir.join("key"))));
        if self.roles.is_some() {
            bash.envs(roles::admin_variables());
            // Each store that a command opens reads all trusted certificates, which is slow in a debug build.
            bash.env("SSL_CERT_FILE", certificates::DIR.join("ca.pem")).env_remove("SSL_CERT_DIR");
        }
        bash.current_dir(&self.dir).args(["-o", "pipefail"]).args(shell::script("-euxc", script));
        process::run_within(bash, SCRIPT_MAX)
    }
}

fn words(text: &str) -> Vec<&str> {
    text.split_whitespace().collect()
}

fn plant_damage(cluster: &Cluster, mount: Mount) {
    std::fs::write(mount.path(DAMAGED), b"").expect("writes");
    let ino = std::os::unix::fs::MetadataExt::ino(&std::fs::metadata(mount.path(DAMAGED)).expect("is there"));
    drop(mount);
    damage(cluster, |txn| edit(txn, ino, |inode| inode.nlink = 7));
}
