//! Credentials that end, credentials that somebody renews, and certificates that only the user knows.

use holdfast_tests::mount::Mount;
use holdfast_tests::s3::{ACCESS_KEY, S3Server, SECRET_KEY};
use holdfast_tests::stores::{StoreConfig, StoreServer};
use holdfast_tests::{ports, process, shared};
use std::fs;
use std::io::Write;
use std::net::TcpStream;
use std::process::Command;

#[test]
fn format_says_that_temporary_credentials_will_end() {
    let server = S3Server::start();
    let mut config = StoreConfig::s3(&server);
    let format =
        |config: &StoreConfig, name: &str| config.format(&shared::cluster().meta(name), &[]).ok("format").stderr;
    let said = format(&config, "for-good");
    let hint = "holdfast: nothing backs up volume \"for-good\", so its files are lost if the metadata nodes are: keep \
                `holdfast upkeep` running\n";
    assert_eq!(said, hint);
    config.variables.push(("AWS_SESSION_TOKEN", "a-session-token".into()));
    let said = format(&config, "for-an-hour");
    assert!(said.contains("temporary") && said.contains("--machine-credentials"), "{said}");
    assert!(!said.contains("a-session-token"), "{said}");
}

#[test]
fn a_token_for_one_container_of_azure_is_enough_and_its_end_is_told() {
    let server = StoreServer::azure();
    let (account, key) = (server.config.variables[0].clone(), server.config.variables[1].clone());
    let mut make = Command::new("python3");
    make.arg(concat!(env!("CARGO_MANIFEST_DIR"), "/stores/make-sas.py")).args([&account.1, "container"]);
    make.env(key.0, key.1);
    let token = process::run(make).ok("make a token").stdout.trim().to_owned();
    let variables = vec![account, ("AZURE_STORAGE_SAS_TOKEN", token.clone())];
    let config = StoreConfig { variables, ..server.config.clone() };
    let meta = shared::cluster().meta("sas");
    let said = config.format(&meta, &["--inline-max", "0"]).ok("format");
    assert!(said.stderr.contains("ends at 2100-01-01T00:00:00Z") && !said.stderr.contains(&token), "{}", said.stderr);
    let mount = Mount::start(&meta);
    fs::write(mount.path("f"), b"through a token").expect("writes");
    mount.umount_when_idle();
    mount.try_again(&meta, &[]).ok("mount");
    assert_eq!(fs::read(mount.path("f")).expect("reads"), b"through a token");
}

#[test]
fn a_mount_uses_the_keys_that_a_tool_has_renewed() {
    let server = S3Server::start();
    let file = process::scratch_dir("profile").join("credentials");
    let write = |secret: &str| {
        let keys = format!("[ci]\naws_access_key_id = {ACCESS_KEY}\naws_secret_access_key = {secret}\n");
        fs::write(&file, keys).expect("writes the profile");
    };
    let profile = [("AWS_SHARED_CREDENTIALS_FILE", file.display().to_string()), ("AWS_PROFILE", "ci".to_owned())];
    let config = StoreConfig { variables: profile.to_vec(), ..StoreConfig::s3(&server) };
    let meta = shared::cluster().meta("renewed-keys");
    write(SECRET_KEY);
    // A mount retries a refused put until the deadline.
    let flags = ["--machine-credentials", "--inline-max", "0", "--option", "retry_deadline_ms=3000"];
    config.format(&meta, &flags).ok("format");
    let mount = Mount::start_as(&meta, &[], |mut command| {
        command.envs(profile);
        command
    });
    let mut open = fs::File::create(mount.path("f")).expect("creates");
    let mut save = |text: &[u8]| open.write_all(text).and_then(|()| open.sync_all());
    save(b"first").expect("saves");
    write("a-key-that-has-ended");
    save(b", second").expect_err("the store refuses the old key");
    write(SECRET_KEY);
    process::wait_for("the new key to be used", || save(b"").ok());
    save(b", third").expect("saves again");
    assert_eq!(fs::read(mount.path("f")).expect("reads"), b"first, second, third");
}

#[test]
fn a_store_with_a_certificate_that_only_the_user_knows_is_used_with_ssl_cert_file() {
    is_used_only_with_ssl_cert_file(&["subjectAltName=IP:127.0.0.1", "basicConstraints=critical,CA:FALSE"]);
}

#[test]
fn a_certificate_of_plain_openssl_is_used_with_ssl_cert_file() {
    is_used_only_with_ssl_cert_file(&[]);
}

fn is_used_only_with_ssl_cert_file(extensions: &[&str]) {
    let (server, dir, port) = (S3Server::start(), process::scratch_dir("tls"), ports::free_port());
    let make = "req -x509 -newkey rsa:2048 -nodes -keyout key.pem -out cert.pem -days 2 -subj /CN=127.0.0.1";
    let mut openssl = Command::new("openssl");
    openssl.current_dir(&dir).args(make.split(' ')).args(extensions.iter().flat_map(|one| ["-addext", one]));
    process::run(openssl).ok("make a certificate");

    let mut relay = Command::new("python3");
    relay.arg(concat!(env!("CARGO_MANIFEST_DIR"), "/stores/tls-relay.py")).current_dir(&dir);
    relay.args([port.to_string(), server.port().to_string()]).args(["cert.pem", "key.pem"]);
    let mut relay = process::spawn(relay).expect("start the relay");
    process::register(process::Leftover::Process(relay.id()));
    process::wait_for("the relay to listen", || TcpStream::connect(("127.0.0.1", port)).ok());

    let mut config = StoreConfig::s3(&server).through(port);
    config.url = config.url.replace("http://", "https://");
    let meta = shared::cluster().meta(&format!("own-certificate-{}", extensions.len()));
    let refused = config.format(&meta, &[]);
    assert!(refused.code == Some(1) && refused.stderr.contains("SSL_CERT_FILE"), "{}", refused.stderr);
    config.variables.push(("SSL_CERT_FILE", dir.join("cert.pem").display().to_string()));
    config.format(&meta, &[]).ok("format");
    let _ = relay.kill();
    let _ = relay.wait();
    process::unregister(&process::Leftover::Process(relay.id()));
}
