//! Object stores that tests run on: a directory, S3 in this process (`s3`), and servers as child processes: Azurite
//! (Azure Blob) and WsgiDAV (WebDAV). tests/stores/install.sh installs those two below target/tools.

use crate::process::{self, Leftover};
use crate::s3::{ACCESS_KEY, S3Server, SECRET_KEY};
use crate::{files, ports};
use holdfast_proto::pb;
use serde_json::Value;
use std::net::TcpStream;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};

const ACCOUNT: &str = "holdfasttest";
/// Azure's keys are base64.
pub const ACCOUNT_KEY: &str = "aG9sZGZhc3QtdGVzdC1hY2NvdW50LWtleQ==";
const CONTAINER: &str = "container";
const DAV_USER: &str = "dav-user-of-tests";
pub const DAV_PASSWORD: &str = "holdfast-dav-password";

/// How to use a store: `--storage`, `--bucket`, and the environment variables with its credentials.
#[derive(Clone, Debug)]
pub struct StoreConfig {
    pub kind: &'static str,
    pub url: String,
    pub variables: Vec<(&'static str, String)>,
}

impl StoreConfig {
    /// A directory. `holdfast format` creates it.
    pub fn directory(path: &Path) -> StoreConfig {
        StoreConfig { kind: "file", url: path.display().to_string(), variables: Vec::new() }
    }

    pub fn s3(server: &S3Server) -> StoreConfig {
        let variables =
            vec![("AWS_ACCESS_KEY_ID", ACCESS_KEY.to_string()), ("AWS_SECRET_ACCESS_KEY", SECRET_KEY.to_string())];
        StoreConfig { kind: "s3", url: server.bucket_url(), variables }
    }

    /// The same store through a proxy on this port.
    pub fn through(&self, port: u16) -> StoreConfig {
        let start = self.url.find("127.0.0.1:").expect("a server of ours") + "127.0.0.1:".len();
        let end = start + self.url[start..].find('/').expect("a bucket below the server");
        let url = format!("{}{port}{}", &self.url[..start], &self.url[end..]);
        StoreConfig { url, ..self.clone() }
    }

    /// The storage settings of a volume on this store.
    pub fn storage(&self) -> pb::Storage {
        let mut storage = pb::Storage { kind: self.kind.into(), url: self.url.clone(), ..Default::default() };
        for (variable, value) in &self.variables {
            let (map, name) = match *variable {
                "AWS_ACCESS_KEY_ID" => (&mut storage.secrets, "access_key_id"),
                "AWS_SECRET_ACCESS_KEY" => (&mut storage.secrets, "secret_access_key"),
                "AZURE_STORAGE_ACCOUNT" => (&mut storage.options, "account"),
                "AZURE_STORAGE_ACCOUNT_KEY" => (&mut storage.secrets, "account_key"),
                "WEBDAV_USER" => (&mut storage.secrets, "username"),
                "WEBDAV_PASSWORD" => (&mut storage.secrets, "password"),
                "GOOGLE_SERVICE_ACCOUNT_KEY" => (&mut storage.secrets, "service_account_key"),
                other => panic!("add the variable {other} to this list"),
            };
            map.insert(name.to_string(), value.clone());
        }
        storage
    }

    /// Runs `holdfast format META` on this store, with its credentials in the environment.
    pub fn format(&self, meta: &str, args: &[&str]) -> process::Ended {
        let mut command = process::command("holdfast");
        command.args(["format", meta, "--storage", self.kind, "--bucket", &self.url]).args(args);
        command.envs(self.variables.iter().map(|(name, value)| (*name, value.as_str())));
        process::run(command)
    }

    /// A prefix of this store.
    pub fn below(&self, path: &str) -> StoreConfig {
        StoreConfig { url: format!("{}/{path}", self.url), ..self.clone() }
    }

    /// `holdfast export META DIR` to this store, with its credentials in the environment.
    pub fn export_command(&self, meta: &str, dir: &str, args: &[&str]) -> Command {
        let mut command = process::command("holdfast");
        command.args(["export", meta, dir, "--storage", self.kind, "--bucket", &self.url]).args(args);
        command.envs(self.variables.iter().map(|(name, value)| (*name, value.as_str())));
        command
    }

    /// Runs that with `--json`. It must end with `code`, and show no credential.
    pub fn export(&self, meta: &str, dir: &str, args: &[&str], code: i32) -> Exported {
        let ended = process::run(self.export_command(meta, dir, &[args, &["--json"]].concat()));
        assert_eq!(ended.code, Some(code), "{ended:#?}");
        for (variable, value) in self.variables.iter().filter(|(name, _)| *name != "AZURE_STORAGE_ACCOUNT") {
            assert!(!ended.stdout.contains(value) && !ended.stderr.contains(value), "{variable} is shown");
        }
        let mut events: Vec<Value> = ended.stdout.lines().map(|line| line.parse().expect("JSON")).collect();
        let totals = events.pop().expect("a line with the totals");
        assert_eq!((&totals["event"], &totals["complete"]), (&"end".into(), &(code == 0).into()));
        Exported { events, totals, stderr: ended.stderr }
    }
}

/// What `holdfast export --json` has printed.
#[derive(Debug)]
pub struct Exported {
    pub events: Vec<Value>,
    pub totals: Value,
    pub stderr: String,
}

impl Exported {
    /// The paths of one kind of event, sorted.
    pub fn paths(&self, event: &str) -> Vec<&str> {
        let lines = self.events.iter().filter(|line| line["event"] == event);
        let mut paths: Vec<&str> = lines.filter_map(|line| line["path"].as_str()).collect();
        paths.sort_unstable();
        paths
    }

    /// The same without folders.
    pub fn files(&self, event: &str) -> Vec<&str> {
        self.paths(event).into_iter().filter(|path| !path.ends_with('/')).collect()
    }

    pub fn reason(&self, path: &str) -> &str {
        let line = self.events.iter().find(|line| line["path"] == path);
        line.and_then(|line| line["reason"].as_str()).unwrap_or_else(|| panic!("no reason for {path:?}: {self:#?}"))
    }
}

/// A process that serves a store. Killed when dropped.
#[derive(Debug)]
pub struct StoreServer {
    pub config: StoreConfig,
    pub port: u16,
    pub dir: PathBuf,
    child: Child,
}

impl StoreServer {
    /// Starts Azurite with one empty container.
    pub fn azure() -> StoreServer {
        let (port, dir) = (ports::free_port(), process::scratch_dir("azurite"));
        let script = tool("azurite/node_modules/azurite/dist/src/blob/main.js");
        let mut command = Command::new("node");
        command.arg(script).args(["--blobPort", &port.to_string(), "--location"]).arg(&dir);
        command.args(["--silent", "--disableTelemetry", "--skipApiVersionCheck"]);
        command.env("AZURITE_ACCOUNTS", format!("{ACCOUNT}:{ACCOUNT_KEY}"));
        let url = format!("http://127.0.0.1:{port}/{ACCOUNT}/{CONTAINER}");
        let variables = vec![
            ("AZURE_STORAGE_ACCOUNT", ACCOUNT.to_string()),
            ("AZURE_STORAGE_ACCOUNT_KEY", ACCOUNT_KEY.to_string()),
        ];
        let server = StoreServer::start(command, port, dir, StoreConfig { kind: "azure", url, variables });
        let mut make = Command::new(tool("venv/bin/python"));
        make.arg(repository().join("tests/stores/make-container.py")).args([&server.config.url, ACCOUNT]);
        make.env("AZURE_STORAGE_ACCOUNT_KEY", ACCOUNT_KEY);
        process::run(make).ok("make a container");
        server
    }

    /// Starts WsgiDAV with one empty collection.
    pub fn webdav() -> StoreServer {
        StoreServer::webdav_as(false)
    }

    /// The same, but it keeps the properties that clients set.
    pub fn webdav_with_properties() -> StoreServer {
        StoreServer::webdav_as(true)
    }

    fn webdav_as(keeps_properties: bool) -> StoreServer {
        let (port, dir) = (ports::free_port(), process::scratch_dir("webdav"));
        std::fs::create_dir_all(dir.join("files/share")).expect("the collection");
        let config = serde_json::json!({
            "host": "127.0.0.1", "port": port, "server": "cheroot", "verbose": 1,
            // The default queue holds five connections; when it is full, further ones are dropped.
            "server_args": {"numthreads": 32, "request_queue_size": 256},
            "property_manager": keeps_properties.then_some(true),
            "provider_mapping": {"/": dir.join("files")},
            "simple_dc": {"user_mapping": {"*": {DAV_USER: {"password": DAV_PASSWORD}}}},
            "http_authenticator": {"accept_basic": true, "accept_digest": false, "default_to_digest": false},
        });
        let path = dir.join("wsgidav.json");
        std::fs::write(&path, config.to_string()).expect("the server's configuration");
        let mut command = Command::new(tool("venv/bin/wsgidav"));
        command.arg("--config").arg(path);
        let variables = vec![("WEBDAV_USER", DAV_USER.to_string()), ("WEBDAV_PASSWORD", DAV_PASSWORD.to_string())];
        let url = format!("http://127.0.0.1:{port}/share");
        StoreServer::start(command, port, dir, StoreConfig { kind: "webdav", url, variables })
    }

    fn start(mut command: Command, port: u16, dir: PathBuf, config: StoreConfig) -> StoreServer {
        let log = std::fs::File::create(dir.join("log")).expect("log file");
        command.current_dir(&dir).stdin(Stdio::null()).stdout(log.try_clone().expect("dup")).stderr(log);
        let child = process::spawn(command).expect("start the store's server");
        process::register(Leftover::Process(child.id()));
        let mut server = StoreServer { config, port, dir, child };
        process::wait_for("the store's server to listen", || {
            if let Ok(Some(status)) = server.child.try_wait() {
                panic!("the server ended with {status}:\n{}", files::tail(&server.dir.join("log"), 20));
            }
            TcpStream::connect(("127.0.0.1", port)).ok()
        });
        server
    }
}

impl Drop for StoreServer {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
        process::unregister(&Leftover::Process(self.child.id()));
        if std::thread::panicking() {
            eprintln!("--- the end of the store's log\n{}", files::tail(&self.dir.join("log"), 20));
        }
    }
}

fn repository() -> &'static Path {
    Path::new(env!("CARGO_MANIFEST_DIR")).parent().expect("the workspace")
}

/// A file below target/tools.
fn tool(name: &str) -> PathBuf {
    let path = repository().join("target/tools").join(name);
    assert!(
        path.exists(),
        "{} is not there: run tests/stores/install.sh once, which installs the stores' servers",
        path.display()
    );
    path
}
