//! The S3 gateway looks at every checksum that a client states. The right values come from Python's hashlib and zlib,
//! and from the packages awscrt and xxhash.

use crate::gateways::signatures::bucket_of;
use holdfast_tests::gateway::Gateway;
use holdfast_tests::{process, shared};
use std::fs;

const WITH_CHECKSUM: &str = "x-amz-checksum-mode: ENABLED";
/// Of the text "precious".
const SUMS: [(&str, &str); 10] = [
    ("crc32", "qs+FLg=="),
    ("crc32c", "G6tl5w=="),
    ("crc64nvme", "GOYOYp8EjXI="),
    ("md5", "I/nVDs0gzMRk9K1FozKJSA=="),
    ("sha1", "QuY6lNvv9DGQ9sA/fFiFwByHwgA="),
    ("sha256", "FX/FUSGrLFmFLDXXisqY2EAEfl2WaMQj5NOxRuFXeQE="),
    ("sha512", "zoiPhizWWmZsJGj7unIvOyhC1L2zuCR9JkC34S705bPH5BvsRG65HIEa3KW1wvGUxRWxutbomkv2HtzwYMaEww=="),
    ("xxhash64", "1AXqIbL655Q="),
    ("xxhash3", "9NM0g0HbslY="),
    ("xxhash128", "WOxyk3hiU9OQ4LhbUFitNA=="),
];

#[test]
fn each_checksum_is_verified_in_a_header_and_in_a_trailer() {
    let (meta, mount) = shared::own_volume();
    let gateway = Gateway::s3(&meta, &[]);
    let chunked = |key: &str, announced: &str, data: &str, trailer: &str| {
        let headers = ["x-amz-content-sha256: STREAMING-UNSIGNED-PAYLOAD-TRAILER", "x-amz-decoded-content-length: 8"];
        let (announced, body) = (format!("x-amz-trailer: {announced}"), format!("8\r\n{data}\r\n0\r\n{trailer}\r\n"));
        gateway.ask(
            &format!("PUT /{key}"),
            &["-H", headers[0], "-H", headers[1], "-H", &announced, "--data-binary", &body],
        )
    };
    for (algorithm, sum) in SUMS {
        let name = format!("x-amz-checksum-{algorithm}");
        let (header, trailer) = (format!("{name}: {sum}"), format!("{name}:{sum}\r\n"));
        gateway.ask("PUT /right", &["-H", &header, "-d", "precious"]).is(200);
        chunked("right", &name, "precious", &trailer).is(200);
        assert_eq!(gateway.ask("PUT /wrong", &["-H", &header, "-d", "previous"]).all("Code"), ["BadDigest"], "{name}");
        assert_eq!(chunked("wrong", &name, "previous", &trailer).all("Code"), ["BadDigest"], "{name}");
    }
    chunked("wrong", "x-amz-checksum-crc32", "previous", "").is(400);
    chunked("wrong", "x-amz-checksum-sha1", "previous", "x-amz-checksum-crc32:qs+FLg==\r\n").is(400);
    chunked("wrong", "x-amz-checksum-new", "previous", "x-amz-checksum-new:AAAA\r\n").is(501);
    gateway
        .ask("PUT /wrong", &["-H", "x-amz-decoded-content-length: 1", "--data-binary", "1\r\nx\r\n0\r\n\r\n"])
        .is(400);
    assert!(!mount.path("wrong").exists());
}

#[test]
fn a_list_of_keys_that_was_damaged_deletes_nothing() {
    let (meta, mount) = shared::own_volume();
    fs::write(mount.path("file"), "x").expect("writes");
    let gateway = Gateway::s3(&meta, &[]);
    let delete =
        |sum| gateway.ask("POST ?delete=", &["-H", sum, "-d", "<Delete><Object><Key>file</Key></Object></Delete>"]);
    delete("Content-MD5: I/nVDs0gzMRk9K1FozKJSA==").is(400);
    delete("x-amz-checksum-crc32: qs+FLg==").is(400);
    assert!(mount.path("file").exists());
    delete("Content-MD5: uynfFa6ADcwf5dM537VpDw==").is(200);
    assert!(!mount.path("file").exists());
}

/// Each object is 5 MiB of "x", and "precious". The first part is sent or copied.
#[test]
fn a_multipart_upload_is_completed_only_with_its_checksums() {
    let ((meta, mount), first) = (shared::own_volume(), process::scratch_dir("part").join("first"));
    for path in [&first, &mount.path("source")] {
        fs::write(path, vec![b'x'; 5 << 20]).expect("writes");
    }
    let gateway = Gateway::s3(&meta, &[]);
    let source = format!("x-amz-copy-source: {}/source", bucket_of(&gateway));
    let (sent, copied) = (["-T", first.to_str().expect("is text")], ["-H", &source]);
    let uploads = [
        ("crc32", "FULL_OBJECT", "5BntKg==", "J9SApg==", sent),
        ("crc64nvme", "FULL_OBJECT", "PDS7qYmaGjM=", "9WWPdFs/8a8=", copied),
        ("crc32c", "COMPOSITE", "zZqfoA==-2", "nTMPqQ==", sent),
        ("crc32", "COMPOSITE", "J9SApg==", "J9SApg==-3", copied),
    ];
    for (number, (algorithm, kind, right, wrong, first)) in uploads.into_iter().enumerate() {
        let begin =
            [format!("x-amz-checksum-algorithm: {}", algorithm.to_uppercase()), format!("x-amz-checksum-type: {kind}")];
        let ids = gateway.ask(&format!("POST /{number}?uploads="), &["-H", &begin[0], "-H", &begin[1]]).all("UploadId");
        gateway.ask(&format!("PUT /{number}?partNumber=1&uploadId={}", ids[0]), &first).is(200);
        gateway.ask(&format!("PUT /{number}?partNumber=2&uploadId={}", ids[0]), &["-d", "precious"]).is(200);
        let complete = |header: &str, crc32: &str| {
            let last = format!("<Part><PartNumber>2</PartNumber><ChecksumCRC32>{crc32}</ChecksumCRC32></Part>");
            let body = format!(
                "<CompleteMultipartUpload><Part><PartNumber>1</PartNumber></Part>{last}</CompleteMultipartUpload>"
            );
            gateway.ask(&format!("POST /{number}?uploadId={}", ids[0]), &["-H", header, "-d", &body])
        };
        let [right, wrong] = [right, wrong].map(|sum| format!("x-amz-checksum-{algorithm}: {sum}"));
        assert_eq!(complete(&wrong, SUMS[0].1).all("Code"), ["BadDigest"], "{wrong}");
        assert_eq!(complete(&right, "AAAAAA==").all("Code"), ["InvalidPart"]);
        assert_eq!(complete("x-amz-mp-object-size: 8", SUMS[0].1).all("Code"), ["InvalidRequest"]);
        assert!(!mount.path(&number.to_string()).exists());
        complete(&right, SUMS[0].1).is(200);
        let stored = gateway.ask(&format!("HEAD /{number}"), &["--head", "-H", WITH_CHECKSUM]).is(200);
        assert!(stored.head.contains(&right), "{stored:?}");
        assert_eq!(stored.header("x-amz-checksum-type"), kind);
    }
}

#[test]
fn each_checksum_works_in_a_multipart_upload() {
    let gateway = Gateway::s3(&shared::own_volume().0, &[]);
    for (algorithm, sum) in SUMS {
        let element = format!("Checksum{}", algorithm.to_uppercase());
        let header = format!("x-amz-checksum-{algorithm}");
        let begun = gateway.ask("POST /film?uploads=", &["-H", &format!("x-amz-checksum-algorithm: {algorithm}")]);
        let id = begun.all("UploadId").remove(0);
        let part = gateway.ask(&format!("PUT /film?partNumber=1&uploadId={id}"), &["-d", "precious"]);
        assert_eq!(part.header(&header), sum);
        let complete = |sum: &str| {
            let part = format!("<Part><PartNumber>1</PartNumber><{element}>{sum}</{element}></Part>");
            let body = format!("<CompleteMultipartUpload><New>a<B/></New>{part}</CompleteMultipartUpload>");
            gateway.ask(&format!("POST /film?uploadId={id}"), &["-d", &body])
        };
        assert_eq!(complete("AAAA").all("Code"), ["InvalidPart"]);
        let of_object = complete(sum).is(200).all(&element);
        assert_eq!(of_object, [gateway.ask("GET /film", &["-H", WITH_CHECKSUM]).header(&header)]);
        let attributes = gateway.ask("GET /film?attributes=", &["-H", "x-amz-object-attributes: Checksum"]);
        assert_eq!(attributes.all(&element), [of_object[0].trim_end_matches("-1")]);
    }
}

#[test]
fn a_stored_checksum_is_returned_only_with_its_own_data() {
    let (meta, mount) = shared::own_volume();
    let gateway = Gateway::s3(&meta, &[]);
    let source = format!("x-amz-copy-source: {}/file", bucket_of(&gateway));
    for (algorithm, sum) in SUMS {
        let name = format!("x-amz-checksum-{algorithm}");
        assert_eq!(gateway.ask("PUT /file", &["-H", &format!("{name}: {sum}"), "-d", "precious"]).header(&name), sum);
        gateway.ask("PUT /copy", &["-H", &source, "-H", "x-amz-metadata-directive: REPLACE"]).is(200);
        let copy = gateway.ask("GET /copy", &["-H", WITH_CHECKSUM]);
        assert_eq!(copy.header(&name), sum);
        let found = gateway.ask("GET /file?attributes=", &["-H", "x-amz-object-attributes: ETag,Checksum,ObjectSize"]);
        assert_eq!(found.all(&format!("Checksum{}", algorithm.to_uppercase())), [sum]);
        assert_eq!(found.all("ETag"), [copy.header("etag").trim_matches('"')]);
        assert_eq!(found.all("ObjectSize"), ["8"]);
    }
    let unasked = gateway.ask("GET /file", &[]);
    let range = gateway.ask("GET /file", &["-H", WITH_CHECKSUM, "-H", "Range: bytes=1-"]);
    fs::write(mount.path("file"), "previous").expect("writes");
    gateway.ask("PUT /copy", &["-H", &source]).is(200);
    let changed = ["GET /file", "GET /copy"].map(|request| gateway.ask(request, &["-H", WITH_CHECKSUM]));
    for answer in changed.into_iter().chain([unasked, range]) {
        assert!(answer.body.ends_with("ious") && !answer.head.contains("checksum"), "{answer:?}");
    }
}

#[test]
fn a_copy_gets_the_checksum_that_it_asks_for() {
    let gateway = Gateway::s3(&shared::own_volume().0, &[]);
    gateway.ask("PUT /file", &["-d", "precious"]).is(200);
    for ((algorithm, sum), key) in SUMS.into_iter().zip(["copy", "file"].into_iter().cycle()) {
        let asked = format!("x-amz-checksum-algorithm: {algorithm}");
        gateway.ask(&format!("PUT /{key}"), &["-H", &gateway.copy_source("file"), "-H", &asked]).is(200);
        let copy = gateway.ask(&format!("GET /{key}"), &["-H", WITH_CHECKSUM]);
        assert_eq!(copy.header(&format!("x-amz-checksum-{algorithm}")), sum);
    }
}
