//! The lane of import: a directory is imported, changed here and there, imported again, and copied into the volume.
//! Its objects never change while files show them, because `fsck` and restores of older backups run beside it.

use crate::Work;
use crate::world::World;

pub const LANE: &[Work] = &[("import", import), ("import --copy", copy)];

fn import(world: &World, round: u64) {
    let script = "
        from=imports/$N; to=upkeep/imported-$N; mkdir -p imports; cp -a source $from; cp -a source $from.expected
        find $from $from.expected ! -type d ! -type f -delete
        import() { holdfast import /$to --storage file --bucket $from --delete; }
        import; diff -r $from $ONE/$to
        for top in $from.expected $ONE/$to; do
            printf written | dd of=$top/below/noise bs=1 seek=70000 conv=notrunc; cp $top/below/noise $top/copied
        done
        echo new | tee $from/new $from.expected/new
        import | grep '^1 new, 0 changed'; diff -r $from.expected $OTHER/$to";
    world.sh(round, script);
    let served = world.gateway.ask(&format!("GET /upkeep/imported-{round}/text"), &[]).is(200).body;
    assert!(served == std::fs::read_to_string(world.dir.join("source/text")).expect("reads"), "the gateway differs");
}

/// The source moves first. A reader goes on meanwhile.
fn copy(world: &World, round: u64) {
    let script = "
        from=imports/$N; to=upkeep/imported-$N
        cp -a $from $from.moved; holdfast import --moved-from $PWD/$from --storage file --bucket $from.moved
        holdfast import /$to --copy & diff -r $from.expected $ONE/$to; wait $!
        holdfast summary --sources --json $OTHER/$to >$from.summary; if grep $from $from.summary; then exit 1; fi
        diff -r $from.expected $OTHER/$to; rm -r $ONE/$to";
    world.sh(round, script);
}
