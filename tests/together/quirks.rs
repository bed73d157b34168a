//! The lane of quirks: a tree is exported to a server whose quirks the seed has drawn, and imported from there.

use crate::Work;
use crate::world::World;
use holdfast_tests::faulty_http::{FaultyHttp, Quirk};
use holdfast_tests::s3::{BUCKET, S3Server};

pub const LANE: &[Work] = &[("export and import with quirks", there_and_back)];

/// Lives as long as the run, because `fsck` and restores of older backups look at its objects.
pub struct QuirkyBucket {
    url: String,
    _server: S3Server,
}

impl QuirkyBucket {
    pub fn start(quirks: &[Quirk]) -> QuirkyBucket {
        let server = S3Server::open_to_all();
        let proxy = FaultyHttp::start(server.port(), false);
        proxy.set_quirks(quirks);
        QuirkyBucket { url: format!("http://127.0.0.1:{}/{BUCKET}", proxy.port), _server: server }
    }
}

fn there_and_back(world: &World, round: u64) {
    let script = format!(
        "place=\"--storage s3 --bucket {}/$N --option skip_signature=true\"; own=quirks-$N; to=upkeep/$own
        mkdir $own $ONE/$to; head -c 200000 /dev/urandom >$own/noise; seq 1000 | gzip >$own/log.gz
        cp -r $own $ONE/$to/out; sync $ONE/$to/out/*; holdfast export /$to/out $place
        holdfast import /$to/in $place; diff -r $own $OTHER/$to/in; rm -r $ONE/$to",
        world.quirky.url
    );
    world.sh(round, &script);
}
