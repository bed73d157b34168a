//! A program cannot tell that a volume has a trash: what it has open and is removed behaves as without one.

use holdfast_tests::mount::Mount;
use holdfast_tests::{process, shared};
use std::process::Command;

/// Opens things in the first directory, removes them in the second, and asserts what POSIX says. Root lists the third
/// one in between.
const PROGRAM: &str = r#"
import ctypes, errno, fcntl, os, subprocess, sys
here, there, trash = sys.argv[1:]
libc = ctypes.CDLL(None, use_errno=True)
def links(fd): return os.fstat(fd).st_nlink
def new(name): return os.open(f"{here}/{name}", os.O_RDWR | os.O_CREAT)
def is_gone(call):
    try: call()
    except FileNotFoundError: return True
def relink(fd):
    if libc.linkat(fd, b"", -100, f"{here}/again".encode(), 0x1000): raise OSError(ctypes.get_errno(), "linkat")
os.mkdir(here)
for name in "dir", "replaced", "other", "tree": os.mkdir(f"{here}/{name}")
removed, saved_over, linked, inner = map(new, ["removed", "saved over", "linked", "tree/inner"])
for name in "new", "path": os.close(new(name))
path, directory, replaced = (os.open(f"{here}/{name}", flags) for name, flags in [("path", os.O_PATH), ("dir", 0), ("replaced", 0)])
os.link(f"{here}/linked", f"{here}/other name")
os.write(removed, b"before"); os.chdir(f"{here}/tree")
os.listdir(here)

os.unlink(f"{there}/other name"); assert links(linked) == 1
for name in "removed", "linked", "path", "tree/inner": os.unlink(f"{there}/{name}")
os.rename(f"{there}/new", f"{there}/saved over"); os.rename(f"{there}/other", f"{there}/replaced")
os.rmdir(f"{there}/dir"); os.rmdir(f"{there}/tree")
assert is_gone(lambda: relink(removed)) and is_gone(lambda: relink(path)) and links(path) == 0
for looks in False, True:
    if looks: subprocess.run(["ls", "-lR", trash], capture_output=True)
    for fd in removed, saved_over, linked, inner:
        assert is_gone(lambda: relink(fd)) and links(fd) == 0, (looks, fd)
        fcntl.flock(fd, fcntl.LOCK_EX); os.fchmod(fd, 0o600); os.ftruncate(fd, 6)
        assert links(fd) == 0 and os.stat(f"/proc/self/fd/{fd}").st_nlink == 0, (looks, fd)
    for fd in directory, replaced:
        assert links(fd) == 0 and os.listdir(fd) == [], (looks, fd)
        assert is_gone(lambda: os.mkdir("x", dir_fd=fd)) and is_gone(lambda: os.open("x", os.O_CREAT, dir_fd=fd))
    assert os.stat(".").st_nlink == 0 and is_gone(lambda: os.symlink("to", "x"))
    assert subprocess.run(["ls", "-a"], capture_output=True).stdout == b""
os.pwrite(removed, b", after", 6); os.fsync(removed)
assert os.pread(removed, 99, 0) == b"before, after" and sorted(os.listdir(here)) == ["replaced", "saved over"]
"#;

fn run(trash_days: &str, args: &[&str]) {
    let (meta, other) = shared::own_volume();
    shared::cluster().holdfast(&["config", &meta, "--trash-days", trash_days]).ok("config");
    let mount = Mount::start_with(&meta, args);
    for (name, remover) in [("same", &mount), ("other", &other)] {
        let mut python = Command::new("python3");
        python.args(["-c", PROGRAM]).args([mount.path(name), remover.path(name), mount.path(".trash")]);
        process::run(python).ok(name);
    }
}

#[test]
fn removed_files_and_directories_have_no_link_without_a_trash() {
    run("0", &[]);
}

#[test]
fn removed_files_and_directories_have_no_link_with_a_trash() {
    run("1", &[]);
}

#[test]
fn removed_files_and_directories_have_no_link_with_a_trash_and_writeback() {
    run("1", &["--writeback"]);
}
