//! Commands take a directory on a mount, and users by name. No word silently means another directory.

use holdfast_tests::scene::Scene;

/// `limited` prints the directories that have a quota.
const FUNCTIONS: &str = r#"
meta=$HOLDFAST_META
limited() { holdfast quota list $meta --json | jq -r '[.[].path] | sort | join(" ")'; }
"#;

#[test]
fn a_directory_on_a_mount_names_its_volume_and_its_place() {
    let mut scene = Scene::start("");
    scene.mount("");
    scene.sh("mkdir -p $A/team/{one,two,three}; echo a >$A/team/one/file");
    scene.mount("--subdir /team");
    scene.sh(&format!(
        r#"{FUNCTIONS} unset HOLDFAST_META; ln -s $A/team link; mkdir exported source; echo b >source/file
        holdfast quota set $B/one --inodes 9; holdfast quota set ./link/two --inodes 9
        (cd $B/three; HOLDFAST_META=$meta holdfast quota set . --inodes 9)
        [ "$(limited)" = '/team/one /team/three /team/two' ]
        fails 1 holdfast quota set $B/missing --inodes 9; says 'no such directory'
        holdfast export $B/one --bucket ./exported; cmp exported/file $B/one/file
        holdfast import $B/new/below --bucket ./source; cmp source/file $A/team/new/below/file
        works holdfast dump --path $B/one; says file; [ $(grep -c three said) = 0 ]
        holdfast backup $meta; rm $B/one/file
        holdfast restore --as again --path $B/one/file; works holdfast dump ${{meta%/*}}/again; says '"file"'"#
    ));
}

#[test]
fn a_word_that_can_mean_two_directories_is_refused_unless_the_volume_is_named() {
    let mut scene = Scene::start("");
    scene.mount("");
    scene.sh(&format!(
        r#"{FUNCTIONS} mkdir -p $A/team $A/$A/team $A/below/team
        fails 2 holdfast quota set $A/team --inodes 9; says 'can mean'
        (cd $A/below; fails 2 holdfast quota set team --inodes 9; says 'can mean')
        [ -z "$(limited)" ]
        works holdfast quota set vol $A/team --inodes 9; says 'leave out the mount point'
        [ "$(limited)" = $A/team ]
        (cd $A; holdfast quota set team --inodes 9); holdfast quota remove vol $A/team
        [ "$(limited)" = /team ]"#
    ));
}

#[test]
fn a_directory_of_a_past_moment_does_not_stand_for_the_present_one() {
    let mut scene = Scene::start("");
    scene.mount("--read-only");
    scene.sh("holdfast backup");
    scene.mount("--at latest");
    scene.sh("holdfast dump --path $A; fails 1 holdfast dump --path $B; says 'past moment'");
}

#[test]
fn quotas_take_users_and_groups_by_name() {
    Scene::start("").sh(r#"
        holdfast quota set --user nobody --inodes 7; works holdfast quota get --uid $(id -u nobody); says 'of 7'
        holdfast quota set --gid $(id -gn nobody) --inodes 8
        works holdfast quota get --group $(id -g nobody); says 'of 8'
        fails 2 holdfast quota get --user 'no such user'; says 'has no user'"#);
}
