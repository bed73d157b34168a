//! Gateways have the cache on disk and the limits of bandwidth that mounts have.

use holdfast_tests::files::files_below;
use holdfast_tests::gateway::{ACCOUNT, Gateway};
use holdfast_tests::process::{self, wait_for};
use holdfast_tests::shared;
use std::fs;
use std::time::{Duration, Instant};

/// A busy machine would take its disk for dead, and a full one would cache nothing.
const ALWAYS: [&str; 4] = ["--cache-timeout", "60", "--free-space-ratio", "0"];
const NAMES: [&str; 3] = ["a", "b", "c"];
/// An object of `text` is a second of this.
const RATE: &str = "100K";

fn text(name: &str) -> String {
    name.repeat(100 << 10)
}

/// A volume with a file for each name, and without a mount.
fn filled() -> String {
    let (meta, mount) = shared::own_volume();
    NAMES.iter().for_each(|name| fs::write(mount.path(name), text(name)).expect("writes"));
    mount.umount_when_idle();
    meta
}

fn get_all(gateway: &Gateway) {
    for name in NAMES {
        assert!(gateway.ask(&format!("GET /{name}"), &[]).is(200).body == text(name), "{name} differs");
    }
}

/// A busy machine only takes longer.
#[track_caller]
fn is_held_back(transfers: impl FnOnce()) {
    let began = Instant::now();
    transfers();
    assert!(began.elapsed() >= Duration::from_secs(2), "the third object has its turn after two seconds");
}

#[test]
fn a_new_gateway_serves_from_disk_what_an_earlier_one_has_read() {
    let (meta, dir) = (filled(), tempfile::tempdir().expect("a directory"));
    let flags = [&["--cache-dir", dir.path().to_str().expect("text"), "--cache-size", "1GiB"], &ALWAYS[..]].concat();
    let first = Gateway::s3(&meta, &flags);
    get_all(&first);
    let is_cached = |name: &&str| {
        let begin = &text(name).into_bytes()[..64];
        let has_it = |bytes: Vec<u8>| bytes.len() >= text(name).len() && bytes.windows(64).any(|part| part == begin);
        files_below(dir.path()).iter().any(|file| fs::read(file).is_ok_and(has_it))
    };
    wait_for("the disk to have all", || NAMES.iter().all(is_cached).then_some(()));
    first.stop();

    files_below(&shared::bucket_of(&meta)).iter().for_each(|object| fs::remove_file(object).expect("removes"));
    get_all(&Gateway::s3(&meta, &flags));
    get_all(&Gateway::webdav(&meta, &flags));
    Gateway::s3(&meta, &[]).ask("GET /a", &[]).is(503);
}

#[test]
fn a_gateway_keeps_to_the_download_limit_of_its_volume() {
    let meta = filled();
    shared::cluster().holdfast(&["config", &meta, "--download-limit", RATE]).ok("config");
    let gateway = Gateway::s3(&meta, &[]);
    is_held_back(|| get_all(&gateway));
}

#[test]
fn a_gateway_keeps_to_its_own_limits() {
    let gateway = Gateway::s3(&filled(), &["--download-limit", RATE, "--upload-limit", RATE]);
    is_held_back(|| get_all(&gateway));
    let put = |name| gateway.ask(&format!("PUT /new-{name}"), &["--data-binary", &text(name)]).is(200);
    is_held_back(|| drop(NAMES.map(put)));
}

/// JuiceFS means MiB on disk by it.
#[test]
fn a_cache_size_without_a_unit_is_refused_with_advice() {
    for kind in ["gateway", "webdav"] {
        let mut command = process::command("holdfast");
        command.args([kind, &shared::meta(), "127.0.0.1:0", "--cache-size", "102400"]);
        command.env("HOLDFAST_GATEWAY_ACCESS_KEY", ACCOUNT.0).env("HOLDFAST_GATEWAY_SECRET_KEY", ACCOUNT.1);
        process::run(command).refused(2, "write 102400MiB");
    }
}
