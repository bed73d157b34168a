//! read(2): returns what was written, and nothing beyond the end.

use holdfast_tests::files::files_below;
use holdfast_tests::fs::Fs;
use holdfast_tests::mount::Mount;
use holdfast_tests::process::wait_for;
use holdfast_tests::shared;
use std::fs::File;
use std::io::Write;
use std::os::unix::fs::{FileExt, OpenOptionsExt};

on_both!(reads_end_at_the_end_of_the_file, a_directory_cannot_be_read, every_byte_comes_back_at_any_offset);

fn reads_end_at_the_end_of_the_file(fs: &dyn Fs) {
    fs.create("f", 0o644, true).unwrap();
    assert_eq!(fs.read("f", 0, 10), Ok(vec![]));
    fs.write("f", 0, b"hello").unwrap();
    assert_eq!(fs.read("f", 0, 10), Ok(b"hello".to_vec()));
    assert_eq!(fs.read("f", 3, 10), Ok(b"lo".to_vec()));
    assert_eq!(fs.read("f", 5, 10), Ok(vec![]));
    assert_eq!(fs.read("f", 1 << 40, 10), Ok(vec![]));
}

fn a_directory_cannot_be_read(fs: &dyn Fs) {
    fs.mkdir("d", 0o755).unwrap();
    assert_eq!(fs.read("d", 0, 1), Err(libc::EISDIR));
}

fn every_byte_comes_back_at_any_offset(fs: &dyn Fs) {
    let data: Vec<u8> = (0..9_000_000_u32).map(|at| (at.wrapping_mul(2_654_435_761) >> 13) as u8).collect();
    fs.create("f", 0o644, true).unwrap();
    fs.write("f", 0, &data).unwrap();
    for (offset, len) in
        [(0, 1), (4095, 2), (131_071, 131_074), ((4 << 20) - 1, 2), ((8 << 20) - 3, 7), (8_999_990, 10)]
    {
        assert!(fs.read("f", offset as u64, len).unwrap() == data[offset..offset + len], "at {offset}");
    }
    assert!(fs.read("f", 0, data.len()).unwrap() == data);
}

#[test]
fn many_readers_of_one_file_all_see_it_whole() {
    let path = shared::fresh_dir().join("f");
    let data: Vec<u8> = (0..3_000_000_u32).map(|at| (at % 249) as u8).collect();
    std::fs::write(&path, &data).unwrap();
    std::thread::scope(|scope| {
        for reader in 0..4_u64 {
            let (path, data) = (&path, &data);
            scope.spawn(move || {
                let file = File::open(path).unwrap();
                let mut piece = vec![0; 10_000];
                for round in 0..50_u64 {
                    let offset = (reader * 777_777 + round * 55_555) % (data.len() as u64 - 10_000);
                    file.read_exact_at(&mut piece, offset).unwrap();
                    assert!(piece == data[offset as usize..offset as usize + 10_000]);
                }
            });
        }
    });
}

#[test]
fn a_missing_block_is_eio() {
    let (meta, writer) = shared::own_volume();
    let mut file = File::create(writer.path("f")).unwrap();
    file.write_all(&vec![7; 300_000]).unwrap();
    file.sync_all().unwrap();
    for object in files_below(&shared::bucket_of(&meta)) {
        if object.components().any(|part| part.as_os_str() == "chunks") {
            std::fs::remove_file(object).unwrap();
        }
    }
    let cold = Mount::start(&meta);
    assert_eq!(std::fs::read(cold.path("f")).unwrap_err().raw_os_error(), Some(libc::EIO));
}

#[test]
fn o_direct_bypasses_the_kernels_pages_but_not_the_cache_of_the_mount() {
    let (meta, writer) = shared::own_volume();
    std::fs::write(writer.path("f"), vec![7; 1 << 20]).unwrap();
    let mount = Mount::start(&meta);
    let direct = File::options().read(true).custom_flags(libc::O_DIRECT).open(mount.path("f")).unwrap();
    std::fs::read(mount.path("f")).unwrap();
    let reads = mount.request_count("read");
    let gets = mount.object_count("get");
    for _ in 0..20 {
        let mut page = [0; 4096];
        direct.read_exact_at(&mut page, 0).unwrap();
        assert!(page == [7; 4096]);
    }
    wait_for("a request for each read", || (mount.request_count("read") >= reads + 20).then_some(()));
    assert!(mount.object_count("get") < gets + 10);
}
