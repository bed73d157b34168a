//! The Secret of a namespace changes while its pods run.

use super::Driver;
use crate::security::tls;
use holdfast_tests::process::{self, wait_for};
use holdfast_tests::tls::make_certificates;
use std::collections::BTreeMap;
use std::fs;
use std::io::Write;

#[test]
fn running_pods_take_a_renewed_secret_and_nobody_else_gets_its_use() {
    let dir = process::scratch_dir("tls");
    make_certificates(&dir, &["127.0.0.1".to_owned()]);
    let cluster = tls::start(&dir);
    let (meta, bucket) = (cluster.meta("tenants"), dir.join("bucket").to_string_lossy().into_owned());
    tls::leader(&dir, &meta);
    let holdfast = |words: &[&str]| tls::holdfast(&dir, Some("client"), words).ok("a command").stdout;
    holdfast(&["format", &meta, "--storage", "file", "--bucket", &bucket, "--no-sync"]);
    let with_new_key = |name: &str| -> BTreeMap<String, String> {
        let _ = fs::remove_file(dir.join(format!("{name}.key")));
        tls::holdfast(&dir, None, &["cert", "client", name, "--dir", dir.to_str().unwrap()]).ok("a certificate");
        let files = [("ca.crt", "ca", "pem"), ("tls.crt", name, "pem"), ("tls.key", name, "key")];
        let read = |stem, kind| fs::read_to_string(dir.join(stem).with_extension(kind)).expect("reads");
        files.map(|(key, stem, kind)| (key.to_owned(), read(stem, kind))).into()
    };
    let [old, new, stranger] = ["red", "red", "blue"].map(with_new_key);
    let mut driver = Driver::start(&meta);
    let publish = |driver: &Driver, pod: &str, secrets: &BTreeMap<String, String>| {
        driver.publish_as("tenants", pod, |request| request.secrets = secrets.clone()).expect("publishes")
    };
    let pods = ["one", "two"];
    let [place, _] = pods.map(|pod| publish(&driver, pod, &old));
    let (entry, mut file) = (driver.kept().remove(0), fs::File::create(place.join("f")).expect("creates"));
    let keys_in_use = || -> Vec<String> {
        let list = holdfast(&["cert", "list", &meta]);
        let lines = list.lines().filter(|line| line.contains("client/red"));
        lines.filter_map(|line| Some(line.split_whitespace().next()?.to_owned())).collect()
    };
    let old_key = wait_for("the first key", || keys_in_use().pop());

    let mismatched = new.clone().into_iter().chain([("tls.key".to_owned(), old["tls.key"].clone())]).collect();
    let empty = BTreeMap::new();
    for secrets in [[&stranger; 2], [&mismatched; 2], [&empty; 2], [&new, &old]] {
        for (pod, secrets) in pods.iter().zip(secrets) {
            publish(&driver, pod, secrets);
        }
        assert_eq!(fs::read_to_string(entry.join("tls.crt")).expect("reads"), old["tls.crt"]);
    }
    driver.publish_with("tenants", "two", "noatime").expect("a running pod keeps its options");
    assert_eq!(driver.publish("tenants/other", "two", false).expect_err("taken").code(), tonic::Code::AlreadyExists);

    driver.kill_node();
    driver.start_node(&meta);
    publish(&driver, "two", &new);
    wait_for("the new key alone", || matches!(&keys_in_use()[..], [key] if *key != old_key).then_some(()));
    file.write_all(b"renewed").and_then(|()| file.sync_all()).expect("the open file goes on");
    assert_eq!(fs::read(publish(&driver, "later", &new).join("f")).expect("reads"), b"renewed");
    assert_eq!(driver.kept().len(), 1, "a new pod shares the mount");
    publish(&driver, "outdated", &old);
    assert_eq!(driver.kept().len(), 2, "the old key must stand for itself");
    assert_eq!(fs::read_to_string(entry.join("tls.crt")).expect("reads"), new["tls.crt"]);
}
