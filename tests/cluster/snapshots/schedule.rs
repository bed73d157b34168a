//! `holdfast snapshot`: what it keeps, what it never removes, and who gets files back.

use crate::commands::trees::holdfast;
use crate::snapshots::tree_clones::{bash, inodes, wait_until_swept};
use holdfast_tests::mount::Mount;
use holdfast_tests::{process, shared};
use std::fs;
use std::path::Path;

pub fn names(dir: &Path) -> Vec<String> {
    let entries = fs::read_dir(dir).expect("lists");
    let mut names: Vec<_> = entries.map(|entry| entry.unwrap().file_name().into_string().unwrap()).collect();
    names.sort();
    names
}

#[test]
fn the_tenth_snapshot_is_as_small_as_the_first_and_the_oldest_go() {
    let (_, mount) = shared::own_volume();
    bash(&mount, "mkdir d; touch d/{1..20}; for n in {1..10}; do $0 snapshot d --label l$n; done").ok("snapshots");
    assert_eq!(inodes(&mount), 11 * 22);
    let script =
        "for n in 1 2 3; do echo $n >d/1; $0 snapshot d --label l1 --keep 2 >&2; done; cat d/.snapshots/l1-*/1";
    assert_eq!(bash(&mount, script).ok("keeps two").stdout, "2\n3\n");
    wait_until_swept(&mount, 12 * 22);
    shared::check_invariants();
}

#[test]
fn only_snapshots_of_the_schedule_are_removed_and_none_after_a_failure() {
    let (meta, mount) = shared::own_volume();
    let script = "mkdir -p d/sub; echo data >d/sub/f; mkdir -m 755 d/.snapshots; cd d/.snapshots
        for name in a-2001-01-01T000000Z a-2999-01-01T000000Z a-b-2001-01-01T000000Z a-before-upgrade; do
            $0 clone --read-only ../sub $name
        done
        mkdir a-2002-01-01T000000Z; touch a-2002-01-01T000000Z/f; ln -s a-before-upgrade a-2003-01-01T000000Z";
    bash(&mount, script).ok("files");
    let before = names(&mount.path("d/.snapshots"));
    let ctime = || bash(&mount, "stat -c %z d/.snapshots/a-2002-*").ok("stat").stdout;
    let untouched = ctime();
    shared::cluster().holdfast(&["quota", "set", &meta, "/d", "--inodes", "15"]).ok("a quota");
    bash(&mount, "$0 snapshot d --label a --keep 1").refused(1, "No space left");
    assert_eq!(names(&mount.path("d/.snapshots")), before);
    shared::cluster().holdfast(&["quota", "set", &meta, "/d/.snapshots", "--inodes", "100"]).ok("its own quota");
    // A directory that fails does not stop the next one.
    bash(&mount, "$0 snapshot missing d --label a --keep 1").refused(1, "missing: No such file");
    let (old, new): (Vec<_>, Vec<_>) =
        names(&mount.path("d/.snapshots")).into_iter().partition(|it| before.contains(it));
    assert_eq!(old, ["a-2002-01-01T000000Z", "a-2003-01-01T000000Z", "a-b-2001-01-01T000000Z", "a-before-upgrade"]);
    assert_eq!(new.len(), 1, "the new one stays, although the clock was set back");
    assert_eq!(ctime(), untouched, "a directory that only has such a name does not change");
}

#[test]
fn a_user_copies_his_file_back_and_reads_no_more_than_before() {
    let (meta, _) = shared::own_volume();
    shared::cluster().holdfast(&["config", &meta, "--trash-days", "1"]).ok("a trash");
    let mount = Mount::start_with(&meta, &["-o", "allow_other"]);
    let script = "chmod 755 .; umask 077; mkdir ann; echo thesis >ann/f; chmod 640 ann/f; chown -R 1000:1000 ann
        echo shared >acl; setfacl -m u:1001:r acl; $0 snapshot .; rm ann/f acl; test ! -e .snapshots/*/.trash";
    bash(&mount, script).ok("a snapshot of the whole volume");
    let run = |user: u32, script: &str| {
        bash(&mount, &format!("setpriv --reuid {user} --regid {user} --clear-groups bash -ec '{script}'"))
    };
    let back = run(1000, "cp -a .snapshots/*/ann/f ann; echo more >>ann/f; stat -c %u:%a ann/f; cat ann/f");
    assert_eq!(back.ok("cp").stdout, "1000:640\nthesis\nmore\n");
    assert_eq!(run(1001, "cat .snapshots/*/acl").ok("by the ACL").stdout, "shared\n");
    for (user, script) in [(1001, "ls .snapshots/*/ann"), (1000, "cat .snapshots/*/acl"), (1000, "mv .snapshots/* ann")]
    {
        assert!(run(user, script).stderr.contains("Permission denied"), "{script}");
    }
    let ann = mount.path("ann").display().to_string();
    holdfast(&["snapshot", &ann, "--keep", "1"], 1000).ok("a user's own schedule");
    assert!(holdfast(&["snapshot", &ann, "--keep", "1"], 1000).ok("again").stdout.contains("removed"));
    holdfast(&["snapshot", &ann], 0).ok("root takes the directory over");
    holdfast(&["snapshot", &ann], 1000).refused(1, "must belong to user 1000");
}

#[test]
fn tools_that_walk_a_tree_pass_its_snapshots_by_and_find_unchanged_files_unchanged_there() {
    let (_, mount) = shared::own_volume();
    let script = "set -e; mkdir d; echo x >d/f; times=$(stat -c '%z %w' d/f); $0 snapshot d --label a >&2
        test \"$times\" = \"$(stat -c '%z %w' d/.snapshots/a-*/f)\"
        chown -R 999:999 d; $0 snapshot d --label b >&2; ls -A d; ls d/.snapshots | wc -l
        setfattr -x user.holdfast.hidden d/.snapshots; ls -A d";
    assert_eq!(bash(&mount, script).ok("two snapshots").stdout, "f\n2\n.snapshots\nf\n");
}

#[test]
fn no_user_stops_the_schedule_of_root_and_nothing_of_his_is_lost() {
    let (_, mount) = shared::own_volume();
    let script = "n=0; for taken in 'touch .snapshots' 'mkdir -m 777 .snapshots; touch .snapshots/his' \
            '$0 clone --read-only sub .snapshots' '$0 snapshot . --label a; chown -R 7 .snapshots || chmod 777 .snapshots'; do
            mkdir -p $((++n))/sub; cd $n; eval \"$taken\" >&2; $0 snapshot . --label a >&2
            echo $(stat -c %u:%a .snapshots; ls .snapshots | wc -l; ls -A | cut -d- -f1); cd ..
        done; ls 2/.snapshots.moved-*";
    let expected = ["0:755 1 .snapshots.moved sub\n".repeat(3), "0:755 2 sub\nhis\n".to_owned()].concat();
    assert_eq!(bash(&mount, script).ok("snapshots").stdout, expected);
}

#[test]
fn a_failure_is_a_metric_and_keeps_the_time_of_the_last_success() {
    let ((_, mount), metrics) = (shared::own_volume(), process::scratch_dir("metrics").display().to_string());
    let script = format!(
"mkdir 'a \"b'; take() {{ $0 snapshot 'a \"b' --metrics-dir {metrics} >&2 || true; cat {metrics}/*.prom | grep -v ^#; }}
        take; chattr +i 'a \"b/.snapshots'; take; cat {metrics}/*.prom | promtool check metrics 2>&1 | grep -c error || true"
);
    let said = bash(&mount, &script).ok("snapshots").stdout;
    let lines: Vec<_> = said.lines().collect();
    let failed = format!("holdfast_snapshot_failed{{directory=\"{}/a \\\"b\",label=\"manual\"}}", mount.dir.display());
    assert_eq!((lines[0], lines[2]), (&format!("{failed} 0")[..], &format!("{failed} 1")[..]));
    assert_eq!((lines[1], lines[4]), (lines[3], "0"));
}

#[test]
fn nothing_is_written_to_a_wrong_place() {
    let ((_, mount), local) = (shared::own_volume(), process::scratch_dir("unmounted"));
    holdfast(&["snapshot", &local.display().to_string()], 0).refused(1, "not on a holdfast mount");
    bash(&mount, "mkdir d other; ln -s ../other d/.snapshots; $0 snapshot d").ok("beside the link");
    bash(&mount, "$0 snapshot other --keep 0").refused(2, "--keep");
    bash(&mount, "$0 snapshot other --label ../x").refused(2, "a label");
    assert!(names(&local).is_empty() && names(&mount.path("other")).is_empty());
}
