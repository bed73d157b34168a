//! Root of a user namespace may do on a mount what it may on the local disk, and nothing more.

use holdfast_tests::mount::Mount;
use holdfast_tests::process::{self, wait_for};
use holdfast_tests::shared;
use holdfast_tests::shell;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Child, Command};

/// Makes the files of each call. The namespace has the ids from 200 000 on, so `far` is beyond it.
const FILES: &str = "mkdir -m 1777 tmp; mkdir dir; touch own near far tmp/near tmp/far
    chown 200000:200000 . own; chown 200070:200070 dir near tmp tmp/near; chown 70:70 far tmp/far";
/// Each is made with $F as `near` and as `far`.
const CALLS: [&str; 14] = [
    "chown 5:6 $F",
    "chgrp 42 $F",
    "chown 7 own",
    "chmod 2640 $F",
    "chmod g+s dir",
    "touch -d 2020-01-01 $F",
    "touch $F",
    "echo >$F",
    "setfacl -m u:9:r $F",
    "rm -f tmp/$F",
    "mv own tmp/$F",
    "mknod whiteout c 0 0",
    "mknod null c 1 3",
    "touch tmp/new; mkdir tmp/d; ln -s x tmp/s",
];
/// Root of the namespace, one of its users, and its root with only one capability.
const CALLERS: [&str; 3] =
    ["", "setpriv --reuid 9 --regid 9 --clear-groups", "setpriv --bounding-set=-all,+chown --inh-caps=-all"];

/// A line for each caller and call: whether it worked, and the owners and modes afterwards.
fn table(top: &Path, namespace: u32) -> String {
    let mut script = String::new();
    for (caller, call) in CALLERS.iter().flat_map(|caller| CALLS.map(|call| (caller, call))) {
        script += &format!(
            "for F in near far; do cd $(mktemp -d -p $1); chmod 755 .; {FILES}
            F=$F nsenter -U -t {namespace} {caller} sh -c '{call}' 2>/dev/null && did=done || did=refused
            echo '{caller} {call}' $F $did $(stat -c %n:%u:%g:%a * tmp/*); done\n"
        );
    }
    bash(&script, top)
}

fn bash(script: &str, top: &Path) -> String {
    let mut bash = Command::new("bash");
    bash.args(shell::script("-c", script)).arg("bash").arg(top);
    process::run_within(bash, std::time::Duration::from_secs(300)).ok("the calls").stdout
}

/// A process in a user namespace.
struct Namespace(Child);

impl Namespace {
    fn new() -> Namespace {
        let mut sleeper = Command::new("unshare");
        sleeper.args(["--user", "sleep", "900"]);
        let sleeper = process::spawn(sleeper).expect("starts");
        for map in ["uid_map", "gid_map"] {
            wait_for("a namespace", || fs::write(format!("/proc/{}/{map}", sleeper.id()), "0 200000 65536").ok());
        }
        Namespace(sleeper)
    }

    /// Shows a directory at a new place, with the ids of this namespace, as for a pod with `hostUsers: false`.
    fn idmapped(&self, dir: &Path) -> Idmapped {
        const SCRIPT: &str = "import ctypes, os, struct, sys
c, (_, source, target, pid) = ctypes.CDLL(None, use_errno=True), sys.argv
tree = c.syscall(428, -100, source.encode(), 1)
how = struct.pack('4Q', 0x100000, 0, 0, os.open(f'/proc/{pid}/ns/user', 0))
failed = c.syscall(442, tree, b'', 0x1000, how, ctypes.c_long(32)) or c.syscall(429, tree, b'', -100, target.encode(), 4)
sys.exit(failed and os.strerror(ctypes.get_errno()))";
        let (target, mut python) = (process::scratch_dir("idmapped"), Command::new("python3"));
        process::register(process::Leftover::Mount(target.clone()));
        python.args(["-c", SCRIPT]).args([dir, &target]).arg(self.0.id().to_string());
        process::run(python).ok("an idmapped mount");
        Idmapped(target)
    }
}

impl Drop for Namespace {
    fn drop(&mut self) {
        self.0.kill().and(self.0.wait()).expect("ends");
    }
}

struct Idmapped(PathBuf);

impl Drop for Idmapped {
    fn drop(&mut self) {
        nix::mount::umount2(&self.0, nix::mount::MntFlags::MNT_DETACH).expect("unmounts");
    }
}

fn assert_same(expected: &str, found: &str) {
    assert!(expected.starts_with(" chown 5:6 $F near done") && expected.contains(" chown 5:6 $F far refused"));
    let differing: Vec<_> = expected.lines().zip(found.lines()).filter(|(expected, found)| found != expected).collect();
    assert_eq!((differing, found.lines().count()), (vec![], 2 * CALLS.len() * CALLERS.len()));
}

#[test]
fn capabilities_count_as_on_a_local_disk_but_not_under_root_squash() {
    let (namespace, (meta, mount), local) =
        (Namespace::new(), shared::own_volume(), process::scratch_dir("privileges"));
    let [expected, found] = [&local, &mount.dir].map(|top| table(top, namespace.0.id()));
    assert_same(&expected, &found);

    fs::write(mount.path("near"), "")
        .and(std::os::unix::fs::chown(mount.path("near"), Some(200_070), Some(200_070)))
        .expect("makes");
    let (squashed, mut chown) = (Mount::start_with(&meta, &["-o", "root_squash"]), Command::new("nsenter"));
    chown.args(["-U", "-t", &namespace.0.id().to_string(), "chown", "5"]).arg(squashed.path("near"));
    assert!(process::run(chown).stderr.contains("not permitted"));
}

/// The files are made by way of the plain mount, with the ids that the namespace sees.
#[test]
fn they_do_so_on_an_idmapped_mount_too() {
    let (namespace, meta) = (Namespace::new(), shared::cluster().format("idmapped"));
    let (mount, local) = (Mount::start_with(&meta, &["--idmap"]), process::scratch_dir("privileges"));
    let files = FILES.replace("200000", "0").replace(" 70:70", " 90000:90000").replace("200070", "70");
    let [expected, found] = [&local, &mount.dir].map(|top| {
        let (mapped, pid) = (namespace.idmapped(top), namespace.0.id());
        let lines = CALLERS.iter().flat_map(|caller| CALLS.map(|call| (caller, call))).map(|(caller, call)| {
            format!(
                "for F in near far; do cd $(mktemp -d -p $1); chmod 755 .; {files}
                (cd {}/${{PWD##*/}}; F=$F nsenter -U -t {pid} {caller} sh -c '{call}' 2>/dev/null) && did=done || did=refused
                echo '{caller} {call}' $F $did $(stat -c %n:%u:%g:%a * tmp/*); done\n",
                mapped.0.display()
            )
        });
        bash(&lines.collect::<String>(), top)
    });
    assert_same(&expected, &found);
}

#[test]
fn a_former_owner_gains_nothing_from_a_kernel_that_still_takes_him_for_the_owner() {
    let (meta, other) = shared::own_volume();
    let mount = Mount::start_with(&meta, &["--idmap"]);
    let script = format!(
        "cd $1; touch f; chown 7:7 f
        python3 -c 'import os, subprocess
file = os.open(\"f\", 0)
subprocess.run([\"chown\", \"0:0\", \"{}\"], check=True)
os.setuid(7)
os.fchmod(file, 0o4777)' 2>&1 | tail -n 1; stat -c %u:%a f",
        other.path("f").display()
    );
    assert_eq!(bash(&script, &mount.dir), "PermissionError: [Errno 1] Operation not permitted\n0:644\n");
}
