//! Scheduled snapshots of a directory that both mounts write to.

use crate::Work;
use crate::world::World;

pub const LANE: &[Work] = &[("snapshot", snapshot)];

/// Each round has other data, so the snapshots are soon the only ones that have the older data. A repair ends the
/// clones that are under way.
fn snapshot(world: &World, round: u64) {
    let script = "
        dir=upkeep/scheduled; mkdir -p $ONE/$dir
        data() { echo $1; cat source/below/noise; }
        data $N >$OTHER/$dir/file
        take() { holdfast snapshot $ONE/$dir --keep 2 2>snapshot.why; }
        until take; do cat snapshot.why >&2; grep -q again snapshot.why; done
        kept=($ONE/$dir/.snapshots/*)
        test ${#kept[@]} = $((N == 0 ? 1 : 2))
        data $N | cmp - ${kept[-1]}/file
        data $((N == 0 ? 0 : N - 1)) | cmp - ${kept[0]}/file
        test -z \"$(ls ${kept[-1]}/.snapshots)\"";
    world.sh(round, script);
}
