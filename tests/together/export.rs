//! The lane of export.

use crate::Work;
use crate::programs::{CHECK_DATABASE, assert_whole_database};
use crate::world::World;

pub const LANE: &[Work] = &[("export", export)];

/// An exported database is what a power loss would have left. So its journal must come and go with it.
fn export(world: &World, round: u64) {
    let script = format!(
        "out() {{ holdfast export $1 --storage file --no-sync --bucket exported/$2 --delete; }}
        out /work/sqlite database >&2
        rm -rf exported/copy; cp -r exported/database exported/copy; sqlite3 exported/copy/db {CHECK_DATABASE}
        out /upkeep/still/below still >said-by-export; diff -r source/below exported/still
        test $N = 0 || grep -q '^0 files written' said-by-export
        mkdir $ONE/upkeep/links; ln -s ../still/text $ONE/upkeep/links/text; touch $ONE/upkeep/links/left-out
        sync $ONE/upkeep/links; out '/upkeep/links --follow-links --exclude left-out' links >&2
        cmp source/text exported/links/text; test ! -e exported/links/left-out; rm -r $ONE/upkeep/links"
    );
    assert_whole_database(&world.sh(round, &script));
}
