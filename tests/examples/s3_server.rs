//! An S3 server over a directory, at a distance. tests/suites/machines needs it, because its machines cannot reach a
//! server inside a test, and tests/bench/far.py, because a real store is 10 to 50 ms away.
//!
//!   s3_server 10.0.0.1:9000 DIRECTORY [DELAY_MS]
//!
//! Each subdirectory is a bucket; the key is in tests/src/s3.rs. Each request waits DELAY_MS (0 by default). The file
//! DIRECTORY.requests says how many requests of each kind there were, and how many bytes GETs asked for.
//! The access key is also valid with any ending, unless it is a line of the file DIRECTORY.disabled.
//! While the file DIRECTORY.read-only exists, all keys may only read. While DIRECTORY.full exists, PUTs fail as at a
//! quota of Ceph.

use async_trait::async_trait;
use holdfast_tests::s3;
use s3s::S3Result;
use s3s::access::{S3Access, S3AccessContext};
use s3s::auth::{S3Auth, SecretKey};
use s3s::service::S3ServiceBuilder;
use std::collections::BTreeMap;
use std::net::TcpListener;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex};
use std::time::Duration;

const WRITES_COUNTS_EVERY: Duration = Duration::from_millis(100);

/// The length of the range that a GET asks for ("bytes=0-99"), if it asks for one.
fn range_bytes(header: &str) -> Option<u64> {
    let (first, last) = header.strip_prefix("bytes=")?.split_once('-')?;
    Some(last.parse::<u64>().ok()? - first.parse::<u64>().ok()? + 1)
}

/// Sees each signed request before it is served.
#[derive(Clone)]
struct Gate {
    directory: PathBuf,
    delay: Duration,
    /// By the name of the S3 operation.
    counts: Arc<Mutex<BTreeMap<String, u64>>>,
}

impl Gate {
    fn count(&self, context: &S3AccessContext<'_>) {
        let operation = context.s3_op().name();
        let mut counts = self.counts.lock().expect("no thread panics with the counts");
        *counts.entry(operation.to_owned()).or_default() += 1;
        if let ("GetObject", Some((bucket, key))) = (operation, context.s3_path().as_object()) {
            let range = context.headers().get("range").and_then(|value| range_bytes(value.to_str().ok()?));
            let whole = || self.directory.join(bucket).join(key).metadata().map_or(0, |object| object.len());
            *counts.entry("GetObject bytes".to_owned()).or_default() += range.unwrap_or_else(whole);
        }
    }

    /// Keeps the file with the counts new. Readers never see half of it.
    async fn write_counts(self) {
        let path = self.directory.with_extension("requests");
        let new = path.with_extension("requests.new");
        let mut written = None;
        loop {
            let counts = self.counts.lock().expect("no thread panics with the counts").clone();
            if written.as_ref() != Some(&counts) {
                let text = serde_json::to_string(&counts).expect("a map is JSON");
                std::fs::write(&new, text).and_then(|()| std::fs::rename(&new, &path)).expect("write the counts");
                written = Some(counts);
            }
            tokio::time::sleep(WRITES_COUNTS_EVERY).await;
        }
    }
}

#[async_trait]
impl S3Access for Gate {
    async fn check(&self, context: &mut S3AccessContext<'_>) -> S3Result<()> {
        self.count(context);
        tokio::time::sleep(self.delay).await;
        if !context.method().is_safe() && self.directory.with_extension("read-only").exists() {
            return Err(s3s::s3_error!(AccessDenied));
        }
        if context.method().as_str() == "PUT" && self.directory.with_extension("full").exists() {
            let mut error = s3s::S3Error::new(s3s::S3ErrorCode::Custom("QuotaExceeded".into()));
            error.set_status_code(s3s::S3ErrorCode::AccessDenied.status_code().expect("403"));
            return Err(error);
        }
        Ok(())
    }
}

#[async_trait]
impl S3Auth for Gate {
    async fn get_secret_key(&self, access_key: &str) -> S3Result<SecretKey> {
        let disabled = std::fs::read_to_string(self.directory.with_extension("disabled")).unwrap_or_default();
        let is_valid = access_key.starts_with(s3::ACCESS_KEY) && !disabled.lines().any(|line| line == access_key);
        if is_valid { Ok(s3::SECRET_KEY.into()) } else { Err(s3s::s3_error!(InvalidAccessKeyId)) }
    }
}

fn main() {
    let args: Vec<String> = std::env::args().skip(1).collect();
    let (address, directory, delay_ms) = match &args[..] {
        [address, directory] => (address, directory, 0),
        [address, directory, delay] => (address, directory, delay.parse().expect("DELAY_MS is a number")),
        _ => panic!("usage: s3_server ADDRESS:PORT DIRECTORY [DELAY_MS]"),
    };
    let directory = Path::new(directory);
    let delay = Duration::from_millis(delay_ms);
    let gate = Gate { directory: directory.to_owned(), delay, counts: Arc::default() };
    let listener = TcpListener::bind(address).expect("listen");
    let runtime = tokio::runtime::Builder::new_multi_thread().enable_all().build().expect("a runtime");
    runtime.spawn(gate.clone().write_counts());
    let mut service = S3ServiceBuilder::new(s3s_fs::FileSystem::new(directory).expect("serve the directory"));
    service.set_auth(gate.clone());
    service.set_access(gate);
    runtime.block_on(s3::serve(listener, service.build()));
}
