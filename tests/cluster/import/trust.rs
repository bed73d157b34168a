//! Who gets the credentials of a source, and where they are kept.

use crate::security::access::{certificates, format, tls_flags};
use crate::security::tls::{holdfast, leader};
use holdfast_tests::cluster::{Cluster, Shape};
use holdfast_tests::files::files_below;
use holdfast_tests::files::write_key;
use holdfast_tests::mount::Mount;
use holdfast_tests::process::wait_for;
use holdfast_tests::s3::{ACCESS_KEY, SECRET_KEY};
use holdfast_tests::scene::OpenBucket;
use holdfast_tests::tls::env_of_nodes;
use std::fs;

#[test]
fn credentials_are_sealed_and_a_client_with_a_grant_reads_its_files_but_cannot_import() {
    let (dir, server) = (certificates(&["team"]), OpenBucket::start());
    let new_key = || holdfast(&dir, None, &["cert", "sealing-key"]).ok("a key").stdout;
    let (old, new, key_file) = (new_key(), new_key(), dir.join("secrets.key"));
    write_key(&key_file, &old);
    let mut env = env_of_nodes(&dir);
    env.push(("HOLDFAST_METAD_SECRETS_KEY".to_owned(), key_file.display().to_string()));
    let cluster = Cluster::prepare(Shape { node_count: 1, env, unverified: true, ..Shape::without_sync() });
    cluster.start_node(1);
    let (meta, url) = (cluster.meta("photos"), server.config.url.clone());
    leader(&dir, &meta);
    format(&dir, &cluster, "photos").ok("format");

    let keys = dir.join("keys.env").display().to_string();
    write_key(&keys, format!("AWS_ACCESS_KEY_ID={ACCESS_KEY}\nAWS_SECRET_ACCESS_KEY={SECRET_KEY}\n"));
    fs::write(server.dir.join("object"), b"shown").expect("writes");
    let import = ["import", &meta, "/team", "--storage", "s3", "--bucket", &url, "--credentials-file", &keys];
    let admin = |args: &[&str]| holdfast(&dir, Some("admin"), args).ok("an administrator's command");
    admin(&import);
    admin(&["access", "grant", &meta, "team", "--subdir", "/team"]);
    admin(&["access", "enforce", &meta, "--yes"]);
    holdfast(&dir, Some("team"), &import).refused(1, "no administrator");

    for keys in [format!("{new}{old}"), new] {
        cluster.terminate(1);
        fs::write(&key_file, keys).expect("writes");
        cluster.start_node(1);
        wait_for("the new key", || cluster.node(1).log().contains("credentials of a source with the").then_some(()));
    }
    let flags = tls_flags(&dir, "team");
    let team = Mount::start_with(&meta, &flags.iter().map(String::as_str).collect::<Vec<_>>());
    assert_eq!(fs::read(team.path("object")).expect("reads"), b"shown");
    assert!(!admin(&["status", &meta]).stdout.contains(SECRET_KEY));
    for file in files_below(&cluster.node(1).dir) {
        let bytes = fs::read(&file).unwrap_or_default();
        assert!(!String::from_utf8_lossy(&bytes).contains(SECRET_KEY), "{} has the secret", file.display());
    }
}
