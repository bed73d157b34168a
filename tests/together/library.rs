//! A program that opens the volume by the library, works beside the mounts, and closes it.

use crate::world::World;
use holdfast_volume::{Options, Volume};
use std::fs;

pub fn run(world: &World, round: u64) {
    let mut options = Options::new(&world.meta).expect("a URL").writeback(round % 2 == 1);
    let [ca, cert, key] = ["ca.pem", "client.pem", "client.key"].map(|name| crate::certificates::DIR.join(name));
    options = options.tls(ca, cert, key).expect("reads");
    if world.setup.is_encrypted {
        options = options.key_file(world.dir.join("key"));
    }
    if world.setup.has_group {
        options = options.cache_group(holdfast_tests::member::GROUP).fill_group_cache(true);
    }
    if round % 4 >= 2 {
        // It shares the cache of a mount, if that has one.
        options = options.disk_cache(world.dir.join("cache-0"), 64 << 20);
    }
    let data = |round: u64| -> Vec<u8> { (0..300_000 + round % 7).map(|at| (at / 11 + round) as u8).collect() };
    let mount = &world.mounts[round as usize % 2];
    let work = async {
        let volume = Volume::open(options).await?;
        volume.create_dir_all("work/library").await?;
        if round > 0 {
            assert!(volume.read("work/library/by-mount").await? == data(round - 1));
            assert!(volume.read("work/library/by-library").await? == data(round - 1));
        }
        let file = volume.create("work/library/new").await?;
        // Many small pieces, for compaction.
        for (number, piece) in data(round).chunks(30_000).enumerate().rev() {
            file.write_at(number as u64 * 30_000, piece.to_vec()).await?;
            file.sync().await?;
        }
        file.close().await?;
        volume.rename("work/library/new", "work/library/by-library").await?;
        volume.write("work/library/in-blocks", data(round)).await?;
        volume.close().await
    };
    tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()
        .expect("a runtime")
        .block_on(work)
        .expect("works");
    assert!(fs::read(mount.path("work/library/by-library")).expect("reads") == data(round));
    // The first mount has never had these blocks in its memory, so it finds them in the cache that it shares on disk.
    assert!(fs::read(world.mounts[0].path("work/library/in-blocks")).expect("reads") == data(round));
    fs::write(mount.path("work/library/by-mount"), data(round)).expect("writes");
}
