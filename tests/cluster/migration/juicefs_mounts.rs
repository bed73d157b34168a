//! Mount lines that were written for JuiceFS do what their writer meant, and say so on the terminal.

use crate::caches::cache_room::fill;
use crate::caches::disk_cache::{ALWAYS, cached};
use crate::security::encryption::size_of;
use holdfast_tests::mount::Mount;
use holdfast_tests::{process, shared, shell};
use serde_json::Value;
use std::fs;
use std::process::Command;

/// Runs in its own mount namespace, with its own /etc/fstab and /var/cache.
const SCRIPT: &str = r#"
set -eu
# This namespace has copies of the mounts of other tests, and would keep them busy.
awk '$3 ~ /^fuse/ || $2 ~ /tests-run/ {print $2}' /proc/self/mounts | xargs -r -n 1 umount --lazy || true
cd "$WORK" && mkdir mnt
cp -a /etc etc
mount --bind etc /etc
mount -t tmpfs tmpfs /var/cache
: >/etc/fstab
ln -s "$HOLDFAST" mount.holdfast
trap '"$HOLDFAST" umount mnt 2>/dev/null || true' EXIT
is_cached_on_disk() {
    head -c 2M /dev/urandom >mnt/f
    "$HOLDFAST" warmup mnt/f
    "$HOLDFAST" umount mnt
    [ "$(du -sk /var/cache/holdfast | cut -f1)" -ge 2048 ]
    rm -r /var/cache/holdfast
}

"$HOLDFAST" mount "$META" mnt -d --log log -o "$ALWAYS" \
    --update-fstab --max-uploads=50 --writeback --cache-size 204800 2>said
grep -q '204800MiB (200.0 GiB)' said
grep -q 'on disk in /var/cache/holdfast' said
grep -q ',writeback,cache-dir=/var/cache/holdfast,cache-size=204800MiB,.*max-uploads=50' /etc/fstab
is_cached_on_disk

./mount.holdfast "$META" mnt -o "$(cut -d' ' -f4 /etc/fstab)" 2>said
[ ! -s said ]
is_cached_on_disk

for size in 204800 1P; do
    ./mount.holdfast "$META" mnt -o "_netdev,writeback=true,no-usage-report,cache-size=$size,log=log,$ALWAYS" 2>said
    grep -q 'on disk in /var/cache/holdfast' said
    is_cached_on_disk
done

for size in 0 64M 67108864; do
    "$HOLDFAST" mount "$META" mnt -d --log log --cache-size "$size" 2>said
    cat mnt/f >/dev/null
    "$HOLDFAST" umount mnt
    [ ! -s said ]
    [ ! -e /var/cache/holdfast ]
done
"#;

#[test]
fn a_cache_size_that_cannot_be_memory_gets_a_disk_also_through_fstab() {
    let mut command = Command::new("unshare");
    command.args(["--mount", "--propagation", "private", "bash"]).args(shell::script("-xc", SCRIPT));
    command.env("WORK", process::scratch_dir("juicefs")).env("META", shared::own_volume().0).env("ALWAYS", ALWAYS);
    command.env("HOLDFAST", process::bin("holdfast"));
    process::run(command).ok("the script");
}

/// A mount point, and a volume with 2 MiB in `d`.
fn unmounted() -> (String, Mount) {
    let (meta, mount) = shared::own_volume();
    fill(&mount, "d", 2);
    mount.umount_when_idle();
    (meta, mount)
}

fn config(mount: &Mount) -> Value {
    serde_json::from_slice(&fs::read(mount.path(".jfs.config")).expect("reads")).expect("JSON")
}

#[test]
fn a_number_is_mib_only_where_it_makes_no_sense_as_bytes() {
    let (meta, mount) = unmounted();
    for (flags, said, fits) in [
        ("--cache-size 512000", "512000MiB (500.0 GiB)", true),
        ("-o cache-size=2048000", "2048000MiB", true),
        ("--cache-size 1", "1MiB", false),
        ("--cache-size 512000B", "", false),
        ("--cache-size 4194304", "a number of bytes", true),
        ("--buffer-size 300", "300MiB", true),
        ("--writeback --stage-size 10240", "10240MiB", true),
    ] {
        let options = format!("cache-dir={},{ALWAYS}", process::scratch_dir("cache").display());
        let args: Vec<_> = flags.split(' ').chain(["-o", &options]).collect();
        let told = mount.try_again(&meta, &args).ok(flags).stderr;
        assert!(told.contains(said) && told.lines().count() == usize::from(!said.is_empty()), "{flags}: {told}");
        let warmup = shared::cluster().holdfast(&["warmup", &mount.dir.to_string_lossy()]);
        assert_eq!(warmup.code == Some(0), fits, "{flags}: {}", warmup.stdout);
        mount.umount_when_idle();
    }
}

#[test]
fn memory_and_wildcards_are_no_names_of_directories() {
    let ((meta, mount), dir) = (unmounted(), process::scratch_dir("cache"));
    ["disk1", "disk2"].iter().for_each(|name| fs::create_dir(dir.join(name)).expect("makes"));
    let start = |args: &[&str]| {
        mount.try_again_as(&meta, &[args, &["-o", ALWAYS]].concat(), |mut command| {
            command.current_dir(&dir).env("HOME", dir.join("home"));
            command
        })
    };
    start(&["--cache-dir", "memory", "--cache-size", "64"]).ok("mount");
    assert_eq!((cached(&mount.dir, "--threads=1").0, size_of(&dir)), (2 << 20, 0));
    mount.umount_when_idle();
    start(&["-o", "cache-dir=disk*/cache:~/cache:disk[1]/cache"]).ok("mount");
    let wanted = format!("{0}/disk1/cache:{0}/disk2/cache:{0}/home/cache", dir.display());
    assert_eq!(config(&mount)["Chunk"]["CacheDir"], wanted);
    cached(&mount.dir, "--threads=1");
    assert!(size_of(&dir) > 2 << 20);
    mount.umount_when_idle();
    for (flags, why) in [
        ("--cache-dir ssd*/cache", "no directory matches"),
        ("--cache-dir memory:disk1", "cannot be combined"),
        ("--cache-dir memory --cache-size 1P", "does not fit"),
        ("--cache-dir memory --writeback --stage-size 1G", "needs --writeback and --cache-dir"),
        ("--cache-dir disk1 --cache-timeout 1e30", "too large"),
        ("--cache-dir disk1 --cache-timeout=-1", "0 or more"),
        ("-o atime-mode=noatime", "strictatime`"),
    ] {
        start(&flags.split(' ').collect::<Vec<_>>()).refused(2, why);
    }
    assert_eq!(fs::read_dir(&dir).expect("lists").count(), 3, "disk1, disk2 and home");
}

#[test]
fn a_switch_takes_true_and_false() {
    let (meta, mount) = unmounted();
    for (flags, writeback, read_only) in [
        ("--writeback=true --read-only=false -d=true", true, false),
        ("--writeback --writeback=false --read-only=1 --sort-dir=false", false, true),
        ("--writeback=False -o writeback,ro=true", false, true),
        ("-o writeback=true,read-only,read-only=false,allow_other=true,enable-xattr=true", true, false),
    ] {
        mount.try_again(&meta, &flags.split(' ').collect::<Vec<_>>()).ok(flags);
        let config = config(&mount);
        assert_eq!([&config["Chunk"]["Writeback"], &config["Meta"]["ReadOnly"]], [writeback, read_only], "{flags}");
        mount.umount_when_idle();
    }
    mount.try_again(&meta, &["--writeback=maybe"]).refused(2, "maybe");
    let listed = |switch| shared::cluster().holdfast(&["quota", "list", &meta, switch]).ok(switch).stdout;
    assert_eq!(listed("--json=true"), listed("--json"));
    assert_ne!(listed("--json=false"), listed("--json"));
}
