//! Store keys by role: the bucket is on an S3 server that enforces the roles as Amazon would. Mounts, the gateway and
//! the library are writers, and members of the cache group are readers. Only commands are an administrator's.

use crate::certificates;
use crate::quick_listing::QuickListing;
use async_trait::async_trait;
use holdfast_blocks::object::{self, ObjectError, rotation::Rotation};
use holdfast_proto::pb::{self, KeyRole};
use holdfast_tests::cluster::Cluster;
use holdfast_tests::files::write_key;
use holdfast_tests::s3::{self, BUCKET, SECRET_KEY};
use holdfast_tests::{admin, process, token_proxy};
use parking_lot::Mutex;
use s3s::access::{S3Access, S3AccessContext};
use s3s::auth::SimpleAuth;
use s3s::service::S3ServiceBuilder;
use s3s::{S3Result, s3_error};
use std::collections::BTreeSet;
use std::fs;
use std::net::TcpListener;
use std::path::PathBuf;
use std::sync::Arc;

/// Each is also its own access key.
const ROLES: [&str; 3] = ["full", "writer", "reader"];

/// Its clones are the same server, which runs until the process ends.
#[derive(Clone)]
pub struct RoleBucket {
    /// Has the bucket, and a file of credentials for each role.
    top: PathBuf,
    url: String,
    /// The kinds of requests of readers and writers, such as "writer GetObject".
    seen: Arc<Mutex<BTreeSet<String>>>,
}

#[async_trait]
impl S3Access for RoleBucket {
    async fn check(&self, context: &mut S3AccessContext<'_>) -> S3Result<()> {
        let Some(signed) = context.credentials() else { return Err(s3_error!(AccessDenied)) };
        if signed.access_key == "full" {
            return Ok(());
        }
        let operation = context.s3_op().name();
        let path = context.uri().path().trim_start_matches('/');
        self.seen.lock().insert(format!("{} {operation}", signed.access_key));
        let is_allowed = match operation {
            // Keys that may not list are not told that an object is missing.
            "GetObject" | "HeadObject" => self.top.join(path).exists(),
            "PutObject" => signed.access_key == "writer",
            _ => false,
        };
        if is_allowed && path.contains("/chunks/") { Ok(()) } else { Err(s3_error!(AccessDenied)) }
    }
}

impl RoleBucket {
    pub fn start() -> RoleBucket {
        let listener = TcpListener::bind("127.0.0.1:0").expect("a port");
        let url = format!("http://{}/{BUCKET}", listener.local_addr().expect("the port"));
        let bucket = RoleBucket { top: process::scratch_dir("roles"), url, seen: Arc::default() };
        fs::create_dir(bucket.dir()).expect("makes the bucket");
        let mut users = SimpleAuth::new();
        for role in ROLES {
            users.register(role.to_owned(), SECRET_KEY.into());
            let text = format!("AWS_ACCESS_KEY_ID={role}\nAWS_SECRET_ACCESS_KEY={SECRET_KEY}\n");
            write_key(bucket.file_of(role), text);
        }
        let mut server = S3ServiceBuilder::new(QuickListing::new(&bucket.top));
        server.set_auth(users);
        server.set_access(bucket.clone());
        let service = server.build();
        std::thread::spawn(move || {
            // A real store does not wait for the processors of its clients. Its threads inherit this priority.
            // SAFETY: the call has no pointers, and on Linux it changes only this thread.
            unsafe { libc::nice(-10) };
            let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().expect("a runtime");
            runtime.block_on(s3::serve(listener, service));
        });
        bucket
    }

    pub fn dir(&self) -> PathBuf {
        self.top.join(BUCKET)
    }

    fn file_of(&self, role: &str) -> String {
        format!("{}/{role}.env", self.top.display())
    }

    pub fn format_flags(&self) -> String {
        format!("--storage s3 --bucket {} --credentials-file {}", self.url, self.file_of("full"))
    }

    /// Stores the keys, and makes the certificate of this process that of a writer.
    pub fn enforce(&self, cluster: &Cluster, meta: &str) {
        let set = |role: &str, keys: &str| {
            cluster.holdfast(&["keys", "set", meta, &format!("--{role}-credentials-file"), &self.file_of(keys)])
        };
        assert!(set("writer", "reader").stderr.contains("too few rights: they cannot create data, overwrite data"));
        assert!(set("reader", "writer").stderr.contains("too many rights: they can create data, overwrite data;"));
        for role in ["reader", "writer"] {
            let said = set(role, role).ok("keys").stderr;
            assert!(said.contains("grants are not enforced") && !said.contains("rights"), "{said}");
        }
        cluster.holdfast(&["access", "grant", meta, "client"]).ok("a grant");
        cluster.holdfast(&["access", "grant", meta, token_proxy::NAME]).ok("a grant");
        cluster.holdfast(&["access", "grant", meta, "cache@member", "--read-only"]).ok("a grant");
        let mut enforce = process::command("holdfast");
        enforce.args(["access", "enforce", meta, "--yes"]).envs(admin_variables());
        process::run(enforce).ok("enforce");
        self.seen.lock().clear();
    }

    /// Clients have used the keys of writers, and have tried nothing that their roles forbid.
    pub fn check(&self) {
        let mut seen = self.seen.lock().clone();
        assert!(seen.remove("writer PutObject"));
        let is_read = |request: &String| request.ends_with(" GetObject") || request.ends_with(" HeadObject");
        assert!(seen.iter().all(is_read), "{seen:?}");
    }
}

pub fn admin_variables() -> [(&'static str, PathBuf); 2] {
    let files = [("HOLDFAST_TLS_CERT", "admin.pem"), ("HOLDFAST_TLS_KEY", "admin.key")];
    files.map(|(name, file)| (name, certificates::DIR.join(file)))
}

#[test]
fn only_keys_that_may_not_list_take_a_denial_for_a_missing_object() {
    let url = RoleBucket::start().url;
    let secrets = [("access_key_id", "reader"), ("secret_access_key", SECRET_KEY)];
    let secrets = secrets.map(|(name, value)| (name.to_owned(), value.to_owned())).into();
    let mut storage = pb::Storage { kind: "s3".into(), url, secrets, ..Default::default() };
    admin::runtime().block_on(async {
        for role in [KeyRole::Reader, KeyRole::Full] {
            storage.set_role(role);
            let rotation = Rotation::new(Box::new(|| Box::pin(async { None })));
            let store = object::open_rotating(&storage, "v/", Arc::default(), Some(&rotation)).expect("opens");
            let key = "chunks/missing";
            for error in
                [store.get(key).await.err(), store.get_range(key, 0..9).await.err(), store.head(key).await.err()]
            {
                assert_eq!(matches!(error, Some(ObjectError::NotFound(_))), role == KeyRole::Reader, "{error:?}");
            }
        }
    });
}
