//! A copier follows all that the others do, and its replica is restored and mounted. Both mounts and the gateway
//! read there first. Between its turns the replica lags, and `upkeep --once` and `fsck` work on it.

use crate::programs::{CHECK_DATABASE, assert_whole_database};
use crate::world::World;
use holdfast_tests::files::object_count;

pub const FLAG: &str = "--replica far";

/// Unlike a backup at home, the replica never names a block that is still staged.
pub fn follow_and_restore(world: &World, round: u64) {
    let script = format!(
        "drill=${{HOLDFAST_META%/*}}/drill; mkdir -p drill; holdfast config --backup-interval $((2 - N % 2 * 2)) >&2
        env -u HOLDFAST_ENCRYPT_KEY holdfast backup --follow --replica far >>copier.log 2>&1 &
        trap 'kill $!; wait $!; holdfast umount drill >&2; holdfast destroy $drill --confirm drill >&2' EXIT
        holdfast replica wait far; echo $N >$ONE/upkeep/awaited; sync $ONE/upkeep/awaited; holdfast replica wait far
        holdfast restore --storage file --no-sync --bucket far --as drill >&2
        holdfast mount $drill drill -d --log drill.log >&2
        diff -r source drill/upkeep/still; test $(cat drill/upkeep/awaited) = $N
        sqlite3 drill/work/sqlite/db {CHECK_DATABASE}"
    );
    assert_whole_database(&world.sh(round, &script));
    let in_place = format!(
        "holdfast mount drill -d --log drill.log --at latest --storage file --bucket far >&2
        trap 'holdfast umount drill >&2; rm -rf past-sqlite' EXIT
        diff -r source drill/upkeep/still; test $(cat drill/upkeep/awaited) = $N
        cp -r drill/work/sqlite past-sqlite; sqlite3 past-sqlite/db {CHECK_DATABASE}"
    );
    assert_whole_database(&world.sh(round, &in_place));
}

/// After all files are gone.
pub fn check_empty(world: &World) {
    world.sh(0, "holdfast backup --replica far --keep 1");
    assert_eq!(object_count(&world.dir.join("far")), 0);
}
