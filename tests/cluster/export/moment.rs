//! The one moment of an export, its snapshot, and what interruptions leave behind.

use super::{NONE, Scene, names};
use holdfast_tests::faulty_http::{Fault, FaultyHttp};
use holdfast_tests::mount::Mount;
use holdfast_tests::s3::S3Server;
use holdfast_tests::stores::StoreConfig;
use holdfast_tests::{process, shared};
use std::fs;
use std::process::{Child, Stdio};

/// An S3 server that can keep an export waiting.
struct Gate {
    server: S3Server,
    proxy: FaultyHttp,
    config: StoreConfig,
}

impl Gate {
    /// Becomes the target of the scene.
    fn new(scene: &mut Scene) -> Gate {
        let server = S3Server::start();
        let proxy = FaultyHttp::start(server.port(), false);
        scene.out = server.bucket_dir();
        Gate { config: StoreConfig::s3(&server).through(proxy.port), server, proxy }
    }

    /// Starts an export, and returns when it waits at a request with `part` in its URL. `heal` lets it go on.
    fn hold(&self, scene: &Scene, method: &'static str, part: &str, dir: &str, args: &[&str]) -> Child {
        let (busy, patient) = (Fault::Status(503), ["--option", "retry_deadline_ms=600000"]);
        let before = self.proxy.count(&busy);
        self.proxy.inject(method, part, busy.clone(), u32::MAX);
        let mut command = self.config.export_command(&scene.meta, dir, &[args, &patient].concat());
        command.stdout(Stdio::null()).stderr(Stdio::piped());
        let export = process::spawn(command).expect("starts");
        process::wait_for("the export to wait", || (self.proxy.count(&busy) > before).then_some(()));
        export
    }
}

fn assert_ends(export: Child, code: i32, hint: &str) {
    let ended = export.wait_with_output().expect("ends");
    assert!(ended.status.code() == Some(code) && String::from_utf8_lossy(&ended.stderr).contains(hint), "{ended:?}");
}

#[test]
fn an_export_shows_one_moment_also_of_a_mount_that_works_ahead() {
    let meta = shared::cluster().format("export-moment");
    let mut scene = Scene::on(meta.clone(), Mount::start_with(&meta, &["--writeback"]));
    let gate = Gate::new(&mut scene);
    scene.sh("mkdir d; for f in a b c d/e d/f; do echo before >$f; done");
    let export = gate.hold(&scene, "PUT", "", "/tree", &["--transfers", "1"]);
    assert_eq!(scene.sh("stat -c %a ../.holdfast-export-*"), "700\n");
    scene.sh("for f in a b c new; do echo later >$f; done; rm -r d; sync .");
    gate.proxy.heal();
    assert_ends(export, 0, "");
    assert_eq!(scene.sh("cd $OUT; ls -A | xargs; cat a b c d/e d/f | uniq"), "a b c d\nbefore\n");
    assert_eq!(scene.holders(), NONE);
}

#[test]
fn a_killed_export_goes_on_and_its_snapshot_goes_with_its_session() {
    let mut scene = Scene::new();
    let gate = Gate::new(&mut scene);
    scene.sh("for f in a b held; do echo $f >$f; done");
    let mut export = gate.hold(&scene, "PUT", "held", "/tree", &[]);
    // The server has the metadata of an object only after its bytes, so a dry run is asked.
    let rest = || gate.config.export(&scene.meta, "/tree", &["--dry-run"], 0).paths("write") == ["held"];
    process::wait_for("the other files", || rest().then_some(()));
    // That of a session which lives is left alone.
    StoreConfig::directory(&process::scratch_dir("other")).export(&scene.meta, "/", &[], 0);
    let [holder] = &scene.holders()[..] else { panic!("{:?}", scene.holders()) };
    export.kill().and_then(|()| export.wait()).expect("ends");
    gate.proxy.heal();

    // As a minute later: no session has its number. Other directories with such names stay.
    scene
        .sh(&format!("cd ..; mv {holder} .holdfast-export-4000000000; mkdir -p .holdfast-export-4000000001/tree/mine"));
    assert_eq!(gate.config.export(&scene.meta, "/tree", &[], 0).paths("write"), ["held"]);
    assert_eq!(scene.holders(), [".holdfast-export-4000000001"]);
    scene.assert_exported();
}

#[test]
fn a_signal_aborts_the_multipart_upload_and_removes_the_snapshot() {
    let mut scene = Scene::new();
    let gate = Gate::new(&mut scene);
    scene.sh("truncate -s 9M large");
    let export = gate.hold(&scene, "POST", "uploads", "/tree", &[]);
    assert!(process::signal(export.id(), libc::SIGINT));
    gate.proxy.heal();
    gate.proxy.inject("PUT", "", Fault::Status(503), u32::MAX);
    assert_ends(export, 1, "stopped by SIGINT");
    let seen = gate.proxy.seen();
    assert!(seen.last().is_some_and(|last| last.method == "DELETE" && last.target.contains("uploadId")), "{seen:#?}");
    assert_eq!((names(&gate.server.bucket_dir()), scene.holders()), (vec![], vec![]));
}

#[test]
fn nothing_is_deleted_when_the_snapshot_is_removed_under_an_export() {
    let mut scene = Scene::new();
    let gate = Gate::new(&mut scene);
    scene.sh("for f in a b c; do echo $f >$f; done; $HOLDFAST clone --read-only . ../monday");
    gate.config.export(&scene.meta, "/monday", &[], 0);
    let export = gate.hold(&scene, "GET", "list-type", "/monday", &["--delete"]);
    assert_eq!(scene.holders(), NONE, "a snapshot needs no other");
    scene.sh("$HOLDFAST rmr ../monday");
    gate.proxy.heal();
    assert_ends(export, 1, "/monday was moved or removed");
    scene.assert_exported();
}

#[test]
fn without_a_snapshot_a_file_that_changes_meanwhile_is_not_exported() {
    let mut scene = Scene::new();
    let gate = Gate::new(&mut scene);
    scene.sh("truncate -s 9M large");
    let export = gate.hold(&scene, "POST", "uploads", "/tree", &["--live"]);
    scene.sh("echo later 1<>large");
    gate.proxy.heal();
    assert_ends(export, 1, "failed \"large\": it has changed meanwhile");
    assert_eq!(names(&scene.out), NONE);
}

#[test]
fn the_root_is_exported_without_trash_and_bookkeeping_and_snapshots_in_it_are_named() {
    let scene = Scene::new();
    scene.sh("$HOLDFAST config --trash-days 1; echo 1 | tee file removed; rm removed; test -d ../.trash");
    let target = StoreConfig::directory(&scene.out);
    assert_eq!(target.export(&scene.meta, "/", &[], 0).paths("write"), ["tree/file"]);
    assert_eq!(names(&scene.out), ["tree"]);
    scene.sh("$HOLDFAST clone --read-only . ../monday");
    let live = target.export(&scene.meta, "/", &["--live"], 0);
    assert_eq!((live.paths("snapshot"), live.paths("write")), (vec!["monday/"], vec![]));
    assert_eq!(target.export(&scene.meta, "/", &[], 0).paths("snapshot"), ["monday/"]);
}

#[test]
fn a_volume_without_room_for_the_snapshot_is_exported_with_live() {
    let scene = Scene::new();
    scene.sh("truncate -s 700K file; $HOLDFAST config --capacity 1MiB");
    process::run(StoreConfig::directory(&scene.out).export_command(&scene.meta, "/tree", &[])).refused(1, "quota");
    assert_eq!(scene.holders(), NONE);
    scene.export(&["--live"], 0);
    assert_eq!(fs::read(scene.out.join("file")).expect("reads"), vec![0; 700 << 10]);
}
