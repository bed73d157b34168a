//! The WebDAV gateway: litmus passes, and desktops and mounts see the same files.

use holdfast_tests::gateway::{ACCOUNT, Gateway};
use holdfast_tests::process::{self, wait_for};
use holdfast_tests::shared;
use std::fs;
use std::os::unix::fs::{MetadataExt, chown, symlink};
use std::process::Command;

#[test]
fn litmus_passes() {
    let gateway = Gateway::webdav(&shared::own_volume().0, &[]);
    let mut litmus = Command::new("litmus");
    litmus.args(["--keep-going", &gateway.url, ACCOUNT.0, ACCOUNT.1]).current_dir(process::scratch_dir("litmus"));
    let said = String::from_utf8_lossy(&litmus.output().expect("Debian's package litmus").stdout).into_owned();
    assert!(said.matches(" 0 failed. 100.0%").count() == 5 && !said.contains("SKIPPED"), "{said}");
    gateway.stop();
    shared::check_invariants();
}

#[test]
fn a_desktop_and_a_mount_work_on_the_same_files() {
    let (meta, mount) = shared::own_volume();
    let (gateway, read) = (Gateway::webdav(&meta, &[]), |name| fs::read_to_string(mount.path(name)).expect("reads"));
    gateway.ask("MKCOL /dir", &[]).is(201);
    fs::write(mount.path("dir/a <b>"), "by a mount").expect("writes");
    chown(mount.path("dir/a <b>"), Some(1000), None).expect("gives it away");
    mount.set_mode("dir/a <b>", 0o600);
    symlink("/", mount.path("dir/link")).expect("links");
    let (file, depth) = ("/dir/a%20%3Cb%3E", ["-H", "Depth: 1"]);
    assert_eq!(gateway.ask("PROPFIND /", &depth).is(207).all("D:href"), ["/", "/dir/"]);
    assert_eq!(gateway.ask("PROPFIND /dir/", &depth).all("D:href"), ["/dir/", file]);
    assert_eq!(gateway.ask(&format!("GET {file}"), &["-r", "5-"]).is(206).body, "mount");

    gateway.ask(&format!("PUT {file}"), &["-d", "saved"]).is(204);
    let saved = fs::metadata(mount.path("dir/a <b>")).expect("is there");
    assert_eq!((saved.uid(), saved.mode() & 0o777), (1000, 0o600));
    gateway.ask(&format!("COPY {file}"), &["-H", "Destination: /copy"]).is(201);
    gateway.ask("PUT /copy", &["-H", "Content-Range: bytes 0-0/*", "-d", "w"]).is(204);
    gateway.ask(&format!("MOVE {file}"), &["-H", "Destination: /dir"]).is(403);
    gateway.ask("DELETE /", &[]).is(403);
    assert_eq!([read("dir/a <b>"), read("copy")], ["saved", "waved"]);
    gateway.ask("DELETE /dir/", &[]).is(204);
    assert!(!mount.path("dir").exists());
    gateway.stop();
}

#[test]
fn a_lock_that_nobody_refreshes_ends() {
    let gateway = Gateway::webdav(&shared::own_volume().0, &[]);
    let lock = "<lockinfo xmlns='DAV:'><lockscope><exclusive/></lockscope><locktype><write/></locktype></lockinfo>";
    let held = gateway.ask("LOCK /letter", &["-d", lock]).is(201);
    gateway.ask("PUT /letter", &["-d", "x"]).is(423);
    gateway
        .ask("LOCK /letter", &["-H", &format!("If: ({})", held.header("lock-token")), "-H", "Timeout: Second-1"])
        .is(200);
    wait_for("the lock to end", || (gateway.ask("PUT /letter", &["-d", "x"]).status == 204).then_some(()));
    // Its holder must not overwrite what others have saved since.
    gateway.ask("PUT /letter", &["-H", &format!("If: ({})", held.header("lock-token")), "-d", "late"]).is(412);
}

#[test]
fn a_move_replaces_a_whole_directory_or_nothing() {
    let (meta, mount) = shared::own_volume();
    for dir in ["new/inside", "old/kept", "limited/old/kept"] {
        fs::create_dir_all(mount.path(dir)).expect("makes");
    }
    symlink("kept", mount.path("old/link")).expect("links");
    shared::cluster().holdfast(&["quota", "set", &meta, "/limited", "--inodes", "100"]).ok("a quota");
    let gateway = Gateway::webdav(&meta, &[]);
    gateway.ask("MOVE /new/", &["-H", "Destination: /limited/old/"]).is(502);
    gateway.ask("MOVE /new/", &["-H", "Destination: /limited/old/", "-H", "Overwrite: F"]).is(412);
    assert!(mount.path("limited/old/kept").exists());
    gateway.ask("MOVE /new/", &["-H", "Destination: /old/"]).is(204);
    assert!(mount.path("old/inside").exists());
}

/// In a release build, a panic ends the gateway. `stop` looks for one.
#[test]
fn wrong_requests_are_answered() {
    let gateway = Gateway::webdav(&shared::own_volume().0, &[]);
    gateway.ask("PUT /{file,empty}", &["-d", ""]).is(201);
    gateway.ask("PUT /file", &["-d", "text"]).is(204);
    for xml in
        ["<a>".repeat(20_000), "<a>".repeat(999), "<!-- -->".into(), "<?xml version='1.0'?>".into(), "</a>".into()]
    {
        for method in ["PROPFIND", "PROPPATCH", "LOCK"] {
            gateway.ask(&format!("{method} /file"), &["-d", &xml]).is(400);
        }
    }
    let headers = [
        "Range: bytes=-0",
        "Range: bytes=-9",
        "Range: bytes=0-",
        "Range: bytes=3-1,9-18446744073709551615",
        "If: (",
        "If: ([\"])",
        "If: <x:y> (<a>)",
        "If: <",
        "If-Match: \"",
        "If-Match: W/",
        "If-Range: \"",
        "Timeout: Second-",
        "Lock-Token: <",
        "Destination: *",
        "Destination: /%",
        "Depth: é",
    ];
    for header in headers {
        for method in ["GET", "PROPFIND", "LOCK", "UNLOCK", "COPY"] {
            let answer = gateway.ask(&format!("{method} /{{file,empty,,%,%ff}}"), &["-H", header]);
            assert!((200..500).contains(&answer.status), "{method} {header}: {answer:?} {}", gateway.log());
        }
    }
    gateway.stop();
}

#[test]
fn a_propfind_has_the_resource_and_the_etag_of_a_get() {
    let gateway = Gateway::webdav(&shared::own_volume().0, &[]);
    gateway.ask("PUT /file", &["-d", "x"]).is(201);
    assert_eq!(gateway.ask("PROPFIND /", &[]).is(207).all("D:href"), ["/", "/file"]);
    gateway.ask("PROPFIND /", &["-H", "Depth: 2"]).is(400);
    let etag = gateway.ask("GET /file", &[]).header("etag").to_owned();
    for request in ["PROPFIND /file", "PROPFIND /"] {
        assert_eq!(gateway.ask(request, &[]).all("D:getetag").last(), Some(&etag), "{request}");
    }
    gateway.ask("PUT /file", &["-d", "y", "-H", &format!("If-Match: {etag}")]).is(204);
}

#[test]
fn the_file_times_of_windows_are_kept() {
    let (meta, mount) = shared::own_volume();
    let gateway = Gateway::webdav(&meta, &[]);
    let patch = |modified: &str, more: &str| {
        let props = format!(
            "<Z:Win32CreationTime>Sat, 01 Jan 2000 00:00:00 GMT</Z:Win32CreationTime>\
             <Z:Win32LastAccessTime>Thu, 01 Jan 1970 00:02:00 GMT</Z:Win32LastAccessTime>\
             <Z:Win32LastModifiedTime>{modified}</Z:Win32LastModifiedTime>\
             <Z:Win32FileAttributes>00000020</Z:Win32FileAttributes>{more}"
        );
        let spaces = "xmlns:D='DAV:' xmlns:Z='urn:schemas-microsoft-com:'";
        let xml = format!("<D:propertyupdate {spaces}><D:set><D:prop>{props}</D:prop></D:set></D:propertyupdate>");
        gateway.ask("PROPPATCH /file", &["-d", &xml])
    };
    let times = || fs::metadata(mount.path("file")).map(|file| (file.atime(), file.mtime())).expect("is there");
    gateway.ask("PUT /file", &["-d", "x"]).is(201);
    patch("Thu, 01 Jan 1970 00:01:00 GMT", "").is(207);
    assert_eq!(times(), (120, 60));
    assert_eq!(gateway.ask("PROPFIND /", &[]).all("D:creationdate")[1], "2000-01-01T00:00:00Z");

    let later = "Thu, 01 Jan 1970 00:09:00 GMT";
    patch("yesterday", "").is(409);
    assert!(patch(later, "<D:getetag>x</D:getetag>").is(207).body.contains("424"));
    let lock = "<lockinfo xmlns='DAV:'><lockscope><exclusive/></lockscope><locktype><write/></locktype></lockinfo>";
    gateway.ask("LOCK /file", &["-d", lock]).is(200);
    patch(later, "").is(423);
    assert_eq!(times(), (120, 60));
}
