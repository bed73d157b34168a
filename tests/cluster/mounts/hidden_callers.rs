//! Mounts that cannot see their callers in /proc: from a pid namespace of their own, or without CAP_SYS_PTRACE.

use holdfast_tests::locker::{self, flock};
use holdfast_tests::mount::{Mount, is_mounted, lasting};
use holdfast_tests::process::{self, Leftover, wait_for};
use holdfast_tests::shared;
use holdfast_tests::shell;
use std::fs::{self, File};
use std::io::{Seek, SeekFrom};
use std::os::unix::fs::chown;
use std::process::{Child, Command};

/// Arguments of setpriv(1) for a user with the supplementary group 3000, and for the same user without it.
const MEMBER: &str = "--reuid 2001 --regid 2001 --groups 3000";
const STRANGER: &str = "--reuid 2001 --regid 2001 --clear-groups";
const ROOT: &str = "--reuid 0";

/// A mount that runs below another program, which limits what it sees.
struct Limited {
    mount: Mount,
    parent: Child,
}

impl Limited {
    fn start(meta: &str, wrapper: &[&str], options: &str) -> Limited {
        let dir = process::scratch_dir("mnt");
        let log = dir.with_extension("log");
        process::register(Leftover::Mount(dir.clone()));
        let mut command = process::below(wrapper, &process::command("holdfast"));
        command.args(["mount", meta, "-o", options]).arg(&dir);
        process::log_to(&mut command, &log);
        let parent = process::spawn(lasting(command)).expect("starts");
        wait_for("the mount", || is_mounted(&dir).then_some(()));
        Limited { mount: Mount { dir, log }, parent }
    }

    fn in_pid_namespace(meta: &str, options: &str) -> Limited {
        Limited::start(meta, &["unshare", "--pid", "--fork"], options)
    }

    fn does(&self, user: &str, script: &str) -> bool {
        let mut command = Command::new("setpriv");
        command.args(user.split(' ')).arg("sh").args(shell::script("-ec", script)).current_dir(&self.mount.dir);
        process::run(command).code == Some(0)
    }

    fn wait_for_log(&self, text: &str) {
        wait_for(text, || self.mount.log_text().contains(text).then_some(()));
    }
}

impl Drop for Limited {
    fn drop(&mut self) {
        self.mount.umount();
        let _ = self.parent.kill();
        let _ = self.parent.wait();
    }
}

fn groups_count(volume: &str, options: &str, has_privileges: bool) {
    let meta = shared::cluster().format(volume);
    let plain = Mount::start(&meta);
    fs::create_dir(plain.path("dir")).unwrap();
    chown(plain.path("dir"), Some(2001), Some(3000)).unwrap();
    for (file, uid, gid) in [("shared", 2002, 3000), ("own", 2001, 2001)] {
        fs::write(plain.path(file), "old").unwrap();
        chown(plain.path(file), Some(uid), Some(gid)).unwrap();
        plain.set_mode(file, 0o664);
    }
    let hidden = Limited::in_pid_namespace(&meta, options);
    for script in [
        "echo new >shared",
        "touch shared",
        "chgrp 3000 own",
        "chmod 2775 own; test -g own",
        "chmod 2775 dir; test -g dir",
        "rm -f dir/new; perl -e 'sysopen F, \"dir/new\", 0101, 02755'; test -g dir/new",
    ] {
        assert!(!hidden.does(STRANGER, script), "a stranger: {script}");
        assert!(hidden.does(MEMBER, script), "a member: {script}");
    }
    assert!(hidden.does(MEMBER, "setfacl -m u:2002:rx dir; test -g dir"));
    assert!(hidden.does(MEMBER, "setfacl -m u:2002:r own; test -g own"));
    assert!(hidden.does(STRANGER, "setfacl -m u:2002:r dir; test ! -g dir"));
    assert!(hidden.does(STRANGER, "setfacl -m u:2002:rx own; test ! -g own"));
    for script in ["chmod 666 shared", "touch -d 2001-01-01 shared", "chgrp 3001 own", "chown 2002 own"] {
        assert!(!hidden.does(MEMBER, script), "{script}");
    }
    let capable = format!("{STRANGER} --inh-caps +chown --ambient-caps +chown");
    assert_eq!(hidden.does(&capable, "chown 2002 own"), has_privileges);
    hidden.wait_for_log("this mount cannot see processes outside of its pid namespace");
}

#[test]
fn groups_and_capabilities_of_a_hidden_caller_count() {
    groups_count("hidden-groups", "allow_other", true);
}

#[test]
fn with_root_squash_a_hidden_caller_has_its_groups_and_no_capability() {
    groups_count("hidden-squashed", "allow_other,root_squash", false);
}

#[test]
fn a_hidden_user_clones_no_directory_because_a_mount_may_cover_its_files() {
    let hidden = Limited::in_pid_namespace(&shared::cluster().format("hidden-clones"), "allow_other");
    assert!(hidden.does(ROOT, "mkdir -m 777 open open/dir; echo data >open/dir/file"));
    let holdfast = process::bin("holdfast").display().to_string();
    let refused = |words: &str| format!("{holdfast} {words} 2>&1 | grep 'your mount table'; test ! -e open/copy");
    assert!(hidden.does(STRANGER, &refused("clone open/dir open/copy")));
    assert!(hidden.does(STRANGER, &refused("undo open/dir --at '1 second ago' --to open/copy")));
    assert!(hidden.does(STRANGER, &format!("{holdfast} clone open/dir/file open/file")));
    assert!(hidden.does(ROOT, &format!("{holdfast} snapshot open/dir")));
}

#[test]
fn a_signal_ends_the_wait_of_a_hidden_caller_also_after_a_remount() {
    let hidden = Limited::in_pid_namespace(&shared::cluster().format("hidden-waits"), "allow_other");
    let path = hidden.mount.path("lock");
    let held = File::create(&path).unwrap();
    flock(&held, libc::LOCK_EX).unwrap();
    let start_waiter = |seconds| {
        let mut command = Command::new("flock");
        command.args(["-w", seconds]).arg(&path).arg("true");
        process::spawn(command).unwrap()
    };
    let mut patient = start_waiter("600");
    let mut impatient = start_waiter("0.5");
    assert_eq!(wait_for("the timeout", || impatient.try_wait().unwrap()).code(), Some(1));
    let call = || fs::read_to_string(format!("/proc/{}/syscall", patient.id())).unwrap();
    wait_for("the wait", || call().starts_with(&format!("{} ", libc::SYS_flock)).then_some(()));
    hidden.mount.remount(&[]).ok("remount");
    patient.kill().unwrap();
    wait_for("the killed waiter to end", || patient.try_wait().unwrap());
    flock(&held, libc::LOCK_UN).unwrap();
    assert_eq!(flock(&locker::open(&path), libc::LOCK_EX | libc::LOCK_NB), Ok(()), "no wait is left in the queue");
}

/// Shortens a file through its second path, and appends through the first one, as another user.
const APPENDER: &str = "
import ctypes, fcntl, os, sys
fd = os.open(sys.argv[1], os.O_RDWR)
os.read(fd, 9000)
os.truncate(sys.argv[2], 10)
os.setuid(2001)
PR_SET_DUMPABLE = 4
ctypes.CDLL(None).prctl(PR_SET_DUMPABLE, 1)
fcntl.flock(fd, fcntl.LOCK_EX)
os.pwritev(fd, [b'B'], 0, os.RWF_APPEND)
os.fsync(fd)";

#[test]
fn root_without_ptrace_appends_at_the_new_end_of_a_file() {
    let meta = shared::cluster().format("no-ptrace");
    let plain = Mount::start(&meta);
    let limited = Limited::start(&meta, &["setpriv", "--bounding-set", "-sys_ptrace"], "allow_other");
    limited.wait_for_log("because it lacks CAP_SYS_PTRACE");
    fs::write(plain.path("f"), [b'x'; 9000]).unwrap();
    let mut python = Command::new(process::SYSTEM_PYTHON);
    python.args(["-c", APPENDER]).arg(limited.mount.path("f")).arg(plain.path("f"));
    process::run(python).ok("the appender");
    assert_eq!(fs::metadata(plain.path("f")).unwrap().len(), 11);
}

#[test]
fn a_hidden_caller_finds_the_new_end_of_a_file() {
    let meta = shared::cluster().format("hidden-end");
    let plain = Mount::start(&meta);
    let hidden = Limited::in_pid_namespace(&meta, "allow_other");
    fs::write(plain.path("f"), [b'x'; 9000]).unwrap();
    let mut python = Command::new(process::SYSTEM_PYTHON);
    python.args(["-c", APPENDER]).arg(hidden.mount.path("f")).arg(plain.path("f"));
    process::run(python).ok("the appender");
    let mut file = locker::open(&hidden.mount.path("f"));
    assert_eq!(file.seek(SeekFrom::End(0)).unwrap(), 11);
    fs::write(plain.path("f"), "x").unwrap();
    assert_eq!(file.seek(SeekFrom::End(0)).unwrap(), 1);
}
