//! Responses of the S3 gateway have the elements that strict SDKs require.

use holdfast_tests::gateway::Gateway;
use holdfast_tests::shared;

const ONE_PART: &str = "<CompleteMultipartUpload><Part><PartNumber>1</PartNumber></Part></CompleteMultipartUpload>";

/// Returns the path and the query of an upload with one part.
fn begin_upload(gateway: &Gateway, key: &str) -> String {
    let id = gateway.ask(&format!("POST /{key}?uploads="), &[]).is(200).all("UploadId").remove(0);
    gateway.ask(&format!("PUT /{key}?partNumber=1&uploadId={id}"), &["-d", "data"]).is(200);
    format!("/{key}?uploadId={id}")
}

#[test]
fn listings_and_acls_have_an_owner() {
    let mut gateway = Gateway::s3(&shared::own_volume().0, &[]);
    gateway.ask("PUT /file", &["-d", "data"]).is(200);
    let upload = begin_upload(&gateway, "film");
    let wanted = [
        ("", "Owner StorageClass"),
        ("?fetch-owner=true&list-type=2", "Owner StorageClass"),
        ("?versions=", "Owner StorageClass KeyMarker VersionIdMarker"),
        ("?uploads=", "Owner Initiator StorageClass KeyMarker UploadIdMarker"),
        (&upload, "Owner Initiator StorageClass PartNumberMarker NextPartNumberMarker"),
        ("?acl=", "Owner Grant Permission"),
        ("/file?acl=", "Owner Grant Permission"),
    ];
    for (path, elements) in wanted {
        let answer = gateway.ask(&format!("GET {path}"), &[]).is(200);
        assert!(elements.split(' ').all(|name| answer.all(name).len() == 1), "{path}: {answer:?}");
    }
    assert!(gateway.ask("GET ?list-type=2", &[]).is(200).all("Owner").is_empty());
    gateway.ask("GET /absent?acl=", &[]).is(404);
    gateway.url = format!("http://{}", gateway.address);
    assert_eq!(gateway.ask("GET /", &[]).all("ID"), ["holdfast"]);
}

#[test]
fn an_error_has_one_message_and_the_id_of_its_request() {
    let gateway = Gateway::s3(&shared::own_volume().0, &[]);
    let errors = [
        (gateway.ask("GET /absent", &[]), "does not exist"),
        (gateway.ask("GET /absent", &["-u", "access:wrong"]), "secret key"),
        (gateway.ask("GET /absent?torrent=", &[]), "GetObjectTorrent"),
    ];
    for (error, words) in errors {
        assert!(matches!(&error.all("Message")[..], [only] if only.contains(words)), "{error:?}");
        assert_eq!(error.all("RequestId"), [error.header("x-amz-request-id")]);
    }
}

/// With the condition, each request that overlaps with the winner fails at its last step.
#[test]
fn all_concurrent_completions_of_an_upload_return_its_location() {
    let (meta, _mount) = shared::own_volume();
    let gateways = [Gateway::s3(&meta, &[]), Gateway::s3(&meta, &[])];
    for key in ["a%20b", "c/d", "e"] {
        let request = format!("POST {}", begin_upload(&gateways[0], key));
        let complete = |gateway: &Gateway| {
            let answer = gateway.ask(&request, &["-H", "If-None-Match: *", "-d", ONE_PART]).is(200);
            assert_eq!(answer.all("Location"), [format!("{}/{key}", gateway.url)]);
        };
        std::thread::scope(|scope| {
            for gateway in gateways.iter().cycle().take(6) {
                scope.spawn(move || complete(gateway));
            }
        });
        complete(&gateways[1]);
        assert_eq!(gateways[0].ask(&format!("GET /{key}"), &[]).body, "data");
    }
}

#[test]
fn a_304_has_the_headers_for_caches() {
    let gateway = Gateway::s3(&shared::own_volume().0, &[]);
    let headers = ["-H", "Cache-Control: max-age=60", "-H", "Expires: Thu, 01 Jan 2037 00:00:00 GMT", "-d", "p {}"];
    gateway.ask("PUT /style", &headers).is(200);
    for request in ["GET /style", "GET /style?response-cache-control=no-cache"] {
        let whole = gateway.ask(request, &[]).is(200);
        let short = gateway.ask(request, &["-H", &format!("If-None-Match: {}", whole.header("etag"))]).is(304);
        for name in ["etag", "cache-control", "expires", "last-modified"] {
            assert!(!whole.header(name).is_empty() && short.header(name) == whole.header(name), "{name}: {short:?}");
        }
    }
}
