//! `holdfast objbench` passes on each server that the tests have, and each of its checks fails on a planted fault.

use crate::google::Google;
use crate::mounts::objects;
use holdfast_tests::faulty_http::{Fault, FaultyHttp, Manner, Quirk};
use holdfast_tests::process;
use holdfast_tests::s3::{ACCESS_KEY, S3Server};
use holdfast_tests::stores::{StoreConfig, StoreServer};
use serde_json::{Value, json};
use std::process::Command;
use std::time::Duration;

const CHECK_COUNT: usize = 20;
const SMALL: &str = "--block-size 256K --big-object-size 1M --small-objects 6 -p 4";

fn command(config: &StoreConfig, flags: &str) -> Command {
    let mut command = process::command("holdfast");
    command.args(["objbench", "--storage", config.kind, "--bucket", &config.url]);
    command.args(SMALL.split(' ')).args(flags.split_whitespace()).envs(config.variables.clone());
    command
}

/// It must end with `code`, and show no credential.
fn objbench(config: &StoreConfig, flags: &str, code: i32) -> String {
    let ended = process::run_within(command(config, flags), Duration::from_secs(240));
    assert_eq!(ended.code, Some(code), "{ended:#?}");
    for (variable, value) in config.variables.iter().filter(|(name, _)| *name != "AZURE_STORAGE_ACCOUNT") {
        assert!(!ended.stdout.contains(value) && !ended.stderr.contains(value), "{variable} is shown");
    }
    ended.stdout
}

fn report(config: &StoreConfig, flags: &str, code: i32) -> Value {
    objbench(config, &format!("--json {flags}"), code).parse().expect("JSON")
}

fn with_result<'a>(report: &'a Value, result: &str) -> Vec<&'a str> {
    let checks = report["checks"].as_array().expect("checks").iter();
    checks.filter(|check| check["result"] == result).filter_map(|check| check["check"].as_str()).collect()
}

fn passes(config: &StoreConfig) {
    let report = report(config, "", 0);
    assert_eq!(report["checks"].as_array().map(Vec::len), Some(CHECK_COUNT), "{report:#}");
    let speeds = report["results"].as_array().expect("results");
    assert!(speeds.len() == 7 && speeds.iter().all(|speed| speed["p50_ms"].as_f64() > Some(0.0)), "{report:#}");
    assert_eq!((&report["flags"], objects(config)), (&json!([]), vec![]), "{report:#}");
}

fn behind_a_proxy(manner: Manner) -> (S3Server, FaultyHttp, StoreConfig) {
    let server = S3Server::start();
    let proxy = FaultyHttp::start_like(server.port(), manner);
    let config = StoreConfig::s3(&server).through(proxy.port);
    (server, proxy, config)
}

#[test]
fn a_directory_passes_and_keeps_only_what_it_had() {
    let dir = process::scratch_dir("objbench");
    std::fs::write(dir.join("other"), "kept").expect("writes");
    let said = objbench(&StoreConfig::directory(&dir), "--no-sync", 0);
    assert!(said.contains("get blocks") && said.contains("This store works"), "{said}");
    assert_eq!(std::fs::read_dir(&dir).expect("lists").count(), 1);
}

#[test]
fn s3_passes() {
    let server = S3Server::start();
    passes(&StoreConfig::s3(&server));
}

#[test]
fn google_passes() {
    let google = Google::start();
    passes(&google.config);
}

#[test]
fn azure_passes() {
    let server = StoreServer::azure();
    passes(&server.config);
}

#[test]
fn webdav_passes() {
    let server = StoreServer::webdav();
    passes(&server.config);
    assert_eq!(std::fs::read_dir(server.dir.join("files/share")).expect("lists").count(), 0);
}

#[test]
fn a_folder_that_webdav_only_claims_to_have_deleted_fails_the_clean_up() {
    let server = StoreServer::webdav();
    let proxy = FaultyHttp::start(server.port, false);
    proxy.inject("DELETE", "", Fault::Status(204), u32::MAX);
    let report = report(&server.config.through(proxy.port), "--skip-functional-tests", 1);
    assert_eq!(with_result(&report, "failed"), ["clean-up"], "{report:#}");
}

#[test]
fn each_check_fails_on_its_fault() {
    let (_server, proxy, config) = behind_a_proxy(Manner { body_max: Some(200_000), ..Manner::default() });
    proxy.inject("PUT", "/overwrite/", Fault::Slow(Duration::ZERO), 1);
    let all_deleted = format!("<DeleteResult>{}</DeleteResult>", "<Deleted/>".repeat(1000));
    proxy.inject("POST", "?delete", Fault::Says(200, all_deleted.leak()), 1);
    let faults = [
        ("get", "PUT", "/get/", Fault::Swallow),
        ("overwrite", "PUT", "/overwrite/", Fault::Swallow),
        ("head", "HEAD", "/head/", Fault::Receipt("content-length", "7")),
        ("range", "GET", "/range/", Fault::FlipReply),
        ("missing object", "GET", "/missing/", Fault::Status(403)),
        ("empty object", "PUT", "/empty/", Fault::Status(411)),
        ("copy", "GET", "/copy/to", Fault::FlipReply),
        ("list", "GET", "%2Flist%2F", Fault::Status(403)),
        ("long listing", "PUT", "/many/3", Fault::Swallow),
        ("delete", "DELETE", "/delete/", Fault::Status(204)),
        ("bulk delete", "DELETE", "/bulk/", Fault::Status(204)),
        ("versions", "", "/versions/", Fault::Receipt("etag", "\"always\"")),
        ("names", "PUT", "/names/", Fault::Swallow),
        ("metadata", "HEAD", "/metadata/", Fault::Receipt("x-amz-meta-holdfast", "")),
        ("large object", "POST", "?uploads", Fault::Status(501)),
        ("load", "GET", "/small/2", Fault::FlipReply),
        ("bucket settings", "PUT", "/put/", Fault::Receipt("x-amz-expiration", "rule-id=\"old\"")),
        ("clean-up", "DELETE", "/metadata/", Fault::Status(403)),
    ];
    faults.iter().for_each(|(_, method, part, fault)| proxy.inject(method, part, fault.clone(), u32::MAX));
    let report = report(&config, "", 1);
    assert_eq!(
        (with_result(&report, "ok"), with_result(&report, "failed").len()),
        (vec!["put"], CHECK_COUNT - 1),
        "{report:#}"
    );
    let flags = ["--block-size 128KiB", "--option disable_bulk_delete=true", "--option verify_puts=true"];
    assert_eq!(report["flags"], json!(flags), "{report:#}");
}

#[test]
fn a_refused_put_ends_it_with_the_option_that_helps_and_without_secrets() {
    let (_server, proxy, mut config) = behind_a_proxy(Manner::default());
    proxy.inject("PUT", "", Fault::Says(400, "<Error><Code>InvalidRequest</Code></Error>"), 1);
    let report = report(&config, "--option checksum=crc64nvme", 1);
    assert_eq!((with_result(&report, "failed"), &report["flags"]), (vec!["put"], &json!(["--option checksum=none"])));
    assert_eq!(objects(&config), [""; 0]);

    // The keys of a machine are not among the secrets of the settings, and S3 repeats them in its errors.
    config.variables.push(("AWS_SESSION_TOKEN", "a-session-token".into()));
    let repeats = format!(
        "<Error><Code>SignatureDoesNotMatch</Code><AWSAccessKeyId>{ACCESS_KEY}</AWSAccessKeyId>\
         <CanonicalRequest>PUT\nx-amz-security-token:a-session-token\n</CanonicalRequest></Error>"
    );
    proxy.inject("PUT", "", Fault::Says(403, repeats.leak()), u32::MAX);
    assert!(objbench(&config, "--machine-credentials", 1).contains("SignatureDoesNotMatch"));

    proxy.heal();
    proxy.set_quirks(&[Quirk::OtherRegion]);
    assert!(objbench(&config, "", 1).contains("`holdfast format`: --region eu-west-1"));
}

#[test]
fn a_busy_store_gets_fewer_requests_and_an_interrupt_leaves_nothing() {
    let (_server, proxy, config) = behind_a_proxy(Manner::default());
    proxy.inject("PUT", "/blocks/", Fault::Status(503), 2);
    let report = report(&config, "--skip-functional-tests", 0);
    assert_eq!(
        (with_result(&report, "warning"), &report["flags"]),
        (vec!["load"], &json!(["--option requests_max=2"]))
    );

    proxy.inject("PUT", "/head/", Fault::Status(500), u32::MAX);
    let mut child = process::spawn(command(&config, "")).expect("starts");
    process::wait_for("some objects", || (proxy.count(&Fault::Status(500)) > 0).then_some(()));
    assert!(process::signal(child.id(), libc::SIGINT));
    proxy.heal();
    assert_eq!((child.wait().expect("ends").code(), objects(&config)), (Some(1), vec![]));
}
