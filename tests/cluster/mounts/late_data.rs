//! Data that nobody waits for is ordered before later changes. It gives way only to bytes that others have overwritten
//! or cut off, and that is no error.

use super::outage::{
    BLOCKS, INLINE, Job, OBJECT, assert_has, lose_session, one_node, volume_on_s3, wait_for_session_end,
};
use crate::caches::disk_cache::bytes;
use holdfast_tests::faulty_http::Fault;
use holdfast_tests::files::write_alone;
use holdfast_tests::locker::{Holder, Kind, Locker};
use holdfast_tests::mapping::Mapping;
use holdfast_tests::mount::Mount;
use holdfast_tests::process::{self, wait_for, with_own_fds};
use holdfast_tests::scene::Scene;
use nix::errno::Errno;
use nix::fcntl::{FallocateFlags, fallocate};
use std::fs::{self, File};
use std::os::unix::fs::FileExt;
use std::path::PathBuf;
use std::time::Duration;

fn write_at(path: PathBuf, offset: usize, data: &'static [u8]) {
    with_own_fds(move || {
        let file = File::options().write(true).open(path).expect("opens");
        file.write_all_at(data, offset as u64).expect("writes");
        file.sync_all().expect("syncs");
    });
}

#[test]
fn a_killed_writer_loses_nothing_to_a_machine_that_syncs_other_bytes() {
    let mut scene = Scene::start("");
    scene.mount("");
    scene.mount("");
    scene.sh(r#"truncate -s 64M "$A/file"
        python3 -c 'import os, sys
file = os.open(sys.argv[1], os.O_WRONLY)
while not os.path.exists("done"):
    os.pwrite(file, b"b" * 4096, 60 << 20)
    os.fsync(file)' "$B/file" &
        for round in 0 1 2; do
          fails 143 python3 -c 'import os, signal, sys, time
os.pwrite(os.open(sys.argv[1], os.O_WRONLY), b"a" * (1 << 20), int(sys.argv[2]) << 20)
time.sleep(0.2)
os.kill(os.getpid(), signal.SIGTERM)' "$A/file" $round
        done
        sync "$A/file"; touch "done"; wait $!
        test "$(head -c 3M "$B/file" | tr -cd a | wc -c)" = $((3 << 20))"#);
}

#[test]
fn data_of_a_lost_session_gives_way_only_to_the_bytes_that_others_have_written_or_cut_off() {
    let cluster = one_node();
    let meta = cluster.format("v");
    let mount = Mount::start(&meta);
    let other = Mount::start(&meta);
    let lens = [INLINE, OBJECT, BLOCKS];
    let jobs = lens.map(|len| Job::writes(mount.path(&len.to_string()), bytes(len, 1)));
    lose_session(&cluster, &meta, &mount, || {
        for len in lens {
            write_at(other.path(&len.to_string()), 10, b"later");
            nix::unistd::truncate(&other.path(&len.to_string()), len as i64 - 20).expect("truncates");
        }
    });

    assert_eq!(jobs.map(Job::close), [Ok(()); 3]);
    for len in lens {
        let mut expected = bytes(len, 1);
        expected[10..15].copy_from_slice(b"later");
        for mount in [&mount, &other] {
            assert_has(mount, &len.to_string(), &expected[..len - 20]);
        }
    }
    cluster.holdfast(&["fsck", &meta, "--deep"]).ok("fsck");
}

#[test]
fn the_next_session_takes_uploaded_blocks_over_and_gc_spares_them_meanwhile() {
    let cluster = one_node();
    let meta = cluster.format("v");
    let mount = Mount::start_with(&meta, &["--cache-size", "0"]);
    let job = Job::writes(mount.path("f"), bytes(BLOCKS, 1));
    wait_for("the upload of a block", || (mount.object_count("put") > 0).then_some(()));
    lose_session(&cluster, &meta, &mount, || drop(cluster.holdfast(&["gc", &meta, "--delete"]).ok("gc")));

    assert_eq!(job.close(), Ok(()));
    assert_eq!((mount.object_count("put"), mount.object_count("get")), (2, 0), "no block is copied");
    assert_has(&Mount::start(&meta), "f", &bytes(BLOCKS, 1));
    cluster.holdfast(&["fsck", &meta, "--deep"]).ok("fsck");
}

#[test]
fn a_program_s_own_growth_of_a_file_costs_its_earlier_writes_nothing() {
    let cluster = one_node();
    let meta = cluster.format("v");
    let mount = Mount::start(&meta);
    let grows: [fn(&File) -> bool; 2] =
        [|file| file.set_len(2 << 20).is_ok(), |file| fallocate(file, FallocateFlags::empty(), 0, 2 << 20).is_ok()];
    let paths = ["truncated", "allocated"].map(|name| mount.path(name));
    paths.iter().for_each(|path| write_alone(path.clone(), vec![0; 1 << 20]));
    let programs = paths.each_ref().map(|path| Locker::new(&[path]));
    for program in &programs {
        program.run(|files| files[0].write_all_at(&bytes(OBJECT, 1), 0)).expect("writes");
    }
    let server = mount.serving_pid();
    cluster.kill(1);
    let calls = programs.iter().zip(grows);
    let calls: Vec<_> = calls
        .map(|(program, grow)| program.start(move |files| grow(&files[0]) && files[0].sync_all().is_ok()))
        .collect();
    std::thread::sleep(Duration::from_secs(1));
    process::signal(server, libc::SIGSTOP);
    cluster.bring_back(&[1]);
    wait_for_session_end(&cluster, &meta, &mount);
    process::signal(server, libc::SIGCONT);

    assert!(calls.into_iter().all(|call| call.recv().expect("ends")));
    let other = Mount::start(&meta);
    for name in ["truncated", "allocated"] {
        assert_has(&other, name, &[bytes(OBJECT, 1), vec![0; (2 << 20) - OBJECT]].concat());
    }
}

#[test]
fn a_lost_lock_costs_the_mapping_of_an_unrelated_program_nothing() {
    let cluster = one_node();
    let meta = cluster.format("v");
    let mount = Mount::start(&meta);
    let other = Mount::start(&meta);
    write_alone(mount.path("lock"), Vec::new());
    write_alone(mount.path("mapped"), b"old".to_vec());
    let mut holder = Holder::start(&mount.path("lock"), Kind::Flock);
    holder.wait_until_locked();
    let program = Locker::new(&[&mount.path("mapped")]);
    let server = mount.serving_pid();
    let (stored, has_stored) = std::sync::mpsc::channel();
    let (go, may_sync) = std::sync::mpsc::channel();
    let synced = program.start(move |files| {
        let mut mapping = Mapping::of(&files[0]);
        mapping.bytes().copy_from_slice(b"new");
        stored.send(()).expect("the test waits");
        may_sync.recv().expect("the test goes on");
        mapping.try_sync().is_ok()
    });
    has_stored.recv().expect("stores");
    cluster.kill(1);
    go.send(()).expect("the program waits");
    // The write-back first asks whether the session lives, for up to three seconds.
    std::thread::sleep(Duration::from_secs(4));
    process::signal(server, libc::SIGSTOP);
    cluster.bring_back(&[1]);
    wait_for_session_end(&cluster, &meta, &mount);
    let rival = Locker::new(&[&other.path("lock")]);
    rival.flock(libc::LOCK_EX).expect("locks");
    process::signal(server, libc::SIGCONT);

    assert!(synced.recv().expect("ends"));
    assert_has(&other, "mapped", b"new");
    assert!(mount.log_text().contains("file lock lost"));
    holder.end(libc::SIGKILL);
}

#[test]
fn a_file_whose_close_has_failed_replaces_no_other_until_it_is_saved() {
    let cluster = one_node();
    let (_server, proxy, meta) = volume_on_s3(&cluster);
    let mount = Mount::start(&meta);
    let other = Mount::start(&meta);
    write_alone(mount.path("file"), b"old".to_vec());
    proxy.inject("PUT", "", Fault::DENIED, u32::MAX);
    assert_eq!(Job::writes(mount.path("new"), bytes(OBJECT, 1)).close(), Err(Errno::EIO));

    let refusal = fs::rename(mount.path("new"), mount.path("file")).expect_err("its data is not saved");
    assert_eq!(refusal.raw_os_error(), Some(libc::EIO));
    assert_has(&other, "file", b"old");
    fs::rename(mount.path("new"), mount.path("free")).expect_err("as after `mv -b` has moved the old file away");
    proxy.heal();
    wait_for("the rename", || fs::rename(mount.path("new"), mount.path("file")).ok());
    assert_has(&other, "file", &bytes(OBJECT, 1));
}

#[test]
fn the_pages_of_a_lost_session_give_way_to_a_write_that_puts_their_old_bytes_back() {
    let cluster = one_node();
    let (_server, proxy, meta) = volume_on_s3(&cluster);
    let mount = Mount::start(&meta);
    let other = Mount::start(&meta);
    write_alone(mount.path("f"), vec![b'o'; OBJECT]);
    proxy.inject("PUT", "", Fault::DENIED, u32::MAX);
    let program = Locker::new(&[&mount.path("f")]);
    let synced = program.run(|files| {
        let mut mapping = Mapping::of(&files[0]);
        mapping.bytes().fill(b'X');
        mapping.try_sync().is_ok()
    });
    assert!(!synced);
    lose_session(&cluster, &meta, &mount, || write_at(other.path("f"), 0, b"oooo"));
    proxy.heal();

    wait_for("the commit", || program.run(|files| files[0].sync_all().ok()));
    assert_has(&other, "f", &[vec![b'o'; 4], vec![b'X'; OBJECT - 4]].concat());
}

#[test]
fn no_read_returns_the_bytes_of_a_refused_write() {
    let mut scene = Scene::start("");
    scene.mount("");
    scene.sh(r#"head -c 64K /dev/zero >"$A/file"; head -c 64K /dev/urandom >new
        exec 3<>"$A/file"; chattr +i "$A/file"
        fails 1 bash -c 'dd if=new bs=64K >&3'; says 'not permitted'
        cmp -n 64K "$A/file" /dev/zero"#);
}

/// The holders exit, and so release their lost locks, while the mount still decides whose data is fenced.
#[test]
fn the_exit_of_fenced_programs_costs_the_others_nothing() {
    let cluster = one_node();
    let meta = cluster.format("v");
    let mount = Mount::start(&meta);
    let other = Mount::start(&meta);
    let locks = ["a", "b", "c", "d"];
    let mut holders = locks.map(|name| {
        write_alone(mount.path(name), Vec::new());
        Holder::start(&mount.path(name), Kind::Flock)
    });
    holders.iter_mut().for_each(|holder| holder.wait_until_locked());
    let names = ["w", "x", "y", "z"];
    let jobs = names.map(|name| Job::writes(mount.path(name), bytes(OBJECT, 1)));
    let rivals = locks.map(|name| Locker::new(&[&other.path(name)]));
    lose_session(&cluster, &meta, &mount, || {
        rivals.iter().for_each(|rival| rival.flock(libc::LOCK_EX).expect("locks"));
    });
    wait_for("the loss", || mount.log_text().contains("file lock lost").then_some(()));
    for holder in holders {
        holder.end(libc::SIGKILL);
    }

    assert_eq!(jobs.map(Job::close), [Ok(()); 4]);
    names.iter().for_each(|name| assert_has(&other, name, &bytes(OBJECT, 1)));
}
