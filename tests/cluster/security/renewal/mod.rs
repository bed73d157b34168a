//! Certificates and keys that change while everything runs, on machines that `holdfast setup` has configured.

mod clients;
mod grants;
mod nodes;
mod revocation;

use holdfast_meta::config::MetaConfig;
use holdfast_meta::renewal;
use holdfast_meta::url::MetaUrl;
use holdfast_tests::mount::{Mount, lasting};
use holdfast_tests::{admin, ports, process, s3, scene, shell};
use s3s::auth::{S3Auth, SecretKey};
use std::collections::BTreeMap;
use std::net::TcpListener;
use std::path::PathBuf;
use std::process::{Child, Command};
use std::time::Duration;

/// `copy FROM MACHINE` is the manual's scp. `on MACHINE` runs a command there. `soon` repeats one until it succeeds.
const FUNCTIONS: &str = r#"
copy() {
  mkdir -p $2; cp holdfast-setup/$1/* $2
  find $2 -maxdepth 1 -regex '.*\.\(env\|toml\)' -exec sed -i \
    "s#/etc/holdfast#$PWD/$2#; s#/var/lib/holdfast#$PWD/$2/data#; s#0\.0\.0\.0#127.0.0.1#" {} +
}
on() { HOLDFAST_ENV_FILE=$PWD/$1/client.env holdfast "${@:2}"; }
soon() { local end=$((SECONDS + 90)); until "$@"; do ((SECONDS < end)) || return; sleep 0.2; done; }
warns() { works holdfast cluster status && says "$1"; }
warns_not() { works holdfast cluster status && ! says "$1"; }
"#;

/// The store accepts the access keys that have a file in this directory.
struct Keys(PathBuf);

#[async_trait::async_trait]
impl S3Auth for Keys {
    async fn get_secret_key(&self, key: &str) -> s3s::S3Result<SecretKey> {
        self.0.join(key).exists().then(|| s3::SECRET_KEY.into()).ok_or_else(|| s3s::s3_error!(InvalidAccessKeyId))
    }
}

/// A cluster with the volume `vol` in S3. Each machine is a directory: n1 and so on, `client` and `admin`.
pub struct Site {
    dir: PathBuf,
    /// $N1 to $N5: addresses for nodes.
    addrs: [String; 5],
    programs: BTreeMap<String, Child>,
}

impl Site {
    pub fn start(node_count: usize) -> Site {
        let addrs = [(); 5].map(|()| format!("127.0.0.1:{}", ports::free_port()));
        let mut site = Site { dir: process::scratch_dir("site"), addrs, programs: BTreeMap::new() };
        let nodes = site.addrs[..node_count].join(" ");
        site.sh(&format!(
            "holdfast setup {nodes}; copy client client; copy admin admin; mkdir -p s3/bucket keys; touch keys/OLD
            head -c 300000 /dev/urandom >data"
        ));
        for id in 1..=node_count {
            site.sh(&format!("copy $N{id} n{id}"));
            site.start_node(id);
        }
        let (mut store, listener) =
            (s3::builder(&site.dir.join("s3")), TcpListener::bind("127.0.0.1:0").expect("binds"));
        store.set_auth(Keys(site.dir.join("keys")));
        let addr = listener.local_addr().expect("an address");
        std::thread::spawn(move || admin::runtime().block_on(s3::serve(listener, store.build())));
        site.sh(&format!(
            "holdfast cluster wait
            AWS_ACCESS_KEY_ID=OLD holdfast format vol --storage s3 --bucket http://{addr}/bucket
            holdfast access grant vol client; holdfast access grant vol cache@cache --read-only"
        ));
        site
    }

    fn bash(&self, machine: &str, script: &str) -> Command {
        let mut bash = Command::new("bash");
        process::copy_env(&process::command("holdfast"), &mut bash);
        bash.envs(self.addrs.iter().zip(1..).map(|(addr, id)| (format!("N{id}"), addr)));
        bash.env("HOLDFAST_ENV_FILE", self.dir.join(machine).join("client.env"));
        bash.env("AWS_SECRET_ACCESS_KEY", s3::SECRET_KEY).env("AWS_EC2_METADATA_DISABLED", "true");
        bash.env("PATH", format!("{}:{}", process::bin_dir().display(), std::env::var("PATH").expect("a PATH")));
        bash.current_dir(&self.dir).args(["-o", "pipefail"]).args(shell::script("-euc", script));
        bash
    }

    /// Runs a script as the administrator. Each of its commands must succeed.
    pub fn sh(&self, script: &str) {
        let script = format!("{}{FUNCTIONS}set -x\n{script}", scene::FUNCTIONS);
        process::run_within(self.bash("admin", &script), Duration::from_secs(240)).ok("a script");
    }

    /// Starts a program, or starts it again. It writes to NAME.log.
    fn run(&mut self, name: &str, machine: &str, line: &str) {
        self.kill(name);
        let child = process::spawn(self.bash(machine, &format!("exec env {line} >>{name}.log 2>&1")));
        self.programs.insert(name.to_owned(), child.expect("starts"));
    }

    fn start_node(&mut self, id: usize) {
        let name = format!("n{id}");
        self.run(&name, &name, &format!("metad --config {name}/metad.toml --admin-listen off --no-sync"));
    }

    fn kill(&mut self, name: &str) {
        if let Some(mut child) = self.programs.remove(name) {
            child.kill().and_then(|()| child.wait()).expect("ends");
        }
    }

    /// Starts a member of the cache group `g`, with the machine `cache`.
    fn start_member(&mut self) {
        self.sh("copy client cache; copy cache cache; sed -i 's#/client\\.#/cache.#' cache/client.env");
        let flags = format!("--cache-dir blocks --free-space-ratio 0 --listen 127.0.0.1:{}", ports::free_port());
        self.run("member", "cache", &format!("HOLDFAST_LOG=info holdfast cache serve vol --cache-group g {flags}"));
        self.sh("soon grep -q ' serving' member.log");
    }

    /// Of the machine `client` or `admin`.
    fn config(&self, machine: &str) -> MetaConfig {
        let file = |name: &str, kind| self.dir.join(machine).join(name).with_extension(kind);
        let tls = renewal::load(&file("ca", "pem"), &file(machine, "pem"), &file(machine, "key")).expect("reads");
        MetaConfig::new(&format!("holdfast://{}/vol", self.addrs[0]).parse::<MetaUrl>().expect("a URL"), Some(tls))
    }

    /// Scripts find it at MACHINE/mnt.
    pub fn mount(&self, machine: &str, flags: &[&str]) -> Mount {
        let mount = Mount::start_as("vol", flags, |mut command| {
            command.env("HOLDFAST_ENV_FILE", self.dir.join(machine).join("client.env"));
            lasting(command)
        });
        self.sh(&format!("ln -sfn {} {machine}/mnt", mount.dir.display()));
        mount
    }
}

impl Drop for Site {
    fn drop(&mut self) {
        self.programs.keys().cloned().collect::<Vec<_>>().iter().for_each(|name| self.kill(name));
    }
}
