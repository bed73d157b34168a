//! Many machines read what one writes, as the query nodes of a vector database do. Their programs open lock files for
//! writing, so each has a layer of its own above a read-only mount. The layer is lost with the machine.

use holdfast_tests::locker::flock;
use holdfast_tests::mount::Mount;
use holdfast_tests::{process, shared};
use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::process::Command;

/// overlayfs, as docs/use/databases.md sets it up.
struct Layer {
    dir: PathBuf,
    options: String,
}

impl Layer {
    fn above(mount: &Path) -> Layer {
        let dir = process::scratch_dir("layer");
        run(Command::new("mount").args(["-t", "tmpfs", "tmpfs"]).arg(&dir));
        let [upper, work, merged] = ["upper", "work", "merged"].map(|name| dir.join(name));
        [&upper, &work, &merged].iter().for_each(|dir| fs::create_dir(dir).unwrap());
        let options = format!("lowerdir={},upperdir={},workdir={}", mount.display(), upper.display(), work.display());
        let layer = Layer { dir, options };
        layer.mount();
        layer
    }

    fn mount(&self) {
        run(Command::new("mount").args(["-t", "overlay", "overlay", "-o", &self.options]).arg(self.path("")));
    }

    fn path(&self, name: &str) -> PathBuf {
        self.dir.join("merged").join(name)
    }
}

impl Drop for Layer {
    fn drop(&mut self) {
        for dir in [self.path(""), self.dir.clone()] {
            // The layer may have failed half way.
            let _ = Command::new("umount").arg("-l").arg(dir).status();
        }
    }
}

fn run(command: &mut Command) {
    assert!(command.status().unwrap().success(), "{command:?}");
}

#[test]
fn a_reader_with_a_layer_of_its_own_sees_each_insert_and_changes_nothing() {
    let (meta, writer) = shared::own_volume();
    fs::create_dir(writer.path("db")).unwrap();
    fs::write(writer.path("db/LOCK"), b"").unwrap();
    fs::write(writer.path("db/CURRENT"), b"0").unwrap();
    let mount = Mount::start_with(&meta, &["--read-only"]);
    assert!(File::options().write(true).open(mount.path("db/LOCK")).is_err());
    let layer = Layer::above(&mount.dir);
    let lock = File::options().read(true).write(true).open(layer.path("db/LOCK")).unwrap();
    assert_eq!(flock(&lock, libc::LOCK_EX | libc::LOCK_NB), Ok(()));
    fs::write(layer.path("db/LOG.reader"), b"its own").unwrap();
    for round in 1..20 {
        fs::write(writer.path(&format!("db/segment{round}")), vec![round as u8; 50_000]).unwrap();
        assert_eq!(fs::read(layer.path(&format!("db/segment{round}"))).unwrap(), vec![round as u8; 50_000]);
        assert_eq!(fs::read_dir(layer.path("db")).unwrap().count(), round + 3);
    }
    // overlayfs keeps a listing while anybody has that directory open.
    let mut open = fs::read_dir(layer.path("db")).unwrap();
    let before = open.by_ref().count();
    fs::write(writer.path("db/late"), b"").unwrap();
    assert_eq!(fs::read_dir(layer.path("db")).unwrap().count(), before);
    drop(open);
    assert_eq!(fs::read_dir(layer.path("db")).unwrap().count(), before + 1);
    // overlayfs holds on to a file that was replaced, until the layer is mounted again.
    assert_eq!(fs::read(layer.path("db/CURRENT")).unwrap(), b"0");
    fs::write(writer.path("db/next"), b"1").unwrap();
    fs::rename(writer.path("db/next"), writer.path("db/CURRENT")).unwrap();
    drop(lock);
    run(Command::new("umount").arg(layer.path("")));
    layer.mount();
    assert_eq!(fs::read(layer.path("db/CURRENT")).unwrap(), b"1");
    assert_eq!(fs::read(layer.path("db/LOG.reader")).unwrap(), b"its own");
    assert!(!writer.path("db/LOG.reader").exists());
}
