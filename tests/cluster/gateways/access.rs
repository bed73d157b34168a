//! What both gateways share: accounts with grants, HTTPS, metrics, and puts that are whole, exclusive and durable.

use holdfast_tests::files::files_below;
use holdfast_tests::files::write_key;
use holdfast_tests::gateway::Gateway;
use holdfast_tests::process::{self, wait_for};
use holdfast_tests::shared;
use holdfast_tests::tls::make_certificates;
use std::fs;
use std::os::unix::fs::{MetadataExt, chown, symlink};

type Start = fn(&str, &[&str]) -> Gateway;

/// Each protocol, with its status for a new file and for an unknown account.
const BOTH: [(Start, u16, u16); 2] = [(Gateway::s3, 200, 403), (Gateway::webdav, 201, 401)];

const ACCOUNTS: &str = "
red = { secret = 'r', path = '/teams/red', uid = 1000, gid = 2000 }
reader = { secret = 'x', read-only = true }
lost = { secret = 'l', path = '/nowhere' }
";

fn accounts() -> String {
    let file = process::scratch_dir("accounts").join("accounts.toml");
    write_key(&file, ACCOUNTS);
    file.to_string_lossy().into_owned()
}

#[test]
fn an_account_has_its_directory_and_no_more() {
    for (start, created, unknown) in BOTH {
        let ((meta, mount), file) = (shared::own_volume(), accounts());
        fs::create_dir_all(mount.path("teams/red")).expect("makes");
        fs::write(mount.path("teams/plan"), "private").expect("writes");
        chown(mount.path("teams/red"), Some(1000), None).expect("gives it away");
        symlink("..", mount.path("teams/red/up")).expect("links");
        let gateway = start(&meta, &["--accounts", &file]);
        gateway.ask("PUT /own", &["-u", "red:r", "-d", "mine"]).is(created);
        let made = fs::metadata(mount.path("teams/red/own")).expect("is there");
        assert_eq!((made.uid(), made.gid(), made.len()), (1000, 2000, 4));
        for path in ["/teams/plan", "/../plan", "/%2e%2e/plan", "/..%2fplan", "/up/plan"] {
            let answer = gateway.ask(&format!("GET {path}"), &["-u", "red:r"]);
            assert!((400..500).contains(&answer.status), "{path}: {answer:?}");
        }
        assert_eq!(gateway.ask("GET /teams/plan", &["-u", "reader:x"]).is(200).body, "private");
        gateway.ask("PUT /teams/plan", &["-u", "reader:x", "-d", "x"]).is(403);
        gateway.ask("DELETE /teams/plan", &["-u", "reader:x"]).is(403);
        gateway.ask("PUT /.s3/x", &["-d", "x"]).is(403);
        gateway.ask("GET /teams/plan", &["-u", "lost:l"]).is(403);
        gateway.ask("GET /own", &["-u", "red:wrong"]).is(unknown);
        gateway.ask("GET /own", &["-H", "Authorization:"]).is(unknown);

        fs::write(&file, "[red").expect("writes");
        gateway.reload();
        wait_for("a complaint", || gateway.log().contains("line 1 is wrong").then_some(()));
        gateway.ask("GET /own", &["-u", "red:r"]).is(200);
        fs::write(&file, "").expect("writes");
        gateway.reload();
        wait_for("the account to end", || (gateway.ask("GET /own", &["-u", "red:r"]).status == unknown).then_some(()));
        gateway.stop();
        start(&meta, &["--read-only"]).ask("DELETE /teams/plan", &[]).is(403);
    }
}

#[test]
fn listings_copies_and_uploads_stay_in_the_directory_of_the_account() {
    let (meta, mount) = shared::own_volume();
    fs::create_dir_all(mount.path("teams/red")).expect("makes");
    fs::write(mount.path("teams/plan"), "private").expect("writes");
    let (gateway, red) = (Gateway::s3(&meta, &["--accounts", &accounts()]), ["-u", "red:r"]);
    assert!(gateway.ask("GET ?prefix=..%2F", &red).is(200).all("Key").is_empty());
    let source = format!("x-amz-copy-source: {}/../plan", meta.rsplit('/').next().expect("a volume"));
    gateway.ask("PUT /copy", &["-u", "red:r", "-H", &source]).is(404);
    let ids = gateway.ask("POST /large?uploads=", &[]).is(200).all("UploadId");
    assert!(gateway.ask("GET ?uploads=", &red).is(200).all("UploadId").is_empty());
    gateway.ask(&format!("DELETE /large?uploadId={}", ids[0]), &red).is(404);
    assert_eq!(gateway.ask("GET ?uploads=", &[]).all("UploadId"), ids);
}

#[test]
fn https_takes_a_renewed_certificate_and_metrics_count_the_requests() {
    let dirs = ["first", "renewed", "used"].map(process::scratch_dir);
    dirs[..2].iter().for_each(|dir| make_certificates(dir, &["127.0.0.1".to_owned()]));
    let path = |dir: usize, name: &str| dirs[dir].join(name).to_string_lossy().into_owned();
    let files = ["meta1.example.net.pem", "meta1.example.net.key"];
    let install = |from| files.map(|name| fs::copy(path(from, name), path(2, name)).expect("copies"));
    for (start, created, _) in BOTH {
        install(0);
        let gateway =
            start(&shared::own_volume().0, &["--cert-file", &path(2, files[0]), "--key-file", &path(2, files[1])]);
        gateway.ask("PUT /file", &["--cacert", &path(0, "ca.pem"), "-d", "hello"]).is(created);
        let read = || gateway.ask("GET /file", &["--cacert", &path(1, "ca.pem")]);
        read().is(0);
        install(1);
        gateway.reload();
        wait_for("the new certificate", || (read().body == "hello").then_some(()));
        let names = ["request_seconds_count{op=\"PUT\"}", "received_bytes_total", "sent_bytes_total", "failures_total"];
        assert_eq!(names.map(|name| gateway.metric(name)), [1, 5, 5, 0]);
        gateway.stop();
    }
}

#[test]
fn of_puts_with_one_condition_on_two_gateways_one_wins() {
    for (start, created, _) in BOTH {
        let (meta, mount) = shared::own_volume();
        let gateways = [start(&meta, &[]), start(&meta, &[])];
        let mut condition = "If-None-Match: *".to_owned();
        for round in 0..4 {
            let put = |number: usize| {
                let text = format!("{round}-{number}");
                (gateways[number % 2].ask("PUT /state", &["-H", &condition, "-d", &text]), text)
            };
            let answers = std::thread::scope(|scope| {
                let puts: [_; 8] = std::array::from_fn(|number| scope.spawn(move || put(number)));
                puts.map(|put| put.join().expect("ends"))
            });
            let won: Vec<_> = answers.iter().filter(|(answer, _)| answer.status != 412).collect();
            assert!(won.len() == 1 && [created, 204].contains(&won[0].0.status), "{won:?}");
            assert_eq!(fs::read_to_string(mount.path("state")).expect("reads"), won[0].1);
            condition = format!("If-Match: {}", won[0].0.header("etag"));
        }
    }
}

#[test]
fn a_put_that_breaks_off_leaves_nothing_and_one_that_was_answered_survives_a_kill() {
    for (start, created, _) in BOTH {
        let (meta, mount) = shared::own_volume();
        let gateway = start(&meta, &[]);
        gateway.ask("PUT /file", &["-d", "old"]).is(created);
        let curl = gateway.curl("PUT /file", &["-H", "Content-Length: 1000", "-d", "a beginning"]);
        let mut curl = process::spawn(curl).expect("starts");
        let hidden = || files_below(&mount.path(".s3/tmp")).len();
        wait_for("the put to begin", || (hidden() == 1).then_some(()));
        curl.kill().and(curl.wait()).expect("ends");
        wait_for("its file to go", || (hidden() == 0).then_some(()));
        assert_eq!(gateway.ask("GET /file", &[]).body, "old");

        // So many that the gateway owns the directory, and works ahead of the cluster.
        fs::create_dir(mount.path("many")).expect("makes");
        gateway.ask("PUT /many/[1-40]", &["-d", "kept"]).is(created);
        drop(gateway);
        assert_eq!(fs::read(mount.path("many/40")).expect("reads"), b"kept");
    }
}

#[test]
fn a_put_that_does_not_fit_is_refused() {
    let body = process::scratch_dir("body").join("body");
    fs::write(&body, vec![7; (1 << 20) + 10]).expect("writes");
    for (start, ..) in BOTH {
        let (meta, mount) = shared::own_volume();
        shared::cluster().holdfast(&["config", &meta, "--capacity", "1MiB"]).ok("a capacity");
        start(&meta, &[]).ask("PUT /file", &["-T", &body.to_string_lossy()]).is(507);
        assert!(!mount.path("file").exists());
    }
}

#[test]
fn only_what_was_an_object_goes_to_the_trash() {
    let (meta, mount) = shared::own_volume();
    fs::create_dir(mount.path("team")).expect("makes");
    shared::cluster().holdfast(&["config", &meta, "--trash-days", "7"]).ok("a trash");
    shared::cluster().holdfast(&["quota", "set", &meta, "/team", "--inodes", "1"]).ok("a quota");
    let [s3, dav] = BOTH.map(|(start, ..)| start(&meta, &[]));
    let list = "<CompleteMultipartUpload><Part><PartNumber>1</PartNumber></Part></CompleteMultipartUpload>";
    for (method, body, status) in [("DELETE", "", 204), ("POST", list, 200)] {
        let id = s3.ask("POST /team/film?uploads=", &[]).all("UploadId").remove(0);
        s3.ask(&format!("PUT /team/film?partNumber=1&uploadId={id}"), &["-d", "film"]).is(200);
        s3.ask(&format!("{method} /team/film?uploadId={id}"), &["-d", body]).is(status);
    }
    for gateway in [&s3, &dav] {
        gateway.ask("PUT /team/more", &["-d", "refused"]).is(507);
    }
    s3.ask("PUT /damaged", &["-H", "x-amz-checksum-crc32: AAAAAA==", "-d", "refused"]).is(400);
    s3.ask("DELETE /team/film", &[]).is(204);
    wait_for("the refused files to go", || files_below(&mount.path(".s3/tmp")).is_empty().then_some(()));
    let kept = files_below(&mount.path(".trash"));
    assert!(kept.len() == 1 && kept[0].to_string_lossy().ends_with("-film"), "{kept:?}");
}
