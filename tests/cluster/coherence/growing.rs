//! A descriptor that is opened while another mount extends its file reads past the kernel's pages. So it cannot get the
//! zeros at the end of a cached page.

use holdfast_tests::mount::Mount;
use holdfast_tests::process::wait_for;
use holdfast_tests::shared;
use std::fs::File;
use std::io::Write;
use std::os::unix::fs::FileExt;

const READS: u64 = 10;

#[test]
fn a_reader_that_opens_a_growing_file_bypasses_the_pages() {
    let (meta, there) = shared::own_volume();
    let here = Mount::start(&meta);
    let mut writer = File::create(there.path("f")).unwrap();
    let earlier = File::open(here.path("f")).unwrap();
    // On a busy machine, the growth may be too long ago when the open comes.
    wait_for("a descriptor that bypasses the pages", || {
        writer.write_all(b"more").and_then(|()| writer.sync_all()).unwrap();
        earlier.metadata().unwrap();
        let reader = File::open(here.path("f")).unwrap();
        let before = here.request_count("read");
        (0..READS).for_each(|_| reader.read_exact_at(&mut [0; 4], 0).unwrap());
        (here.request_count("read") >= before + READS).then_some(())
    });
}
