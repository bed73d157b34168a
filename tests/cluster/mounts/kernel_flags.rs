//! Set-user-ID programs, the flags that mount(8) changes on a running mount, and capabilities beside a mapped root.

use holdfast_tests::scene::Scene;

/// $A has the default options, and $B has `suid`.
const FLAGS: &str = r#"
cp "$(command -v id)" "$A/id"; chmod 4755 "$A/id"
effective_user() { (cd "$1" && setpriv --reuid 4001 ./id -u); }
effective_user "$A"
effective_user "$B"
mount -i -o remount,nosuid "$B"
effective_user "$B"
mount -i -o remount,noexec "$B"
fails 126 "$B/id"; says 'Permission denied'
"#;

#[test]
fn set_user_id_counts_only_with_suid_and_a_remount_takes_it_away() {
    let mut scene = Scene::start("");
    scene.mount("");
    scene.mount("-o suid");
    assert_eq!(scene.sh(FLAGS).stdout, "4001\n0\n4001\n");
}

/// $B maps root to another user.
const CAPABILITY: &str = r#"
touch "$A/plain" "$A/mapped"; chown 7:7 "$A/plain" "$A/mapped"
give_away() { (cd "$1" && setpriv --reuid 4001 --inh-caps +chown --ambient-caps +chown chown 8 "$2"); }
give_away "$A" plain
fails 1 give_away "$B" mapped; says 'not permitted'
stat -c %u "$A/plain" "$A/mapped"
"#;

#[test]
fn capabilities_do_not_count_on_a_mount_that_maps_root() {
    let mut scene = Scene::start("");
    scene.mount("");
    scene.mount("-o uidmap=0:5000");
    assert_eq!(scene.sh(CAPABILITY).stdout, "8\n7\n");
}
