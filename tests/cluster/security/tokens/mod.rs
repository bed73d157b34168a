//! Tokens: one directory through a proxy.

mod ends;
mod hostile;
mod jobs;
mod limits;
mod neighbours;
mod outages;
mod removal;
mod work;

use crate::security::access::{certificates, tls_flags};
use crate::security::grants;
use crate::security::tls::{holdfast, leader};
use holdfast_meta::token::Token;
use holdfast_tests::cluster::{Cluster, Shape};
use holdfast_tests::files::files_below;
use holdfast_tests::gateway::ACCOUNT;
use holdfast_tests::mount::Mount;
use holdfast_tests::process::{self, Ended};
use holdfast_tests::s3::{ACCESS_KEY, SECRET_KEY};
use holdfast_tests::tls::env_of_nodes;
use holdfast_tests::token_proxy::TokenProxy;
use std::fs;
use std::os::unix::fs::chown;
use std::path::PathBuf;

const BLOCK_BYTES: usize = 64 << 10;
/// Owns the directories of the tokens.
const USER: u32 = 1700;
const WRITES: &[&str] = &["--for", "1h", "--capacity", "100MiB"];

/// A volume with two proxies, and an administrator's mount. The fields are dropped in this order.
struct Scene {
    whole: Mount,
    proxies: [TokenProxy; 2],
    cluster: Cluster,
    meta: String,
    authority: PathBuf,
}

/// A token in its file.
struct Issued {
    token: Token,
    file: String,
}

impl Scene {
    fn new() -> Scene {
        Scene::with(1, None, &[])
    }

    /// `bucket`: a URL, of S3 unless the flags say otherwise. `more`: flags of `format`.
    fn with(node_count: u64, bucket: Option<&str>, more: &[&str]) -> Scene {
        Scene::with_env(Vec::new(), node_count, bucket, more)
    }

    /// `env`: further variables of the nodes.
    fn with_env(mut env: Vec<(String, String)>, node_count: u64, bucket: Option<&str>, more: &[&str]) -> Scene {
        let authority = certificates(&[]);
        env.extend(env_of_nodes(&authority));
        env.push(("HOLDFAST_METAD_AUDIT_FILES".to_owned(), "true".to_owned()));
        let cluster = Cluster::prepare(Shape { node_count, env, unverified: true, ..Shape::without_sync() });
        cluster.ids().into_iter().for_each(|id| cluster.start_node(id));
        let meta = cluster.meta("jobs");
        leader(&authority, &meta);

        let mut format = process::command("holdfast");
        format.args(["format", &meta]).args(more).args(tls_flags(&authority, "admin"));
        format.args(["--block-size", "64KiB"].iter().filter(|_| !more.contains(&"--block-size")));
        format.envs([("AWS_ACCESS_KEY_ID", ACCESS_KEY), ("AWS_SECRET_ACCESS_KEY", SECRET_KEY)]);
        format.envs([("WEBDAV_USER", ACCOUNT.0), ("WEBDAV_PASSWORD", ACCOUNT.1)]);
        match bucket {
            Some(url) if more.contains(&"--storage") => format.args(["--bucket", url]),
            Some(url) => format.args(["--storage", "s3", "--bucket", url]),
            None => format.args(["--storage", "file", "--no-sync", "--bucket"]).arg(cluster.bucket("jobs")),
        };
        process::run(format).ok("format");
        let whole = grants::mount(&authority, &meta, "admin", "subdir=/");
        let proxies = [(); 2].map(|()| TokenProxy::start(&meta, &authority));
        Scene { whole, proxies, cluster, meta, authority }
    }

    fn admin(&self, args: &[&str]) -> Ended {
        holdfast(&self.authority, Some("admin"), args)
    }

    /// The object of `token list --json`.
    fn listed(&self, issued: &Issued) -> serde_json::Value {
        let listed = self.admin(&["token", "list", &self.meta, "--json"]).ok("list").stdout;
        let line = listed.lines().find(|line| line.contains(&issued.token.id())).expect("is listed");
        serde_json::from_str(line).expect("JSON")
    }

    fn bucket_bytes(&self) -> u64 {
        let objects = files_below(&self.cluster.bucket("jobs"));
        objects.iter().filter_map(|path| path.metadata().ok()).map(|object| object.len()).sum()
    }

    /// Also makes the directory.
    fn issue(&self, dir: &str, flags: &[&str]) -> Issued {
        let path = self.whole.path(dir);
        fs::create_dir_all(&path).expect("makes");
        chown(&path, Some(USER), Some(USER)).expect("gives away");
        let text = self.admin(&[&["token", "create", &path.to_string_lossy()], flags].concat()).ok("a token").stdout;
        Issued::of(Token::parse(&text).expect("parses"))
    }
}

impl Issued {
    fn of(token: Token) -> Issued {
        let file = process::scratch_dir("token").join("token");
        fs::write(&file, token.to_text()).expect("writes");
        Issued { token, file: file.to_string_lossy().into_owned() }
    }

    fn mount(&self, more: &[&str]) -> Mount {
        Mount::start_lasting(&self.token.url().to_string(), &[&["--token-file", &self.file], more].concat())
    }

    /// For a mount that must fail.
    fn try_mount(&self) -> Ended {
        let mut command = process::command("holdfast");
        command.args(["mount", "--token-file", &self.file, "-d"]).arg(process::scratch_dir("refused"));
        process::run(command)
    }
}

/// Bytes that differ with their place, and with `seed`.
fn pattern(seed: u8, len: usize) -> Vec<u8> {
    (0..len).map(|at| (at % 251 + at / BLOCK_BYTES) as u8 ^ seed).collect()
}
