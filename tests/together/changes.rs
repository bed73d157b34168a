//! What one mount does and the other must know: flags, files without a name, open readers, and the change log.

use crate::Work;
use crate::world::World;
use holdfast_tests::replica::Replica;

pub const LANE: &[Work] =
    &[("chattr and tmpfile", protect), ("open reader", follow), ("rotated log", rotate), ("diff", diff)];

fn protect(world: &World, round: u64) {
    let script = r#"
        dir=upkeep/protected; mkdir -p $ONE/$dir
        python3 -c 'import os, sys
dir = os.open(sys.argv[1], 0)
file = os.open(sys.argv[1], os.O_TMPFILE | os.O_WRONLY)
os.write(file, open("source/below/noise", "rb").read())
os.link(f"/proc/self/fd/{file}", "f", dst_dir_fd=dir)
os.fsync(file)' $ONE/$dir
        chattr +i $OTHER/$dir/f; if rm -f $ONE/$dir/f; then exit 1; fi
        cmp source/below/noise $OTHER/$dir/f; chattr -i $ONE/$dir/f; rm $OTHER/$dir/f"#;
    world.sh(round, script);
}

fn follow(world: &World, round: u64) {
    let script = r#"
        mkdir -p $ONE/upkeep; echo old >$ONE/upkeep/followed
        python3 -c 'import os, sys, time
reader, writer = os.open(sys.argv[1], 0), os.open(sys.argv[2], os.O_WRONLY)
os.pread(reader, 3, 0); os.write(writer, b"new"); os.fsync(writer)
while os.pread(reader, 3, 0) != b"new": time.sleep(0.1)' $OTHER/upkeep/followed $ONE/upkeep/followed"#;
    world.sh(round, script);
}

/// The reader keeps its descriptor while the other mount shortens the file.
fn rotate(world: &World, round: u64) {
    let script = r#"
        mkdir -p $ONE/upkeep; seq 3000 >$ONE/upkeep/rotated
        /usr/bin/python3 -c 'import fcntl, os, sys
log = os.open(sys.argv[1], os.O_RDWR)
old = os.pread(log, 20000, 0)
os.truncate(sys.argv[2], 5000)
assert old.startswith(os.pread(log, 8192, 0))
fcntl.flock(log, fcntl.LOCK_EX)
os.pwritev(log, [b"+"], 0, os.RWF_APPEND)
assert os.pread(log, 20000, 0) == old[:5000] + b"+"' $OTHER/upkeep/rotated $ONE/upkeep/rotated"#;
    world.sh(round, script);
}

/// Copies share no data, and compaction changes their pieces meanwhile.
fn diff(world: &World, round: u64) {
    let script = "
        dir=upkeep/compared; mkdir -p $ONE/$dir; cp -a source $ONE/$dir/a; cp -a source $ONE/$dir/b
        rm $ONE/$dir/b/below/noise; sync $ONE/$dir
        holdfast diff $OTHER/$dir/a $OTHER/$dir/b; rm -r $ONE/$dir";
    assert_eq!(world.sh(round, script), "- below/noise\n");
}

/// With nobody at work, the changes give the real tree. A repair makes the log begin anew, so it
/// lacks the oldest files.
pub fn check(world: &World) {
    if !world.setup.has_changes() {
        return;
    }
    world.sh(0, "cp -a source $A/upkeep/last; mv $B/upkeep/last $B/upkeep/moved; sync $A $B");
    let mut replica = Replica::new(false);
    replica.apply(&world.sh(0, "holdfast watch --since oldest --once --json --exec cat"));
    assert!(replica.assert_is(&world.mounts[0].dir) > 5);
}
