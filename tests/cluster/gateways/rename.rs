//! RenameObject of S3 is one rename of a file, with conditions on both keys, and takes effect once for each token.

use crate::gateways::signatures::bucket_of;
use holdfast_tests::files::write_key;
use holdfast_tests::gateway::{Answer, Gateway};
use holdfast_tests::process::{self, wait_for};
use holdfast_tests::shared;
use std::fs;
use std::os::unix::fs::MetadataExt;
use std::time::{Duration, SystemTime};

/// curl 7.88 signs wrongly if the name of one header begins with that of another. Then the source goes into the query.
fn rename(gateway: &Gateway, from: &str, to: &str, headers: &[&str]) -> Answer {
    let source = format!("x-amz-rename-source: {from}");
    let mut args: Vec<&str> = headers.iter().flat_map(|header| ["-H", header]).collect();
    let mut request = format!("PUT /{to}?renameObject=");
    match headers.iter().any(|header| header.starts_with("x-amz-rename-source-")) {
        true => request.extend(["&x-amz-rename-source=", from]),
        false => args.extend(["-H", &source]),
    }
    gateway.ask(&request, &args)
}

fn keys(gateway: &Gateway) -> Vec<String> {
    gateway.ask("GET ?list-type=2", &[]).is(200).all("Key")
}

#[test]
fn a_renamed_object_is_the_same_file() {
    let (meta, mount) = shared::own_volume();
    let gateway = Gateway::s3(&meta, &[]);
    let put = gateway.ask("PUT /old/a%20b", &["-H", "x-amz-meta-colour: red", "-d", "precious"]).is(200);
    let ino = |path: &str| fs::metadata(mount.path(path)).expect("is there").ino();
    let first = ino("old/a b");
    gateway.ask("PUT /replaced", &["-d", "x"]).is(200);
    rename(&gateway, "old/a%20b", "new/same", &[]).is(200);
    rename(&gateway, "/new/same", "other/same", &[]).is(200);
    rename(&gateway, &format!("/{}/other/same", bucket_of(&gateway)), "replaced", &[]).is(200);
    rename(&gateway, "replaced", "replaced", &[]).is(200);
    let found = gateway.ask("GET /replaced", &[]).is(200);
    assert_eq!(
        [&found.body, found.header("etag"), found.header("x-amz-meta-colour")],
        ["precious", put.header("etag"), "red"]
    );
    assert_eq!((ino("replaced"), keys(&gateway)), (first, vec!["replaced".to_owned()]));
    fs::hard_link(mount.path("replaced"), mount.path("link")).expect("links");
    rename(&gateway, "replaced", "link", &[]).is(200);
    assert_eq!(keys(&gateway), ["link"]);
}

#[test]
fn a_rename_treats_directories_as_a_put_and_a_delete_do() {
    let (meta, mount) = shared::own_volume();
    let gateway = Gateway::s3(&meta, &[]);
    ["from/below", "to/empty"].iter().for_each(|dir| fs::create_dir_all(mount.path(dir)).expect("makes"));
    fs::write(mount.path("from/below/f"), "precious").expect("writes");
    rename(&gateway, "from/below/f", "to", &[]).is(200);
    assert_eq!(keys(&gateway), ["to"]);
}

#[test]
fn a_rename_that_is_refused_changes_nothing() {
    let ((meta, mount), file) = (shared::own_volume(), process::scratch_dir("accounts").join("accounts.toml"));
    write_key(&file, "red = { secret = 'r', path = '/red' }\nreader = { secret = 'x', read-only = true }");
    let gateway = Gateway::s3(&meta, &["--accounts", &file.to_string_lossy()]);
    let twin = format!("{}/a", bucket_of(&gateway));
    gateway.ask(&format!("PUT /{{a,red/b,{twin}}}"), &["-d", "precious"]).is(200);
    // The gateway would make the account's directory an object by itself, at some time between the two listings.
    gateway.ask("PUT /red/", &["-d", ""]).is(200);
    let before = keys(&gateway);
    let refused = [("missing", "a", 404), ("red", "c", 404), ("red/", "c", 400), ("a", "c/", 400), ("a", "red", 400)];
    for (from, to, status) in refused.into_iter().chain([("a", "a/b/c", 400), ("a", ".s3/x", 403), (&twin, "c", 400)]) {
        assert_eq!(rename(&gateway, from, to, &[]).status, status, "{from} to {to}");
    }
    gateway.ask("PUT /a?renameObject=", &[]).is(400);
    rename(&gateway, "a", "c", &["x-amz-meta-colour: red"]).is(501);
    for (account, from, status) in
        [("reader:x", "a", 403), ("red:r", "../a", 400), ("red:r", "a", 404), ("red:no", "b", 403)]
    {
        gateway.ask("PUT /c?renameObject=", &["-u", account, "-H", &format!("x-amz-rename-source: {from}")]).is(status);
    }
    assert_eq!((keys(&gateway), fs::read(mount.path("a")).expect("reads")), (before, b"precious".to_vec()));
}

#[test]
fn a_rename_has_conditions_on_both_keys() {
    let gateway = Gateway::s3(&shared::own_volume().0, &[]);
    let [from, to] =
        ["from", "to"].map(|key| gateway.ask(&format!("PUT /{key}"), &["-d", key]).header("etag").to_owned());
    let (past, future) = ("Thu, 01 Jan 2015 00:00:00 GMT", "Fri, 01 Jan 2100 00:00:00 GMT");
    let mut holding = Vec::new();
    for (prefix, own, other) in [("", &*to, &*from), ("x-amz-rename-source-", &from, &to)] {
        let conditions = [
            ("If-Match", own, other),
            ("If-None-Match", other, "*"),
            ("If-Modified-Since", past, future),
            ("If-Unmodified-Since", future, past),
        ];
        for (name, holds, fails) in conditions {
            let refusal = rename(&gateway, "from", "to", &[&format!("{prefix}{name}: {fails}")]).is(412);
            assert_eq!(refusal.all("Condition"), [name]);
            holding.push(format!("{prefix}{name}: {holds}"));
        }
    }
    rename(&gateway, "from", "new", &[&format!("If-Modified-Since: {past}")]).is(412);
    rename(&gateway, "from", "new", &["If-Unmodified-Since: yesterday"]).is(400);
    assert_eq!(keys(&gateway), ["from", "to"]);
    rename(&gateway, "from", "to", &holding.iter().map(String::as_str).collect::<Vec<_>>()).is(200);
    rename(&gateway, "to", "new", &["If-None-Match: *"]).is(200);
    assert_eq!(gateway.ask("GET /new", &[]).is(200).body, "from");
}

#[test]
fn a_rename_with_a_token_happens_once_on_any_gateway() {
    let (meta, mount) = shared::own_volume();
    let (first, other) = (Gateway::s3(&meta, &[]), Gateway::s3(&meta, &[]));
    let token = ["x-amz-client-token: once", "If-None-Match: *"];
    first.ask("PUT /a", &["-d", "first"]).is(200);
    rename(&first, "a", "b", &token).is(200);
    rename(&other, "a", "b", &token).is(200);
    other.ask("DELETE /b", &[]).is(204);
    other.ask("PUT /a", &["-d", "second"]).is(200);
    rename(&first, "a", "b", &token).is(200);
    assert_eq!(rename(&other, "a", "c", &token).is(400).all("Code"), ["IdempotencyParameterMismatch"]);
    rename(&other, "a", "b", &token[..1]).is(400);
    rename(&other, "a", "b", &[&format!("x-amz-client-token: {}", "x".repeat(65))]).is(400);
    assert_eq!(keys(&other), ["a"]);

    let record =
        fs::read_dir(mount.path(".s3/renames")).expect("lists").next().expect("has one").expect("reads").path();
    let then = SystemTime::now() - Duration::from_secs(7200);
    fs::File::open(&record).and_then(|dir| dir.set_modified(then)).expect("sets the time");
    let _tidying = Gateway::s3(&meta, &[]);
    wait_for("the old token to go", || (!record.exists()).then_some(()));
}

#[test]
fn of_renames_that_compete_on_two_gateways_one_wins_and_none_waits_for_ever() {
    let (meta, _mount) = shared::own_volume();
    let gateways = [Gateway::s3(&meta, &[]), Gateway::s3(&meta, &[])];
    let all = |moves: &[(&str, &str)]| -> Vec<u16> {
        std::thread::scope(|scope| {
            let start = |(&(from, to), gateway)| scope.spawn(move || rename(gateway, from, to, &["If-None-Match: *"]));
            let threads: Vec<_> = moves.iter().zip(gateways.iter().cycle()).map(start).collect();
            let mut statuses: Vec<_> = threads.into_iter().map(|thread| thread.join().expect("ends").status).collect();
            statuses.sort_unstable();
            statuses
        })
    };
    gateways[0].ask("PUT /{a,b,c,d,e}", &["-d", "x"]).is(200);
    assert_eq!(all(&[("a", "b"), ("b", "a"), ("b", "a"), ("a", "b")]), [412; 4]);
    assert_eq!(all(&[("a", "won"), ("b", "won"), ("c", "won"), ("d", "won")]), [200, 412, 412, 412]);
    assert_eq!(all(&[("e", "1/e"), ("e", "2/e"), ("e", "3/e")]), [200, 404, 404]);
    assert_eq!(keys(&gateways[1]).len(), 5);
}
