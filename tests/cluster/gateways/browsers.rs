//! Uploads from a browser to the S3 gateway: HTML forms and CORS.

use crate::gateways::signatures::{Signer, bucket_of, curl, presigned};
use base64::prelude::{BASE64_STANDARD, Engine};
use holdfast_tests::files::write_key;
use holdfast_tests::gateway::{ACCOUNT, Answer, Gateway};
use holdfast_tests::{process, shared};
use jiff::{SignedDuration, Timestamp};
use serde_json::json;
use std::fs;

/// Posts a form that was signed so many minutes ago, for an hour and for keys that begin with "up/". Its policy allows
/// any value in the other fields. `file`: in the syntax of curl.
fn post(gateway: &Gateway, age: i64, fields: &[(&str, &str)], file: &str) -> Answer {
    let then = Timestamp::now() - SignedDuration::from_mins(age);
    let signer = Signer::at(then);
    let credential = format!("{}/{}", ACCOUNT.0, signer.scope);
    let own =
        [("x-amz-algorithm", "AWS4-HMAC-SHA256"), ("x-amz-credential", &credential), ("x-amz-date", &signer.date)];
    let mut conditions = vec![json!({"bucket": bucket_of(gateway)}), json!(["starts-with", "$key", "up/"])];
    conditions.extend(own.map(|(name, value)| json!({name: value})));
    conditions.extend(fields.iter().map(|(name, _)| json!(["starts-with", format!("${name}"), ""])));
    let expiration = (then + SignedDuration::from_hours(1)).strftime("%Y-%m-%dT%H:%M:%SZ").to_string();
    let policy = BASE64_STANDARD.encode(json!({"expiration": expiration, "conditions": conditions}).to_string());
    let signature = signer.sign(&policy);
    let signed = [("policy", policy.as_str()), ("x-amz-signature", &signature)];
    let all: Vec<_> = fields.iter().chain(&own).chain(&signed).map(|(name, value)| format!("{name}={value}")).collect();
    let file = format!("file={file}");
    let args: Vec<&str> = all.iter().flat_map(|field| ["--form-string", field]).chain(["-F", &file]).collect();
    curl(&gateway.url, &args)
}

#[test]
fn a_form_lasts_as_long_as_its_policy() {
    let gateway = Gateway::s3(&shared::own_volume().0, &[]);
    let old = post(&gateway, 40, &[("key", "up/old")], "x").is(204);
    assert_eq!(old.header("etag"), "\"9dd4e461268c8034f5c8564e155c67a6\"");
    post(&gateway, 70, &[("key", "up/expired")], "x").is(403);
    assert_eq!(gateway.ask("GET ?list-type=2", &[]).is(200).all("Key"), ["up/old"]);
}

#[test]
fn the_fields_of_a_form_get_the_name_of_its_file() {
    let (meta, mount) = shared::own_volume();
    let (gateway, large) = (Gateway::s3(&meta, &[]), process::scratch_dir("form").join("large.bin"));
    let fields = [("key", "up/${filename}"), ("X-Amz-Meta-Name", "was ${filename}"), ("success_action_status", "201")];
    for (sent, name) in [("a b;c.txt", "a b;c.txt"), ("C:\\Users\\me\\größe", "größe"), ("../../d", "d")] {
        let answer = post(&gateway, 0, &fields, &format!("data;filename=\"{sent}\"")).is(201);
        assert_eq!(answer.all("Key"), [format!("up/{name}")]);
        assert_eq!(fs::read(mount.path(&format!("up/{name}"))).expect("reads"), b"data");
    }
    assert_eq!(gateway.ask("GET /up/d", &[]).is(200).header("x-amz-meta-name"), "was d");
    // Wherever the network cuts this, a piece ends like the beginning of a boundary.
    let data = "\r\n--".repeat(500_000) + "${filename}";
    fs::write(&large, &data).expect("writes");
    post(&gateway, 0, &fields, &format!("@{}", large.display())).is(201);
    assert!(fs::read_to_string(mount.path("up/large.bin")).expect("reads") == data);
    post(&gateway, 0, &[("key", "${filename}")], "x;filename=up/outside").is(400);
    post(&gateway, 0, &[("key", "up/${filename}/x")], "x;filename=..").is(400);
}

#[test]
fn a_field_of_a_form_is_obeyed_or_refused() {
    let (meta, mount) = shared::own_volume();
    let gateway = Gateway::s3(&meta, &[]);
    post(&gateway, 0, &[("key", "up/file"), ("acl", "private"), ("utf8", "yes")], "precious").is(204);
    let long = "x".repeat(70_000);
    let refused = [
        ("x-amz-server-side-encryption", "AES256", 501),
        ("x-amz-object-lock-legal-hold", "ON", 501),
        ("acl", "public-read", 501),
        ("tagging", "<Tagging/>", 501),
        ("x-amz-checksum-sha512", "AAAA", 400),
        ("Content-MD5", "1B2M2Y8AsgTpgAmY7PhCfg==", 400),
        ("If-None-Match", "*", 412),
        ("x-ignore-long", &long, 400),
    ];
    for (name, value, status) in refused {
        assert_eq!(post(&gateway, 0, &[("key", "up/file"), (name, value)], "x").status, status, "{name}");
    }
    assert_eq!(fs::read(mount.path("up/file")).expect("reads"), b"precious");
}

fn preflight(url: &str, origin: &str, method: &str, headers: &str) -> Answer {
    let all = [
        format!("Origin: {origin}"),
        format!("Access-Control-Request-Method: {method}"),
        format!("Access-Control-Request-Headers: {headers}"),
    ];
    curl(url, &["-X", "OPTIONS", "-H", &all[0], "-H", &all[1], "-H", &all[2]])
}

#[test]
fn a_page_may_do_what_the_cors_rules_of_its_bucket_allow() {
    let (meta, page) = (shared::own_volume().0, "https://app.example.com");
    let (first, other) = (Gateway::s3(&meta, &[]), Gateway::s3(&meta, &[]));
    let (url, origin) = (presigned(&other, "file", 600, &[]), format!("Origin: {page}"));
    preflight(&url, page, "PUT", "").is(403);
    first.ask("GET ?cors=", &[]).is(404);
    let rules = "<CORSConfiguration><CORSRule><AllowedOrigin>https://*.example.com</AllowedOrigin>\
        <AllowedMethod>PUT</AllowedMethod><AllowedHeader>Content-*</AllowedHeader><ExposeHeader>ETag</ExposeHeader>\
        <MaxAgeSeconds>60</MaxAgeSeconds></CORSRule></CORSConfiguration>";
    first.ask("PUT ?cors=", &["-d", &rules.replace("PUT", "PATCH")]).is(400);
    first.ask("PUT ?cors=", &["-d", rules]).is(200);
    assert_eq!(other.ask("GET ?cors=", &[]).is(200).all("AllowedOrigin"), ["https://*.example.com"]);

    let allowed = preflight(&url, page, "PUT", "content-type").is(200);
    let names = ["allow-origin", "allow-methods", "allow-headers", "max-age"];
    assert_eq!(
        names.map(|name| allowed.header(&format!("access-control-{name}"))),
        [page, "PUT", "content-type", "60"]
    );
    preflight(&other.url, page, "PUT", "").is(200);
    preflight(&url, "https://example.com.test", "PUT", "").is(403);
    preflight(&url, page, "DELETE", "").is(403);
    preflight(&url, page, "PUT", "content-type, x-other").is(403);
    let put = curl(&url, &["-X", "PUT", "-H", &origin, "-d", "x"]).is(200);
    assert_eq!(
        ["allow-origin", "expose-headers"].map(|name| put.header(&format!("access-control-{name}"))),
        [page, "ETag"]
    );
    let unsigned = curl(&format!("{}/file", other.url), &["-X", "PUT", "-H", &origin]).is(403);
    assert_eq!(unsigned.header("access-control-allow-origin"), page, "the page can read why");
    assert_eq!(other.ask("GET /file", &["-H", &origin]).is(200).header("access-control-allow-origin"), "");
    first.ask("DELETE ?cors=", &[]).is(204);
    preflight(&url, page, "PUT", "").is(403);
}

#[test]
fn origins_of_the_gateway_count_where_an_account_has_set_no_rules() {
    let ((meta, mount), file) = (shared::own_volume(), process::scratch_dir("accounts").join("accounts.toml"));
    fs::create_dir(mount.path("red")).expect("makes");
    write_key(&file, "red = { secret = 'r', path = '/red' }");
    let gateway = Gateway::s3(&meta, &["--cors-origin", "https://a.test/", "--accounts", &file.to_string_lossy()]);
    let rules = "<CORSConfiguration><CORSRule><AllowedOrigin>https://red.test</AllowedOrigin>\
        <AllowedMethod>GET</AllowedMethod></CORSRule></CORSConfiguration>";
    gateway.ask("PUT ?cors=", &["-u", "red:r", "-d", rules]).is(200);
    preflight(&gateway.url, "https://a.test", "DELETE", "authorization").is(200);
    preflight(&gateway.url, "https://red.test", "GET", "").is(200);
    preflight(&gateway.url, "https://b.test", "GET", "").is(403);
    let is_allowed = |account: &str, origin: &str| {
        let answer = gateway.ask("GET ", &["-u", account, "-H", &format!("Origin: {origin}")]).is(200);
        answer.header("access-control-allow-origin") == origin
    };
    assert_eq!(["https://a.test", "https://red.test"].map(|origin| is_allowed("red:r", origin)), [false, true]);
    assert_eq!(["https://a.test", "https://red.test"].map(|origin| is_allowed("access:secret", origin)), [true, false]);
}
