//! `holdfast undo` and `holdfast untrash` for users: two judges (undo_model.py and undo_mishaps.py), and what they do
//! not draw.

use crate::security::renewal::Site;
use holdfast_proto::bugs::Bug;
use holdfast_tests::process::{self, env_number};
use holdfast_tests::scene::Scene;

pub(super) const JUDGES: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/cluster/history");

/// `user` runs a command as the owner of the directory $H. `save` makes a backup, and sets $AT to its time.
pub(super) const FUNCTIONS: &str = r#"
    H=$A/home; mkdir -p $H; chown 4001:4001 $H
    user() { setpriv --reuid 4001 --regid 4001 --clear-groups "$@"; }
    save() { holdfast backup; AT=$(holdfast backup --list | tail -n 1 | cut -d ' ' -f 1); sleep 1; }
"#;

pub(super) fn scene(mount_flags: &str) -> Scene {
    let mut scene = Scene::start("--trash-days 1");
    scene.mount(&format!("-o allow_other {mount_flags}"));
    scene
}

fn judge(name: &str, seed: u64) -> String {
    format!("python3 -B {JUDGES}/undo_{name}.py {} . $A {seed}", process::bin("holdfast").display())
}

fn judge_seeds(name: &str, mount_flags: &str, first: u64) {
    for seed in (env_number("HOLDFAST_SEED", first)..).take(env_number("HOLDFAST_SEEDS", 1) as usize) {
        scene(mount_flags).sh(&judge(name, seed));
    }
}

#[test]
fn undo_and_untrash_give_what_a_copy_on_a_local_disk_has() {
    judge_seeds("model", "", 1);
}

#[test]
fn undo_and_untrash_give_what_a_copy_on_a_local_disk_has_with_writeback() {
    judge_seeds("model", "--writeback", 2);
}

#[test]
fn no_mishap_costs_the_present() {
    judge_seeds("mishaps", "", 1);
}

#[test]
fn no_mishap_costs_the_present_with_writeback() {
    judge_seeds("mishaps", "--writeback", 2);
}

#[cfg(feature = "faults")]
fn assert_found(bug: Bug, fault: &str) {
    process::plant(bug);
    scene("").sh(&format!("fails 1 {}; says '{fault}'", judge("model", 2)));
}

#[cfg(feature = "faults")]
#[test]
fn the_model_finds_an_untrash_that_revives_old_removals() {
    assert_found(Bug::OldRemovals, "untrash: too many names");
}

#[cfg(feature = "faults")]
#[test]
fn the_model_finds_a_leak_of_another_users_file() {
    assert_found(Bug::ReadablePast, ": leak: ");
}

#[test]
fn a_file_comes_back_when_it_is_gone_and_goes_only_after_a_question() {
    scene("").sh(&format!(
        "{FUNCTIONS}{}",
        r#"
        user sh -c "mkdir $H/d; echo 1 >$H/d/f; echo 2 >$H/d/same; chmod -R a-w $H/d"
        fails 1 user holdfast undo $H/d --at '1 second ago'; says 'no backup yet'
        save; same=$(stat -c %i $H/d/same)
        user sh -c "chmod u+w $H/d; rm -f $H/d/f; chmod u-w $H/d; echo 3 >$H/new"
        works user holdfast undo $H --at $AT --dry-run; says "- $H/d/f"; says "+ $H/new"
        user holdfast undo $H/d --at $AT
        [ "$(cat $H/d/f) $(stat -c %a $H/d) $(stat -c %i $H/d/same)" = "1 555 $same" ]
        fails 2 user holdfast undo $H/new --at $AT; says --yes
        fails 1 user holdfast undo $H/d/f --at $AT --to $H/new; says 'has other contents'
        user holdfast undo $H/new --at $AT --yes; [ ! -e $H/new ]
        user holdfast undo $H/d/f --at $AT --to $H/new; cmp $H/new $H/d/f
        fails 1 user holdfast undo $H/d --at '3 days ago'; says 'the oldest backup'
        fails 1 holdfast undo key --at $AT; says 'not on a holdfast mount'
        "#
    ));
}

#[test]
fn the_permissions_of_that_time_count_for_reading_and_those_of_now_for_changing() {
    scene("").sh(&format!(
        "{FUNCTIONS}{}",
        r#"
        mkdir -m 700 $A/private; mkdir -p $A/private/moved $A/closed
        echo secret | tee $A/private/moved/f $A/opened >$A/private/gone; chmod 600 $A/opened; echo 1 >$A/closed/f
        save
        mv $A/private/moved $A; chmod 755 $A/private; chmod 644 $A/opened; rm $A/private/gone
        echo public | tee $A/moved/f $A/opened $A/closed/f
        for path in opened moved moved/f private private/gone private/moved/f; do
            fails 1 user holdfast undo $A/$path --at $AT --to $H/copy; [ ! -e $H/copy ]
        done
        fails 1 user holdfast undo $A/closed --at $AT --yes; says 'you may not change'
        [ $(cat $A/closed/f) = public ]
        fails 1 user holdfast untrash $A/private/gone --to $H/copy
        "#
    ));
}

#[test]
fn with_a_backup_that_follows_the_printed_command_leads_back_to_the_last_second() {
    scene("").sh(&format!(
        "{FUNCTIONS}{}",
        r#"
        user sh -c "echo 1 >$H/f"; save
        setpriv --pdeathsig KILL holdfast backup --follow >follower.log 2>&1 &
        user sh -c "echo 2 >$H/f"
        until user holdfast undo $H --at $AT >said; do sleep 1; done
        [ $(cat $H/f) = 1 ]
        back=$(sed -n 's/^To undo this: //p' said); user $back
        [ $(cat $H/f) = 2 ]; kill $!
        "#
    ));
}

#[test]
fn git_works_after_untrash_and_links_keep_no_flag() {
    scene("").sh(&format!(
        "{FUNCTIONS}{}",
        r#"
        git() { command git -C $H/repo -c user.name=a -c user.email=a@example.org "$@"; }
        mkdir $H/repo; git init; echo 1 >$H/repo/f; echo key >$H/repo/.env; git add f; git commit -m 1
        git branch old; git branch -D old; rm $H/repo/.env
        before=$(find $H/repo | sort); rm -rf $H/repo
        works holdfast untrash $H/repo; says --since
        [ "$(find $H/repo | sort)" = "$before" ]; git commit --allow-empty -m 2
        mkdir $H/d; chattr +s $H/d; ln -s f $H/d/link; chattr -s $H/d; rm $H/d/link
        holdfast untrash $H/d/link
        "#
    ));
}

#[test]
fn a_killed_undo_leaves_new_files_whole_and_its_repetition_no_trace() {
    scene("").sh(&format!(
        "{FUNCTIONS}{}",
        r#"
        mkdir then now; for n in {1..100}; do head -c 100k /dev/urandom >then/$n; head -c 90k /dev/urandom >now/$n; done
        cp -r then $H/d; save; cp now/* $H/d; for n in {1..50}; do cp --remove-destination now/$n $H/d; done
        rm $A/.trash/*/*
        holdfast undo $H/d --at $AT --yes &
        until [ -n "$(find $H/d -name '[0-9]*' -size 100k)" ]; do :; done
        kill -9 $! || true; wait $! || true
        for n in {1..50}; do cmp -s then/$n $H/d/$n || cmp now/$n $H/d/$n; done
        holdfast undo $H/d --at $AT --yes; diff -r then $H/d
        "#
    ));
}

#[test]
fn a_mount_that_cannot_read_backups_says_who_can() {
    let site = Site::start(1);
    let refused = |dir: &str, why: &str| {
        let undo = format!("holdfast undo client/mnt/{dir} --at '1 second ago' --dry-run");
        site.sh(&format!("fails 1 {undo}; says '{why}'; says 'An administrator can'"));
    };
    let whole = site.mount("client", &[]);
    site.sh("mkdir -p client/mnt/team/d; holdfast backup vol");
    drop(whole);

    site.sh("holdfast access revoke vol client; holdfast access grant vol client --subdir /team");
    let limited = site.mount("client", &[]);
    refused("d", "a grant for one directory");
    drop(limited);

    site.sh(r#"
        touch keys/READER; printf 'AWS_ACCESS_KEY_ID=READER\nAWS_SECRET_ACCESS_KEY=%s\n' $AWS_SECRET_ACCESS_KEY >reader.env
        chmod 600 reader.env; holdfast keys set vol --reader-credentials-file reader.env
        holdfast access revoke vol client; holdfast access grant vol client --read-only"#);
    let _reader = site.mount("client", &["--read-only"]);
    refused("team", "keys by role");
}
