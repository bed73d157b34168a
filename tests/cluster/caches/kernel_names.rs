//! A change takes only the names concerned from the kernel's cache. These tests count the kernel's lookups. On a busy
//! machine names expire between two calls, so each repeats its pass until one is cheap.

use holdfast_tests::mount::Mount;
use holdfast_tests::process::wait_for;
use holdfast_tests::shared;
use std::fs;
use std::os::unix::fs::MetadataExt;
use std::time::Duration;

const DEEP: &str = "b/c/d/e/f/g";
const STATS: u64 = 100;

/// Checks that `change` of a new tree, whose names the kernel has just cached, leaves most of them there. It gets the
/// name of the tree's top.
fn assert_stays_cached(mount: &Mount, change: impl Fn(&str)) {
    let mut numbers = 0..u64::MAX;
    let mut is_cheap = || {
        let top = format!("top{}", numbers.next().expect("is far from its end"));
        let (dir, file) = (mount.path(&format!("{top}/{DEEP}")), mount.path(&format!("{top}/{DEEP}/file")));
        fs::create_dir_all(&dir).and_then(|()| fs::write(&file, b"")).expect("makes");
        // Many recalls in a second do turn the cache off.
        std::thread::sleep(Duration::from_millis(300));
        let before = mount.request_count("lookup");
        assert!(file.exists());
        assert_eq!(fs::read_dir(&dir).expect("lists").count(), 1);
        change(&top);
        (0..STATS).for_each(|_| assert!(file.exists()));
        // The file, the top and `b` may cost one each. Without the cache, all eight names do.
        mount.request_count("lookup") - before < 5 * STATS
    };
    wait_for("cheap passes", || (0..4).all(|_| is_cheap()).then_some(()));
}

#[test]
fn a_neighbour_in_a_directory_leaves_the_names_below_it_cached() {
    let (meta, neighbour) = shared::own_volume();
    let mount = Mount::start(&meta);
    assert_stays_cached(&mount, |top| {
        fs::write(neighbour.path(&format!("{top}/new")), b"").expect("writes");
        assert!(mount.path(&format!("{top}/new")).exists());
    });
}

#[test]
fn a_quiet_directory_in_a_busy_one_needs_no_getattr_and_shows_each_change() {
    let (meta, neighbour) = shared::own_volume();
    let mount = Mount::start(&meta);
    let file = mount.path("quiet/file");
    fs::create_dir(mount.path("quiet")).and_then(|()| fs::write(&file, b"")).expect("makes");
    let mut numbers = 0..u64::MAX;
    let mut is_cheap = || {
        let before = mount.request_count("getattr");
        for number in numbers.by_ref().take(10) {
            fs::write(neighbour.path(&number.to_string()), b"").expect("writes");
            // Unlike `exists`, this asks for no time of birth.
            (0..STATS / 10).for_each(|_| assert!(nix::sys::stat::stat(&file).is_ok()));
        }
        // The permission check of the root costs one.
        mount.request_count("getattr") - before < STATS * 3 / 2
    };
    wait_for("cheap passes", || (0..4).all(|_| is_cheap()).then_some(()));
    for mode in [0o700, 0o755].repeat(5) {
        assert!(file.exists());
        neighbour.set_mode("quiet", mode);
        assert_eq!(mount.mode("quiet"), mode);
    }
}

#[test]
fn a_hard_link_after_a_listing_leaves_the_names_cached_and_shows_each_change() {
    let (meta, other) = shared::own_volume();
    let mount = Mount::start(&meta);
    assert_stays_cached(&mount, |top| {
        let [file, link] = [DEEP, "b"].map(|dir| mount.path(&format!("{top}/{dir}/file")));
        fs::hard_link(file, link).expect("links");
    });

    for file in mount.make_files_apart(20, 0o600) {
        let (dir, _) = file.split_once('/').expect("is in a directory");
        let link = format!("{dir}-link");
        assert_eq!(fs::read_dir(mount.path(dir)).expect("lists").count(), 1);
        fs::hard_link(mount.path(&file), mount.path(&link)).expect("links");
        other.set_mode(&link, 0o604);
        assert_eq!(mount.mode(&file), 0o604);
        fs::remove_file(other.path(&file)).expect("removes");
        assert!(!mount.path(&file).exists());
        assert_eq!(fs::metadata(mount.path(&link)).expect("is there").nlink(), 1);
    }
}
