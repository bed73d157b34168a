//! A volume that compresses its objects: readers notice nothing, and the bucket is smaller.

use holdfast_tests::cluster::Cluster;
use holdfast_tests::files::files_below;
use holdfast_tests::mount::Mount;
use holdfast_tests::{process, shared};
use std::fs::{self, File};
use std::os::unix::fs::FileExt;
use std::path::Path;

fn text(seed: usize) -> Vec<u8> {
    let lines = (seed..).map(|number| format!("{number}: what one client has written, all others read\n"));
    lines.take(40_000).collect::<String>().into_bytes()
}

fn stored(bucket: &Path) -> u64 {
    files_below(bucket).iter().map(|file| fs::metadata(file).map_or(0, |about| about.len())).sum()
}

fn format(cluster: &Cluster, name: &str, more: &[&str]) -> String {
    let (meta, bucket) = (cluster.meta(name), cluster.bucket(name));
    let args = ["format", &meta, "--storage", "file", "--no-sync", "--bucket", &bucket.to_string_lossy()];
    cluster.holdfast(&[&args, more].concat()).ok("format");
    meta
}

#[test]
fn compressed_volumes_are_small_and_can_change() {
    let cluster = shared::cluster();
    for (name, codec) in [("packed-lz4", "lz4"), ("packed-zstd", "zstd:3")] {
        let meta = format(cluster, name, &["--compress", codec]);
        let (writer, reader) = (Mount::start(&meta), Mount::start(&meta));
        let whole = text(0);
        fs::write(writer.path("f"), &whole).expect("writes");
        assert!(fs::read(reader.path("f")).expect("reads") == whole);
        let size = stored(&cluster.bucket(name));
        assert!(size < whole.len() as u64 / 3, "{codec}: {size} bytes are stored for {}", whole.len());

        // New objects are plain, and the old ones are still read, also in parts.
        cluster.holdfast(&["config", &meta, "--compress", "none"]).ok("config");
        writer.umount_when_idle();
        reader.umount_when_idle();
        let mount = Mount::start(&meta);
        let mut part = [0; 1000];
        File::open(mount.path("f")).and_then(|file| file.read_exact_at(&mut part, 700_000)).expect("reads");
        assert!(part == whole[700_000..701_000]);
        fs::write(mount.path("plain"), &whole).expect("writes");
        assert!(stored(&cluster.bucket(name)) > whole.len() as u64);
        assert!(fs::read(mount.path("f")).expect("reads") == whole);

        // A backup says how the objects are stored, and so does a dump.
        cluster.holdfast(&["backup", &meta]).ok("backup");
        let dump = process::scratch_dir("dump").join("dump");
        cluster.holdfast(&["dump", &meta, "--output", &dump.to_string_lossy()]).ok("dump");
        let mut leave = std::process::Command::new("python3");
        leave.arg(concat!(env!("CARGO_MANIFEST_DIR"), "/../deploy/examples/leave.py"));
        leave.args([&dump, &cluster.bucket(name), &dump.with_file_name("files")]);
        process::run(leave).refused(1, "copy the files from a mount");
        mount.umount_when_idle();
        let copy = format!("{name}-copy");
        let args = ["restore", &meta, "--as", &copy, "--yes"];
        cluster.holdfast(&args).ok("restore");
        assert!(fs::read(Mount::start(&cluster.meta(&copy)).path("f")).expect("reads") == whole);
    }
}
