//! What an honest holder does with a token.

use super::{BLOCK_BYTES, Issued, Scene, USER, WRITES, pattern};
use crate::history::untrash::shell;
use crate::security::tls::leader;
use holdfast_meta::token::Token;
use holdfast_proto::pb;
use holdfast_tests::admin;
use holdfast_tests::files::{copy_range, new_file};
use holdfast_tests::locker::Locker;
use holdfast_tests::mount::{Mount, lasting};
use holdfast_tests::process::{self, wait_for};
use holdfast_tests::s3::S3Server;
use holdfast_volume::{Options, Volume};
use std::fs::{self, File};
use std::io::{BufRead, BufReader, Write};
use std::net::{TcpListener, TcpStream};
use std::os::unix::fs::{FileExt, MetadataExt};

const SIZES: [usize; 5] = [0, 100, 20_000, BLOCK_BYTES, 40 * BLOCK_BYTES + 7];

/// Each side reads what the other one has written, overwritten and copied.
fn exchange_files(scene: &Scene, mount: &Mount, dir: &str) {
    for len in SIZES {
        fs::write(scene.whole.path(&format!("{dir}/in-{len}")), pattern(1, len)).expect("writes");
        assert!(fs::read(mount.path(&format!("in-{len}"))).expect("reads") == pattern(1, len), "{len}");
        fs::write(mount.path(&format!("out-{len}")), pattern(2, len)).expect("writes");
        assert!(fs::read(scene.whole.path(&format!("{dir}/out-{len}"))).expect("reads") == pattern(2, len), "{len}");
    }
    let len = SIZES[4];
    let file = File::options().read(true).write(true).open(mount.path(&format!("in-{len}"))).expect("opens");
    let mut wanted = pattern(1, len);
    for at in [5, 3 * BLOCK_BYTES - 9, len - 5000] {
        file.write_all_at(&[7; 5000], at as u64).expect("overwrites");
        file.sync_all().expect("syncs");
        wanted[at..at + 5000].fill(7);
    }
    assert_eq!(copy_range(&file, &new_file(&mount.path("copy")), len), len);
    for path in [mount.path("copy"), scene.whole.path(&format!("{dir}/copy"))] {
        assert!(fs::read(&path).expect("reads") == wanted, "{path:?}");
    }
}

#[test]
fn a_token_mounts_its_directory_as_its_user_and_no_secret_is_logged() {
    let scene = Scene::with(1, None, &["--compress", "lz4", "--inline-max", "4KiB"]);
    fs::write(scene.whole.path("outside"), b"").expect("writes");
    for (dir, flags) in [("jobs/plain", &[][..]), ("jobs/ahead", &["--writeback"])] {
        let issued = scene.issue(dir, WRITES);
        let mount = issued.mount(flags);
        assert_eq!(fs::read_dir(&mount.dir).expect("lists").count(), 0);
        exchange_files(&scene, &mount, dir);
        let made = fs::metadata(scene.whole.path(&format!("{dir}/copy"))).expect("is there");
        assert_eq!((made.uid(), made.gid()), (USER, USER));
        assert_eq!(fs::metadata(mount.path("copy")).expect("is there").uid(), 0, "whoever mounts owns it");

        let reader = scene.issue(dir, &["--for", "1h"]).mount(&[]);
        assert!(fs::read(reader.path("copy")).expect("reads") == fs::read(mount.path("copy")).expect("reads"));
        assert_eq!(fs::write(reader.path("new"), b"").map_err(|error| error.raw_os_error()), Err(Some(libc::EROFS)));

        let audit = scene.cluster.node(1).log();
        assert!(audit.contains(&format!("token/{}", issued.token.id())));
        let line = fs::read_to_string(format!("/proc/{}/cmdline", mount.serving_pid())).expect("reads");
        let secret = &issued.token.to_text()[20..50];
        for text in [audit, line, mount.log_text(), scene.proxies[0].server.log(), scene.proxies[1].server.log()] {
            assert!(!text.contains(secret), "{text}");
        }
    }
    let metrics: String = scene.proxies.iter().map(|proxy| admin::http_get(proxy.metrics_port, "/metrics")).collect();
    assert!(metrics.contains("holdfast_proxy_bytes_total{") && metrics.contains("accepted"), "{metrics}");
    scene.admin(&["fsck", &scene.meta, "--deep"]).ok("fsck");
}

#[test]
fn a_token_goes_back_to_a_snapshot_of_its_directory() {
    let scene = Scene::new();
    let mount = scene.issue("job", WRITES).mount(&[]);
    shell(&mount.dir, "mkdir -p d/e; head -c 300k /dev/urandom | tee d/e/gone d/changed >renamed");
    scene.admin(&["snapshot", &scene.whole.path("job").to_string_lossy()]).ok("snapshot");
    let stored_bytes = scene.bucket_bytes();
    let holdfast = process::bin("holdfast");
    let script = r#"
        rm -r d/e; : >d/changed; mv renamed d/moved; touch new
        $HOLDFAST diff .snapshots/* . | grep new
        $HOLDFAST undo . --at "$(ls .snapshots)" --yes
        diff -r .snapshots/* .
    "#;
    shell(&mount.dir, &format!("HOLDFAST={}{script}", holdfast.display()));
    assert!(scene.bucket_bytes() <= stored_bytes);
}

#[test]
fn a_token_writes_to_s3_also_with_enforced_grants() {
    let s3 = S3Server::start();
    let scene = Scene::with(1, Some(&s3.bucket_url()), &[]);
    scene.admin(&["access", "grant", &scene.meta, holdfast_tests::token_proxy::NAME]).ok("grant");
    scene.admin(&["access", "enforce", &scene.meta, "--yes"]).ok("enforce");
    exchange_files(&scene, &scene.issue("job", WRITES).mount(&[]), "job");
    scene.admin(&["fsck", &scene.meta, "--deep"]).ok("fsck");
}

#[test]
fn a_token_writes_to_webdav() {
    let (under, _mount) = holdfast_tests::shared::own_volume();
    let server = holdfast_tests::gateway::Gateway::webdav(&under, &[]);
    let scene = Scene::with(1, Some(&server.url), &["--storage", "webdav"]);
    exchange_files(&scene, &scene.issue("job", WRITES).mount(&[]), "job");
}

#[test]
fn the_capacity_is_the_quota_and_can_be_raised() {
    let scene = Scene::new();
    let issued = scene.issue("job", &["--for", "1h", "--capacity", "1MiB"]);
    let mount = issued.mount(&[]);
    let write = || {
        let mut file = File::create(mount.path("large"))?;
        file.write_all(&pattern(0, 3 << 20))?;
        file.sync_all()
    };
    let errno = write().expect_err("is too large").raw_os_error();
    assert!(matches!(errno, Some(libc::ENOSPC | libc::EDQUOT)), "{errno:?}");
    scene.admin(&["token", "extend", &scene.meta, &issued.file, "--capacity", "10MiB"]).ok("extend");
    wait_for("the new quota", || write().ok());
}

#[test]
fn programs_get_no_error_when_a_proxy_the_leader_or_the_mount_dies() {
    let mut scene = Scene::with(3, None, &[]);
    let mounts = [("plain", &[][..]), ("ahead", &["--writeback"])]
        .map(|(dir, flags)| (dir, scene.issue(dir, WRITES).mount(flags)));
    let len = 5 * BLOCK_BYTES;
    for round in 0..5_u8 {
        // The blocks of the first half pass one proxy, and their commit may pass the other one.
        let mut files = mounts.each_ref().map(|(_, mount)| new_file(&mount.path(&round.to_string())));
        files.iter_mut().for_each(|file| file.write_all(&pattern(round, 2 * len)[..len]).expect("writes"));
        match round {
            0 | 1 => drop(scene.proxies[usize::from(round)].server.end(libc::SIGKILL)),
            2 => scene.cluster.kill(leader(&scene.authority, &scene.meta)),
            3 => mounts.iter().for_each(|(_, mount)| drop(mount.remount(&[]).ok("remount"))),
            _ => {
                files.iter().for_each(|file| file.sync_all().expect("syncs"));
                mounts.iter().for_each(|(_, mount)| mount.kill_and_wait());
            }
        }
        for (mut file, (dir, mount)) in files.into_iter().zip(&mounts) {
            file.write_all(&pattern(round, 2 * len)[len..]).expect("writes");
            file.sync_all().expect("syncs");
            let written = fs::read(scene.whole.path(&format!("{dir}/{round}"))).expect("reads");
            assert!(written == pattern(round, 2 * len), "{dir}, round {round}");
            fs::write(scene.whole.path(&format!("{dir}/answer")), &written).expect("writes");
            assert!(fs::read(mount.path("answer")).expect("reads") == written, "{dir}, round {round}");
        }
        if round == 0 {
            scene.proxies[0].server.restart();
        }
    }
}

#[test]
fn uploaded_blocks_outlive_an_outage_of_all_proxies_that_ends_the_session() {
    let env = vec![("HOLDFAST_METAD_SESSION_LEASE_S".to_owned(), "3".to_owned())];
    let mut scene = Scene::with_env(env, 1, None, &[]);
    let mount = scene.issue("job", WRITES).mount(&["--cache-size", "0"]);
    let wanted = pattern(1, 20 * BLOCK_BYTES + 100);
    let (before, meanwhile) = wanted.split_at(10 * BLOCK_BYTES + 50);
    fs::write(scene.whole.path("job/result"), "").expect("creates");
    let job = Locker::new(&[&mount.path("result")]);
    let write = |part: &[u8]| {
        let part = part.to_vec();
        job.run(move |files| files[0].write_all(&part)).expect("writes");
    };
    write(before);
    wait_for("the uploads", || (scene.bucket_bytes() >= 10 * BLOCK_BYTES as u64).then_some(()));
    for proxy in &mut scene.proxies {
        proxy.server.end(libc::SIGKILL);
    }
    write(meanwhile);
    wait_for("the end of the session", || {
        let status = scene.admin(&["status", &scene.meta]).ok("status").stdout;
        (!status.contains(mount.dir.to_str().expect("text"))).then_some(())
    });
    scene.proxies.iter_mut().for_each(|proxy| proxy.server.restart());

    job.run(|files| files[0].sync_all()).expect("syncs");
    assert!(fs::read(scene.whole.path("job/result")).expect("reads") == wanted);
    assert!(fs::read(mount.path("result")).expect("reads") == wanted);
}

#[test]
fn the_proxy_compacts_what_a_token_has_scattered() {
    let scene = Scene::with(1, None, &["--inline-max", "0"]);
    let mount = scene.issue("job", WRITES).mount(&[]);
    let file = new_file(&mount.path("log"));
    let wanted = pattern(3, 1100 * 100);
    for (at, part) in (0..).step_by(100).zip(wanted.chunks(100)) {
        file.write_all_at(part, at).and_then(|()| file.sync_all()).expect("appends");
    }
    let path = scene.whole.path("job/log");
    wait_for("fewer pieces", || {
        let info = scene.admin(&["info", &path.to_string_lossy(), "--json"]).ok("info").stdout;
        let info: serde_json::Value = serde_json::from_str(&info).expect("JSON");
        (info["slice_count"].as_u64().expect("a number") < 500).then_some(())
    });
    assert!(fs::read(mount.path("log")).expect("reads") == wanted);
}

#[test]
fn the_library_takes_a_token() {
    let scene = Scene::new();
    let issued = scene.issue("job", WRITES);
    let data = pattern(4, 3 * BLOCK_BYTES + 1);
    fs::write(scene.whole.path("job/in"), &data).expect("writes");
    let copy = async {
        let volume = Volume::open(Options::from_token(&issued.token.to_text())?).await?;
        volume.write("out", volume.read("/../in").await?).await?;
        volume.close().await
    };
    admin::runtime().block_on(copy).expect("copies");
    assert!(fs::read(scene.whole.path("job/out")).expect("reads") == data);
}

/// An HTTP proxy that connects each caller to `target`, whatever it asks for.
fn tunnel_to(target: String) -> u16 {
    let listener = TcpListener::bind("127.0.0.1:0").expect("listens");
    let port = listener.local_addr().expect("has a port").port();
    std::thread::spawn(move || {
        for mut caller in listener.incoming().flatten() {
            let head: Vec<_> =
                BufReader::new(&caller).lines().map_while(Result::ok).take_while(|line| !line.is_empty()).collect();
            assert!(head[0].starts_with("CONNECT edge.invalid:443 "), "{head:?}");
            caller.write_all(b"HTTP/1.1 200 OK\r\n\r\n").expect("answers");
            let server = TcpStream::connect(&target).expect("connects");
            for (from, to) in [(&caller, &server), (&server, &caller)] {
                let (mut from, mut to) = (from.try_clone().expect("clones"), to.try_clone().expect("clones"));
                std::thread::spawn(move || std::io::copy(&mut from, &mut to));
            }
        }
    });
    port
}

#[test]
fn a_mount_reaches_its_proxy_through_https_proxy() {
    let scene = Scene::new();
    let file =
        pb::TokenFile { proxies: vec!["edge.invalid:443".into()], ..scene.issue("job", WRITES).token.file().clone() };
    let issued = Issued::of(Token::new(file).expect("is valid"));
    let gate = format!("http://127.0.0.1:{}", tunnel_to(scene.proxies[0].addr.clone()));
    let mount = Mount::start_as(&issued.token.url().to_string(), &["--token-file", &issued.file], |mut command| {
        command.env("HTTPS_PROXY", &gate);
        lasting(command)
    });
    exchange_files(&scene, &mount, "job");
}

#[test]
fn the_doctor_misses_the_proxies_of_live_tokens() {
    let mut scene = Scene::new();
    scene.issue("job", WRITES);
    let misses = |scene: &Scene| scene.admin(&["doctor", &scene.meta, "--json"]).stdout.contains("no-proxy");
    assert!(!misses(&scene));
    for proxy in &mut scene.proxies {
        assert_eq!(proxy.server.end(libc::SIGTERM), Some(0));
    }
    assert!(misses(&scene));
    scene.admin(&["token", "create", &scene.meta, "/job", "--for", "1h"]).refused(1, "no proxy serves volume jobs");
    let mut proxy = process::command("holdfast");
    proxy.args(["proxy", &scene.meta]).args(super::tls_flags(&scene.authority, "admin"));
    process::run(proxy).refused(2, "holdfast cert proxy");
}

#[test]
fn undo_on_the_mount_of_a_token_says_who_can_run_it() {
    let scene = Scene::with(1, None, &[]);
    let mount = scene.issue("jobs/undo", WRITES).mount(&[]);
    fs::write(mount.path("file"), b"").expect("writes");
    let mut undo = process::command("holdfast");
    undo.arg("undo").arg(mount.path("file")).args(["--at", "1 second ago"]);
    process::run(undo).refused(1, "a token cannot read backups. An administrator can");
}

/// The holder of a token may not list several directories in one query.
#[test]
fn trees_are_walked_on_the_mount_of_a_token() {
    let scene = Scene::new();
    let mount = scene.issue("job", WRITES).mount(&[]);
    for number in 0..200 {
        let dir = mount.path(&format!("tree/{}/{number}", number % 10));
        fs::create_dir_all(&dir).expect("makes");
        fs::write(dir.join("file"), "data").expect("writes");
    }
    let run = |name: &str| {
        let mut command = process::command("holdfast");
        command.arg(name).arg(mount.path("tree"));
        process::run(command).ok(name)
    };
    let warmed = run("warmup");
    assert!((warmed.stdout + &warmed.stderr).contains("200 files"));
    run("rmr");
    assert!(!scene.whole.path("job/tree").exists());
}
