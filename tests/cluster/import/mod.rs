//! `holdfast import` on real mounts. tests/stores/import.rs has the kinds of store.

mod again;
mod files;
mod trust;
mod upkeep;

use holdfast_tests::scene::Scene;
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
