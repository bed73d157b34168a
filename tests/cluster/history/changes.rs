//! `holdfast watch`: each change comes once and in order, or the consumer hears that it must scan.

use crate::snapshots::tree_clones::bash;
use holdfast_tests::cluster::{Cluster, Shape};
use holdfast_tests::gateway::Gateway;
use holdfast_tests::mount::Mount;
use holdfast_tests::process::{self, wait_for};
use holdfast_tests::replica::Replica;
use holdfast_tests::shared;
use std::fs;
use std::sync::atomic::{AtomicBool, Ordering::SeqCst};

fn keep(cluster: &Cluster, meta: &str, time: &str) {
    cluster.holdfast(&["config", meta, "--keep-changes", time]).ok("config");
}

/// The lines for people, without their times.
fn all(meta: &str, path: &str) -> Vec<String> {
    let said = shared::cluster().holdfast(&["watch", meta, path, "--since", "oldest", "--once"]).ok("watch").stdout;
    said.lines().map(|line| line.split_whitespace().skip(1).collect::<Vec<_>>().join(" ")).collect()
}

#[test]
fn a_consumer_that_restarts_beside_failovers_gets_the_real_tree() {
    let cluster = Cluster::start_as(Shape::without_sync());
    let (meta, dir, is_done) = (cluster.format("v"), process::scratch_dir("watch"), AtomicBool::new(false));
    keep(&cluster, &meta, "1d");
    let (mounts, output) = ([Mount::start(&meta), Mount::start_with(&meta, &["--writeback"])], dir.join("lines"));
    let watch = |more: &[&str]| {
        let mut watch = process::command("holdfast");
        watch.args(["watch", &meta, "--json", "--since", "oldest", "--cursor-file"]).arg(dir.join("cursor")).args(more);
        watch.stdout(fs::File::options().create(true).append(true).open(&output).expect("opens"));
        watch.spawn().expect("starts")
    };
    let printed = || fs::metadata(&output).map_or(0, |file| file.len());
    std::thread::scope(|scope| {
        for (number, mount) in mounts.iter().enumerate() {
            let is_done = &is_done;
            scope.spawn(move || {
                for round in (0..2000).take_while(|_| !is_done.load(SeqCst)) {
                    let script = "mkdir -p $d/a/b; echo x >$d/a/b/f; ln $d/a/b/f $d/l; echo more >>$d/l; mv $d/a $d/c
                        ln -s l $d/s; echo y >$d/c/b/g; mv $d/c/b/g $d/c/b/f; truncate -s 77 $d/l; touch $d/x; rm $d/x";
                    bash(mount, &format!("d={number}/{round}; {script}; sync $d")).ok("changes");
                }
            });
        }
        for _ in 0..2 {
            let before = printed();
            let mut consumer = watch(&[]);
            wait_for("changes", || (printed() > before).then_some(()));
            let leader = cluster.leader();
            cluster.kill(leader);
            cluster.bring_back(&[leader]);
            let before = printed();
            wait_for("changes from the next leader", || (printed() > before).then_some(()));
            process::signal(consumer.id(), libc::SIGTERM);
            assert!(consumer.wait().expect("ends").success());
        }
        is_done.store(true, SeqCst);
    });
    assert!(watch(&["--once"]).wait().expect("ends").success());
    let mut replica = Replica::new(true);
    replica.apply(&fs::read_to_string(&output).expect("reads"));
    assert!(replica.assert_is(&mounts[0].dir) > 10);
}

#[test]
fn a_consumer_can_tell_when_any_writer_has_finished_a_file() {
    let (meta, mount) = shared::own_volume();
    let (ahead, gateway) = (Mount::start_with(&meta, &["--writeback"]), Gateway::webdav(&meta, &[]));
    shared::cluster().holdfast(&["watch", &meta]).refused(1, "--keep-changes");
    keep(shared::cluster(), &meta, "1h");
    for (name, writer) in [("plain", &mount), ("ahead", &ahead)] {
        // Mounts hear of the setting a moment later.
        wait_for("a finished file", || {
            bash(writer, &format!("mkdir -p {name}; cd {name}; touch {{1..9}}; sync .")).ok("files");
            all(&meta, name).iter().any(|line| line.starts_with("finished")).then_some(())
        });
        bash(writer, &format!("cd {name}; (echo a; sync f; echo b) >f; sync .")).ok("writes");
        let lines = wait_for("its end", || Some(all(&meta, &format!("/{name}/f"))).filter(|lines| lines.len() > 3));
        assert_eq!(lines, ["created", "written", "written", "finished"].map(|what| format!("{what} /{name}/f")));
    }
    gateway.ask("PUT /put", &["-d", "x"]).is(201);
    let lines = all(&meta, "/put");
    assert!(lines == ["created /put (whole)"] || lines.last().is_some_and(|last| last == "finished /put"), "{lines:?}");
    assert_eq!(all(&meta, "/.s3"), [""; 0]);
    bash(&mount, r"mkdir $'odd\e[2J\xff'").ok("a name");
    assert_eq!(all(&meta, "/").last().expect("a line"), r"created /odd\u{1b}[2J\xff");
}

#[test]
fn a_cursor_from_before_a_restore_or_a_pause_of_the_log_says_scan_again() {
    let ((meta, mount), cluster) = (shared::own_volume(), shared::cluster());
    let file = process::scratch_dir("watch").join("cursor");
    let watch = |meta: &str| cluster.holdfast(&["watch", meta, "--once", "--cursor-file", &file.to_string_lossy()]);
    keep(cluster, &meta, "1d");
    fs::create_dir(mount.path("before")).expect("makes");
    assert_eq!(watch(&meta).ok("begins now").stdout, "");
    fs::create_dir(mount.path("after")).expect("makes");
    // As an editor of Windows saves it.
    fs::write(&file, format!("\u{feff}{}\r\n", fs::read_to_string(&file).expect("reads").trim())).expect("writes");
    assert!(watch(&meta).ok("goes on").stdout.ends_with("/after\n"));
    cluster.holdfast(&["backup", &meta]).ok("backup");
    cluster.holdfast(&["restore", &meta, "--as", "watched-copy"]).ok("restore");
    watch(&cluster.meta("watched-copy")).refused(3, "scan again");
    keep(cluster, &cluster.meta("watched-copy"), "1d");
    watch(&cluster.meta("watched-copy")).refused(3, "scan again");
    ["0", "1d"].into_iter().for_each(|time| keep(cluster, &meta, time));
    watch(&meta).refused(3, "scan again");
    fs::write(&file, "").expect("writes");
    watch(&meta).refused(1, "is no cursor");
    cluster.holdfast(&["watch", &meta, "--since", "yesterday"]).refused(2, "is no cursor");
}

#[test]
fn a_writer_that_dies_on_a_mount_does_not_finish_its_file() {
    let (cluster, meta) = (shared::cluster(), shared::cluster().format("dying-writers"));
    keep(cluster, &meta, "1h");
    let mount = Mount::start(&meta);
    let script = r#"
        sh -c 'exec >killed; echo half; kill -9 $$' || true
        sh -c 'exec >failed; echo half; exit 1' || true
        { sh -c 'echo half; kill $$' || true; } >closed-by-its-shell
        sh -c 'exec >good-at-exit; echo all'
        { echo all; sh -c 'kill -9 $$' || true; } >good-beside-a-dead-child"#;
    bash(&mount, script).ok("writers");
    let mut finished = wait_for("the last files", || {
        let lines: Vec<_> = all(&meta, "/").into_iter().filter(|line| line.starts_with("finished")).collect();
        (lines.iter().filter(|line| line.contains("good")).count() == 2).then_some(lines)
    });
    finished.sort();
    assert_eq!(finished, ["finished /good-at-exit", "finished /good-beside-a-dead-child"]);
}

#[test]
fn the_cursor_passes_only_what_a_consumer_has_got() {
    let ((meta, mount), cluster) = (shared::own_volume(), shared::cluster());
    keep(cluster, &meta, "1h");
    all(&meta, "/");
    bash(&mount, "mkdir $(seq -f %0200g 60)").ok("changes");
    let file = process::scratch_dir("watch").join("cursor");
    let watch = |more: &[&str]| {
        let mut watch = process::command("holdfast");
        watch.args(["watch", &meta, "--since", "oldest", "--once", "--cursor-file"]).arg(&file).args(more);
        watch
    };
    // Returns its output, which nobody reads before its end.
    let stopped = |more: &[&str]| {
        let (mut reader, writer) = std::io::pipe().expect("a pipe");
        nix::fcntl::fcntl(&writer, nix::fcntl::FcntlArg::F_SETPIPE_SZ(4096)).expect("shrinks");
        let mut child = watch(more).stdout(writer).spawn().expect("starts");
        std::io::Read::read_exact(&mut reader, &mut [0]).expect("it has begun");
        process::signal(child.id(), libc::SIGTERM);
        wait_for("its end", || child.try_wait().expect("is known"));
        assert!(child.wait().expect("has ended").success());
        std::io::read_to_string(reader).expect("reads")
    };
    let failed = process::run(watch(&["--exec", "cat >/dev/null; exit 5"]));
    assert!(failed.code == Some(1) && failed.stderr.contains("the cursor stays"), "{}", failed.stderr);
    stopped(&["--exec", "echo; sleep 1000"]);
    let (first, rest) = (stopped(&[]), process::run(watch(&["--exec", "cat"])).ok("the rest").stdout);
    assert!(first.ends_with('\n') && !rest.is_empty());
    assert_eq!(first.lines().count() + rest.lines().count(), 60);
    process::run(watch(&["--exec", "false"])).ok("nothing is left");
}

#[test]
fn a_path_of_a_mount_is_watched_and_one_through_a_link_gets_a_warning() {
    let ((meta, mount), cluster) = (shared::own_volume(), shared::cluster());
    keep(cluster, &meta, "1h");
    bash(&mount, "mkdir -p real/below; ln -s real link").ok("a link");
    let said = |path: &str| cluster.holdfast(&["watch", &meta, path, "--once"]).ok("watch").stderr;
    let on_mount = mount.path("real");
    let watched = cluster.holdfast(&["watch", &meta, &on_mount.to_string_lossy(), "--since", "oldest", "--once"]);
    assert!(watched.ok("watch").stdout.contains("below"));
    assert!(said("/link/").contains("symbolic link") && said("link/below").contains("symbolic link"));
    assert!(!said("/real/later").contains("/real"));
}
