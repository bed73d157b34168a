//! The limits of a token, as an ordinary mount meets them: an error, a reason in the list, and a way to go on.

use super::{Scene, WRITES, pattern};
use holdfast_tests::faulty_http::{Fault, FaultyHttp};
use holdfast_tests::files::new_file;
use holdfast_tests::process::wait_for;
use holdfast_tests::s3::S3Server;
use std::fs::{self, File};
use std::io::{self, Write};
use std::os::unix::fs::FileExt;
use std::path::Path;

const MODES: [&[&str]; 2] = [&[], &["--writeback"]];

fn save(path: &Path, bytes: &[u8]) -> io::Result<()> {
    let mut file = File::create(path)?;
    file.write_all(bytes)?;
    file.sync_all()
}

fn is_full(error: &io::Error) -> bool {
    matches!(error.raw_os_error(), Some(libc::ENOSPC | libc::EDQUOT))
}

#[test]
fn at_its_limit_of_metadata_a_job_loses_nothing_and_can_make_room() {
    let scene = Scene::new();
    for (number, flags) in MODES.into_iter().enumerate() {
        let dir = format!("job{number}");
        let issued = scene.issue(&dir, &[WRITES, &["--metadata", "16KiB"]].concat());
        let mount = issued.mount(flags);
        for _ in 0..300 {
            fs::write(mount.path("new"), "x")
                .and_then(|()| fs::rename(mount.path("new"), mount.path("state")))
                .expect("saves");
        }
        let path = |number: usize| mount.path(&number.to_string());
        let (made, error) = (0..50_000).find_map(|at| Some((at, fs::create_dir(path(at)).err()?))).expect("a limit");
        assert!(is_full(&error), "{error}");
        assert_eq!(fs::read_dir(scene.whole.path(&dir)).expect("lists").count(), made + 1);
        let listed = scene.listed(&issued);
        assert_eq!([&listed["state"], &listed["at_limit"]], ["live", "metadata"]);
        (0..made).try_for_each(|at| fs::remove_dir(path(at))).expect("removes");
        fs::create_dir(path(0)).expect("has room again");
    }
}

#[test]
fn at_its_limit_of_uploads_a_job_gets_an_error_and_the_list_says_why() {
    let scene = Scene::new();
    for (number, flags) in MODES.into_iter().enumerate() {
        let issued = scene.issue(&format!("job{number}"), &["--for", "1h", "--capacity", "1MiB"]);
        let mount = issued.mount(flags);
        let write = || save(&mount.path("file"), &pattern(0, 400_000));
        let error = (0..60).find_map(|_| write().err()).expect("a limit");
        assert!(is_full(&error), "{error}");
        assert_eq!(scene.listed(&issued)["at_limit"], "uploads");
        scene.admin(&["token", "extend", &scene.meta, &issued.file, "--capacity", "10MiB"]).ok("extend");
        wait_for("the new limit", || write().ok());
    }
}

#[test]
fn compaction_counts_in_the_uploads_of_the_token() {
    let scene = Scene::with(1, None, &["--inline-max", "0", "--block-size", "4MiB"]);
    let mount = scene.issue("job", &["--for", "1h", "--capacity", "2MiB"]).mount(&[]);
    // A backup keeps all objects that compaction replaces.
    scene.admin(&["backup", &scene.meta]).ok("backup");
    let file = new_file(&mount.path("file"));
    file.write_all_at(&pattern(0, 2_000_000), 0).and_then(|()| file.sync_all()).expect("writes");
    for round in 0..150 {
        (0..200).try_for_each(|at| file.write_all_at(&[1], at * 10_000 + round)).expect("writes");
        if file.sync_all().is_err() {
            break;
        }
    }
    assert!(scene.bucket_bytes() <= 21 << 20, "{}", scene.bucket_bytes());
}

#[test]
fn a_new_quota_limits_inodes_and_an_old_one_stays_as_it_is() {
    let scene = Scene::new();
    let issued = scene.issue("job", &[WRITES, &["--inodes", "5", "--label", "build\n17"]].concat());
    assert_eq!(scene.listed(&issued)["label"], "build\n17");
    let mount = issued.mount(&[]);
    let make = |number: usize| fs::create_dir(mount.path(&number.to_string()));
    assert!((0..6).any(|number| make(number).is_err_and(|error| is_full(&error))));
    scene.admin(&["token", "extend", &scene.meta, &issued.file, "--inodes", "50"]).ok("extend");
    make(6).expect("fits now");

    fs::create_dir(scene.whole.path("team")).expect("makes");
    scene.admin(&["quota", "set", &scene.meta, "/team", "--capacity", "4MiB"]).ok("quota");
    let quotas = || scene.admin(&["quota", "list", &scene.meta]).ok("quotas").stdout;
    let before = quotas();
    let cases: [(&[&str], u64); 3] = [(&["--capacity", "1GiB"], 4), (&["--write"], 4), (&["--capacity", "1MiB"], 1)];
    let issued = cases.map(|(flags, mib)| {
        let issued = scene.issue("team", &[&["--for", "1h"], flags].concat());
        assert_eq!(scene.listed(&issued)["capacity_bytes"], mib << 20);
        issued
    });
    scene.admin(&["token", "extend", &scene.meta, &issued[2].file, "--capacity", "1GiB"]).refused(1, "quota set");
    assert_eq!(quotas(), before);
    let mount = issued[2].mount(&["--writeback"]);
    save(&mount.path("small"), &pattern(0, 500_000)).expect("fits");
    assert!(save(&mount.path("large"), &pattern(0, 2 << 20)).is_err_and(|error| is_full(&error)));
    assert_eq!(scene.listed(&scene.issue("team/inner", WRITES))["capacity_bytes"], 4 << 20);
}

#[test]
fn an_upload_that_the_store_refuses_fails_only_after_a_round_and_its_data_stays() {
    let s3 = S3Server::open_to_all();
    let store = FaultyHttp::start(s3.port(), true);
    let url = s3.bucket_url().replace(&format!(":{}/", s3.port()), &format!(":{}/", store.port));
    let scene = Scene::with(1, Some(&url), &["--option", "retry_deadline_ms=500"]);
    let issued = scene.issue("job", WRITES);
    let mount = issued.mount(&[]);
    let data = pattern(0, 100_000);
    save(&mount.path("first"), &data).expect("saves");
    store.inject("PUT", "chunks", Fault::DENIED, 3);
    save(&mount.path("second"), &data).expect("a short denial fails no call");
    assert_eq!(store.count(&Fault::DENIED), 3);

    store.inject("PUT", "chunks", Fault::DENIED, u32::MAX);
    let refusal = save(&mount.path("output"), &data).expect_err("the store refuses");
    assert_eq!(refusal.raw_os_error(), Some(libc::EIO));
    store.heal();
    wait_for("the data", || fs::read(scene.whole.path("job/output")).ok().filter(|read| *read == data));
}

#[test]
fn a_proxy_that_starts_beside_a_full_store_admits_writers() {
    let s3 = S3Server::open_to_all();
    let store = FaultyHttp::start(s3.port(), true);
    let url = s3.bucket_url().replace(&format!(":{}/", s3.port()), &format!(":{}/", store.port));
    let mut scene = Scene::with(1, Some(&url), &[]);
    let issued = scene.issue("job", WRITES);
    let data = pattern(0, 200_000);
    fs::write(scene.whole.path("job/input"), &data).expect("writes");
    store.inject("PUT", "", Fault::Status(507), u32::MAX);
    scene.proxies.iter_mut().for_each(|proxy| proxy.server.restart());
    let mount = issued.mount(&[]);
    assert!(fs::read(mount.path("input")).expect("reads") == data);
    fs::remove_file(mount.path("input")).expect("removes");
    store.heal();
    wait_for("room", || save(&mount.path("output"), &data).ok());
}
