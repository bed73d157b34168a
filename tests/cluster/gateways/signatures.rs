//! Signatures of S3: what they must cover, how long they last, and what a presigned URL carries.

use aws_lc_rs::{digest, hmac};
use base64::prelude::{BASE64_STANDARD, Engine};
use holdfast_tests::gateway::{ACCOUNT, Answer, Gateway};
use holdfast_tests::{process, shared};
use jiff::{SignedDuration, Timestamp};
use std::fs;
use std::process::Command;

pub fn bucket_of(gateway: &Gateway) -> &str {
    gateway.url.rsplit('/').next().expect("a bucket")
}

/// A request that curl does not sign.
pub fn curl(url: &str, args: &[&str]) -> Answer {
    let mut curl = Command::new("curl");
    curl.args(["--silent", "--include", "--noproxy", "*", "-H", "Expect:", url]).args(args);
    let said = process::run(curl).stdout;
    let (head, body) = said.split_once("\r\n\r\n").unwrap_or_default();
    let status = head.split(' ').nth(1).and_then(|status| status.parse().ok()).unwrap_or(0);
    Answer { status, head: head.to_owned(), body: body.to_owned() }
}

/// Signs with version 4.
pub struct Signer {
    pub date: String,
    pub scope: String,
}

impl Signer {
    pub fn at(time: Timestamp) -> Signer {
        let scope = time.strftime("%Y%m%d/us-east-1/s3/aws4_request").to_string();
        Signer { date: time.strftime("%Y%m%dT%H%M%SZ").to_string(), scope }
    }

    pub fn sign(&self, text: &str) -> String {
        let step = |key: Vec<u8>, text: &str| {
            hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, &key), text.as_bytes()).as_ref().to_vec()
        };
        hex::encode(self.scope.split('/').chain([text]).fold(format!("AWS4{}", ACCOUNT.1).into(), step))
    }

    /// `headers`: sorted, each as `name:value`. Returns their names and the signature.
    fn request(&self, method_path_query: [&str; 3], headers: &[String]) -> (String, String) {
        let names: Vec<&str> = headers.iter().filter_map(|header| header.split(':').next()).collect();
        let (first, names) = (method_path_query.join("\n"), names.join(";"));
        let request = format!("{first}\n{}\n\n{names}\nUNSIGNED-PAYLOAD", headers.join("\n"));
        let hash = hex::encode(digest::digest(&digest::SHA256, request.as_bytes()));
        (names, self.sign(&format!("AWS4-HMAC-SHA256\n{}\n{}\n{hash}", self.date, self.scope)))
    }
}

/// A URL for a put. `more`: encoded parameters.
pub fn presigned(gateway: &Gateway, key: &str, seconds: u32, more: &[&str]) -> String {
    let signer = Signer::at(Timestamp::now());
    let (scope, date) = (signer.scope.replace('/', "%2F"), &signer.date);
    let own = format!(
        "X-Amz-Algorithm=AWS4-HMAC-SHA256&X-Amz-Credential={}%2F{scope}&X-Amz-Date={date}&X-Amz-Expires={seconds}&\
         X-Amz-SignedHeaders=host",
        ACCOUNT.0
    );
    let mut query: Vec<&str> = own.split('&').chain(more.iter().copied()).collect();
    query.sort_unstable();
    let (path, query) = (format!("/{}/{key}", bucket_of(gateway)), query.join("&"));
    let (_, signature) = signer.request(["PUT", &path, &query], &[format!("host:{}", gateway.address)]);
    format!("{}/{key}?{query}&X-Amz-Signature={signature}", gateway.url)
}

fn sign_v2(text: &str) -> String {
    let key = hmac::Key::new(hmac::HMAC_SHA1_FOR_LEGACY_USE_ONLY, ACCOUNT.1.as_bytes());
    BASE64_STANDARD.encode(hmac::sign(&key, text.as_bytes()))
}

#[test]
fn a_header_of_s3_that_is_not_signed_is_refused() {
    let (meta, mount) = shared::own_volume();
    fs::write(mount.path("plan"), "private").expect("writes");
    let (gateway, signer) = (Gateway::s3(&meta, &[]), Signer::at(Timestamp::now()));
    let (host, date) = (format!("host:{}", gateway.address), format!("x-amz-date:{}", signer.date));
    let put = |signed: &[String], unsigned: &str| {
        let (names, signature) = signer.request(["PUT", &format!("/{}/new", bucket_of(&gateway)), ""], signed);
        let credential = format!("Credential={}/{}", ACCOUNT.0, signer.scope);
        let auth =
            format!("Authorization: AWS4-HMAC-SHA256 {credential}, SignedHeaders={names}, Signature={signature}");
        let headers = [&auth, &date, "x-amz-content-sha256: UNSIGNED-PAYLOAD", unsigned].map(|header| ["-H", header]);
        curl(&format!("{}/new", gateway.url), &[headers.as_flattened(), &["-X", "PUT"]].concat())
    };
    let usual = [host, date.clone()];
    put(&usual, &format!("x-amz-copy-source: {}/plan", bucket_of(&gateway))).is(403);
    put(&usual, "x-amz-meta-colour: red").is(403);
    put(&usual[1..], "x-amz-user-agent: without a signed host").is(403);
    assert!(!mount.path("new").exists());
    put(&usual, "x-amz-user-agent: sdk").is(200);
}

#[test]
fn a_signature_of_version_2_lasts_a_quarter_of_an_hour() {
    let gateway = Gateway::s3(&shared::own_volume().0, &[]);
    gateway.ask("PUT /file", &["-d", "x"]).is(200);
    let date = |minutes, zone| {
        format!("{} {zone}", (Timestamp::now() + SignedDuration::from_mins(minutes)).strftime("%a, %d %b %Y %T"))
    };
    let get = |signed: String, headers: &[String]| {
        let signature = sign_v2(&format!("GET\n\n\n{signed}\n/{}/file", bucket_of(&gateway)));
        let auth = format!("Authorization: AWS {}:{signature}", ACCOUNT.0);
        let args: Vec<&str> = headers.iter().chain([&auth]).flat_map(|header| ["-H", header]).collect();
        curl(&format!("{}/file", gateway.url), &args).status
    };
    for (minutes, zone, status) in
        [(0, "GMT", 200), (-5, "+0000", 200), (5, "UTC", 200), (-20, "GMT", 403), (60, "GMT", 403)]
    {
        let then = date(minutes, zone);
        assert_eq!(get(then.clone(), &[format!("Date: {then}")]), status, "{then}");
        let headers = [format!("x-amz-date: {then}"), format!("Date: {}", date(0, "GMT"))];
        assert_eq!(get(format!("\nx-amz-date:{then}"), &headers), status, "{then}");
    }
    assert_eq!(get("never".to_owned(), &["Date: never".to_owned()]), 403);
    let old = date(-20, "GMT");
    let signature = sign_v2(&format!("GET\n\n\n\nx-amz-date:{old}\n/{}/file", bucket_of(&gateway)));
    let headers = [format!("Authorization: AWS {}:{signature}", ACCOUNT.0), format!("Date: {}", date(0, "GMT"))];
    let in_query = format!("{}/file?x-amz-date={}", gateway.url, old.replace(' ', "%20"));
    curl(&in_query, &["-H", &headers[0], "-H", &headers[1]]).is(403);
}

#[test]
fn the_query_of_a_presigned_url_carries_headers() {
    let (meta, mount) = shared::own_volume();
    let gateway = Gateway::s3(&meta, &[]);
    let put = |key: &str, more: &[&str]| curl(&presigned(&gateway, key, 600, more), &["-X", "PUT", "-d", "precious"]);
    // As the SDKs for JavaScript make it, with the CRC32 of no data.
    let usual = [
        "Cache-Control=no-cache",
        "X-Amz-Content-Sha256=UNSIGNED-PAYLOAD",
        "x-amz-checksum-crc32=AAAAAA%3D%3D",
        "x-amz-meta-colour=dark%20red",
        "x-amz-sdk-checksum-algorithm=CRC32",
        "x-id=PutObject",
    ];
    put("file", &usual).is(200);
    let found = gateway.ask("GET /file", &[]).is(200);
    assert_eq!(["x-amz-meta-colour", "cache-control"].map(|name| found.header(name)), ["dark red", "no-cache"]);
    put("new", &["x-amz-checksum-crc32=AAAAAQ%3D%3D"]).is(400);
    put("new", &["x-amz-meta-lines=a%0Ab"]).is(400);
    put("new", &["x-amz-server-side-encryption=AES256"]).is(501);
    put("new", &["X-Amz-Acl=public-read"]).is(501);
    curl(&presigned(&gateway, "new", 8 * 86_400, &[]), &["-X", "PUT"]).is(400);
    let url = presigned(&gateway, "new", 7 * 86_400, &["x-amz-meta-colour=red"]);
    curl(&url, &["-X", "PUT", "-H", "x-amz-meta-colour: blue"]).is(403);
    assert!(!mount.path("new").exists());
    curl(&url, &["-X", "PUT", "-H", "x-amz-meta-colour: red"]).is(200);
    let source = format!("x-amz-copy-source={}%2Ffile", bucket_of(&gateway));
    curl(&presigned(&gateway, "copy", 600, &[&source]), &["-X", "PUT"]).is(200);
    assert_eq!(fs::read(mount.path("copy")).expect("reads"), b"precious");
}

/// boto3 presigns with version 2, unless it is told otherwise.
#[test]
fn a_url_of_version_2_carries_only_the_headers_that_it_has_signed() {
    let gateway = Gateway::s3(&shared::own_volume().0, &[]);
    let ends = Timestamp::now().as_second() + 600;
    let signature = sign_v2(&format!("PUT\n\n\n{ends}\nx-amz-meta-colour:red\n/{}/file", bucket_of(&gateway)));
    let signature = signature.replace('+', "%2B").replace('=', "%3D");
    let url = format!("{}/file?AWSAccessKeyId={}&Expires={ends}&Signature={signature}", gateway.url, ACCOUNT.0);
    curl(&format!("{url}&x-amz-meta-colour=red&x-amz-meta-size=L"), &["-X", "PUT"]).is(403);
    curl(&format!("{url}&x-amz-meta-colour=red"), &["-X", "PUT"]).is(200);
    assert_eq!(gateway.ask("GET /file", &[]).is(200).header("x-amz-meta-colour"), "red");
}

#[test]
fn a_signature_of_version_2_covers_the_bucket_in_the_host_and_sub_resources() {
    let gateway = Gateway::s3(&shared::own_volume().0, &["--domain", "s3.test"]);
    gateway.ask("PUT /a%20b", &["-d", "data"]).is(200);
    let bucket = bucket_of(&gateway);
    let date = Timestamp::now().strftime("%a, %d %b %Y %T +0000").to_string();
    let signature = sign_v2(&format!("GET\n\n\n{date}\nx-amz-a:1,2\n/{bucket}/a%20b?tagging&versionId=null"));
    let authorization = format!("Authorization: AWS {}:{signature}", ACCOUNT.0);
    let headers: [&str; 5] =
        [&authorization, &format!("Date: {date}"), &format!("Host: {bucket}.s3.test"), "x-amz-a: 1", "x-amz-a: 2"];
    let args: Vec<&str> = headers.into_iter().flat_map(|header| ["-H", header]).collect();
    curl(&format!("http://{}/a%20b?versionId=null&x-id=1&tagging", gateway.address), &args).is(200);
    curl(&format!("http://{}/a%20b?versionId=null", gateway.address), &args).is(403);
}
