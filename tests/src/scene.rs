//! A volume on a node of its own, a local directory, and a shell that knows them: for tests that are mostly commands.

use crate::cluster::{Cluster, Shape};
use crate::mount::Mount;
use crate::process::{self, Ended};
use crate::s3::{self, ACCESS_KEY, BUCKET, SECRET_KEY};
use crate::shell;
use crate::stores::StoreConfig;
use s3s::access::S3Access;
use std::net::TcpListener;
use std::path::PathBuf;
use std::process::Command;
use std::time::Duration;

const SCRIPT_MAX: Duration = Duration::from_secs(240);

/// Functions of each script. `fails CODE COMMAND...` leaves what the command said in the file `said`. `says TEXT` looks
/// for a text there. `unreadable FILE` wants EIO.
pub const FUNCTIONS: &str = r#"
fails() { local code=0; "${@:2}" >said 2>&1 || code=$?; cat said >&2; [ $code = $1 ]; }
works() { fails 0 "$@"; }
says() { grep -qF -- "$1" said; }
unreadable() { fails 1 cp "$1" /dev/null; says 'Input/output error'; }
"#;

/// The fields are dropped in this order.
pub struct Scene {
    pub mounts: Vec<Mount>,
    pub cluster: Cluster,
    pub meta: String,
    /// Where scripts run.
    pub dir: PathBuf,
    pub variables: Vec<(String, String)>,
}

impl Scene {
    /// The volume is `vol`, in the directory $BUCKET. `flags`: of `holdfast format`. The file `key` has a sealing key.
    pub fn start(flags: &str) -> Scene {
        Scene::with_env(Vec::new(), flags)
    }

    /// `env`: variables of the node.
    pub fn with_env(env: Vec<(String, String)>, flags: &str) -> Scene {
        let cluster = Cluster::start_as(Shape { node_count: 1, env, ..Shape::without_sync() });
        let (meta, dir) = (cluster.meta("vol"), process::scratch_dir("scene"));
        let variables = vec![("BUCKET".to_owned(), cluster.bucket("vol").display().to_string())];
        let scene = Scene { mounts: Vec::new(), cluster, meta, dir, variables };
        scene.sh(&format!(
            "holdfast cert sealing-key >key; holdfast format --storage file --no-sync --bucket $BUCKET {flags}"
        ));
        scene
    }

    /// Mounts the volume. The first mount is $A, and the second $B. `$DIR` in a flag is the local directory.
    pub fn mount(&mut self, flags: &str) {
        let flags = flags.replace("$DIR", &self.dir.to_string_lossy());
        self.mounts.push(Mount::start_with(&self.meta, &flags.split_whitespace().collect::<Vec<_>>()));
    }

    /// From now on, $FROM has the flags for this store, $URL its bucket, and the environment its credentials.
    pub fn use_store(&mut self, store: &StoreConfig) {
        let from = format!("--storage {} --bucket {}", store.kind, store.url);
        let own = [("FROM", from), ("URL", store.url.clone())].into_iter().chain(store.variables.clone());
        self.variables.extend(own.map(|(name, value)| (name.to_owned(), value)));
    }

    /// Runs a script, of which each command must succeed.
    pub fn sh(&self, script: &str) -> Ended {
        let mut bash = Command::new("bash");
        process::copy_env(&process::command("holdfast"), &mut bash);
        bash.envs(["A", "B"].into_iter().zip(self.mounts.iter().map(|mount| &mount.dir)));
        bash.envs(self.variables.clone()).env("HOLDFAST_META", &self.meta);
        bash.env("PATH", format!("{}:{}", process::bin_dir().display(), std::env::var("PATH").expect("a PATH")));
        bash.current_dir(&self.dir)
            .args(["-o", "pipefail"])
            .args(shell::script("-euc", &format!("{FUNCTIONS}set -x\n{script}")));
        process::run_within(bash, SCRIPT_MAX).ok("a script")
    }
}

/// An S3 server whose objects are files that a test makes and compares by itself. It runs until the process ends.
pub struct OpenBucket {
    pub config: StoreConfig,
    pub port: u16,
    /// Has a file for each object.
    pub dir: PathBuf,
}

struct AnySigned;

impl S3Access for AnySigned {}

impl OpenBucket {
    pub fn start() -> OpenBucket {
        let (top, listener) = (process::scratch_dir("s3"), TcpListener::bind("127.0.0.1:0").expect("a port"));
        let (dir, port) = (top.join(BUCKET), listener.local_addr().expect("the port").port());
        std::fs::create_dir(&dir).expect("makes the bucket");
        let service = s3::service_behind(&top, AnySigned);
        std::thread::spawn(move || crate::admin::runtime().block_on(s3::serve(listener, service)));
        let variables = vec![("AWS_ACCESS_KEY_ID", ACCESS_KEY.into()), ("AWS_SECRET_ACCESS_KEY", SECRET_KEY.into())];
        let config = StoreConfig { kind: "s3", url: format!("http://127.0.0.1:{port}/{BUCKET}"), variables };
        OpenBucket { config, port, dir }
    }
}
