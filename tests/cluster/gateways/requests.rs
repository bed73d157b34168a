//! The S3 gateway obeys a request, or refuses it. It never takes a request for another one.

use crate::gateways::signatures::{bucket_of, curl, presigned};
use holdfast_tests::cluster::{Cluster, Shape};
use holdfast_tests::gateway::Gateway;
use holdfast_tests::process::wait_for;
use holdfast_tests::shared;
use std::fs;

/// The sub-resources in Amazon's model of S3 (botocore 1.43.115) that the gateway has for no method.
const ABSENT: &str = "abac,accelerate,analytics,annotation,encryption,intelligent-tiering,inventory,\
    legal-hold,lifecycle,logging,metadataAnnotationTable,metadataConfiguration,metadataInventoryTable,\
    metadataJournalTable,metadataTable,metrics,notification,object-lock,ownershipControls,policy,policyStatus,\
    publicAccessBlock,replication,requestPayment,restore,retention,select,session,torrent,website";

/// Sends a request for each of the queries, which have commas between them.
fn all_are_refused(gateway: &Gateway, request: &str, queries: &str) {
    let (method, path) = request.split_once(' ').expect("a method and a path");
    for query in queries.split(',') {
        let query = if query.contains('=') { query.to_owned() } else { format!("{query}=") };
        let answer = gateway.ask(&format!("{method} {path}?{query}"), &[]);
        assert_eq!(answer.status, 501, "{request}?{query}: {answer:?}");
    }
}

#[test]
fn a_sub_resource_is_not_taken_for_its_object() {
    let (meta, mount) = shared::own_volume();
    fs::write(mount.path("file"), "precious").expect("writes");
    let gateway = Gateway::s3(&meta, &[]);
    let of_others = "ofTomorrow,acl,attributes,uploads,versions,cors,partNumber=1,versionId=old";
    all_are_refused(&gateway, "PUT /file", &format!("{ABSENT},{of_others},uploadId=abc"));
    all_are_refused(&gateway, "DELETE /file", &format!("{ABSENT},{of_others},renameObject"));
    all_are_refused(&gateway, "GET /file", &format!("{ABSENT},versionId=old"));
    assert_eq!(fs::read(mount.path("file")).expect("is there"), b"precious");
}

#[test]
fn a_sub_resource_is_not_taken_for_its_bucket() {
    let (meta, mount) = shared::own_volume();
    fs::create_dir(mount.path("empty")).expect("makes");
    let mut gateway = Gateway::s3(&meta, &["--multi-buckets"]);
    gateway.url = format!("http://{}", gateway.address);
    all_are_refused(&gateway, "DELETE /empty", &format!("{ABSENT},acl,attributes,ofTomorrow,versioning,uploads"));
    all_are_refused(&gateway, "PUT /new", &format!("{ABSENT},acl,attributes,ofTomorrow,renameObject"));
    all_are_refused(&gateway, "GET /empty", &format!("{ABSENT},attributes,list-type=3,start-after=a"));
    assert!(mount.path("empty").exists() && !mount.path("new").exists());
}

#[test]
fn a_header_that_would_change_the_meaning_is_refused() {
    let (meta, mount) = shared::own_volume();
    fs::write(mount.path("file"), "precious").expect("writes");
    let gateway = Gateway::s3(&meta, &[]);
    let headers = [
        "x-amz-rename-source: other",
        "x-amz-acl: public-read",
        "x-amz-grant-read: id=1",
        "x-amz-storage-class: GLACIER",
        "x-amz-website-redirect-location: /other",
        "x-amz-expected-bucket-owner: 111122223333",
        "x-amz-checksum-of-tomorrow: AAAA",
        "x-amz-copy-source-range: bytes=0-1",
        "Content-Range: bytes 0-0/8",
        "If-Unmodified-Since: Thu, 01 Jan 2015 00:00:00 GMT",
    ];
    for header in headers {
        gateway.ask("PUT /file", &["-H", header, "-d", "x"]).is(501);
        gateway.ask("DELETE /file", &["-H", header]).is(501);
    }
    gateway.ask("DELETE /file", &["-H", "If-None-Match: *"]).is(501);
    gateway.ask("DELETE /file", &["-H", "x-amz-tagging: a=b"]).is(501);
    let old = "<Delete><Object><Key>file</Key><VersionId>old</VersionId></Object></Delete>";
    gateway.ask("POST ?delete=", &["-d", old]).is(501);
    let source = format!("x-amz-copy-source: {}/file", bucket_of(&gateway));
    gateway.ask("PUT /copy", &["-H", &format!("{source}?versionId=old")]).is(501);
    gateway.ask("PUT /file?partNumber=1&uploadId=a&uploadId=a", &["-d", "x"]).is(400);
    assert_eq!(fs::read(mount.path("file")).expect("is there"), b"precious");
    gateway.ask("PUT /copy", &["-H", &format!("{source}?versionId=null")]).is(200);
}

#[test]
fn what_changes_nothing_is_accepted() {
    let gateway = Gateway::s3(&shared::own_volume().0, &[]);
    let headers =
        ["x-amz-acl: private", "x-amz-storage-class: STANDARD_IA", "x-amz-user-agent: sdk", "amz-sdk-request: a=1"];
    let args: Vec<&str> = headers.into_iter().flat_map(|header| ["-H", header]).chain(["-d", "data"]).collect();
    gateway.ask("PUT /file?x-id=PutObject&x-user=me", &args).is(200);
    let read = gateway.ask("GET /file?_=1&nocache=&v=2&versionId=null&x-id=GetObject", &["-H", "x-amz-new: 1"]);
    assert_eq!(read.is(200).body, "data");
    assert_eq!(gateway.ask("GET ?fetch-owner=true&list-type=2&metadata=true", &[]).is(200).all("Key"), ["file"]);
    gateway.ask("DELETE /file?versionId=null&x-id=DeleteObject", &[]).is(204);
    gateway.ask("GET /file", &[]).is(404);
}

#[test]
fn an_object_keeps_the_tags_with_which_it_was_written() {
    let gateway = Gateway::s3(&shared::own_volume().0, &[]);
    let tags = |key: &str| {
        let found = gateway.ask(&format!("GET /{key}?tagging="), &[]).is(200);
        [found.all("Key"), found.all("Value")].concat()
    };
    gateway.ask("PUT /file", &["-H", "x-amz-tagging: b=x%20y&a=1", "-d", "data"]).is(200);
    gateway.ask("PUT /file", &["-H", "x-amz-tagging: a=1&a=2", "-d", "other"]).is(400);
    let source = format!("x-amz-copy-source: {}/file", bucket_of(&gateway));
    gateway.ask("PUT /same", &["-H", &source, "-H", "x-amz-metadata-directive: REPLACE"]).is(200);
    gateway.ask("PUT /none", &["-H", &source, "-H", "x-amz-tagging-directive: REPLACE"]).is(200);
    assert_eq!([tags("file"), tags("same")], [["a", "b", "1", "x y"]; 2]);
    assert!(tags("none").is_empty());
    let id = gateway.ask("POST /parts?uploads=", &["-H", "x-amz-tagging: c=3"]).is(200).all("UploadId").remove(0);
    let part = gateway.ask(&format!("PUT /parts?partNumber=1&uploadId={id}"), &["-d", "data"]).is(200);
    let part = format!("<Part><PartNumber>1</PartNumber><ETag>{}</ETag></Part>", part.header("etag"));
    let parts = format!("<CompleteMultipartUpload>{part}</CompleteMultipartUpload>");
    gateway.ask(&format!("POST /parts?uploadId={id}"), &["-d", &parts]).is(200);
    assert_eq!(tags("parts"), ["c", "3"]);
}

#[test]
fn a_change_of_tags_changes_nothing_else() {
    let (meta, mount) = shared::own_volume();
    let gateway = Gateway::s3(&meta, &[]);
    fs::write(mount.path("written"), "data").expect("writes");
    gateway.ask("PUT /put", &["-H", "x-amz-tagging: old=1", "-H", "x-amz-meta-colour: red", "-d", "data"]).is(200);
    let xml = "<Tagging><TagSet><Tag><Key>new</Key><Value>2</Value></Tag></TagSet></Tagging>";
    for key in ["put", "written"] {
        let tagging = |method: &str, args: &[&str]| gateway.ask(&format!("{method} /{key}?tagging="), args);
        let before = gateway.ask(&format!("GET /{key}"), &[]);
        tagging("PUT", &["-d", xml]).is(200);
        tagging("PUT", &[]).is(400);
        assert_eq!(tagging("PUT", &["-d", &xml.replace("new", "")]).all("Code"), ["InvalidTag"]);
        assert_eq!(tagging("PUT", &["-d", xml, "-H", "x-amz-checksum-crc32: AAAAAQ=="]).all("Code"), ["BadDigest"]);
        assert_eq!(tagging("GET", &[]).all("Key"), ["new"]);
        assert_eq!(gateway.ask(&format!("GET /{key}"), &[]).header("x-amz-tagging-count"), "1");
        tagging("DELETE", &[]).is(204);
        assert!(tagging("GET", &[]).is(200).all("Key").is_empty());
        let after = gateway.ask(&format!("GET /{key}"), &[]);
        for name in ["etag", "last-modified", "content-type", "x-amz-meta-colour"] {
            assert_eq!(after.header(name), before.header(name), "{name} of {key}");
        }
        assert_eq!(after.body, "data");
    }
    gateway.ask("PUT /absent?tagging=", &["-d", xml]).is(404);
}

#[test]
fn headers_that_http_lets_a_server_ignore_fail_no_request_and_bypass_no_check() {
    let gateway = Gateway::s3(&shared::own_volume().0, &[]);
    gateway.ask("PUT /file", &["-H", "Expires: 0", "-d", "precious"]).is(200);
    let url = format!("{}/file", gateway.url);
    for header in ["Range: bytes=0-1,4-5", "Range: lines=1-2", "If-Modified-Since: 0", "If-Unmodified-Since: never"] {
        let answer = gateway.ask("GET /file?response-content-language=a%20b%2Bc", &["-H", header]).is(200);
        assert_eq!(answer.body, "precious");
        assert_eq!(answer.header("content-language"), "a b+c");
        assert_eq!(answer.header("expires"), "Thu, 01 Jan 1970 00:00:00 GMT");
        gateway.ask("GET /file", &["-H", header, "-u", "access:wrong"]).is(403);
        curl(&url, &["-H", header]).is(403);
    }
    for date in ["Tue, 1 Jan 2019 00:00:00 GMT", "Tuesday, 01-Jan-19 00:00:00 GMT", "Tue Jan 15 00:00:00 2019"] {
        gateway.ask("GET /file", &["-H", &format!("If-Unmodified-Since: {date}")]).is(412);
    }
    let put = ["-X", "PUT", "-H", "Expires: 0", "-d", "other"];
    curl(&url, &put).is(403);
    let wrong_hash = format!("x-amz-content-sha256: {}", "0".repeat(64));
    gateway.ask("PUT /file", &[&put[..], &["-H", &wrong_hash]].concat()).is(400);
    gateway.ask("PUT /file?ofTomorrow=", &put).is(501);
    assert_eq!(gateway.ask("GET /file", &[]).body, "precious");
    curl(&presigned(&gateway, "file", 600, &[]), &put).is(200);
}

#[test]
fn ranges_and_conditions_are_those_of_http() {
    let gateway = Gateway::s3(&shared::own_volume().0, &[]);
    let etag = gateway.ask("PUT /file", &["-d", "precious"]).is(200).header("etag").to_owned();
    let part = gateway.ask("GET /file?partNumber=1", &[]).is(206);
    assert_eq!(part.header("content-range"), "bytes 0-7/8");
    gateway.ask("GET /file?partNumber=1", &["-H", "Range: bytes=4-"]).is(400);
    let (weak, long_ago) = (format!("W/{etag}"), "Thu, 01 Jan 2015 00:00:00 GMT");
    let known = [(&*etag, "ious"), (part.header("last-modified"), "ious")];
    for (known, body) in known.into_iter().chain(["\"other\"", &weak, long_ago].map(|stale| (stale, "precious"))) {
        let answer = gateway.ask("GET /file", &["-H", "Range: bytes=4-", "-H", &format!("If-Range: {known}")]);
        assert_eq!(answer.body, body, "{known}");
    }
    let list = format!("\"a\", W/\"b\", {etag}");
    gateway.ask("GET /file", &["-H", &format!("If-Match: {list}")]).is(200);
    gateway.ask("GET /file", &["-H", &format!("If-None-Match: {list}")]).is(304);
    gateway.ask("PUT /file", &["-H", &format!("If-None-Match: {list}"), "-d", "x"]).is(412);
    gateway.ask("DELETE /file", &["-H", "If-Match: \"a\", \"b\""]).is(412);
    gateway.ask("DELETE /file", &["-H", &format!("If-Match: {list}")]).is(204);
}

#[test]
fn uploads_are_listed_with_a_delimiter() {
    let gateway = Gateway::s3(&shared::own_volume().0, &[]);
    gateway.ask("POST /{a/1,a/2,b,c/1}?uploads=", &[]).is(200);
    let all = gateway.ask("GET ?delimiter=%2F&uploads=", &[]).is(200);
    assert_eq!([all.all("CommonPrefixes><Prefix"), all.all("Key")].concat(), ["a/", "c/", "b"]);
    let next = gateway.ask("GET ?delimiter=%2F&key-marker=a%2F&max-uploads=1&upload-id-marker=&uploads=", &[]).is(200);
    assert_eq!([next.all("CommonPrefixes><Prefix"), next.all("Key")].concat(), ["b"]);
}

#[test]
fn a_bucket_in_the_host_name_is_never_taken_for_another_one() {
    let (meta, mount) = shared::own_volume();
    ["photos", "my.films", "other"].iter().for_each(|bucket| fs::create_dir(mount.path(bucket)).expect("makes"));
    let start = |flags: &[&str]| {
        let mut gateway = Gateway::s3(&meta, flags);
        gateway.url = format!("http://{}", gateway.address);
        gateway
    };
    let put = |gateway: &Gateway, host: &str, path: &str| {
        gateway.ask(&format!("PUT {path}"), &["-H", &format!("Host: {host}"), "-d", "x"])
    };
    let unaware = start(&["--multi-buckets"]);
    assert!(put(&unaware, "photos.s3.test", "/other/a").is(400).body.contains("--domain s3.test"));
    unaware.ask("GET /?list-type=2", &["-H", "Host: my.films.s3.test"]).is(400);
    put(&unaware, "photos.localhost:9000", "/other/b").is(200);
    put(&unaware, "gateway.s3.test", "/photos/c").is(200);
    put(&unaware, "photos.s3.test", "/photos/d").is(200);
    put(&unaware, "gateway.localhost", "/photos/e").is(200);

    let aware = start(&["--multi-buckets", "--domain", "test,S3.test:9000"]);
    put(&aware, "photos.s3.test:443", "/other/f").is(200);
    put(&aware, "my.films.s3.test", "/g").is(200);
    put(&aware, "s3.test", "/photos/h").is(200);
    put(&aware, "missing.s3.test", "/other/i").is(404);
    aware.ask("PUT /", &["-H", "Host: new.s3.test"]).is(200);
    let listed = aware.ask("GET /?list-type=2", &["-H", "Host: photos.s3.test"]).is(200);
    assert_eq!(listed.all("Key"), ["c", "d", "e", "h", "other/b", "other/f"]);
    assert!(mount.path("my.films/g").exists() && mount.path("new").is_dir());
    assert_eq!(fs::read_dir(mount.path("other")).expect("lists").count(), 0);
}

#[test]
fn health_checks_need_no_account_and_follow_the_cluster() {
    let cluster = Cluster::start_as(Shape { node_count: 1, ..Shape::default() });
    let meta = cluster.format("served");
    let gateways = [Gateway::s3(&meta, &[]), Gateway::webdav(&meta, &[])];
    let status = |gateway: &Gateway, path: &str| curl(&format!("http://{}{path}", gateway.address), &[]).status;
    let all_become = |wanted: u16| {
        for gateway in &gateways {
            wait_for("the check to change", || (status(gateway, "/.s3/health/ready") == wanted).then_some(()));
            assert_eq!(status(gateway, "/.s3/health/live"), 200);
        }
    };
    assert_eq!(gateways.each_ref().map(|gateway| status(gateway, "/minio/health/live")), [200, 401]);
    all_become(200);
    gateways.iter().for_each(|gateway| assert!(gateway.ask("PUT /file", &["-d", "x"]).status < 300));
    cluster.kill(1);
    all_become(503);
    cluster.bring_back(&[1]);
    all_become(200);
    assert_eq!(gateways[0].metric("failures_total"), 0);
}
