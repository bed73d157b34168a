//! A response has one version of a file, and its ETag and headers belong to that version, whatever mounts do.

use holdfast_tests::cluster::{Cluster, Shape};
use holdfast_tests::gateway::{Gateway, shell_in};
use holdfast_tests::mount::Mount;
use holdfast_tests::{process, shared};
use serde_json::Value;
use std::fs;
use std::io::{Read, Write};
use std::process::Stdio;

/// Far more than the buffers between a gateway and its client.
const LARGE: usize = 24 << 20;

/// Downloads /file, and calls `change` after its first byte. None: the transfer has broken off.
fn download(gateway: &Gateway, change: impl FnOnce()) -> Option<Vec<u8>> {
    let mut curl = gateway.curl("GET /file", &["--no-include", "--fail"]);
    curl.stdout(Stdio::piped());
    let mut curl = process::spawn(curl).expect("starts");
    let (mut output, mut body) = (curl.stdout.take().expect("a pipe"), vec![0]);
    output.read_exact(&mut body).expect("begins");
    change();
    // Another request makes the gateway learn of the change.
    gateway.ask("HEAD /file", &["--head"]).is(200);
    output.read_to_end(&mut body).expect("reads");
    curl.wait().expect("ends").success().then_some(body)
}

#[test]
fn a_download_has_one_version_or_breaks_off() {
    let (meta, mount) = shared::own_volume();
    let write = |appends: bool, bytes: &[u8]| {
        let mut file = fs::File::options().write(true).append(appends).open(mount.path("file")).expect("opens");
        file.write_all(bytes).and_then(|()| file.sync_all()).expect("writes");
    };
    for gateway in [Gateway::s3(&meta, &[]), Gateway::webdav(&meta, &[])] {
        let old = vec![b'o'; LARGE];
        fs::write(mount.path("file"), &old).expect("writes");
        assert!(download(&gateway, || write(true, b"o")) == Some(old), "an append changes none of its bytes");
        let body = download(&gateway, || write(false, &vec![b'n'; LARGE]));
        assert!(body.is_none_or(|body| !body.contains(&b'n')));
    }
}

#[test]
fn etags_survive_a_restore_into_a_new_cluster_and_follow_the_bytes() {
    let cluster = Cluster::start_as(Shape::any_size());
    let (meta, bucket) = (cluster.format("shop"), cluster.bucket("shop").display().to_string());
    let etags = |meta: &str| {
        let gateways = [Gateway::s3(meta, &[]), Gateway::webdav(meta, &[])];
        gateways.map(|gateway| {
            ["put", "written"].map(|key| gateway.ask(&format!("GET /{key}"), &[]).is(200).header("etag").to_owned())
        })
    };
    // The same size and time, so that only the data version differs.
    let rewrite = |meta: &str, text: &str| {
        let mount = Mount::start(meta);
        shell_in(&mount.path(""), &format!("printf {text} >written; touch -d @5 written; sync written"));
    };
    Gateway::s3(&meta, &[]).ask("PUT /put", &["-d", "apple"]).is(200);
    let (staging, mut seen) = (Cluster::start_as(Shape::any_size()), Vec::new());
    for night in ["one", "two"] {
        rewrite(&meta, night);
        cluster.holdfast(&["backup", &meta]).ok("a backup");
        let from = ["--storage", "file", "--bucket", &bucket];
        staging
            .holdfast(&[&["restore", &staging.meta("shop"), "--as", night, "--yes"], &from[..]].concat())
            .ok("a restore");
        seen.push(etags(&staging.meta(night)));
        assert_eq!(seen.last(), Some(&etags(&meta)));
    }
    rewrite(&staging.meta("two"), "new");
    seen.push(etags(&staging.meta("two")));
    assert_eq!(seen[2][0][0], "\"1f3870be274f6c49b3e31a0c6728957f\"");
    for protocol in 0..2 {
        let [one, two, new] = [0, 1, 2].map(|at: usize| &seen[at][protocol][1]);
        assert!(one != two && two != new && one != new, "{seen:?}");
    }
}

/// With `--writeback`, the data version of a copy can reach that of its original. The test arranges this coincidence.
#[test]
fn a_changed_copy_does_not_get_the_etag_of_its_original() {
    let (meta, mount) = shared::own_volume();
    let gateway = Gateway::s3(&meta, &[]);
    let original = gateway.ask("PUT /original", &["-d", "old"]).is(200);
    let edit = "cp -a original copy; printf new >copy; sync copy; getfattr --only-values -n user.s3 copy";
    let mut stored: Value = serde_json::from_str(&shell_in(&mount.path(""), edit)).expect("JSON");
    let info = shared::cluster().holdfast(&["info", "--json", &mount.path("copy").to_string_lossy()]).ok("info");
    stored["version"] = serde_json::from_str::<Value>(&info.stdout).expect("JSON")["data_version"].clone();
    assert!(stored["version"].is_u64(), "{}", info.stdout);
    shell_in(&mount.path(""), &format!("setfattr -n user.s3 -v '{stored}' copy"));
    assert_ne!(gateway.ask("GET /copy", &[]).is(200).header("etag"), original.header("etag"));
}

#[test]
fn the_content_encoding_goes_when_a_mount_rewrites_the_file() {
    let (meta, mount) = shared::own_volume();
    let gateway = Gateway::s3(&meta, &[]);
    gateway.ask("PUT /{rewritten,touched}", &["-H", "Content-Encoding: gzip", "-d", "packed"]).is(200);
    shell_in(&mount.path(""), "cp -a touched copied; touch touched; echo plain >rewritten");
    for (key, encoding) in [("rewritten", ""), ("touched", "gzip"), ("copied", "gzip")] {
        assert_eq!(gateway.ask(&format!("GET /{key}"), &[]).is(200).header("content-encoding"), encoding, "{key}");
    }
}
