//! Owners, modes and ACLs: a gateway leaves those that a mount would, and an account has the permissions of its user.

use holdfast_tests::files::write_key;
use holdfast_tests::gateway::{Gateway, shell_in};
use holdfast_tests::mount::Mount;
use holdfast_tests::{process, shared};
use std::fs;

const ANN: [&str; 2] = ["-u", "ann:a"];
const HOMES: &str = "install -d -m 700 -o 1000 ann; install -d -m 700 -o 1001 bob; install -d -m 1777 tmp
mkdir open; chmod 777 open; for file in bob/key open/key open/notes tmp/notes; do echo SECRET >$file; done
chown -R 1001 bob open/key open/notes tmp/notes; chmod 640 open/key; chmod 666 tmp/notes";

/// S3 and WebDAV, with the accounts of two users.
fn gateways(meta: &str) -> [Gateway; 2] {
    let file = process::scratch_dir("accounts").join("accounts.toml");
    write_key(&file, "ann = { secret = 'a', uid = 1000 }\nbob = { secret = 'b', uid = 1001, gid = 1001 }");
    [Gateway::s3, Gateway::webdav].map(|start| start(meta, &["--accounts", &file.to_string_lossy()]))
}

fn rights(mount: &Mount, path: &str) -> String {
    shell_in(&mount.path(""), &format!("getfacl -n {path} | tail -n +2; lsattr -d {path} | cut -d ' ' -f 1"))
}

fn as_ann<'a>(args: &[&'a str]) -> Vec<&'a str> {
    [&ANN, args].concat()
}

#[test]
fn a_put_keeps_the_rights_of_a_file_and_a_new_one_inherits_as_on_a_mount() {
    let (meta, mount) = shared::own_volume();
    let prepare =
        "mkdir plain team; chgrp 2000 team; chmod g+s team; setfacl -d -m u:1001:rwx,o::- team; chattr +s team
        touch plain/key plain/listed team/model plain/model; mkdir team/sub; touch team/sub/model
        chown 1000:1000 plain/key; chmod 600 plain/key; setfacl -m u:1001:r,o::- plain/listed; chattr +s plain/listed
        setfacl -d -m u:1002:rwx .";
    shell_in(&mount.path(""), prepare);
    let all = gateways(&meta);
    for (number, gateway) in all.iter().enumerate() {
        let [plain, team] = ["plain", "team"].map(|dir| format!("{dir}/{number}"));
        for (key, model) in [
            ("plain/key", "plain/key"),
            ("plain/listed", "plain/listed"),
            (&plain, "plain/model"),
            (&team, "team/model"),
        ] {
            let expected = rights(&mount, model);
            assert!(gateway.ask(&format!("PUT /{key}"), &["-d", "new"]).status < 300);
            assert_eq!(rights(&mount, key), expected, "{key}");
            assert_eq!(fs::read(mount.path(key)).expect("reads"), b"new");
        }
    }
    all[0].ask("PUT /team/implied/file", &["-d", "new"]).is(200);
    assert_eq!(rights(&mount, "team/implied"), rights(&mount, "team/sub"));
    assert_eq!(rights(&mount, "team/implied/file"), rights(&mount, "team/sub/model"));
}

#[test]
fn a_copy_is_as_private_as_its_source() {
    let (meta, mount) = shared::own_volume();
    shell_in(&mount.path(""), "mkdir -m 700 dir; echo x >dir/file; echo x >key; chmod 600 key");
    let [s3, dav] = gateways(&meta);
    s3.ask("PUT /object", &["-H", &s3.copy_source("key")]).is(200);
    let id = s3.ask("POST /parts?uploads=", &[]).all("UploadId").remove(0);
    s3.ask(&format!("PUT /parts?partNumber=1&uploadId={id}"), &["-H", &s3.copy_source("key")]).is(200);
    let list = "<CompleteMultipartUpload><Part><PartNumber>1</PartNumber></Part></CompleteMultipartUpload>";
    s3.ask(&format!("POST /parts?uploadId={id}"), &["-d", list]).is(200);
    dav.ask("COPY /key", &["-H", "Destination: /file"]).is(201);
    dav.ask("COPY /dir/", &["-H", "Destination: /tree/"]).is(201);
    assert_eq!(["object", "parts", "file", "tree"].map(|path| mount.mode(path) & 0o777), [0o600, 0o600, 0o600, 0o700]);
}

#[test]
fn only_implied_directories_go_with_their_last_key() {
    let (meta, mount) = shared::own_volume();
    let gateway = Gateway::s3(&meta, &[]);
    gateway.ask("PUT /{implied,closed}/monday", &["-d", "x"]).is(200);
    shell_in(&mount.path(""), "install -d -m 700 -o 1000 inbox; touch inbox/monday; chmod 700 closed");
    // Hadoop puts and deletes the keys of directories around its files.
    gateway.ask("PUT /inbox/", &["-d", ""]).is(200);
    gateway.ask("DELETE /{inbox/,inbox/monday,inbox/,implied/monday,closed/monday}", &[]).is(204);
    assert!(!mount.path("implied").exists());
    assert!(gateway.ask("GET ?list-type=2", &[]).is(200).all("Key").is_empty());
    gateway.ask("PUT /{inbox,closed}/tuesday", &["-d", "x"]).is(200);
    assert_eq!(["inbox", "closed"].map(|dir| mount.mode(dir) & 0o777), [0o700; 2]);
}

#[test]
fn an_account_with_a_uid_has_the_permissions_of_that_user() {
    let (meta, mount) = shared::own_volume();
    shell_in(&mount.path(""), HOMES);
    for gateway in gateways(&meta) {
        for request in ["GET /bob/key", "GET /open/key", "DELETE /bob/key", "DELETE /tmp/notes"] {
            gateway.ask(request, &ANN).is(403);
        }
        for key in ["bob/key", "bob/new", "open/notes", "tmp/notes", "new"] {
            gateway.ask(&format!("PUT /{key}"), &as_ann(&["-d", "x"])).is(403);
        }
        assert!(gateway.ask("PUT /ann/own", &as_ann(&["-d", "x"])).status < 300);
        gateway.ask("DELETE /ann/own", &ANN).is(204);
        assert_eq!(gateway.ask("GET /open/notes", &ANN).is(200).body, "SECRET\n");
        gateway.ask("GET /bob/key", &["-u", "bob:b"]).is(200);
        shell_in(&mount.path(""), "setfacl -m u:1000:r open/key");
        gateway.ask("GET /open/key", &ANN).is(200);
        shell_in(&mount.path(""), "setfacl -x u:1000 open/key");
    }
    assert_eq!(shell_in(&mount.path(""), "cat bob/* open/* tmp/*"), "SECRET\n".repeat(4));
}

#[test]
fn no_request_of_s3_passes_the_permissions_of_its_user() {
    let (meta, mount) = shared::own_volume();
    shell_in(&mount.path(""), HOMES);
    let [s3, _] = gateways(&meta);
    let md5 =
        s3.ask("PUT /open/key", &["-u", "bob:b", "-d", "1234"]).is(200).header("etag").trim_matches('"').to_owned();
    let listed = s3.ask("GET ?list-type=2", &ANN).is(200);
    assert_eq!(listed.all("Key"), ["ann/", "open/key", "open/notes", "tmp/", "tmp/notes"]);
    assert!(!listed.body.contains(&md5));
    s3.ask("GET ?list-type=2&prefix=bob%2F", &ANN).is(403);
    s3.ask("PUT /ann/copy", &as_ann(&["-H", &s3.copy_source("open/key")])).is(403);
    s3.ask("PUT /ann/moved?renameObject=", &as_ann(&["-H", "x-amz-rename-source: tmp/notes"])).is(403);
    for request in ["DELETE /open/notes?tagging=", "DELETE ?cors=", "DELETE /bob/"] {
        s3.ask(request, &ANN).is(403);
    }
    s3.ask("PUT /bob/", &as_ann(&["-d", ""])).is(403);

    let id = s3.ask("POST /bob/film?uploads=", &["-u", "bob:b"]).is(200).all("UploadId").remove(0);
    let part = format!("PUT /bob/film?partNumber=1&uploadId={id}");
    s3.ask(&part, &as_ann(&["-d", "x"])).is(404);
    assert!(s3.ask("GET ?uploads=", &ANN).is(200).all("Key").is_empty());
    s3.ask(&part, &["-u", "bob:b", "-d", "x"]).is(200);
    let list = "<CompleteMultipartUpload><Part><PartNumber>1</PartNumber></Part></CompleteMultipartUpload>";
    s3.ask(&format!("POST /bob/film?uploadId={id}"), &["-u", "bob:b", "-d", list]).is(200);
}

#[test]
fn no_request_of_webdav_passes_the_permissions_of_its_user() {
    let (meta, mount) = shared::own_volume();
    shell_in(&mount.path(""), &format!("{HOMES}; install -d -o 1000 ann/kept; touch ann/kept/file"));
    let [_, dav] = gateways(&meta);
    dav.ask("PROPFIND /bob/", &ANN).is(403);
    dav.ask("MKCOL /bob/dir", &ANN).is(403);
    dav.ask("COPY /open/key", &as_ann(&["-H", "Destination: /ann/copy"])).is(403);
    for method in ["COPY", "MOVE"] {
        dav.ask(&format!("{method} /bob/"), &as_ann(&["-H", "Destination: /ann/kept/"])).is(403);
    }
    dav.ask("PUT /open/notes", &as_ann(&["-H", "Content-Range: bytes 0-0/*", "-d", "w"])).is(403);
    let lock = "<lockinfo xmlns='DAV:'><lockscope><exclusive/></lockscope><locktype><write/></locktype></lockinfo>";
    dav.ask("LOCK /open/notes", &as_ann(&["-d", lock])).is(403);
    dav.ask("DELETE /bob/", &ANN);
    assert!(mount.path("bob/key").exists() && mount.path("ann/kept/file").exists());
}
