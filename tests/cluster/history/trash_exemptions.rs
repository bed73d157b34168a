//! Files with `chattr +s`, and scratch files that are removed before they are written, bypass the trash.

use holdfast_tests::mount::Mount;
use holdfast_tests::{process, shared};
use std::process::Command;

const PROGRAM: &str = r#"
import os, sqlite3, subprocess, sys
from pathlib import Path
def run(*command): return subprocess.check_output(command, text=True)
os.chdir(sys.argv[1]); os.chmod(".", 0o777); os.setgid(1000); os.setuid(1000)
os.mkdir("app"); Path("app/older").write_text("x"); run("chattr", "+s", "app"); os.mkdir("app/sub")
database = sqlite3.connect("app/sub/db", isolation_level=None)
database.execute("create table t(x)")
for number in range(20): database.execute("insert into t values (?)", (number,))
database.close()
assert run("lsattr", "app/sub/db").startswith("s-") and os.listxattr("app/sub/db") == []
for name in "app/cleared", "app/new", "alone": Path(name).write_text("x")
run("chattr", "-s", "app/cleared"); run("chattr", "+s", "alone")
os.rename("app/new", "app/sub/db"); os.symlink("db", "app/sub/link")
run("rm", "-r", "app/sub", "app/older", "app/cleared", "alone")
with open("scratch", "w+b", buffering=0) as scratch, open("unsaved", "wb", buffering=0) as unsaved:
    unsaved.write(b"x"); open("closed", "w").close()
    for name in "closed", "unsaved", "scratch": os.unlink(name)
    scratch.write(b"data" * 99_999); os.fsync(scratch); scratch.seek(0)
    assert scratch.read() == b"data" * 99_999
"#;

#[test]
fn exempt_files_and_scratch_files_bypass_the_trash() {
    for args in [&[][..], &["--writeback"]] {
        let (meta, other) = shared::own_volume();
        shared::cluster().holdfast(&["config", &meta, "--trash-days", "1"]).ok("config");
        let mount = Mount::start_with(&meta, args);
        let mut python = Command::new("python3");
        python.args(["-c", PROGRAM]).arg(&mount.dir);
        process::run(python).ok("the program");
        let mut find = Command::new("find");
        find.arg(other.path(".trash")).args(["-mindepth", "2"]);
        let paths = process::run(find).ok("find").stdout;
        let mut kept: Vec<&str> = paths.lines().filter_map(|path| path.rsplit('-').next()).collect();
        kept.sort_unstable();
        assert_eq!(kept, ["cleared", "closed", "older", "unsaved"], "{args:?}");
    }
}
