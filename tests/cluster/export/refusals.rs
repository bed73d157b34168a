//! What an export cannot do, and how it says so.

use super::{NONE, Scene, names};
use crate::security::access::{certificates, format, tls_flags};
use crate::security::tls::{holdfast, leader};
use holdfast_tests::cluster::{Cluster, Shape};
use holdfast_tests::faulty_http::{Fault, FaultyHttp};
use holdfast_tests::files::files_below;
use holdfast_tests::mount::Mount;
use holdfast_tests::s3::S3Server;
use holdfast_tests::stores::StoreConfig;
use holdfast_tests::tls::env_of_nodes;
use holdfast_tests::{process, shared};
use std::fs;

#[test]
fn what_cannot_be_an_object_is_listed_with_its_reason() {
    let (scene, server) = (Scene::new(), S3Server::start());
    scene.sh(r"mkdir links $'\xfe'; ln -s ../file links/link; mkfifo pipe; mknod device c 1 3; truncate -s 3T huge
        touch file $'\xff' $'\xfe/inside' $'new\nline\e[31m'; long=$(printf %0250d 0); mkdir -p $long/$long/$long/$long/$long");
    let config = StoreConfig::s3(&server);
    let exported = config.export(&scene.meta, "/tree", &["--dry-run"], 1);
    let long = format!("{:0250}/", 0);
    assert_eq!(exported.paths("write"), [&long.repeat(4), "file", "links/"]);
    for (path, reason) in [
        ("links/link", "symbolic link"),
        ("pipe", "pipe"),
        ("device", "device"),
        ("huge", "--buffer-size of 315 MiB"),
        ("new\nline\x1b[31m", "control character"),
        (&long.repeat(5), "too long"),
    ] {
        assert!(exported.reason(path).contains(reason), "{path:?}: {exported:#?}");
    }
    assert!(exported.events.iter().any(|line| line["path_base64"] == "/w==") && exported.totals["skipped"] == 8);

    let ended = process::run(config.export_command(&scene.meta, "/tree", &[]));
    assert_eq!((ended.code, ended.stderr.lines().count()), (Some(1), 8), "{ended:#?}");
    assert!(ended.stderr.contains(r#"skipped "\xfe/": its name is not UTF-8"#) && !ended.stderr.contains('\x1b'));
    assert_eq!(ended.stdout, "1 file written (0 B), 2 empty directories, 8 skipped\n");
}

#[test]
fn a_target_that_overlaps_the_objects_of_the_volume_is_refused_under_any_name() {
    let (server, meta) = (S3Server::start(), shared::cluster().meta("export-overlap"));
    let (own, proxy) = (StoreConfig::s3(&server), FaultyHttp::start(server.port(), false));
    own.below("volumes").format(&meta, &["--inline-max", "0"]).ok("format");
    let scene = Scene::on(meta.clone(), Mount::start(&meta));
    scene.sh("echo 1 >file");
    let objects = files_below(&server.bucket_dir());
    let inside = format!("volumes/{}/new", names(&server.bucket_dir().join("volumes"))[0]);
    let backups = own.below("volumes/backup-export-overlap/new");
    let (alias, on_disk) = (own.through(proxy.port), StoreConfig::directory(&server.bucket_dir()));
    for target in
        [own.clone(), own.below("volumes/"), own.below(&inside), alias.below(&inside), alias, on_disk, backups]
    {
        process::run(target.export_command(&meta, "/tree", &["--delete"])).refused(2, "overlaps the");
    }
    assert_eq!(files_below(&server.bucket_dir()), objects);
    assert_eq!(own.below("volumes/beside").export(&meta, "/tree", &[], 0).paths("write"), ["file"]);
}

#[test]
fn wrong_arguments_and_credentials_are_told_before_anything_changes() {
    let (scene, server) = (Scene::new(), S3Server::start());
    scene.sh("touch file");
    let mut config = StoreConfig::s3(&server);
    let run = |config: &StoreConfig, dir, args: &[&str]| process::run(config.export_command(&scene.meta, dir, args));
    run(&config, "/missing", &[]).refused(1, "no such file");
    run(&config, "/tree/file", &[]).refused(1, "not a directory");
    run(&config, "/tree", &["--buffer-size", "1MiB"]).refused(2, "--buffer-size");
    run(&config, "/tree", &["--transfers", "0"]).refused(2, "--transfers");
    run(&StoreConfig::directory(&scene.mount.path("tree/file")), "/tree", &[]).refused(1, "not a directory");
    run(&StoreConfig { url: format!("{}-not", config.url), ..config.clone() }, "/tree", &[]).refused(1, "NoSuchBucket");
    config.variables[1].1 = "a-wrong-secret".to_owned();
    assert!(!run(&config, "/tree", &[]).refused(1, "cannot list the target").stderr.contains("a-wrong-secret"));
    assert_eq!((names(&server.bucket_dir()), scene.holders()), (vec![], vec![]));
}

#[test]
fn a_damaged_file_keeps_its_old_object_and_prevents_deletions() {
    let scene = Scene::new();
    scene.sh("echo old | tee damaged gone");
    scene.export(&[], 0);
    scene.sh("rm gone; seq 100000 >damaged; mkdir links; for i in $(seq 80); do ln damaged links/$i; done");
    let objects = files_below(&shared::bucket_of(&scene.meta));
    for block in objects.iter().filter(|path| path.to_string_lossy().contains("/chunks/")) {
        fs::remove_file(block).expect("removes");
    }
    scene.sh("touch sound");
    let exported = scene.export(&["--delete"], 1);
    assert_eq!(exported.totals["failed"], 81, "it gives up on no number of them");
    assert!(exported.reason("damaged").contains("missing") && exported.stderr.contains("not deleted"), "{exported:#?}");
    assert_eq!(scene.sh("cd $OUT; ls -A | xargs; cat damaged"), "damaged gone sound\nold\n");
}

#[test]
fn an_export_gives_up_on_a_store_that_takes_nothing() {
    let (scene, server) = (Scene::new(), S3Server::start());
    scene.sh("touch $(seq 50)");
    let proxy = FaultyHttp::start(server.port(), false);
    proxy.inject("PUT", "", Fault::DENIED, u32::MAX);
    let exported = StoreConfig::s3(&server).through(proxy.port).export(&scene.meta, "/tree", &["--transfers", "1"], 1);
    assert!(exported.stderr.contains("gave up") && proxy.count(&Fault::DENIED) == 32, "{exported:#?}");
    assert_eq!(scene.holders(), NONE);
}

#[test]
fn a_client_exports_within_its_grant_and_needs_live_if_it_only_reads() {
    let dir = certificates(&["writer", "reader"]);
    let shape = Shape { node_count: 1, env: env_of_nodes(&dir), unverified: true, ..Shape::without_sync() };
    let cluster = Cluster::prepare(shape);
    cluster.start_node(1);
    let meta = cluster.meta("granted");
    leader(&dir, &meta);
    format(&dir, &cluster, "granted").ok("format");
    let flags = tls_flags(&dir, "admin");
    let scene =
        Scene::on(meta.clone(), Mount::start_with(&meta, &flags.iter().map(String::as_str).collect::<Vec<_>>()));
    scene.sh("echo 1 | tee file ../secret");
    let admin = |args: &[&str]| holdfast(&dir, Some("admin"), &[&["access"], args].concat()).ok("access");
    admin(&["grant", &meta, "writer", "--subdir", "/tree"]);
    admin(&["grant", &meta, "reader", "--subdir", "/tree", "--read-only"]);
    admin(&["enforce", &meta, "--yes"]);
    let export = |name, from, args: &[&str]| {
        let target = ["export", &meta, from, "--storage", "file", "--bucket", scene.out.to_str().expect("UTF-8")];
        holdfast(&dir, Some(name), &[&target, args].concat())
    };
    export("reader", "/tree", &[]).refused(1, "may only read");
    for (name, from, args) in [("reader", "/tree", &["--live"][..]), ("writer", "/tree", &[]), ("writer", "/..", &[])] {
        export(name, from, args).ok("export");
        scene.sh("diff -r . $OUT >&2; rm -r $OUT");
    }
}
