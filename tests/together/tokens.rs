//! A job with a token: it mounts one directory through a proxy, works there, and loses the token.

use crate::Work;
use crate::world::World;

pub const LANE: &[Work] = &[("token", job)];

fn job(world: &World, round: u64) {
    let writeback = if round % 2 == 1 { "--writeback" } else { "" };
    let script = format!(
        "mkdir -p $ONE/work/tokens/$N job-$N
        head -c 700000 /dev/urandom >job-$N.data
        cp job-$N.data $ONE/work/tokens/$N/input
        echo small >$ONE/work/tokens/$N/note
        holdfast token create $ONE/work/tokens/$N --for 1h --capacity 1GiB >job-$N.token
        env -u HOLDFAST_META holdfast mount --token-file job-$N.token job-$N -d {writeback}
        trap 'fusermount3 -uzq job-$N || true' EXIT
        cat job-$N/input job-$N/note >job-$N/output
        holdfast umount job-$N
        holdfast token revoke $HOLDFAST_META job-$N.token
        echo small | cat job-$N.data - | cmp - $OTHER/work/tokens/$N/output"
    );
    world.sh(round, &script);
}
