//! Every kind of call sees the right size and bytes, on real mounts. The races are for the model of the kernel and for
//! jepsen's `bytes`; these tests show that the real kernel does what both rely on.

use holdfast_tests::mount::Mount;
use holdfast_tests::{process, shared};
use std::process::Command;
use std::time::Duration;

/// `here` and `there` are one file on two mounts. Python's own mappings would call fstat.
const PRELUDE: &str = r#"
import ctypes, fcntl, itertools, os, struct, sys, threading, time
from pathlib import Path
here, there = map(Path, sys.argv[1:])
libc = ctypes.CDLL(None); libc.mmap.restype = ctypes.c_void_p
def mapping(fd, size): return libc.mmap(None, ctypes.c_size_t(size), 3, 1, fd, ctypes.c_long(0))
def unmap(start, size): assert libc.munmap(ctypes.c_void_p(start), ctypes.c_size_t(size)) == 0
def sent(fd):
    out, into = os.pipe(); os.sendfile(into, fd, 0, 60000); os.close(into)
    with open(out, "rb") as pipe: return pipe.read()
def ofd(fd, command, kind, at): return fcntl.fcntl(fd, command, struct.pack("hhqqi4x", kind, 0, at, 1, 0))[0]
"#;

fn run(options: &[&str], program: &str) {
    let (meta, there) = shared::own_volume();
    let (here, mut python) = (Mount::start_with(&meta, options), Command::new(process::SYSTEM_PYTHON));
    python.arg("-c").arg(format!("{PRELUDE}{program}")).args([here.path("f"), there.path("f")]);
    process::run_within(python, Duration::from_secs(300)).ok("the program");
}

#[test]
fn after_a_lock_an_fstat_or_an_fsync_each_kind_of_call_has_the_new_size() {
    let program = r#"
def maps(fd, new):
    start = mapping(fd, len(new)); assert ctypes.string_at(start, len(new)) == new
    ctypes.memset(start + len(new) - 1, ord("+"), 1); unmap(start, len(new))
    return new[:-1] + b"+"
def sends(fd, new): return sent(fd) == new and new
def reads(fd, new): return os.pread(fd, 5000, 0) == new[:5000] and new
def seeks(fd, new): return os.lseek(fd, 0, os.SEEK_END) == len(new) and new
def appends(fd, new): return os.pwritev(fd, [b"+"], 0, os.RWF_APPEND) and new + b"+"
def locks(fd): fcntl.flock(fd, fcntl.LOCK_EX)
for case in itertools.product([locks, os.fstat, os.fsync], [maps, sends, reads, seeks, appends], [100, 5100, 9000]):
    catch_up, use, size = case
    there.write_bytes(b"o" * 5000)
    fd = os.open(here, os.O_RDWR); os.pread(fd, 5000, 0)
    there.write_bytes(b"n" * size)
    catch_up(fd); expected = use(fd, b"n" * size); os.close(fd)
    assert there.read_bytes() == expected, case
    there.unlink()
"#;
    run(&[], program);
}

#[test]
fn an_open_has_the_new_size_beside_a_writer_that_overtakes_all_attributes() {
    let program = r#"
there.write_bytes(b"x"); busy = os.open(here, os.O_WRONLY)
def rewrite():
    while True: os.pwrite(busy, b"x", 0)
threading.Thread(target=rewrite, daemon=True).start()
for size in [10, 5000, 5010, 20, 9000, 4096, 4097, 7] * 2:
    with there.open("r+b") as file: file.write(b"x" * size); file.truncate()
    fd = os.open(here, os.O_RDONLY); assert os.read(fd, 10000) == b"x" * size, size; os.close(fd)
"#;
    run(&[], program);
}

#[test]
fn a_page_that_is_read_again_while_its_write_waits_for_memory_gets_the_new_bytes() {
    let program = r#"
here.write_bytes(bytes(16384)); fd = os.open(here, os.O_RDWR)
large = threading.Thread(target=here.with_name("large").write_bytes, args=[bytes(20 << 20)]); large.start()
for value in itertools.takewhile(lambda _: large.is_alive(), itertools.cycle(range(1, 256))):
    with there.open("r+b") as file: file.write(b"!")
    page = bytes([value]) * 4096
    write = threading.Thread(target=os.pwrite, args=[fd, page, 4096]); write.start(); time.sleep(0.02)
    other = os.open(here, os.O_RDONLY); os.pread(other, 8192, 0)
    write.join(); os.close(other)
    assert os.pread(fd, 4096, 4096) == page
"#;
    run(&["--buffer-size", "8MiB", "--upload-limit", "4MiB"], program);
}

#[test]
fn a_write_lock_that_becomes_a_read_lock_commits() {
    let program = r#"
here.write_bytes(b"")
for value, lock in enumerate([fcntl.flock, fcntl.lockf]):
    fd = os.open(here, os.O_RDWR)
    lock(fd, fcntl.LOCK_EX); os.pwrite(fd, bytes([value]), 0); lock(fd, fcntl.LOCK_SH)
    assert there.read_bytes() == bytes([value]), lock
"#;
    run(&[], program);
}

/// Read-ahead delays the release.
#[test]
fn a_range_ends_with_its_open_file_although_the_next_one_has_the_same_address() {
    let program = r#"
here.write_bytes(bytes(4 << 20)); other = os.open(there, os.O_RDWR)
for _ in range(10):
    fd = os.open(here, os.O_RDWR); ofd(fd, fcntl.F_OFD_SETLKW, fcntl.F_WRLCK, 0)
    for advice in os.POSIX_FADV_DONTNEED, os.POSIX_FADV_WILLNEED: os.posix_fadvise(fd, 0, 0, advice)
    os.close(fd)
    fd = os.open(here, os.O_RDWR); ofd(fd, fcntl.F_OFD_SETLKW, fcntl.F_WRLCK, 1)
    for kind in fcntl.F_WRLCK, fcntl.F_UNLCK: ofd(other, fcntl.F_OFD_SETLKW, kind, 0)
    assert ofd(other, fcntl.F_OFD_GETLK, fcntl.F_WRLCK, 1) == fcntl.F_WRLCK
    os.close(fd)
"#;
    run(&[], program);
}

/// A second mapping keeps the release away.
#[test]
fn munmap_commits_what_was_stored_after_the_close() {
    let program = r#"
size = 3 << 20; fd = os.open(here, os.O_RDWR | os.O_CREAT); os.ftruncate(fd, size)
start, _ = mapping(fd, size), mapping(fd, 1); os.close(fd)
ctypes.memset(start, 7, size)
if tuple(map(int, os.uname().release.split(".")[:2])) < (6, 16): libc.msync(ctypes.c_void_p(start), size, 4)
unmap(start, size)
assert there.read_bytes() == bytes([7]) * size
"#;
    run(&[], program);
}

#[test]
fn the_kernel_has_a_smaller_size_before_a_lock_returns() {
    let program = r#"
def cached_size(fd):
    found, EMPTY_PATH, DONT_SYNC, SIZE = ctypes.create_string_buffer(256), 0x1000, 0x4000, 0x200
    assert libc.statx(fd, b"", EMPTY_PATH | DONT_SYNC, SIZE, found) == 0
    return struct.unpack_from("Q", found, 40)[0]
for lock in fcntl.flock, fcntl.lockf:
    there.write_bytes(b"o" * 9000)
    fd = os.open(here, os.O_RDWR)
    os.truncate(there, 100)
    lock(fd, fcntl.LOCK_EX); assert cached_size(fd) == 100
    os.close(fd)
"#;
    run(&[], program);
}

#[test]
fn asynchronous_reads_past_the_pages_bring_another_reader_no_zeros_after_a_truncation() {
    let program = r#"
writer = os.open(there, os.O_CREAT | os.O_RDWR)
def commit(size): os.pwrite(writer, b"x" * size, 0); os.fsync(writer)
commit(10); paged = os.open(here, os.O_RDONLY); os.pread(paged, 10, 0)
commit(4096); os.fstat(paged); bypassing = os.open(here, os.O_RDONLY)
goes = threading.Event()
def read_asynchronously():
    context, room, one = ctypes.c_ulong(), ctypes.create_string_buffer(4096), ctypes.c_long(1)
    request = ctypes.c_char_p(struct.pack("20xIQQ24x", bypassing, ctypes.addressof(room), 100))
    assert libc.syscall(IO_SETUP, 1, ctypes.byref(context)) == 0
    while goes.wait():
        assert libc.syscall(IO_SUBMIT, context, one, ctypes.byref(request)) == 1
        libc.syscall(IO_GETEVENTS, context, one, one, room, None)
rival = threading.Thread(target=read_asynchronously, daemon=True); rival.start()
for _ in range(12):
    commit(4096); os.fstat(paged); time.sleep(0.25); commit(1); os.fstat(paged)
    os.ftruncate(writer, 0); goes.set()
    assert b"\0" not in os.pread(paged, 4096, 0)
    goes.clear()
assert rival.is_alive()
"#;
    let calls = [libc::SYS_io_setup, libc::SYS_io_submit, libc::SYS_io_getevents];
    run(&[], &format!("IO_SETUP, IO_SUBMIT, IO_GETEVENTS = {calls:?}{program}"));
}

/// Python would repeat a write after EINTR.
#[test]
fn zeros_at_a_new_end_are_never_refused() {
    let program = r#"
for locks, races in itertools.product([False, True], repeat=2):
    there.write_bytes(b"x" * 4096); fd = os.open(here, os.O_RDWR); os.pread(fd, 4096, 0)
    os.truncate(there, 100); os.fstat(fd)
    if races: rival = threading.Thread(target=os.fstat, args=[fd]); rival.start(); rival.join()
    if locks: fcntl.flock(fd, fcntl.LOCK_EX)
    assert libc.pwrite(fd, bytes(10), 10, ctypes.c_long(100)) == 10, (locks, races)
    os.close(fd)
    assert there.read_bytes() == b"x" * 100 + bytes(10)
    there.unlink()
"#;
    run(&[], program);
}
