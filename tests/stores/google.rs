//! Google Cloud Storage. The registries have no emulator for the XML API that the client uses. Its verbs, paths and
//! listings are those of S3, so an S3 server answers. A proxy removes the bearer token, which only Google knows; the
//! tests check the token with the service account's key.

use crate::contract::{BLOCK_BYTES, MORE_THAN_A_PAGE, keeps_all, open};
use base64::prelude::{BASE64_URL_SAFE_NO_PAD, Engine};
use bytes::Bytes;
use holdfast_tests::faulty_http::{Fault, FaultyHttp};
use holdfast_tests::process;
use holdfast_tests::s3::{BUCKET, S3Server};
use holdfast_tests::stores::StoreConfig;
use std::path::Path;
use std::process::Command;

const EMAIL: &str = "holdfast@tests.iam.gserviceaccount.com";

pub struct Google {
    pub config: StoreConfig,
    pub proxy: FaultyHttp,
    pub dir: std::path::PathBuf,
    _server: S3Server,
}

fn openssl(dir: &Path, args: &[&str]) -> process::Ended {
    let mut command = Command::new("openssl");
    command.current_dir(dir).args(args);
    process::run(command)
}

impl Google {
    pub fn start() -> Google {
        let dir = process::scratch_dir("google");
        let key = ["genpkey", "-quiet", "-algorithm", "RSA", "-pkeyopt", "rsa_keygen_bits:2048", "-out", "key.pem"];
        openssl(&dir, &key.map(|word| word)).ok("make a key");
        openssl(&dir, &["pkey", "-in", "key.pem", "-pubout", "-out", "public.pem"]).ok("its public half");
        let private_key = std::fs::read_to_string(dir.join("key.pem")).expect("the key");
        let account = serde_json::json!({
            "type": "service_account", "private_key_id": "1", "private_key": private_key, "client_email": EMAIL,
        });
        let server = S3Server::open_to_all();
        let proxy = FaultyHttp::start(server.port(), true);
        let url = format!("http://127.0.0.1:{}/{BUCKET}", proxy.port);
        let variables = vec![("GOOGLE_SERVICE_ACCOUNT_KEY", account.to_string())];
        Google { config: StoreConfig { kind: "gs", url, variables }, proxy, dir, _server: server }
    }
}

/// The base64 variant of tokens (RFC 4648, section 5, without padding).
fn decode(text: &str) -> Vec<u8> {
    BASE64_URL_SAFE_NO_PAD.decode(text).expect("base64")
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn google_keeps_the_contract() {
    let google = Google::start();
    keeps_all(&google.config, MORE_THAN_A_PAGE).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn each_request_to_google_carries_a_token_that_the_account_has_signed() {
    let google = Google::start();
    let store = open(&google.config.storage());
    store.put("chunks/0/0/1_0_1", Bytes::from_static(b"x")).await.expect("put");
    store.get("chunks/0/0/1_0_1").await.expect("get");
    store.list("chunks").await.expect("list");
    store.delete("chunks/0/0/1_0_1").await.expect("delete");
    let seen = google.proxy.seen();
    assert_eq!(seen.iter().map(|seen| seen.method.as_str()).collect::<Vec<_>>(), ["PUT", "GET", "GET", "DELETE"]);
    for request in seen {
        let bearer = request.head.lines().find_map(|line| line.strip_prefix("authorization: Bearer "));
        let token = bearer.expect("a bearer token").trim();
        let (signed, signature) = token.rsplit_once('.').expect("a token has three parts");
        let claims = decode(signed.split('.').nth(1).expect("claims"));
        let claims: serde_json::Value = serde_json::from_slice(&claims).expect("JSON");
        assert!(
            claims["iss"] == EMAIL && claims["scope"].as_str().is_some_and(|scope| scope.contains("cloud-platform")),
            "{claims}"
        );
        std::fs::write(google.dir.join("signed"), signed).expect("write");
        std::fs::write(google.dir.join("signature"), decode(signature)).expect("write");
        let verify = ["dgst", "-sha256", "-verify", "public.pem", "-signature", "signature", "signed"];
        openssl(&google.dir, &verify).ok("the signature is the account's");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn without_signatures_no_machine_is_asked_for_a_token() {
    let google = Google::start();
    let mut storage = google.config.storage();
    storage.secrets.clear();
    storage.options.insert("skip_signature".into(), "true".into());
    holdfast_blocks::object::prove(&open(&storage), BLOCK_BYTES).await.expect("the server wants no token");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_receipt_of_google_for_other_bytes_is_put_again() {
    let google = Google::start();
    let store = open(&google.config.storage());
    google.proxy.inject("PUT", "", Fault::Receipt("x-goog-hash", "crc32c=AAAAAA=="), 1);
    store.put("chunks/0/0/1_0_1", Bytes::from_static(b"x")).await.expect("put");
    assert_eq!(google.proxy.seen().len(), 2);
    google.proxy.inject("PUT", "", Fault::Receipt("x-goog-hash", "crc32c=4waSgw=="), 1);
    store.put("chunks/0/0/2_0_9", Bytes::from_static(b"123456789")).await.expect("put");
    assert_eq!(google.proxy.seen().len(), 3);
}
