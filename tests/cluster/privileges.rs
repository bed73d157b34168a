//! Root of a user namespace may do on a mount what it may on the local disk, and nothing more.

use holdfast_tests::mount::Mount;
use holdfast_tests::process::{self, wait_for};
use holdfast_tests::shared;
use std::fs;
use std::path::Path;
use std::process::Command;

/// Makes the files of each call. The namespace has the ids from 200 000 on, so `far` is beyond it.
const FILES: &str = "mkdir -m 1777 tmp; mkdir dir; touch own near far tmp/near tmp/far
    chown 200000:200000 . own; chown 200070:200070 dir near tmp tmp/near; chown 70:70 far tmp/far";
/// Each is made with $F as `near` and as `far`.
const CALLS: [&str; 13] = [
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
];
/// Root of the namespace, one of its users, and its root with only one capability.
const CALLERS: [&str; 3] =
    ["", "setpriv --reuid 9 --regid 9 --clear-groups", "setpriv --bounding-set=-all,+chown --inh-caps=-all"];

/// A line for each caller and call: whether it worked, and the owners and modes afterwards.
fn table(top: &Path, namespace: u32, callers: &[&str]) -> String {
    let mut script = String::new();
    for (caller, call) in callers.iter().flat_map(|caller| CALLS.map(|call| (caller, call))) {
        script += &format!(
            "for F in near far; do cd $(mktemp -d -p $1); chmod 755 .; {FILES}
            F=$F nsenter -U -t {namespace} {caller} sh -c '{call}' 2>/dev/null && did=done || did=refused
            echo '{caller} {call}' $F $did $(stat -c %n:%u:%g:%a * tmp/*); done\n"
        );
    }
    let mut bash = Command::new("bash");
    bash.args(["-c", &script, "bash"]).arg(top);
    process::run_within(bash, std::time::Duration::from_secs(300)).ok("the calls").stdout
}

#[test]
fn capabilities_count_as_on_a_local_disk_but_not_under_root_squash() {
    let mut sleeper = Command::new("unshare");
    sleeper.args(["--user", "sleep", "900"]);
    let mut sleeper = process::spawn(sleeper).expect("starts");
    for map in ["uid_map", "gid_map"] {
        wait_for("a namespace", || fs::write(format!("/proc/{}/{map}", sleeper.id()), "0 200000 65536").ok());
    }
    let ((meta, mount), local) = (shared::own_volume(), process::scratch_dir("privileges"));
    let [expected, found] = [&local, &mount.dir].map(|top| table(top, sleeper.id(), &CALLERS));
    assert!(expected.starts_with(" chown 5:6 $F near done") && expected.contains(" chown 5:6 $F far refused"));
    expected.lines().zip(found.lines()).for_each(|(expected, found)| assert_eq!(found, expected));
    assert_eq!(found.lines().count(), 2 * CALLS.len() * CALLERS.len());

    fs::write(mount.path("near"), "")
        .and(std::os::unix::fs::chown(mount.path("near"), Some(200_070), Some(200_070)))
        .expect("makes");
    let (squashed, mut chown) = (Mount::start_with(&meta, &["-o", "root_squash"]), Command::new("nsenter"));
    chown.args(["-U", "-t", &sleeper.id().to_string(), "chown", "5"]).arg(squashed.path("near"));
    assert!(process::run(chown).stderr.contains("not permitted"));
    sleeper.kill().and(sleeper.wait()).expect("ends");
}
