//! `holdfast export`, mostly to a directory. tests/stores/export.rs has the other kinds of store.

mod changes;
mod imports;
mod modes;
mod moment;
mod refusals;

use holdfast_tests::mount::Mount;
use holdfast_tests::stores::{Exported, StoreConfig};
use holdfast_tests::{process, shared, shell};
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

const NONE: [&str; 0] = [];

/// A volume with the directory `/tree`, and a directory as the target.
struct Scene {
    meta: String,
    mount: Mount,
    out: PathBuf,
}

impl Scene {
    fn new() -> Scene {
        let (meta, mount) = shared::own_volume();
        Scene::on(meta, mount)
    }

    fn on(meta: String, mount: Mount) -> Scene {
        fs::create_dir(mount.path("tree")).expect("makes");
        Scene { meta, mount, out: process::scratch_dir("export").join("out") }
    }

    /// Runs a script in `/tree`. $OUT is the target.
    fn sh(&self, script: &str) -> String {
        let mut bash = Command::new("bash");
        process::copy_env(&process::command("holdfast"), &mut bash);
        bash.env("OUT", &self.out).env("HOLDFAST", process::bin("holdfast")).env("HOLDFAST_META", &self.meta);
        bash.current_dir(self.mount.path("tree")).args(["-o", "pipefail"]).args(shell::script("-euc", script));
        process::run(bash).ok(script).stdout
    }

    fn export(&self, args: &[&str], code: i32) -> Exported {
        StoreConfig::directory(&self.out).export(&self.meta, "/tree", &[args, &["--no-sync"]].concat(), code)
    }

    fn assert_exported(&self) {
        self.sh("diff -r . $OUT >&2");
    }

    /// The directories that have the snapshots of exports.
    fn holders(&self) -> Vec<String> {
        names(&self.mount.dir).into_iter().filter(|name| name.starts_with(".holdfast-export-")).collect()
    }
}

fn names(dir: &Path) -> Vec<String> {
    let entries = fs::read_dir(dir).expect("lists").map(|entry| entry.expect("an entry").file_name());
    let mut names: Vec<String> = entries.map(|name| name.to_string_lossy().into_owned()).collect();
    names.sort();
    names
}
