//! The flags of `holdfast mount` reach the layer that they are meant for, and have the defaults of the manual.

use holdfast_daemon::process::memory::fitted;
use holdfast_meta::config::MetaConfig;
use holdfast_meta::url::MetaUrl;
use holdfast_tests::admin::http_get;
use holdfast_tests::cluster::{Cluster, Shape};
use holdfast_tests::faulty_http::{Fault, FaultyHttp};
use holdfast_tests::mount::Mount;
use holdfast_tests::process::{spawn_with_own_fds, wait_for};
use holdfast_tests::s3::S3Server;
use holdfast_tests::scene::Scene;
use holdfast_tests::shared;
use holdfast_tests::stores::StoreConfig;
use holdfast_volume::layers::{DiskSetup, Purpose, Setup};
use std::collections::BTreeSet;
use std::fs::{self, File};
use std::io::{self, Write};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

/// `up FLAGS...` mounts on $A, and `down` unmounts. `count GROUP NAME` prints a counter of that mount.
const FUNCTIONS: &str = r#"
up() { holdfast mount "$A" -d --log log "$@"; }
down() { holdfast umount "$A"; }
count() {
  holdfast stats "$A" --json |
    python3 -Sc 'import json, sys; print(json.load(sys.stdin)[sys.argv[1]].get(sys.argv[2], {}).get("count", 0))' "$@"
}
down
"#;

/// Runs a script with these functions. $A is a free mount point, and $B is a mount with default options.
pub fn run(script: &str) {
    run_in(Scene::start(""), script);
}

pub fn run_in(mut scene: Scene, script: &str) {
    scene.mount("");
    scene.mount("");
    scene.sh(&format!("{FUNCTIONS}{script}"));
}

/// The help texts state these values, but do not compute them.
#[test]
fn the_defaults_are_those_of_the_manual() {
    let url: MetaUrl = "holdfast://127.0.0.1:1/v".parse().expect("a URL");
    let setup = Setup::new(MetaConfig::new(&url, None), "v", "", Purpose::Files);
    assert_eq!(setup.data.cache_bytes_max, fitted(512 << 20) as u64);
    assert_eq!(setup.data.buffer_bytes_max, fitted(256 << 20));
    assert_eq!(setup.data.uploads_max, 32);
    assert_eq!(setup.data.stage_wait, Duration::from_secs(600));
    assert_eq!(setup.meta.call_deadline, Duration::from_secs(10));
    assert_eq!(setup.meta.op_deadline, Duration::from_secs(60));
    let disk = DiskSetup::new(Vec::new()).cache;
    assert_eq!(disk.bytes_max, 100 << 30);
    assert_eq!(disk.free_ratio.to_string(), "0.1");
    assert_eq!(disk.timeout, Duration::from_millis(300));
}

#[test]
fn the_flags_of_the_command_itself_are_no_options() {
    run(r#"for option in background options=ro update-fstab; do
          fails 2 up -o "$option"; says 'unknown mount option'
        done"#);
}

/// Leases would hide a cache that does not work.
#[test]
fn without_leases_each_call_asks_the_cluster_unless_its_own_cache_is_on() {
    run(r#"echo data >$B/f
        cost() {
          cat $A/f; local before; before=$(count metadata "$1")
          for _ in {1..20}; do cat $A/f; stat $A/f; done >/dev/null
          spent=$(($(count metadata "$1") - before))
        }
        up --no-leases; cost lookup; ((spent >= 40)); cost open; ((spent >= 20)); down
        up --no-leases --open-cache 600; cost open; ((spent < 10)); cost lookup; ((spent >= 40)); down
        up --no-leases --entry-cache 600; cost lookup; ((spent < 10)); cost getattr; ((spent >= 20)); down
        up --no-leases --entry-cache 600 --attr-cache 600; cost getattr; ((spent < 10)); cost open; ((spent >= 20))"#);
}

#[test]
fn only_the_leader_answers_by_default() {
    let cluster = Cluster::start_as(Shape::without_sync());
    let mount = Mount::start_with(&cluster.format("v"), &["--no-leases"]);
    let answered = |id: u64| -> u64 {
        let page = http_get(cluster.node(id).admin_port, "/metrics");
        let count = page.lines().find_map(|line| line.strip_prefix("holdfast_metad_reads_total "));
        count.map_or(0, |count| count.parse().expect("a number"))
    };
    // The leader may change on a busy machine.
    wait_for("lookups that only the leader answers", || {
        let leader = cluster.leader();
        let before = answered(leader);
        for _ in 0..200 {
            assert!(!mount.path("absent").exists());
        }
        (answered(leader) >= before + 200).then_some(())
    });
}

/// The node stays away for longer than the default of ten seconds.
#[test]
fn a_mount_waits_for_its_cluster_as_long_as_the_connect_timeout_says() {
    let mut scene = Scene::start("");
    let node = scene.cluster.pid(1).expect("the node runs");
    scene.variables.push(("NODE".to_owned(), node.to_string()));
    run_in(
        scene,
        r#"holdfast umount $B; kill -STOP $NODE; trap 'kill -CONT $NODE' EXIT
        up --connect-timeout infinity & patient=$!
        sleep 11 & outage=$!
        fails 1 holdfast mount $B -d --log other.log --connect-timeout 1
        wait $outage; kill -CONT $NODE; wait $patient; touch $A/f"#,
    );
}

#[test]
fn with_cache_partial_only_whole_blocks_stay_off_the_disk() {
    run(r#"head -c 8M /dev/urandom >$B/large; head -c 100000 /dev/urandom >$B/small
        has_kib() { (($(du -sk cache | cut -f1) >= $1)); }
        cache=cache-dir=$PWD/cache,cache-timeout=1m,free-space-ratio=0
        up -o $cache --cache-partial-only; cmp {$A,$B}/large; cmp {$A,$B}/small
        until [ "$(find cache -name '*_100000')" ]; do sleep 0.1; done
        down; fails 1 has_kib 4096
        up -o $cache; holdfast warmup $A/large; has_kib 8192"#);
}

/// The open of a pipe waits for a writer. A busy machine only takes longer.
#[test]
fn a_read_waits_for_the_disk_of_the_cache_until_the_timeout() {
    run(r#"head -c 100000 /dev/urandom >$B/f
        cache=cache-dir=$PWD/cache,free-space-ratio=0
        up -o $cache --cache-timeout 1m; holdfast warmup $A/f; down
        block=$(find cache -name '*_100000'); rm "$block"; mkfifo "$block"
        up -o $cache --cache-timeout 2
        began=$(date +%s%3N); cmp {$A,$B}/f; (($(date +%s%3N) - began >= 2000))
        exec 7<>"$block""#);
}

/// A busy machine only takes longer.
#[test]
fn the_rates_of_the_volume_hold_unless_the_mount_has_its_own() {
    run(r#"for name in a b; do head -c 100K /dev/urandom >$B/$name; done
        takes_a_second() { local began; began=$(date +%s%3N); "$@"; (($(date +%s%3N) - began >= 900)); }
        write() { for name in c d; do head -c 100K /dev/urandom >$A/$name; sync $A/$name; done; }
        holdfast config --upload-limit 100K --download-limit 100K
        up; takes_a_second cmp -n 200K <(cat $A/a $A/b) <(cat $B/a $B/b); takes_a_second write; down
        # At the rate of the volume, each direction would outlast the script.
        up --upload-limit 0; head -c 32M /dev/zero >$A/large; down
        up --download-limit 0; cmp -n 32M $A/large /dev/zero"#);
}

#[test]
fn max_uploads_and_buffer_size_bound_what_waits_for_a_silent_store() {
    const MIB: usize = 1 << 20;
    let server = S3Server::start();
    let store = FaultyHttp::start(server.port(), false);
    let meta = shared::cluster().meta("bounded-uploads");
    StoreConfig::s3(&server).through(store.port).format(&meta, &["--block-size", "1MiB"]).ok("format");
    let mount = Mount::start_with(&meta, &["--max-uploads", "2", "--buffer-size", "8MiB", "-o", "writeback=false"]);
    store.inject("PUT", "chunks", Fault::Held, u32::MAX);
    let path = mount.path("f");
    let accepted = Arc::new(AtomicUsize::new(0));
    let written = accepted.clone();
    let writer = spawn_with_own_fds(move || -> io::Result<()> {
        let mut file = File::create(path)?;
        for _ in 0..24 {
            file.write_all(&vec![7; MIB])?;
            written.fetch_add(MIB, Ordering::SeqCst);
        }
        file.sync_all()
    });
    // A hedged request has the target of the first one.
    let held_count = || {
        let held = store.seen().into_iter().filter(|request| request.fault.is_some());
        held.map(|request| request.target).collect::<BTreeSet<_>>().len()
    };
    wait_for("two uploads", || (held_count() >= 2).then_some(()));
    // Time for a mount without these bounds to exceed them.
    std::thread::sleep(Duration::from_secs(1));
    let uploads = held_count();
    let buffered = accepted.load(Ordering::SeqCst);
    store.heal();
    writer.join().expect("ends").expect("is saved");
    assert_eq!(uploads, 2);
    assert!(buffered <= 8 * MIB, "{buffered}");
    assert_eq!(fs::metadata(mount.path("f")).expect("is there").len(), 24 << 20);
}

#[test]
fn a_replica_is_read_first_and_the_bucket_for_what_it_lacks() {
    run(r#"head -c 300K /dev/urandom >old; head -c 300K /dev/urandom >new; mkdir far
        holdfast replica add far --storage file --bucket $PWD/far
        cp old $B; sync $B/old; holdfast backup --replica far
        find $BUCKET -path '*chunks*' -type f -delete
        cp new $B; sync $B/new
        up --replica far; cmp old $A/old; cmp new $A/new; down
        up; unreadable $A/old"#);
}

/// The metadata keeps 8 MiB of inline data.
#[test]
fn a_mount_with_no_bgjob_leaves_packing_to_others() {
    run_in(
        Scene::start("--inline-max 64KiB"),
        r#"holdfast umount $B; up --no-bgjob; head -c 12M /dev/urandom | split -b 60K - $A/
        is_due() { holdfast status >status; grep -q '"packing": true' status; }
        until is_due; do sleep 0.1; done
        [ -z "$(find $BUCKET -path '*chunks*' -type f)" ]
        holdfast mount $B -d --log other.log
        while is_due; do sleep 0.1; done"#,
    );
}

#[test]
fn no_internal_files_leaves_out_all_three() {
    run(r#"up --no-internal-files
        for name in .stats .accesslog .config; do fails 1 head -c 0 $A/$name; says 'No such file'; done
        for name in .stats .accesslog .config; do head -c 0 $B/$name; done"#);
}

/// In a container, the mount cannot see all callers, and does not allow idmapped mounts by default.
#[test]
fn idmapped_mounts_are_allowed_as_the_flags_say() {
    run(r#"unshare --user sleep 300 & holder=$!; trap 'kill $holder' EXIT
        until echo 0 200000 65536 >/proc/$holder/uid_map; do sleep 0.1; done
        echo 0 200000 65536 >/proc/$holder/gid_map
        # open_tree(2) and mount_setattr(2). The new mount is never attached.
        idmap() {
          python3 -S - $A $holder <<'END'
import ctypes, os, struct, sys
libc = ctypes.CDLL(None)
tree = libc.syscall(428, -100, sys.argv[1].encode(), 1)
assert tree >= 0
how = struct.pack("4Q", 0x100000, 0, 0, os.open(f"/proc/{sys.argv[2]}/ns/user", 0))
sys.exit(libc.syscall(442, tree, b"", 0x1000, how, ctypes.c_long(32)) and 3)
END
        }
        up --idmap; idmap; down
        up --no-idmap; fails 3 idmap; down
        up -o allow_other=false; fails 3 idmap; down
        up -o allow_other
        if [ "$(readlink /proc/self/ns/pid)" = 'pid:[4026531836]' ]; then idmap; else fails 3 idmap; fi; down
        unshare --pid --fork holdfast mount $A --log log -o allow_other & server=$!
        until mountpoint -q $A; do sleep 0.1; done
        fails 3 idmap; umount $A; wait $server"#);
}
