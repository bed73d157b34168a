//! Without a signature, a client can only get objects below the directories of `--anonymous-read`.

use crate::gateways::signatures::curl;
use holdfast_tests::gateway::Gateway;
use holdfast_tests::shared;
use std::fs;

#[test]
fn anonymous_clients_read_public_objects_and_nothing_else() {
    let (meta, mount) = shared::own_volume();
    for dir in ["site", "site/images", "site/images/2026", "site/images/.snapshots", "site/images-private"] {
        fs::create_dir(mount.path(dir)).expect("makes");
        fs::write(mount.path(dir).join("file"), "data").expect("writes");
    }
    std::os::unix::fs::symlink("..", mount.path("site/images/up")).expect("links");
    let private = Gateway::s3(&meta, &[]);
    curl(&format!("{}/site/images/file", private.url), &[]).is(403);
    let single = Gateway::s3(&meta, &["--anonymous-read", "/site/images"]);
    let multi = Gateway::s3(&meta, &["--anonymous-read", "/other,/site/images/", "--multi-buckets"]);
    for base in [single.url.clone(), format!("http://{}", multi.address)] {
        let ask = |path: &str, args: &[&str]| curl(&format!("{base}/site/{path}"), args);
        assert_eq!(ask("images/2026/file?v=2", &[]).is(200).body, "data");
        assert_eq!(ask("images/file", &["-H", "Range: bytes=0-0,2-2"]).is(200).body, "data");
        ask("images/file", &["--head"]).is(200);
        ask("images/up/file", &[]).is(404);
        for path in ["file", "absent", "images-private/file", "images/..%2Ffile", "images/.snapshots/file", "images/"] {
            ask(path, &[]).is(403);
        }
        for query in ["acl", "tagging", "attributes", "uploadId=a", "response-content-type=text/html"] {
            ask(&format!("images/file?{query}"), &[]).is(403);
        }
        for (method, query) in [("PUT", ""), ("DELETE", ""), ("PUT", "?renameObject"), ("POST", "?uploadId=a")] {
            ask(&format!("images/file{query}"), &["-X", method]).is(403);
        }
        ask("?list-type=2&prefix=images/", &[]).is(403);
        curl(&format!("{base}/?prefix=site/images/"), &[]).is(403);
    }
    shared::cluster().holdfast(&["gateway", &meta, "--anonymous-read", ""]).refused(2, "/site/images");
}
