//! A real S3 server (crate s3s-fs) over a temporary directory, in this process, on a free loopback port.

use holdfast_proto::pb;
use hyper_util::rt::{TokioExecutor, TokioIo};
use hyper_util::server::conn::auto::Builder;
use s3s::access::S3Access;
use s3s::auth::SimpleAuth;
use s3s::service::{S3Service, S3ServiceBuilder};
use std::net::{SocketAddr, TcpListener};
use std::path::{Path, PathBuf};
use tokio::sync::oneshot;

pub const ACCESS_KEY: &str = "HOLDFASTTESTACCESS";
pub const SECRET_KEY: &str = "holdfast-test-secret-key";
pub const BUCKET: &str = "bucket";

/// The server and its objects live until this is dropped.
pub struct S3Server {
    address: SocketAddr,
    directory: tempfile::TempDir,
    stop: Option<oneshot::Sender<()>>,
    thread: Option<std::thread::JoinHandle<()>>,
}

impl S3Server {
    /// Starts a server with one empty bucket. The server is ready when this returns.
    pub fn start() -> S3Server {
        S3Server::start_as(true)
    }

    /// `start`, but requests need no signature.
    pub fn open_to_all() -> S3Server {
        S3Server::start_as(false)
    }

    fn start_as(signed: bool) -> S3Server {
        let directory = tempfile::tempdir().expect("a directory for objects");
        std::fs::create_dir(directory.path().join(BUCKET)).expect("make the bucket");
        let service = service(directory.path(), signed);
        let listener = TcpListener::bind("127.0.0.1:0").expect("bind a loopback port");
        let address = listener.local_addr().expect("the port");
        let (stop, stopped) = oneshot::channel();
        let thread = std::thread::spawn(move || {
            let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().expect("a runtime");
            runtime.block_on(async {
                tokio::select! {
                    () = serve(listener, service) => {}
                    _ = stopped => {}
                }
            });
        });
        S3Server { address, directory, stop: Some(stop), thread: Some(thread) }
    }

    /// `--bucket` for `holdfast format --storage s3`.
    pub fn bucket_url(&self) -> String {
        format!("http://{}/{BUCKET}", self.address)
    }

    /// Has a file for each object, and a directory for each folder marker.
    pub fn bucket_dir(&self) -> PathBuf {
        self.directory.path().join(BUCKET)
    }

    pub fn port(&self) -> u16 {
        self.address.port()
    }

    /// The storage settings of a volume on this server.
    pub fn storage(&self) -> pb::Storage {
        let secrets = [("access_key_id", ACCESS_KEY), ("secret_access_key", SECRET_KEY)];
        pb::Storage {
            kind: "s3".into(),
            url: self.bucket_url(),
            secrets: secrets.into_iter().map(|(name, value)| (name.to_string(), value.to_string())).collect(),
            ..Default::default()
        }
    }
}

impl Drop for S3Server {
    fn drop(&mut self) {
        drop(self.stop.take());
        if let Some(thread) = self.thread.take() {
            let _ = thread.join();
        }
    }
}

/// An S3 service over a directory; each subdirectory is a bucket. With `signed`, requests need a signature with the key
/// above.
fn service(directory: &Path, signed: bool) -> S3Service {
    let mut builder = builder(directory);
    if signed {
        builder.set_auth(SimpleAuth::from_single(ACCESS_KEY, SECRET_KEY));
    }
    builder.build()
}

/// `service` for signed requests, each of which passes `access` first.
pub fn service_behind(directory: &Path, access: impl S3Access) -> S3Service {
    let mut builder = builder(directory);
    builder.set_auth(SimpleAuth::from_single(ACCESS_KEY, SECRET_KEY));
    builder.set_access(access);
    builder.build()
}

pub fn builder(directory: &Path) -> S3ServiceBuilder {
    S3ServiceBuilder::new(s3s_fs::FileSystem::new(directory).expect("serve the directory"))
}

pub async fn serve(listener: TcpListener, service: S3Service) {
    listener.set_nonblocking(true).expect("a listener for tokio");
    let listener = tokio::net::TcpListener::from_std(listener).expect("a listener of tokio");
    loop {
        let Ok((socket, _)) = listener.accept().await else { continue };
        // Otherwise the end of a body can wait 40 ms for the client's delayed acknowledgement.
        let _ = socket.set_nodelay(true);
        let service = service.clone();
        tokio::spawn(async move {
            let server = Builder::new(TokioExecutor::new());
            // An error means that the client hung up.
            let _ = server.serve_connection(TokioIo::new(socket), service).await;
        });
    }
}
