//! The next process of a mount knows all that the last one knew, and needs nothing that it did not need.

use super::{How, volume};
use crate::security::tls::{holdfast, leader};
use holdfast_tests::cluster::{Cluster, Shape};
use holdfast_tests::files::write_alone;
use holdfast_tests::files::write_key;
use holdfast_tests::locker::Locker;
use holdfast_tests::mount::{Mount, lasting};
use holdfast_tests::process::{self, wait_for};
use holdfast_tests::tls::{env_of_nodes, make_certificates};
use std::fs;

#[test]
fn keys_certificates_logs_and_caches_may_be_gone_or_changed() {
    let [tls, own] = ["tls", "own"].map(process::scratch_dir);
    make_certificates(&tls, &["127.0.0.1".to_owned()]);
    let shape = Shape { node_count: 1, env: env_of_nodes(&tls), unverified: true, ..Shape::without_sync() };
    let cluster = Cluster::prepare(shape);
    cluster.start_node(1);
    let (meta, name) = (cluster.meta("v"), |file: &str| own.join(file).to_string_lossy().into_owned());
    let run = |args: &[&str]| holdfast(&tls, Some("client"), args).ok(args[0]);
    leader(&tls, &meta);
    ["logs", "disk1"].iter().for_each(|dir| fs::create_dir(own.join(dir)).expect("makes"));
    ["ca.pem", "client.pem", "client.key"].iter().for_each(|file| drop(fs::copy(tls.join(file), own.join(file))));
    let [old_key, new_key] = ["1", "2"].map(|digit| digit.repeat(64) + "\n");
    write_key(own.join("key"), &old_key);
    let bucket = cluster.bucket("v").to_string_lossy().into_owned();
    run(&["format", &meta, "--storage", "file", "--bucket", &bucket, "--no-sync", "--encrypt-key", &name("key")]);
    let files = [("tls-ca", "ca.pem"), ("tls-cert", "client.pem"), ("tls-key", "client.key"), ("encrypt-key", "key")];
    let dirs = [("access-log", "logs/access"), ("cache-dir", "disk*/cache")];
    let args: Vec<_> = files.iter().chain(&dirs).map(|(flag, file)| format!("--{flag}={}", name(file))).collect();
    let mount = Mount::start_as(&meta, &args.iter().map(String::as_str).collect::<Vec<_>>(), |mut command| {
        command.env("HOLDFAST_ENV_FILE", own.join("client.env"));
        lasting(command)
    });
    let goes_on = |how: How| {
        how.hand_over(&mount);
        write_alone(mount.path("f"), format!("{how:?}").into_bytes());
        assert_eq!(fs::read_to_string(mount.path("f")).expect("reads"), format!("{how:?}"));
    };

    // A certificate is renewed, and the next renewal stops half-way.
    fs::write(own.join("client.pem"), fs::read_to_string(tls.join("client.pem")).expect("reads") + "\n")
        .expect("writes");
    process::signal(mount.keeper_pid(), libc::SIGHUP);
    wait_for("the reload", || mount.log_text().contains("SIGHUP: opened").then_some(()));
    fs::write(own.join("client.key"), "").expect("writes");
    process::signal(mount.keeper_pid(), libc::SIGHUP);
    wait_for("the reload to fail", || mount.log_text().contains("SIGHUP: cannot").then_some(()));
    fs::write(own.join("client.env"), "HOLDFAST_LOG=off\n").expect("writes");
    goes_on(How::Kill);
    assert!(mount.log_text().contains("taken over"), "later lines of client.env are for later mounts");

    // The volume gets a key that this machine does not have.
    write_key(tls.join("keys"), new_key + &old_key);
    run(&["config", &meta, "--encrypt-key", &tls.join("keys").to_string_lossy()]);
    files.iter().for_each(|(_, file)| fs::remove_file(own.join(file)).expect("removes"));
    fs::remove_dir_all(own.join("logs")).expect("removes");
    goes_on(How::Remount);
    fs::rename(own.join("disk1"), own.join("gone")).expect("renames");
    goes_on(How::Kill);
    mount.remount(&["--cache-dir", &name("gone"), "--tls-key", &name("new.key")]).refused(2, "new.key");
    mount.umount_when_idle();
}

#[test]
fn the_guard_against_sqlite_on_two_machines_knows_the_names_that_the_kernel_has_cached() {
    let (_cluster, meta) = volume();
    let (first, second) = (Mount::start(&meta), Mount::start_lasting(&meta, &["--entry-cache", "600"]));
    write_alone(first.path("db-shm"), Vec::new());
    let attach = |party: &Locker| party.set(libc::F_RDLCK, (128, 1));
    let holder = Locker::new(&[&first.path("db-shm")]);
    attach(&holder).expect("attaches");
    fs::metadata(second.path("db-shm")).expect("is there");
    for how in [How::Remount, How::Kill] {
        how.hand_over(&second);
        assert_eq!(attach(&Locker::new(&[&second.path("db-shm")])), Err(libc::EAGAIN), "{how:?}");
    }
}
