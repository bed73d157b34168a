//! While the object store or the disks of the nodes are full: appends and locked data stay, and holes can be punched.

use holdfast_tests::cluster::{Cluster, Shape};
use holdfast_tests::disk::Disk;
use holdfast_tests::files::write_alone;
use holdfast_tests::locker::{self, Locker};
use holdfast_tests::mount::Mount;
use holdfast_tests::process::{self, wait_for, with_own_fds};
use libc::{EAGAIN, ENOSPC, F_RDLCK, F_UNLCK, F_WRLCK};
use nix::errno::Errno;
use nix::fcntl::{FallocateFlags, fallocate};
use std::fs::{self, File};
use std::io::Write;
use std::path::{Path, PathBuf};

const MIB: usize = 1 << 20;

/// Two mounts of a volume whose objects are on a disk of their own. The fields are dropped in this order.
struct SmallStore {
    here: Mount,
    there: Mount,
    disk: Disk,
    _cluster: Cluster,
}

impl SmallStore {
    fn start() -> SmallStore {
        let cluster = Cluster::start_as(Shape { node_count: 1, ..Shape::without_sync() });
        let disk = Disk::new(&process::scratch_dir("store").join("disk"), 64);
        let meta = cluster.meta("small");
        let bucket = disk.dir.join("objects");
        cluster.holdfast(&["format", &meta, "--storage", "file", "--bucket", bucket.to_str().unwrap()]).ok("format");
        SmallStore { here: Mount::start(&meta), there: Mount::start(&meta), disk, _cluster: cluster }
    }
}

/// Returns the result of the close.
fn append(path: PathBuf, bytes: Vec<u8>) -> nix::Result<()> {
    with_own_fds(move || {
        let mut file = File::options().append(true).open(path).unwrap();
        file.write_all(&bytes).unwrap();
        nix::unistd::close(file)
    })
}

/// Punches a hole into a file of a MiB of sevens, and checks its bytes.
fn punch_hole(path: &Path) {
    let file = locker::open(path);
    fallocate(&file, FallocateFlags::FALLOC_FL_PUNCH_HOLE | FallocateFlags::FALLOC_FL_KEEP_SIZE, 1000, 5000).unwrap();
    file.sync_all().unwrap();
    let mut expected = vec![7; MIB];
    expected[1000..6000].fill(0);
    assert!(fs::read(path).unwrap() == expected);
}

#[test]
fn a_closed_append_waits_unseen_for_room_and_follows_the_append_of_another_mount() {
    let store = SmallStore::start();
    write_alone(store.here.path("log"), b"first\n".to_vec());
    write_alone(store.here.path("saved"), vec![7; MIB]);
    store.disk.fill(MIB as u64);

    assert_eq!(append(store.here.path("log"), vec![1; 3 * MIB]), Err(Errno::ENOSPC));
    assert_eq!(fs::read(store.there.path("log")).unwrap(), b"first\n");
    assert_eq!(append(store.there.path("log"), b"other\n".to_vec()), Ok(()));
    punch_hole(&store.here.path("saved"));

    store.disk.empty();
    let expected = [b"first\nother\n".to_vec(), vec![1; 3 * MIB]].concat();
    let read_whole = || fs::read(store.there.path("log")).ok().filter(|found| found.len() >= expected.len());
    assert!(wait_for("the append", read_whole) == expected);
}

#[test]
fn a_downgrade_that_cannot_save_keeps_the_write_lock_and_the_data() {
    let store = SmallStore::start();
    write_alone(store.here.path("f"), Vec::new());
    let holder = Locker::new(&[&store.here.path("f")]);
    let rival = Locker::new(&[&store.there.path("f")]);
    store.disk.fill(MIB as u64);
    holder.set(F_WRLCK, (0, 0)).unwrap();
    holder.run(|files| files[0].write_all(&vec![1; 3 * MIB])).unwrap();

    assert_eq!(holder.set(F_RDLCK, (0, 0)), Err(ENOSPC));
    assert_eq!(rival.set(F_RDLCK, (0, 0)), Err(EAGAIN));

    store.disk.empty();
    wait_for("the downgrade", || holder.set(F_RDLCK, (0, 0)).ok());
    assert_eq!(rival.set(F_RDLCK, (0, 0)), Ok(()));
    assert!(fs::read(store.there.path("f")).unwrap() == vec![1; 3 * MIB]);
}

#[test]
fn an_unlock_waits_for_room_and_keeps_the_data() {
    let store = SmallStore::start();
    write_alone(store.here.path("f"), Vec::new());
    let holder = Locker::new(&[&store.here.path("f")]);
    let rival = Locker::new(&[&store.there.path("f")]);
    store.disk.fill(MIB as u64);
    holder.set(F_WRLCK, (0, 0)).unwrap();
    holder.run(|files| files[0].write_all(&vec![1; 3 * MIB])).unwrap();

    let unlock = std::thread::spawn(move || holder.set(F_UNLCK, (0, 0)));
    let refusals = || store.here.log_text().matches("upload failed").count();
    wait_for("a second attempt", || (refusals() > 1).then_some(()));
    assert_eq!(rival.set(F_RDLCK, (0, 0)), Err(EAGAIN));

    store.disk.empty();
    assert_eq!(unlock.join().unwrap(), Ok(()));
    assert_eq!(rival.set(F_RDLCK, (0, 0)), Ok(()));
    assert!(fs::read(store.there.path("f")).unwrap() == vec![1; 3 * MIB]);
}

#[test]
fn a_hole_can_be_punched_while_the_disks_of_the_nodes_are_nearly_full() {
    let env = vec![("HOLDFAST_METAD_RESERVE_MIB".to_owned(), "32".to_owned())];
    let cluster = Cluster::start_as(Shape { node_count: 1, disk_mib: Some(160), env, ..Shape::without_sync() });
    let mount = Mount::start(&cluster.format("v"));
    write_alone(mount.path("f"), vec![7; MIB]);
    cluster.node(1).disk().fill(16 * MIB as u64);
    let mut names = (0..u32::MAX).map(|number| number.to_string());
    let refusal = wait_for("a refusal", || fs::create_dir(mount.path(&names.next()?)).err());
    assert_eq!(refusal.raw_os_error(), Some(ENOSPC));

    punch_hole(&mount.path("f"));
    cluster.node(1).disk().empty();
}
