//! What scripts rely on when they mount, and when they pass directories between machines.

use holdfast_tests::scene::Scene;

/// $A is a free mount point, which the test unmounts at its end. `up` mounts there.
pub fn with_mount_point(format_flags: &str, mount_flags: &str, script: &str) {
    let mut scene = Scene::start(format_flags);
    scene.mount(mount_flags);
    scene.sh(&format!("up=(holdfast mount \"$A\" -d --log log); holdfast umount $A\n{script}"));
}

#[test]
fn of_several_mounts_at_once_exactly_one_succeeds_also_over_a_dead_one() {
    let script = r#"for round in free dead; do
          for job in 1 2 3 4; do "${up[@]}" --no-take-over && echo $job >>$round & done; wait
          [ "$(wc -l <$round)" = 1 ]; [ "$(grep -c " $A " /proc/mounts)" = 1 ]
          kill -9 "$(sed -n 's/.*"Pid": \([0-9]*\).*/\1/p' $A/.jfs.config)"
          while ls $A; do sleep 0.1; done
        done"#;
    with_mount_point("", "", script);
}

#[test]
fn a_mount_in_the_background_keeps_only_the_descriptors_that_it_was_told_of() {
    let script = r#"flock lock "${up[@]}" --encrypt-key <(cat key) 7>&1 | cat
        flock -n lock true
        holdfast remount $A; echo text >$A/file; holdfast umount $A
        HOLDFAST_ENCRYPT_KEY=/proc/self/fd/8 "${up[@]}" 8<key; holdfast umount $A
        ln -s /dev/fd/8 link; "${up[@]}" --encrypt-key link 8<key; grep text $A/file"#;
    with_mount_point("--encrypt-key key", "--encrypt-key $DIR/key", script);
}

#[test]
fn a_mount_by_root_is_open_to_others_unless_the_option_says_no() {
    let script = r#"other() (cd $A; setpriv --reuid 4001 --regid 4001 --clear-groups ls)
        "${up[@]}"; other
        fails 2 holdfast remount $A -o allow_other=false; holdfast umount $A
        "${up[@]}" -o allow_other=false,allow_other; other; holdfast umount $A
        "${up[@]}" -o allow_other,allow_other=false; touch $A/file; fails 2 other
        holdfast remount $A; fails 2 other; says 'Permission denied'"#;
    with_mount_point("", "", script);
}

/// As in `sudo -u postgres pg_dump >FILE`.
#[test]
fn another_user_works_with_a_descriptor_that_the_owner_of_a_closed_mount_has_passed_on() {
    let mut scene = Scene::start("");
    scene.mount("-o allow_other=false");
    scene.mount("");
    scene.sh(r#"setpriv --reuid 4001 --regid 4001 --clear-groups seq 3 >$A/file
        /usr/bin/python3 -S - $A <<'END'
import fcntl, os, struct, sys
file, copy = (os.open(f"{sys.argv[1]}/{name}", os.O_RDWR | os.O_CREAT) for name in ("file", "copy"))
log = os.open(f"{sys.argv[1]}/file", os.O_WRONLY | os.O_APPEND)
os.setgid(4001)
os.setuid(4001)
fcntl.flock(file, fcntl.LOCK_EX)
fcntl.lockf(copy, fcntl.LOCK_EX)
fcntl.fcntl(copy, fcntl.F_GETLK, struct.pack("hhqqi4x", fcntl.F_WRLCK, 0, 0, 0, 0))
os.write(log, b"4\n")
os.fsync(log)
assert os.lseek(file, 0, os.SEEK_END) == os.lseek(file, 0, os.SEEK_HOLE) == 8
assert os.pread(file, 100, 0) == b"1\n2\n3\n4\n"
os.posix_fallocate(copy, 0, 8)
assert os.copy_file_range(file, copy, 8, 0, 0) == 8
for descriptor in file, copy, log:
    os.close(descriptor)
assert not os.access(f"{sys.argv[1]}/file", os.F_OK)
END
        seq 4 | cmp - $B/copy; flock -n $B/file true"#);
}

#[test]
fn a_directory_that_another_mount_has_moved_can_be_renamed_unless_it_is_in_use() {
    let mut scene = Scene::start("");
    scene.mount("");
    scene.mount("");
    // mv(1) would call stat(2). On a busy machine, the kernel's own retry may come too early.
    scene.sh(r#"rename() { python3 -Sc 'import os, sys; os.rename(*sys.argv[1:])' "$@"; }
        moves() { rename "$@" || { sleep 1; rename "$@"; }; }
        mkdir -p $B/{new/job/part,ready,old}
        mv $A/new/job $A/ready; moves $B/{ready,old}/job
        mv $A/old/job $A/ready; moves $B/{ready,old}/job
        exec 7<$B/old/job
        mv $A/old/job $A/ready; fails 1 rename $B/{ready,new}/job; says 'Stale file handle'
        stat $B/ready/job; rename $B/{ready,new}/job"#);
}
