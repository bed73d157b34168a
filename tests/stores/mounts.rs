//! Mounts on each kind of store: formatted as docs/operate/object-stores.md says, written, read by another mount, and
//! emptied. Wrong credentials must give a clear error, and no credentials may ever be shown.

use crate::contract::open_bare;
use crate::google::Google;
use holdfast_tests::files::{files_below, write_alone};
use holdfast_tests::mount::Mount;
use holdfast_tests::s3::{ACCESS_KEY, S3Server, SECRET_KEY};
use holdfast_tests::stores::{StoreConfig, StoreServer};
use holdfast_tests::{process, shared};
use std::fs;
use std::os::unix::fs::{FileExt, PermissionsExt};

/// Names of all objects in the bucket, of all volumes, without those that name their owners.
pub fn objects(config: &StoreConfig) -> Vec<String> {
    objects_and_claims(config).into_iter().filter(|name| !name.contains("/owner/")).collect()
}

fn objects_and_claims(config: &StoreConfig) -> Vec<String> {
    if config.kind == "file" {
        let files = files_below(config.url.as_ref());
        let names = files.iter().map(|path| path.to_string_lossy().into_owned());
        return names.filter(|name| !name.ends_with("/.holdfast-volume")).collect();
    }
    let store = open_bare(config);
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().expect("a runtime");
    let listed = runtime.block_on(store.list("")).expect("list");
    listed.into_iter().map(|(name, _)| name).collect()
}

fn shows_no_secret(config: &StoreConfig, said: &str) {
    for (variable, value) in config.variables.iter().filter(|(name, _)| *name != "AZURE_STORAGE_ACCOUNT") {
        let is_id = matches!(*variable, "AWS_ACCESS_KEY_ID" | "WEBDAV_USER");
        let said = if is_id { said.replace(&format!("\"access_key\": \"{value}\""), "") } else { said.to_owned() };
        assert!(!said.contains(value), "the value of {variable} is shown");
    }
}

/// What other users and root can see of the mount's process.
fn shown_by(mount: &Mount) -> String {
    let pid = mount.pid().expect("the mount is served");
    let read = |name: &str| fs::read(format!("/proc/{pid}/{name}")).expect("a process of ours");
    String::from_utf8_lossy(&[read("cmdline"), read("environ")].concat()).into_owned()
}

/// Checks the volume with fsck and gc, which compare all objects with the store's listing.
fn is_found_sound(config: &StoreConfig, meta: &str) {
    let fsck = shared::cluster().holdfast(&["fsck", meta, "--deep"]).ok("fsck");
    let gc = shared::cluster().holdfast(&["gc", meta, "--json"]).ok("gc");
    shows_no_secret(config, &[fsck.stdout, fsck.stderr, gc.stdout.clone(), gc.stderr].concat());
    let found: serde_json::Value = serde_json::from_str(&gc.stdout).expect("JSON");
    let count = |kind: &str| found[kind]["objects"].as_u64().expect("a count");
    assert_eq!((count("all"), count("leaked")), (objects(config).len() as u64, 0), "{found}");
    assert_eq!(found["foreign"].as_array().map(Vec::len), Some(0), "{found}");
}

/// Formats a volume with `options`, and tests reading, writing and removing files on it.
fn serves_files(config: &StoreConfig, volume: &str, options: &[&str]) {
    let meta = shared::cluster().meta(volume);
    let said = config.format(&meta, options).ok("holdfast format");
    shows_no_secret(config, &format!("{}{}", said.stdout, said.stderr));
    assert_eq!(objects(config), [""; 0], "the proof must leave no objects");
    assert_eq!(objects_and_claims(config).len(), 1, "the cluster claims the prefix");

    let (here, there) = (Mount::start(&meta), Mount::start(&meta));
    shows_no_secret(config, &shown_by(&here));
    let mut content: Vec<u8> = (0..9_000_000_u32).map(|n| ((n * 13) >> 4) as u8).collect();
    write_alone(here.path("large"), content.clone());
    fs::write(here.path("small"), b"small").unwrap();
    fs::write(here.path("empty"), b"").unwrap();
    assert_eq!(objects(config).len(), 3, "those of the large file");
    assert!(fs::read(there.path("large")).unwrap() == content);

    let file = fs::File::options().write(true).open(there.path("large")).unwrap();
    file.write_all_at(&[7; 5000], 4_190_000).unwrap();
    drop(file);
    content[4_190_000..4_195_000].fill(7);
    assert!(fs::read(here.path("large")).unwrap() == content);

    // A new mount, so that no cache is left in the client or in the kernel.
    here.umount_when_idle();
    here.try_again(&meta, &[]).ok("holdfast mount");
    assert!(fs::read(here.path("large")).unwrap() == content);
    assert_eq!(fs::read(here.path("small")).unwrap(), b"small");
    assert_eq!(fs::read(here.path("empty")).unwrap(), b"");

    is_found_sound(config, &meta);

    for name in ["large", "small", "empty"] {
        fs::remove_file(here.path(name)).unwrap();
    }
    process::wait_for("the objects to be deleted", || objects(config).is_empty().then_some(()));
    shows_no_secret(config, &format!("{}{}", here.log_text(), there.log_text()));
}

#[test]
fn files_in_a_directory_come_back_and_go() {
    let config = StoreConfig::directory(&process::scratch_dir("bucket").join("objects"));
    serves_files(&config, "on-directory", &[]);
}

#[test]
fn files_on_s3_come_back_and_go() {
    let server = S3Server::start();
    serves_files(&StoreConfig::s3(&server), "on-s3", &[]);
}

#[test]
fn files_on_azure_come_back_and_go() {
    let server = StoreServer::azure();
    serves_files(&server.config, "on-azure", &[]);
}

#[test]
fn files_on_webdav_come_back_and_go() {
    let server = StoreServer::webdav();
    serves_files(&server.config, "on-webdav", &[]);
}

#[test]
fn files_on_google_come_back_and_go() {
    let server = Google::start();
    serves_files(&server.config, "on-google", &[]);
}

#[test]
fn the_manual_shows_each_kind_with_the_variables_that_these_tests_use() {
    let manual = concat!(env!("CARGO_MANIFEST_DIR"), "/../docs/operate/object-stores.md");
    let manual = fs::read_to_string(manual).expect("the page");
    let (azure, webdav, s3, google) = (StoreServer::azure(), StoreServer::webdav(), S3Server::start(), Google::start());
    let directory = StoreConfig::directory("/srv/objects".as_ref());
    for config in [&azure.config, &webdav.config, &StoreConfig::s3(&s3), &google.config, &directory] {
        let format = format!("holdfast init data --storage {} --bucket ", config.kind);
        let before = manual.find(&format).unwrap_or_else(|| panic!("the page does not say: {format}"));
        let example = &manual[manual[..before].rfind("\n**").expect("a heading")..before];
        for (variable, _) in &config.variables {
            assert!(example.contains(&format!("{variable}=")), "{variable} is not in the example of {}", config.kind);
        }
    }
}

/// Makes a file for `--credentials-file`.
fn credentials(secret: &str) -> String {
    let path = process::scratch_dir("keys").join("keys");
    fs::write(&path, format!("AWS_ACCESS_KEY_ID={ACCESS_KEY}\nAWS_SECRET_ACCESS_KEY={secret}\n")).unwrap();
    fs::set_permissions(&path, fs::Permissions::from_mode(0o600)).unwrap();
    path.to_string_lossy().into_owned()
}

#[test]
fn credentials_come_from_a_file_as_well_and_a_wrong_one_is_told_before_anything_is_made() {
    let server = S3Server::start();
    let config = StoreConfig { variables: Vec::new(), ..StoreConfig::s3(&server) };
    let meta = shared::cluster().meta("keys-in-a-file");
    let keys = credentials("a-wrong-secret-key");
    let refused = config.format(&meta, &["--credentials-file", &keys]).refused(1, "credentials");
    assert!(!refused.stderr.contains("a-wrong-secret-key"));
    shared::cluster().holdfast(&["status", &meta]).refused(1, "keys-in-a-file|no volume|no such");

    let keys = credentials(SECRET_KEY);
    let said = config.format(&meta, &["--credentials-file", &keys]).ok("format");
    assert!(!format!("{}{}", said.stdout, said.stderr).contains(SECRET_KEY));
    let status = shared::cluster().holdfast(&["status", &meta]).ok("status");
    assert!(!format!("{}{}", status.stdout, status.stderr).contains(SECRET_KEY));
}

#[test]
fn a_store_that_nobody_serves_is_told_within_seconds() {
    let server = S3Server::start();
    let config = StoreConfig::s3(&server).through(9);
    let meta = shared::cluster().meta("nobody-there");
    config.format(&meta, &[]).refused(1, "check: bucket URL");
}
