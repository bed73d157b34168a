//! The commands for upkeep. They run beside the programs, on one mount and the other in turn.

use crate::Work;
use crate::programs::{CHECK_DATABASE, assert_whole_database};
use crate::world::World;
use holdfast_tests::files::object_count;
use holdfast_tests::process::wait_for;

pub const DELETIONS: &str = "upkeep deletes objects";

/// The works of a lane take turns. The first one repairs the damage with which a run begins.
pub const LANES: &[&[Work]] = &[
    &[
        ("fsck", |world, round| {
            drop(world.sh(round, "holdfast fsck --repair; HOLDFAST_SORT_KIB=1 holdfast fsck --deep"))
        }),
        ("gc", |world, round| drop(world.sh(round, "HOLDFAST_SORT_KIB=1 holdfast gc --delete"))),
        ("upkeep", upkeep),
        ("backup and restore", backup),
        ("undo", undo),
        ("replica and restore", crate::replica::follow_and_restore),
        ("dump", |world, round| drop(world.sh(round, "holdfast dump --output dump; tail -n 1 dump | grep -q end"))),
        ("cluster verify", |world, round| drop(world.sh(round, "holdfast cluster verify"))),
        ("cluster checkpoint", |world, round| drop(world.sh(round, "holdfast cluster checkpoint"))),
    ],
    &[
        ("compact", |world, round| drop(world.sh(round, "holdfast compact $ONE/work/sqlite $ONE/upkeep/still"))),
        ("clone", clone),
        ("warmup", warmup),
        ("quota", quota),
        ("rmr and untrash", untrash),
        ("summary", |world, round| drop(world.sh(round, "holdfast summary $ONE/upkeep; df $A $B; holdfast status"))),
    ],
];

/// With nobody at work, everything is sound. Then removing all files frees all objects.
pub fn check_all(world: &World) {
    world.sh(0, "holdfast fsck --deep; holdfast compact $A; diff -r source $B/upkeep/still");
    let [from_totals, listed] = ["0", "255"].map(|depth| {
        let said = world.sh(0, &format!("holdfast summary --json --entries 0 --depth {depth} $A"));
        let said: serde_json::Value = serde_json::from_str(&said).expect("JSON");
        ["files", "dirs", "bytes"].map(|key| said[key].as_u64())
    });
    assert_eq!(from_totals, listed);
    world.sh(0, "holdfast config --trash-days 0; holdfast rmr $A/work $A/upkeep");
    // An upload that a death or a remount has interrupted is garbage, which gc finds when the session has ended.
    world.killed.umount_when_idle();
    if world.setup.has_remounts {
        for mount in &world.mounts {
            mount.umount_when_idle();
            let key = world.setup.is_encrypted.then(|| format!("--encrypt-key={}", world.dir.join("key").display()));
            mount.try_again(&world.meta, key.as_deref().as_slice()).ok("mount");
        }
    }
    wait_for("the last object to go", || {
        if world.setup.has_roles() {
            world.sh(0, "holdfast upkeep --once --keep 1 --check-every 0 --scrub-every 0");
        }
        world.sh(0, "holdfast backup --keep 1; holdfast gc --delete; sleep 1");
        (object_count(&world.bucket) == 0).then_some(())
    });
}

fn upkeep(world: &World, round: u64) {
    let script = r#"dir=upkeep/by-upkeep; mkdir -p $ONE/$dir; echo $N >$ONE/$dir/file; sync $ONE/$dir/file
        holdfast config --trash-size 100G --snapshot-dir /$dir --snapshot-every 1s --snapshot-keep 1 >&2
        holdfast upkeep --once --keep 1; holdfast config --snapshot-dir /$dir --snapshot-every 0 >&2
        test "$(cat $OTHER/$dir/.snapshots/*/file)" = $N
        holdfast volumes; holdfast usage"#;
    let said = world.sh(round, script);
    if said.contains("deletions: done") && !said.contains("deletions: done, 0 slices") {
        world.count(DELETIONS);
    }
}

/// A backup names blocks that are still staged. Its restore is refused until they are uploaded.
fn backup(world: &World, round: u64) {
    // The second backup releases the deleted data that the pinned one does not name.
    let script = "holdfast backup --keep 1; pinned=$(holdfast backup --list | tail -n 1 | cut -d ' ' -f 1)
        holdfast backup --pin $pinned; holdfast backup --keep 1; echo $pinned >pinned";
    world.sh(round, script);
    // The path of the root takes all files through the selection.
    let path = if round.is_multiple_of(2) { "" } else { "--path /" };
    wait_for("a restore", || {
        let ended =
            world.try_sh(round, &format!("HOLDFAST_SORT_KIB=1 holdfast restore --as copy --at $(<pinned) {path}"));
        (!ended.stderr.contains("lack objects")).then(|| ended.ok("restore"))
    });
    world.sh(round, "holdfast backup --unpin $(<pinned)");
    let script = format!(
        "copy=${{HOLDFAST_META%/*}}/copy; mkdir -p copy
        trap 'holdfast umount copy >&2; holdfast destroy $copy --confirm copy >&2' EXIT
        holdfast mount $copy copy -d --log copy.log >&2
        diff -r source copy/upkeep/still
        sqlite3 copy/work/sqlite/db {CHECK_DATABASE}"
    );
    assert_whole_database(&world.sh(round, &script));
}

/// The keys of a mount cannot read backups if they have a role.
fn undo(world: &World, round: u64) {
    if world.setup.has_roles() {
        return;
    }
    let script = "dir=upkeep/undone; cp -a source $ONE/$dir; sync $ONE/$dir/below/noise $ONE/$dir
        holdfast backup --keep 1; at=$(holdfast backup --list | tail -n 1 | cut -d ' ' -f 1); sleep 1
        echo other >$ONE/$dir/below/noise; sync $ONE/$dir/below/noise
        holdfast versions $OTHER/$dir/below/noise | grep backup
        holdfast undo $OTHER/$dir --at $at --yes; diff -r source $ONE/$dir; rm -r $ONE/$dir";
    world.sh(round, script);
}

/// A snapshot of a database is what a power loss would have left. A repair ends the clones that are under way.
fn clone(world: &World, round: u64) {
    let script = format!(
        "clone() {{ holdfast clone $* 2>why || {{ cat why; grep -q 'again' why && holdfast clone $*; }} }}
        clone --read-only $ONE/work/sqlite $ONE/upkeep/snapshot >&2
        clone $OTHER/upkeep/snapshot $OTHER/upkeep/clone >&2
        : >$OTHER/upkeep/clone/db; holdfast undo $OTHER/upkeep/clone --at $OTHER/upkeep/snapshot --yes >&2
        holdfast rmr $ONE/upkeep/snapshot >&2
        sqlite3 $ONE/upkeep/clone/db {CHECK_DATABASE}
        holdfast rmr $OTHER/upkeep/clone >&2"
    );
    assert_whole_database(&world.sh(round, &script));
}

/// The programs use the small cache meanwhile. So `warmup` may find that it has not kept the file, and says so.
fn warmup(world: &World, round: u64) {
    let script = "file=$ONE/upkeep/still/below/noise
        for flag in '' --evict; do holdfast warmup $flag $file 2>said || grep 'the cache' said; done
        holdfast info $file; cmp source/below/noise $file";
    world.sh(round, script);
}

/// Quotas come and go while their files are written.
fn quota(world: &World, round: u64) {
    let script = "
        holdfast quota set /work/sqlite --capacity 10GiB; holdfast quota set --gid 0 --capacity 10GiB
        holdfast quota set --uid 4001 --capacity 4MiB
        blocks=$(cd $ONE && setpriv --reuid 4001 stat -f -c %b .); test $blocks = 1024
        holdfast quota remove --uid 4001
        holdfast quota list; holdfast quota remove /work/sqlite; holdfast quota remove --gid 0";
    world.sh(round, script);
}

/// Also has the leader empty the trash, by switching it off for a while.
fn untrash(world: &World, round: u64) {
    world.sh(round, "cp -a source $ONE/upkeep/removed; holdfast rmr $ONE/upkeep/removed");
    // cp punches a hole between its writes.
    let exempt = "dir=upkeep/exempt; mkdir $ONE/$dir; chattr +s $ONE/$dir
        for _ in 1 2 3; do head -c 64K /dev/urandom; head -c 256K /dev/zero; done >gaps
        cp --sparse=always gaps $ONE/$dir/exempt; cmp gaps $OTHER/$dir/exempt; rm -r $ONE/upkeep/exempt
        ls -R $ONE/.trash | grep exempt || true";
    assert_eq!(world.sh(round, exempt), "");
    if world.setup.has_trash {
        let script = "
            holdfast untrash $OTHER/upkeep/removed; diff -r source $ONE/upkeep/removed; rm -r $OTHER/upkeep/removed
            holdfast config --trash-days 0";
        world.sh(round, script);
        wait_for("an empty trash", || world.sh(round, "ls $ONE/.trash").is_empty().then_some(()));
        world.sh(round, "holdfast config --trash-days 1");
        if world.setup.has_limits {
            evict(world, round);
        }
    }
}

/// The volume has room for only one of these files, so the second one evicts the first from the trash.
fn evict(world: &World, round: u64) {
    let in_trash = "ls -R $ONE/.trash | grep evicted";
    world.sh(round, &format!("truncate -s 60G $ONE/upkeep/evicted; rm $ONE/upkeep/evicted; {in_trash}"));
    world.sh(round, "truncate -s 60G $OTHER/upkeep/evicting");
    wait_for("an eviction", || world.try_sh(round, in_trash).stdout.is_empty().then_some(()));
    world.sh(round, "truncate -s 0 $OTHER/upkeep/evicting");
}
