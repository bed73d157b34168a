//! A gateway as a process, and curl as its client.

use crate::admin::http_get;
use crate::process::{self, wait_for};
use crate::{ports, shell};
use std::path::{Path, PathBuf};
use std::process::{Child, Command};

/// Name and secret of the account without limits.
pub const ACCOUNT: (&str, &str) = ("access", "secret");

pub struct Gateway {
    child: Child,
    pub address: String,
    /// The URL of the bucket, or of the root of WebDAV.
    pub url: String,
    is_s3: bool,
    metrics_port: u16,
    log: PathBuf,
}

#[derive(Debug)]
pub struct Answer {
    /// 0: there was none.
    pub status: u16,
    pub head: String,
    pub body: String,
}

impl Gateway {
    pub fn s3(meta: &str, args: &[&str]) -> Gateway {
        Gateway::start("gateway", meta, args)
    }

    pub fn webdav(meta: &str, args: &[&str]) -> Gateway {
        Gateway::start("webdav", meta, args)
    }

    fn start(kind: &str, meta: &str, args: &[&str]) -> Gateway {
        let (address, metrics_port) = (format!("127.0.0.1:{}", ports::free_port()), ports::free_port());
        let (log, is_s3) = (process::scratch_dir(kind).join("log"), kind == "gateway");
        let mut command = process::command("holdfast");
        command.args([kind, meta, &address]).args(args).stderr(std::fs::File::create(&log).expect("a log"));
        command.env("MINIO_ROOT_USER", ACCOUNT.0).env("MINIO_ROOT_PASSWORD", ACCOUNT.1);
        command.env("WEBDAV_USER", ACCOUNT.0).env("WEBDAV_PASSWORD", ACCOUNT.1);
        command.env("HOLDFAST_GATEWAY_METRICS", format!("127.0.0.1:{metrics_port}"));
        let child = process::spawn(command).expect("starts");
        wait_for("the gateway to listen", || std::net::TcpStream::connect(&address).ok());
        let scheme = if args.contains(&"--cert-file") { "https" } else { "http" };
        let bucket = if is_s3 { &meta[meta.rfind('/').expect("a volume")..] } else { "" };
        Gateway { child, url: format!("{scheme}://{address}{bucket}"), address, is_s3, metrics_port, log }
    }

    /// `request` is a method and a path. curl signs a query as it is, so sort and encode it. Later `args` win.
    pub fn curl(&self, request: &str, args: &[&str]) -> Command {
        let (method, path) = request.split_once(' ').expect("a method and a path");
        let mut curl = Command::new("curl");
        curl.args(["--silent", "--include", "--noproxy", "*", "--path-as-is", "-X", method]);
        if self.is_s3 {
            curl.args(["--aws-sigv4", "aws:amz:us-east-1:s3"]);
            if !args.iter().any(|arg| arg.starts_with("x-amz-content-sha256")) {
                curl.args(["-H", "x-amz-content-sha256: UNSIGNED-PAYLOAD"]);
            }
        }
        curl.args(["-u", &format!("{}:{}", ACCOUNT.0, ACCOUNT.1)]).args(args).arg(format!("{}{path}", self.url));
        curl
    }

    pub fn ask(&self, request: &str, args: &[&str]) -> Answer {
        let said = process::run(self.curl(request, args)).stdout;
        let (head, body) =
            said.trim_start_matches("HTTP/1.1 100 Continue\r\n\r\n").split_once("\r\n\r\n").unwrap_or_default();
        let status = head.split(' ').nth(1).and_then(|status| status.parse().ok()).unwrap_or(0);
        Answer { status, head: head.to_owned(), body: body.to_owned() }
    }

    /// The header that makes a put of S3 a copy of this key.
    pub fn copy_source(&self, key: &str) -> String {
        format!("x-amz-copy-source: {}/{key}", self.url.rsplit('/').next().expect("a bucket"))
    }

    /// The value of a metric, whose name is given without "holdfast_gateway_".
    pub fn metric(&self, name: &str) -> u64 {
        let (text, name) = (http_get(self.metrics_port, "/metrics"), format!("holdfast_gateway_{name} "));
        text.lines().find_map(|line| line.strip_prefix(&name)?.parse().ok()).unwrap_or(0)
    }

    pub fn log(&self) -> String {
        std::fs::read_to_string(&self.log).expect("a log")
    }

    pub fn pid(&self) -> u32 {
        self.child.id()
    }

    /// The exit code of a gateway that ends by itself.
    pub fn wait_ended(&mut self) -> Option<i32> {
        wait_for("the gateway to end by itself", || self.child.try_wait().expect("a child")).code()
    }

    pub fn reload(&self) {
        process::signal(self.child.id(), libc::SIGHUP);
    }

    /// Ends it as systemd does. Dropping it is a kill -9.
    pub fn stop(mut self) {
        process::signal(self.child.id(), libc::SIGTERM);
        let ended = wait_for("the gateway to end", || self.child.try_wait().expect("a child"));
        assert!(ended.success() && !self.log().contains("panicked"), "{}", self.log());
    }
}

impl Drop for Gateway {
    fn drop(&mut self) {
        // Fails if it has ended.
        let _ = self.child.kill().and(self.child.wait());
    }
}

/// Runs a shell script in a directory, with the usual umask. Returns its output.
#[track_caller]
pub fn shell_in(dir: &Path, script: &str) -> String {
    let mut shell = Command::new("sh");
    shell.args(shell::script("-euc", "umask 022; eval \"$1\"")).args(["sh", script]).current_dir(dir);
    process::run(shell).ok(script).stdout
}

impl Answer {
    #[track_caller]
    pub fn is(self, status: u16) -> Answer {
        assert_eq!(self.status, status, "{self:?}");
        self
    }

    /// Empty if there is none.
    pub fn header(&self, name: &str) -> &str {
        self.head.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(": ")).unwrap_or_default()
    }

    /// The texts of all XML elements with this name.
    pub fn all(&self, name: &str) -> Vec<String> {
        self.body
            .split(&format!("<{name}>"))
            .skip(1)
            .filter_map(|rest| Some(rest.split_once('<')?.0.to_owned()))
            .collect()
    }
}
