//! Access control by client certificate: what a client may do with its grants, and attacks by clients that cannot be
//! trusted.

use crate::security::tls::{holdfast, leader, start};
use holdfast_common::error::ClientError;
use holdfast_flags::tls::TlsFlags;
use holdfast_meta::MetaClient;
use holdfast_meta::config::{MetaConfig, TlsConfig};
use holdfast_meta::url::MetaUrl;
use holdfast_proto::{FsErrno, ROOT_INO, pb};
use holdfast_rules::store::node_record::StoreId;
use holdfast_tests::admin;
use holdfast_tests::cluster::{Cluster, Shape};
use holdfast_tests::files::write_key;
use holdfast_tests::mount::Mount;
use holdfast_tests::process;
use holdfast_tests::tls::{env_of_nodes, make_certificates};
use metad::certificates::{Certificates, TlsPaths};
use metad::identity::ClusterId;
use metad::raft::convert;
use metad::raft::peers::channel::{Caller, ClusterCell};
use metad::raft::peers::dial::Dial;
use metad::raft::types::{Vote, VoteQuestion};
use std::fs;
use std::num::NonZeroU128;
use std::path::{Path, PathBuf};
use std::time::Duration;

const STORE_ID: u128 = 0x5ec5_e7ba_11ad_5ec5;

/// Makes certificates for a cluster, for `client` and `admin`, and for these further clients.
pub fn certificates(clients: &[&str]) -> PathBuf {
    let dir = process::scratch_dir("tls");
    make_certificates(&dir, &["127.0.0.1".to_owned()]);
    for name in clients {
        holdfast(&dir, None, &["cert", "client", name, "--dir", &dir.to_string_lossy()]).ok("a client's certificate");
    }
    dir
}

pub fn format(dir: &Path, cluster: &Cluster, name: &str) -> process::Ended {
    let bucket = cluster.bucket(name);
    fs::create_dir_all(&bucket).expect("bucket");
    let (meta, bucket) = (cluster.meta(name), bucket.to_string_lossy().into_owned());
    holdfast(dir, Some("admin"), &["format", &meta, "--storage", "file", "--bucket", &bucket, "--no-sync"])
}

pub fn tls(dir: &Path, name: &str) -> TlsConfig {
    let file = |kind: &str| Some(dir.join(format!("{name}.{kind}")));
    let flags = TlsFlags { ca: Some(dir.join("ca.pem")), cert: file("pem"), key: file("key") };
    flags.load().expect("certificates").expect("TLS")
}

/// The flags of a mount with the certificate of `name`.
pub fn tls_flags(dir: &Path, name: &str) -> Vec<String> {
    let files = [("ca", "ca.pem".to_owned()), ("cert", format!("{name}.pem")), ("key", format!("{name}.key"))];
    let flag = |(flag, file)| [format!("--tls-{flag}"), dir.join(file).to_string_lossy().into_owned()];
    files.into_iter().flat_map(flag).collect()
}

fn mount(dir: &Path, meta: &str, name: &str) -> Mount {
    let flags = tls_flags(dir, name);
    Mount::start_with(meta, &flags.iter().map(String::as_str).collect::<Vec<_>>())
}

/// Asks node 1 to vote for node 2 in `term`, with the certificate of `name`.
fn ask_for_vote(dir: &Path, cluster: &Cluster, name: &str, term: u64) -> Result<(), String> {
    let _ = rustls::crypto::aws_lc_rs::default_provider().install_default();
    let file = |kind: &str| dir.join(format!("{name}.{kind}"));
    let paths = TlsPaths { ca: dir.join("ca.pem"), cert: file("pem"), key: file("key") };
    let status = holdfast(dir, Some("admin"), &["cluster", "status", &cluster.meta("x"), "--json"]).ok("status");
    let status: serde_json::Value = serde_json::from_str(&status.stdout).expect("JSON");
    let id = ClusterId::parse(status["cluster"].as_str().expect("an id"));
    let store = StoreId(NonZeroU128::new(STORE_ID).expect("not 0"));
    let caller = Caller { node: 2, cluster: ClusterCell::new(id), store, target: None };
    admin::runtime().block_on(async {
        let dial = Dial { certificates: Some(Certificates::open(&paths).expect("certificates")), carrier: None };
        let mut peer = dial.connect(&cluster.node(1).addr()).expect("an address");
        let vote = VoteQuestion::new(Vote::new(term, 2), None);
        let frame = pb::RaftFrame { data: convert::encode_vote_request(&vote) };
        // On a busy machine, connecting may time out: peers give up quickly.
        for _ in 0..100 {
            match peer.vote(caller.request(frame.clone())).await {
                Err(status) if status.message() == "transport error" => {
                    tokio::time::sleep(Duration::from_millis(50)).await;
                }
                answer => return answer.map(drop).map_err(|status| status.message().to_owned()),
            }
        }
        Err("no connection in 100 tries".to_owned())
    })
}

#[test]
fn a_client_is_no_node_and_its_vote_ends_no_election() {
    let dir = certificates(&[]);
    let cluster = start(&dir);
    let meta = cluster.meta("x");
    leader(&dir, &meta);
    for name in ["client", "admin"] {
        let said = ask_for_vote(&dir, &cluster, name, u64::MAX).expect_err("no node");
        assert!(said.contains("only nodes may ask this"), "{said}");
    }
    let said = ask_for_vote(&dir, &cluster, "meta2.example.net", u64::MAX).expect_err("no such term");
    assert!(said.contains("cannot be"), "{said}");
    let led = leader(&dir, &meta);
    cluster.kill(led);
    assert_ne!(leader(&dir, &meta), led, "a new leader must be elected");
}

#[test]
fn a_client_does_what_is_granted_to_it_and_no_more() {
    let dir = certificates(&["viewer", "stranger"]);
    let cluster = start(&dir);
    let meta = cluster.meta("photos");
    leader(&dir, &meta);
    format(&dir, &cluster, "photos").ok("format");
    let whole = mount(&dir, &meta, "client");
    fs::create_dir(whole.path("public")).expect("makes");
    fs::write(whole.path("public/f"), b"shown").expect("writes");
    fs::write(whole.path("private"), b"hidden").expect("writes");
    let stranger = mount(&dir, &meta, "stranger");

    let access = |args: &[&str]| holdfast(&dir, Some("admin"), &[&["access"], args].concat());
    access(&["grant", &meta, "client"]).ok("grant");
    let granted = access(&["grant", &meta, "viewer", "--read-only", "--subdir", "/public"]).ok("grant");
    assert!(granted.stdout.contains("not enforced yet"), "{}", granted.stdout);
    assert!(access(&["list", &meta]).ok("list").stdout.contains("client/stranger"));
    access(&["enforce", &meta]).refused(2, "--yes");
    access(&["enforce", &meta, "--yes"]).ok("enforce");

    process::wait_for("the stranger to be shut out", || fs::read(stranger.path("private")).is_err().then_some(()));
    assert_eq!(fs::read(whole.path("private")).expect("reads"), b"hidden");
    fs::write(whole.path("private"), b"still").expect("writes");
    let viewer = mount(&dir, &meta, "viewer");
    assert_eq!(fs::read(viewer.path("f")).expect("reads"), b"shown");
    holdfast(&dir, None, &["compact", &viewer.dir.to_string_lossy()]).ok("compact");
    assert_eq!(fs::read_dir(&viewer.dir).expect("lists").count(), 1);
    assert_eq!(fs::write(viewer.path("g"), b"").map_err(|error| error.raw_os_error()), Err(Some(libc::EROFS)));

    // The same limits must hold for a client that is not our mount.
    admin::runtime().block_on(async {
        let url = MetaUrl::from_arg_or_env(Some(&meta)).expect("META");
        let client = MetaClient::connect(MetaConfig::new(&url, Some(tls(&dir, "viewer")))).await.expect("connects");
        let opened = client.open_session("photos", "test", "none").await.expect("opens");
        let creds = pb::Creds::default();
        let up = client.query(&creds, pb::LookupQuery { parent: ROOT_INO, name: "private".into() }).await;
        assert_eq!(up.map(drop), Err(ClientError::Refused(FsErrno::Access)));
        let make = pb::MkdirOp { parent: opened.root, name: "d".into(), ..Default::default() };
        assert_eq!(client.mutate(&creds, make).await.map(drop), Err(ClientError::Refused(FsErrno::ROFs)));
        let config = pb::ConfigVolumeOp { name: "photos".into(), capacity_bytes: Some(1), ..Default::default() };
        assert_eq!(client.mutate_unbound(config).await.map(drop), Err(ClientError::Refused(FsErrno::Access)));
        client.close_session().await.expect("closes");
    });
    let of = |name: &str, args: &[&str]| holdfast(&dir, Some(name), args);
    of("stranger", &["status", &meta]).refused(1, "holdfast access grant");
    of("client", &["cluster", "remove", &meta, "3", "--yes"]).refused(1, "no administrator");
    of("client", &["access", "open", &meta]).refused(1, "no administrator");
    access(&["open", &meta]).ok("open");
    process::wait_for("the stranger to come back", || fs::read(stranger.path("private")).ok());
    let logs: String = cluster.ids().into_iter().map(|id| cluster.node(id).log()).collect();
    assert!(logs.contains("audit") && logs.contains("admin/admin"), "{logs}");
}

/// Whether a file below `dir` contains these bytes. A running node may remove files meanwhile.
fn is_in(dir: &Path, bytes: &[u8]) -> bool {
    fs::read_dir(dir).into_iter().flatten().flatten().any(|entry| match entry.path() {
        path if path.is_dir() => is_in(&path, bytes),
        path => fs::read(path).is_ok_and(|content| content.windows(bytes.len()).any(|part| part == bytes)),
    })
}

/// The log of node 1 says why a renewed certificate is not used.
fn cannot_read_its_certificate(dir: &Path, cluster: &Cluster) {
    // root reads any file, so a directory takes the certificate's place.
    let (pem, away) = (dir.join("meta1.example.net.pem"), dir.join("away.pem"));
    fs::rename(&pem, &away).expect("renames");
    fs::create_dir(&pem).expect("makes");
    process::signal(cluster.pid(1).expect("runs"), libc::SIGHUP);
    let why = "meta1.example.net.pem: Is a directory";
    process::wait_for("the reason", || cluster.node(1).log().contains(why).then_some(()));
    fs::remove_dir(&pem).expect("removes");
    fs::rename(&away, &pem).expect("renames");
}

#[test]
fn credentials_are_nowhere_in_the_clear_and_a_renewed_certificate_needs_no_restart() {
    let dir = certificates(&[]);
    let key = holdfast(&dir, None, &["cert", "sealing-key"]).ok("a key").stdout;
    write_key(dir.join("secrets.key"), key);
    let mut env = env_of_nodes(&dir);
    env.push(("HOLDFAST_METAD_AUDIT_FILES".to_owned(), "true".to_owned()));
    env.push(("HOLDFAST_METAD_SECRETS_KEY".to_owned(), dir.join("secrets.key").to_string_lossy().into_owned()));
    let cluster = Cluster::prepare(Shape { env, unverified: true, ..Shape::default() });
    cluster.ids().into_iter().for_each(|id| cluster.start_node(id));
    let meta = cluster.meta("x");
    leader(&dir, &meta);

    let secret = "a-credential-that-nobody-may-read";
    let secrets = || [("secret_access_key".to_owned(), secret.to_owned())].into();
    admin::runtime().block_on(async {
        let url = MetaUrl::from_arg_or_env(Some(&meta)).expect("META");
        let client = MetaClient::connect(MetaConfig::new(&url, Some(tls(&dir, "admin")))).await.expect("connects");
        let storage = pb::Storage { kind: "s3".into(), url: "s3://b".into(), secrets: secrets(), ..Default::default() };
        let settings = pb::VolumeSettings {
            name: "x".into(),
            uuid: vec![1; 16].into(),
            storage: Some(storage),
            block_size: 4 << 20,
            ..Default::default()
        };
        let made = client.mutate_unbound(pb::FormatVolumeOp { settings: Some(settings), root: None }).await;
        assert!(made.expect("formats").reply.settings.expect("settings").storage.expect("storage").secrets.is_empty());
        client.open_session("x", "test", "none").await.expect("opens");
        let make = |parent, name: &str| pb::MkdirOp { parent, name: name.to_owned().into(), ..Default::default() };
        let dir = client.mutate(&pb::Creds::default(), make(ROOT_INO, "reports")).await.expect("makes").reply.attr;
        client.mutate(&pb::Creds::default(), make(dir.expect("attr").ino, "2026")).await.expect("makes");
        client.mutate(&pb::Creds::default(), make(ROOT_INO, "two\nlines")).await.expect("makes");
        let read = client.settings("x").await.expect("reads");
        assert_eq!(read.storage.expect("storage").secrets, secrets());
    });
    holdfast(&dir, Some("admin"), &["cluster", "checkpoint", &meta]).ok("checkpoint");
    let logs = || cluster.ids().into_iter().map(|id| cluster.node(id).log()).collect::<String>();
    process::wait_for("a line for each change", || logs().contains("mkdir /reports/2026 in volume 1").then_some(()));
    process::wait_for("a name in one line", || logs().contains(r"mkdir /two\nlines in volume 1").then_some(()));
    for id in cluster.ids() {
        let data = cluster.node(id).data_dir();
        // A node that joined late has the settings a moment later.
        process::wait_for("the volume's settings on each node", || is_in(&data, b"secret_access_key").then_some(()));
        assert!(!is_in(&data, secret.as_bytes()), "node {id}");
    }

    cannot_read_its_certificate(&dir, &cluster);

    // None if the node did not answer in time.
    let ends = || {
        let said = holdfast(&dir, Some("admin"), &["cluster", "status", &meta, "--json"]).stdout;
        let json: serde_json::Value = serde_json::from_str(&said).ok()?;
        json["nodes"][0]["certificate_ends"].as_str().map(str::to_owned)
    };
    let (before, place) = (process::wait_for("a certificate", ends), dir.to_string_lossy().into_owned());
    let renew = ["cert", "node", "meta1.example.net", "127.0.0.1", "--days", "9", "--dir", &place];
    holdfast(&dir, None, &renew).ok("renew");
    process::signal(cluster.pid(1).expect("runs"), libc::SIGHUP);
    process::wait_for("the new certificate", || ends().filter(|ends| *ends != before));
    process::wait_for("a warning", || {
        let said = holdfast(&dir, Some("admin"), &["cluster", "status", &meta]).stdout;
        said.contains("certificate of node 1 ends on").then_some(())
    });
    std::thread::sleep(Duration::from_millis(500));
    leader(&dir, &meta);
}
