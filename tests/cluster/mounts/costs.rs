//! What a call needs of the cluster and the store: how many commits, whose clock, and whether it waits for them.

use crate::mounts::flags::{run, run_in};
use holdfast_tests::cluster::{Cluster, Shape};
use holdfast_tests::disk::Disk;
use holdfast_tests::fs::mount_fs::MountFs;
use holdfast_tests::fs::{Fs, SetTime};
use holdfast_tests::mount::Mount;
use holdfast_tests::process::{self, wait_for};
use holdfast_tests::scene::Scene;
use holdfast_tests::shim::Shim;
use std::fs::{self, File};
use std::io::Write;
use std::time::{Duration, SystemTime};

#[test]
fn a_create_is_one_commit_and_opens_reads_and_closes_are_none() {
    const FILES: u64 = 50;
    let cluster = Cluster::start_as(Shape { node_count: 1, ..Shape::without_sync() });
    let mount = Mount::start_with(&cluster.format("v"), &["-o", "strictatime,writeback=false"]);
    let committed = || cluster.status(1).expect("answers").committed;
    fs::write(mount.path("data"), b"data").expect("writes");
    // The cluster also commits by itself now and then.
    wait_for("a round without further commits", || {
        fs::create_dir(mount.path("d")).expect("makes");
        let before = committed();
        for number in 0..FILES {
            File::create_new(mount.path(&format!("d/{number}"))).expect("makes");
            fs::read(mount.path("data")).expect("reads");
            File::options().write(true).open(mount.path("data")).expect("opens");
        }
        let commits = committed() - before;
        fs::remove_dir_all(mount.path("d")).expect("removes");
        (commits < FILES + FILES / 2).then_some(())
    });
}

#[test]
fn a_close_without_writes_and_an_fsync_of_a_directory_need_no_cluster() {
    let mut scene = Scene::start("");
    let node = scene.cluster.pid(1).expect("the node runs");
    scene.variables.push(("NODE".to_owned(), node.to_string()));
    run_in(
        scene,
        r#"up; mkdir $A/d; echo data >$A/d/f; trap 'kill -CONT $NODE' EXIT
        timeout 30 python3 -S - $A/d $NODE <<'END'
import os, signal, sys
directory = os.open(sys.argv[1], os.O_RDONLY)
unwritten = os.open(f"{sys.argv[1]}/f", os.O_RDWR)
os.mkdir("new", dir_fd=directory)
os.kill(int(sys.argv[2]), signal.SIGSTOP)
os.fsync(directory)
os.close(unwritten)
END"#,
    );
}

/// A file in the place of the bucket makes each upload fail.
#[test]
fn only_a_descriptor_that_can_write_waits_for_the_store_at_its_close() {
    run(r#"up; python3 -S - $A/f $BUCKET <<'END'
import errno, os, sys
path, bucket = sys.argv[1:]
writer = os.open(path, os.O_WRONLY | os.O_CREAT)
reader = os.open(path, os.O_RDONLY)
# With a file in place of this directory, the store refuses each block.
chunks = f"{bucket}/{os.listdir(bucket)[0]}/chunks"
open(chunks, "w").close()
os.write(writer, bytes(300_000))
os.close(reader)
try:
    os.close(writer)
    sys.exit("the close has succeeded")
except OSError as error:
    assert error.errno == errno.EIO
os.remove(chunks)
END"#);
}

#[test]
fn a_close_reports_a_full_store() {
    let cluster = Cluster::start_as(Shape { node_count: 1, ..Shape::without_sync() });
    let disk = Disk::new(&process::scratch_dir("store").join("disk"), 64);
    let meta = cluster.meta("small");
    let bucket = disk.dir.join("objects").display().to_string();
    cluster.holdfast(&["format", &meta, "--storage", "file", "--bucket", &bucket]).ok("format");
    let mount = Mount::start_with(&meta, &["-o", "writeback=false"]);
    disk.fill(1 << 20);
    let path = mount.path("f");
    let closed = process::with_own_fds(move || {
        let mut file = File::create(path).expect("makes");
        file.write_all(&vec![1; 3 << 20]).expect("is buffered");
        nix::unistd::close(file)
    });
    disk.empty();
    assert_eq!(closed, Err(nix::errno::Errno::ENOSPC));
}

#[test]
fn with_writeback_an_fsync_of_a_directory_saves_all_that_the_mount_did_before() {
    run(r#"up --writeback --no-take-over; mkdir $A/{synced,other}
        python3 -S - $A "$(sed -n 's/.*"Pid": \([0-9]*\).*/\1/p' $A/.jfs.config)" <<'END'
import os, sys
directory = os.open(f"{sys.argv[1]}/synced", os.O_RDONLY)
for number in range(200):
    with open(f"{sys.argv[1]}/other/{number}", "w") as file: file.write("line\n")
os.fsync(directory)
os.kill(int(sys.argv[2]), 9)
END
        [ "$(cat $B/other/* | wc -l)" = 200 ]"#);
}

#[test]
fn utime_now_is_the_time_of_the_cluster() {
    const TWO_HOURS_NS: i64 = 7_200_000_000_000;
    let shim = Shim::new(&process::scratch_dir("cluster-clock"), 1..=1);
    shim.set_clocks(1, TWO_HOURS_NS, 1.0);
    let cluster = Cluster::start_as(Shape { node_count: 1, env: shim.env("{id}").to_vec(), ..Shape::without_sync() });
    let mount = Mount::start(&cluster.format("v"));
    let files = MountFs::new(&mount.dir);
    files.create("f", 0o644, true).expect("makes");
    files.utimens("f", SetTime::To((1, 0)), SetTime::To((1, 0))).expect("sets");
    files.utimens("f", SetTime::Now, SetTime::Now).expect("sets");
    let found = fs::metadata(mount.path("f")).expect("is there");
    let in_an_hour = SystemTime::now() + Duration::from_secs(3600);
    assert!(found.accessed().expect("a time") > in_an_hour);
    assert!(found.modified().expect("a time") > in_an_hour);
}
