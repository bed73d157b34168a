//! `holdfast import` on real mounts. tests/stores/import.rs has the kinds of store.

mod again;
mod bad;
mod files;
mod foreign;
mod modes;
mod trust;
mod upkeep;

use holdfast_tests::faulty_http::FaultyHttp;
use holdfast_tests::scene::{OpenBucket, Scene};
use holdfast_tests::stores::StoreConfig;

/// A volume and the directory `source`, which $FROM names. It has a file of several blocks, small and empty ones, and
/// an empty directory.
fn scene(format_flags: &str) -> Scene {
    let mut scene = Scene::start(&format!("--block-size 256K {format_flags}"));
    scene.use_store(&StoreConfig::directory(&scene.dir.join("source")));
    scene.sh("mkdir -p source/dir/below source/hollow; : >source/empty
        head -c 1000000 /dev/urandom >source/large; echo one >source/dir/one; echo two >'source/dir/below/t w o'");
    scene
}

/// A mounted volume, and an empty S3 bucket behind a proxy. $OBJECTS has a file for each object.
fn bucket_scene() -> (Scene, FaultyHttp) {
    let (server, mut scene) = (OpenBucket::start(), Scene::start(""));
    let proxy = FaultyHttp::start(server.port, false);
    scene.use_store(&server.config.through(proxy.port));
    scene.variables.push(("OBJECTS".to_owned(), server.dir.display().to_string()));
    scene.mount("");
    (scene, proxy)
}
