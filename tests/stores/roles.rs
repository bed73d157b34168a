//! Each way in which a machine gets credentials from its cloud, and renews them in the middle of writes.
//!
//! No test may reach a real metadata service. So each way runs in a network namespace that has only loopback, with an
//! empty environment, and with variables that name the mock.

use crate::contract::open;
use crate::google::Google;
use bytes::Bytes;
use holdfast_blocks::object::export::{self, Buffers, Mark, PART_BYTES};
use holdfast_blocks::object::open_rotating;
use holdfast_blocks::object::rotation::Rotation;
use holdfast_proto::pb;
use holdfast_tests::faulty_http::{Fault, FaultyHttp};
use holdfast_tests::mount::Mount;
use holdfast_tests::s3::{ACCESS_KEY, BUCKET, S3Server, SECRET_KEY};
use holdfast_tests::stores::StoreConfig;
use holdfast_tests::{admin, net, no_cloud, process, shared};
use serde_json::json;
use std::collections::BTreeSet;
use std::io::{BufRead, BufReader, Read, Write};
use std::net::{TcpListener, TcpStream};
use std::process::Command;
use std::sync::{Arc, Mutex};
use std::{env, fs};

/// Set in the process that runs inside of the namespace.
const INSIDE: &str = "ROLE_TEST_INSIDE";
/// The namespace is new, so these ports are free.
const MOCK: &str = "127.0.0.1:8001";
const MOCK_URL: &str = "http://127.0.0.1:8001";
const MOCK_TLS_URL: &str = "https://127.0.0.1:8002";
/// Less than clients want to have left, so they renew a token as soon as it is 0.1 s old.
const LIFE_S: i64 = 200;
/// What the file `identity` has.
const IDENTITY: &str = "identity-of-the-pod";
/// The mock fails at this request, which comes after the first token.
const FAILS_AT: usize = 5;

/// Runs `test` in a new process of this test program. Variables may name the files `identity` and `cert.pem`.
fn isolated(variables: &[(&str, &str)], test: impl FnOnce(&Mock)) {
    if env::var_os(INSIDE).is_some() {
        let links = fs::read_to_string("/proc/self/net/dev").expect("the links");
        let routes = fs::read_to_string("/proc/self/net/route").expect("the routes");
        assert!(routes.lines().skip(1).count() == 0, "the namespace has a way out: {routes}{links}");
        net::ip("link set lo up");
        return test(&Mock::start());
    }
    let (dir, thread) = (process::scratch_dir("role"), std::thread::current());
    fs::write(dir.join("identity"), IDENTITY).expect("writes");
    let make = "req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -keyout key.pem -out cert.pem -days 2 \
                -subj /CN=mock -addext subjectAltName=IP:127.0.0.1 -addext basicConstraints=critical,CA:FALSE";
    let mut openssl = Command::new("openssl");
    openssl.current_dir(&dir).args(make.split(' '));
    process::run(openssl).ok("make a certificate");
    let mut command = Command::new("unshare");
    command.arg("--net").arg(env::current_exe().expect("this program")).current_dir(&dir);
    command.args(["--exact", thread.name().expect("the test's name"), "--nocapture"]);
    command.env_clear().envs(env::vars().filter(|(name, _)| name == "PATH" || name.starts_with("HOLDFAST_")));
    command.env(INSIDE, "1").env("HOME", &dir).env("SSL_CERT_FILE", dir.join("cert.pem"));
    command.envs(variables.iter().copied());
    let ended = process::run_within(command, std::time::Duration::from_secs(240)).ok("the test in its namespace");
    assert!(ended.stdout.contains("1 passed"), "{ended:#?}");
}

/// The token services of all three clouds. Each token is new.
struct Mock {
    /// Each request with its headers, and its body.
    asked: Arc<Mutex<Vec<(String, String)>>>,
}

impl Mock {
    fn start() -> Mock {
        let (listener, asked) = (TcpListener::bind(MOCK).expect("the mock's port"), Arc::<Mutex<Vec<_>>>::default());
        let mock = Mock { asked: asked.clone() };
        std::thread::spawn(move || {
            for mut client in listener.incoming().flatten() {
                let Some((head, body)) = request_of(&client) else { continue };
                let mut asked = asked.lock().expect("not poisoned");
                let (status, reply) = answer(&head, &body, asked.len() + 1);
                asked.push((head, body));
                let head = format!("HTTP/1.1 {status} Mock\r\nconnection: close\r\ncontent-length: {}", reply.len());
                let _ = client.write_all(format!("{head}\r\n\r\n{reply}").as_bytes());
            }
        });
        mock
    }

    fn asked(&self) -> Vec<(String, String)> {
        self.asked.lock().expect("not poisoned").clone()
    }

    /// Writes until the store has seen three tokens, and the mock has failed once.
    fn outlasts(&self, proxy: &FaultyHttp, mut write: impl FnMut()) {
        let (tokens_before, asked_before) = (tokens_of_puts(proxy), self.asked().len());
        process::wait_for("writes with three tokens", || {
            write();
            (tokens_of_puts(proxy) >= tokens_before + 3 && self.asked().len() > FAILS_AT.max(asked_before))
                .then_some(())
        });
        for (head, body) in self.asked() {
            assert!(body.is_empty() || head.starts_with("POST"), "a body of {} bytes came with {head}", body.len());
        }
    }
}

fn request_of(client: &TcpStream) -> Option<(String, String)> {
    let (mut reader, mut head) = (BufReader::new(client), String::new());
    while !head.ends_with("\r\n\r\n") {
        reader.read_line(&mut head).ok().filter(|count| *count > 0)?;
    }
    let len = head.lines().find_map(|line| line.strip_prefix("content-length: ")?.parse().ok());
    let chunked = head.contains("transfer-encoding").then(|| "(chunks)".to_owned());
    let mut body = vec![0; len.unwrap_or(0)];
    reader.read_exact(&mut body).ok()?;
    Some((head, chunked.unwrap_or_else(|| String::from_utf8_lossy(&body).into_owned())))
}

fn answer(head: &str, body: &str, number: usize) -> (u16, String) {
    let (token, end) = (format!("token-{number}"), jiff::Timestamp::now() + jiff::SignedDuration::from_secs(LIFE_S));
    let keys = [("AccessKeyId", ACCESS_KEY), ("SecretAccessKey", SECRET_KEY), ("Expiration", &end.to_string())];
    let has = |text: &str| head.contains(text) || body.contains(text);
    let reply = match () {
        () if number == FAILS_AT => return (500, String::new()),
        () if has("PUT /latest/api/token") => "session".to_owned(),
        () if has("/security-credentials/ ") && has("metadata-token: session") => "role".to_owned(),
        () if has("/security-credentials/role ") || (has("GET /pod ") && has(IDENTITY)) => {
            let keys = keys.into_iter().chain([("Token", &*token)]);
            keys.collect::<serde_json::Value>().to_string()
        }
        () if has("AssumeRoleWithWebIdentity") && has(IDENTITY) => {
            let keys = keys.into_iter().chain([("SessionToken", &*token)]);
            let keys = keys.map(|(name, value)| format!("<{name}>{value}</{name}>")).collect::<Vec<_>>().concat();
            let result = "AssumeRoleWithWebIdentityResult";
            format!("<Response><{result}><Credentials>{keys}</Credentials></{result}></Response>")
        }
        () if has("metadata-flavor: Google") || has("metadata: true") || (has("/tenant/oauth2/") && has(IDENTITY)) => {
            json!({"access_token": token, "expires_in": LIFE_S, "expires_on": end.as_second().to_string()}).to_string()
        }
        () => return (403, String::new()),
    };
    (200, reply)
}

/// How many different tokens have come with puts.
fn tokens_of_puts(proxy: &FaultyHttp) -> usize {
    let token = |head: &str| {
        let of_line = |line: &str| Some(line.split_once(" token-")?.1.to_owned());
        head.lines().find_map(of_line).unwrap_or_else(|| panic!("a put without a token: {head}"))
    };
    let puts = proxy.seen().into_iter().filter(|seen| seen.method == "PUT");
    puts.map(|seen| token(&seen.head)).collect::<BTreeSet<_>>().len()
}

/// S3 checks signatures. The server takes puts and gets of Google and Azure too, if the proxy removes their tokens.
fn store(kind: &str) -> (S3Server, FaultyHttp, pb::Storage) {
    let server = if kind == "s3" { S3Server::start() } else { S3Server::open_to_all() };
    let proxy = FaultyHttp::start(server.port(), kind != "s3");
    let url = format!("http://127.0.0.1:{}/{BUCKET}", proxy.port);
    let options = [("machine_credentials", "true"), ("account", "account")];
    let options = options.into_iter().map(|(name, value)| (name.to_owned(), value.to_owned())).collect();
    (server, proxy, pb::Storage { kind: kind.into(), url, options, ..Default::default() })
}

fn block() -> Bytes {
    Bytes::from(b"bytes of a file ".repeat(1000))
}

fn writes_go_on(kind: &str, mock: &Mock) {
    let ((_server, proxy, storage), runtime) = (store(kind), admin::runtime());
    let (store, mut count) = (open(&storage), 0);
    mock.outlasts(&proxy, || {
        count += 1;
        runtime.block_on(store.put(&format!("block-{count}"), block())).expect("puts");
    });
    for number in [1, count] {
        assert!(runtime.block_on(store.get(&format!("block-{number}"))) == Ok(block()));
    }
}

#[test]
fn with_a_role_of_ec2_a_mount_sends_no_block_to_the_metadata_service() {
    let variables = [("AWS_METADATA_ENDPOINT", MOCK_URL)];
    isolated(&variables, |mock| {
        let ((_server, proxy, storage), meta) = (store("s3"), shared::cluster().meta("role"));
        let config = StoreConfig { kind: "s3", url: storage.url, variables: vec![(variables[0].0, MOCK_URL.into())] };
        config.format(&meta, &["--machine-credentials", "--inline-max", "0", "--block-size", "64K"]).ok("format");
        let mount = Mount::start_as(&meta, &[], |mut command| {
            command.envs(variables);
            command
        });
        let mut file = fs::File::create(mount.path("f")).expect("creates");
        mock.outlasts(&proxy, || file.write_all(&block()).and_then(|()| file.sync_all()).expect("saves"));
    });
}

#[test]
fn with_a_role_of_ec2_an_export_sends_no_part_to_the_metadata_service() {
    isolated(&[("AWS_METADATA_ENDPOINT", MOCK_URL)], |mock| {
        let ((_server, proxy, mut storage), runtime) = (store("s3"), admin::runtime());
        storage.options.insert("unsigned_payload".into(), "true".into());
        let target = export::open(&storage, &[1; 16], Buffers::new(2 * PART_BYTES)).expect("opens");
        let put = |bytes: Bytes| runtime.block_on(target.put("f", Arc::new(bytes), Mark::default())).expect("puts");
        // The token is old when the parts begin.
        proxy.inject("POST", "?uploads", Fault::Slow(std::time::Duration::from_millis(200)), 1);
        put(vec![7; PART_BYTES as usize + 1].into());
        mock.outlasts(&proxy, || put(block()));
    });
}

#[test]
fn a_listing_outlasts_a_failure_of_the_metadata_service() {
    isolated(&[("AWS_METADATA_ENDPOINT", MOCK_URL)], |mock| {
        let (_server, _proxy, storage) = store("s3");
        let store = open(&storage);
        process::wait_for("a renewal that has failed", || {
            assert_eq!(admin::runtime().block_on(store.list("")), Ok(vec![]));
            (mock.asked().len() > FAILS_AT).then_some(())
        });
    });
}

#[test]
fn a_web_identity_of_aws_is_renewed_between_writes() {
    let variables = [
        ("AWS_ENDPOINT_URL_STS", MOCK_TLS_URL),
        ("AWS_WEB_IDENTITY_TOKEN_FILE", "identity"),
        ("AWS_ROLE_ARN", "arn:aws:iam::1:role/test"),
        ("AWS_METADATA_ENDPOINT", MOCK_URL),
    ];
    isolated(&variables, |mock| {
        let mut relay = Command::new("python3");
        relay.arg(concat!(env!("CARGO_MANIFEST_DIR"), "/stores/tls-relay.py"));
        relay.args(["8002", "8001", "cert.pem", "key.pem"]);
        let mut relay = process::spawn(relay).expect("start the relay");
        process::register(process::Leftover::Process(relay.id()));
        process::wait_for("the relay to listen", || TcpStream::connect("127.0.0.1:8002").ok());
        writes_go_on("s3", mock);
        assert!(mock.asked().iter().all(|(head, _)| head.contains("AssumeRoleWithWebIdentity")));
        let _ = relay.kill();
        let _ = relay.wait();
        process::unregister(&process::Leftover::Process(relay.id()));
    });
}

#[test]
fn the_role_of_a_container_of_aws_is_renewed_between_writes() {
    let variables = [
        ("AWS_CONTAINER_CREDENTIALS_FULL_URI", &*format!("{MOCK_URL}/pod")),
        ("AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE", "identity"),
        ("AWS_METADATA_ENDPOINT", MOCK_URL),
    ];
    isolated(&variables, |mock| {
        writes_go_on("s3", mock);
        assert!(mock.asked().iter().all(|(head, _)| head.starts_with("GET /pod ")));
    });
}

#[test]
fn the_account_of_a_machine_of_google_is_renewed_between_writes() {
    isolated(&[("GCE_METADATA_HOST", MOCK), ("GCE_METADATA_IP", MOCK)], |mock| writes_go_on("gs", mock));
}

#[test]
fn a_managed_identity_of_azure_is_renewed_between_writes() {
    isolated(&[("IDENTITY_ENDPOINT", MOCK_URL)], |mock| writes_go_on("azure", mock));
}

fn application_of_azure(proof: (&str, &str)) {
    let named = [("AZURE_AUTHORITY_HOST", MOCK_URL), ("IDENTITY_ENDPOINT", MOCK_URL)];
    let application = [("AZURE_CLIENT_ID", "client"), ("AZURE_TENANT_ID", "tenant"), proof];
    isolated(&[&named[..], &application].concat(), |mock| {
        writes_go_on("azure", mock);
        assert!(mock.asked().iter().all(|(head, _)| head.starts_with("POST /tenant/")));
    });
}

#[test]
fn a_workload_identity_of_azure_is_renewed_between_writes() {
    application_of_azure(("AZURE_FEDERATED_TOKEN_FILE", "identity"));
}

#[test]
fn a_service_principal_of_azure_is_renewed_between_writes() {
    application_of_azure(("AZURE_CLIENT_SECRET", IDENTITY));
}

#[test]
fn without_signatures_azure_gets_no_token() {
    isolated(&[("IDENTITY_ENDPOINT", MOCK_URL)], |mock| {
        let (_server, proxy, mut storage) = store("azure");
        storage.options.insert("skip_signature".into(), "true".into());
        admin::runtime().block_on(open(&storage).put("block", block())).expect("puts");
        assert!(mock.asked().is_empty() && proxy.seen().iter().all(|seen| !seen.head.contains("authorization")));
    });
}

#[test]
fn every_test_program_looks_for_metadata_services_on_loopback() {
    assert!(no_cloud::VARIABLES.iter().all(|(name, _)| no_cloud::names_loopback(name)));
}

/// What is logged while a store is opened. That sends no request.
fn warnings(storage: &pb::Storage) -> String {
    let log = tracing_subscriber::fmt().with_writer(fs::File::create("warnings").expect("creates"));
    let _logs = tracing_subscriber::util::SubscriberInitExt::set_default(log.finish());
    holdfast_blocks::object::open(storage, "", Arc::default()).expect("opens");
    fs::read_to_string("warnings").expect("reads")
}

#[test]
fn no_variable_of_a_machine_moves_the_bucket_unseen() {
    let roles = ["AWS_METADATA_ENDPOINT", "IDENTITY_ENDPOINT"];
    let places = ["AWS_ENDPOINT_URL_S3", "AWS_ENDPOINT_URL", "AZURE_STORAGE_ENDPOINT", "AZURITE_BLOB_STORAGE_URL"];
    let variables = roles.into_iter().chain(places).map(|name| (name, MOCK_URL));
    isolated(&variables.chain([("AZURE_STORAGE_USE_EMULATOR", "true")]).collect::<Vec<_>>(), |mock| {
        for (kind, bare) in [("s3", "s3://bucket"), ("azure", "az://container")] {
            let (_server, proxy, storage) = store(kind);
            admin::runtime().block_on(open(&storage).put("block", block())).expect("puts");
            assert_eq!(tokens_of_puts(&proxy), 1);
            assert!(warnings(&pb::Storage { url: bare.into(), ..storage }).contains("unset the variable"));
        }
        assert!(mock.asked().iter().all(|(head, _)| !head.contains("block")));
    });
}

#[test]
fn a_volume_stays_with_the_server_that_it_was_formatted_on() {
    let variables = ["AWS_METADATA_ENDPOINT", "IDENTITY_ENDPOINT", "AWS_ENDPOINT_URL_S3", "AZURE_STORAGE_ENDPOINT"];
    isolated(&variables.map(|name| (name, MOCK_URL)), |mock| {
        let ((_server, proxy, _), meta) = (store("s3"), shared::cluster().meta("bare"));
        let mut relay = Command::new("python3");
        relay.arg(concat!(env!("CARGO_MANIFEST_DIR"), "/stores/tls-relay.py"));
        relay.args(["8002", &proxy.port.to_string(), "cert.pem", "key.pem"]);
        process::register(process::Leftover::Process(process::spawn(relay).expect("start the relay").id()));
        process::wait_for("the relay to listen", || TcpStream::connect("127.0.0.1:8002").ok());
        let with = |server: &str| vec![(variables[0], MOCK_URL.to_owned()), (variables[2], server.to_owned())];
        let config = StoreConfig { kind: "s3", url: format!("s3://{BUCKET}"), variables: with(MOCK_TLS_URL) };
        config.format(&meta, &["--machine-credentials", "--inline-max=0", "--option=checksum=none"]).ok("format");
        let mount = Mount::start_as(&meta, &[], |mut command| {
            command.envs(with(MOCK_URL));
            command
        });
        fs::write(mount.path("f"), block()).expect("writes");
        assert!(proxy.seen().iter().any(|seen| seen.head.contains("chunks")));
        assert!(mock.asked().iter().all(|(head, _)| !head.contains("chunks")));

        for (kind, bare) in [("s3", "s3://bucket"), ("azure", "az://container")] {
            for (recorded, why) in [("default", "unset the variable"), ("no url", "write https://")] {
                let mut storage = pb::Storage { url: bare.into(), ..store(kind).2 };
                storage.options.insert("machine_endpoint".into(), recorded.into());
                let refusal = holdfast_blocks::object::open(&storage, "", Arc::default()).expect_err("a refusal");
                assert!(refusal.to_string().contains(why), "{refusal}");
            }
        }
    });
}

#[test]
fn a_replaced_key_file_of_google_is_read_when_the_old_key_is_refused() {
    let variables =
        [("GOOGLE_APPLICATION_CREDENTIALS", "google.json"), ("GCE_METADATA_HOST", MOCK), ("GCE_METADATA_IP", MOCK)];
    isolated(&variables, |_| {
        let ((_server, proxy, storage), runtime) = (store("gs"), admin::runtime());
        let new_key = || fs::write("google.json", &Google::start().config.variables[0].1).expect("writes");
        let told = storage.clone();
        let rotation = Rotation::new(Box::new(move || Box::pin(std::future::ready(Some(told.clone())))));
        new_key();
        let store = open_rotating(&storage, "", Arc::default(), Some(&rotation)).expect("opens");
        new_key();
        proxy.inject("PUT", "", Fault::Status(401), 1);
        runtime.block_on(store.put("block", block())).expect("puts");
        let token = |head: &str| head.lines().find(|line| line.starts_with("authorization")).map(str::to_owned);
        assert_eq!(proxy.seen().iter().filter_map(|seen| token(&seen.head)).collect::<BTreeSet<_>>().len(), 2);
    });
}

#[test]
fn a_file_of_google_that_is_of_no_use_is_not_passed_over_in_silence() {
    isolated(&[("GOOGLE_APPLICATION_CREDENTIALS", "google.json")], |_| {
        let (_server, _proxy, storage) = store("gs");
        assert!(warnings(&storage).contains("cannot be read"));
        let impersonated = r#"{"type": "impersonated_service_account", "source": {"type": "authorized_user"}}"#;
        for (text, why) in
            [(r#"{"type": "external_account"}"#, "external_account"), (impersonated, "impers"), ("{", "JSON")]
        {
            fs::write("google.json", text).expect("writes");
            assert!(warnings(&storage).contains(why), "{text}");
        }
    });
}
