//! `holdfast undo` shows, asks and keeps the present before it changes anything, and removes names last.

use super::undo::{FUNCTIONS, JUDGES, scene};
use super::undo_inodes::MEASURES;
use holdfast_tests::scene::Scene;

/// `answer REPLY HOOK COMMAND` runs a command on a terminal. At its question, it runs the hook and then replies.
const TERMINAL: &str = r#"
    answer() {
        rm -f said; touch said
        { until grep -q 'y/N' said; do sleep .1; done; eval "$2"; echo $1; } | script -qefc "$3" said >/dev/null
    }
"#;

fn run(scene: &Scene, script: &str) {
    scene.sh(&format!("{FUNCTIONS}{MEASURES}{TERMINAL}{script}"));
}

#[test]
fn a_person_is_told_what_will_happen_and_is_asked() {
    let script = r#"
        mkdir $A/d; echo 1 | tee $A/d/{changed,gone}; save; echo 2 | tee $A/d/{changed,new,newer}; rm $A/d/gone
        holdfast backup
        if answer n true "holdfast undo $A/d --at $AT"; then exit 1; fi
        says '1 file or directory comes back, 1 change and 2 go'; [ -e $A/d/new ]
        answer y true "holdfast undo $A/d --at $AT"; [ "$(ls $A/d | xargs)" = 'changed gone' ]
    "#;
    run(&scene(""), script);
}

#[test]
fn what_changes_during_the_run_stays_and_then_nothing_is_removed() {
    let script = r#"
        mkdir $A/d; echo 1 | tee $A/d/{saved,other}; save; echo 2 | tee $A/d/{saved,other,new}; holdfast backup
        if answer y "echo 3 | tee $A/d/{saved,newest} >&2" "holdfast undo $A/d --at $AT"; then exit 1; fi
        says 'saved: it has changed while'; says 'stay, because not all'; says 'To undo this'
        [ "$(cat $A/d/{other,new,saved,newest} | xargs)" = '1 2 3 3' ]
    "#;
    run(&scene(""), script);
}

#[test]
fn a_change_that_keeps_size_and_time_stays_too() {
    let script = r#"
        mkdir $A/d; echo 1 | tee $A/d/{saved,noted,renamed}; save
        echo 2 | tee $A/d/{saved,noted}; mv $A/d/{renamed,moved}; echo 3 >three; touch -r three $A/d/saved; holdfast backup
        meanwhile="cp -p three $A/d/saved; setfattr -n user.note -v 3 $A/d/noted; echo 3 >$A/d/moved"
        if answer y "$meanwhile" "holdfast undo $A/d --at $AT"; then exit 1; fi
        [ "$(cat $A/d/{saved,noted,moved,renamed} | xargs)" = '3 2 3 1' ]; getfattr -n user.note $A/d/noted
    "#;
    run(&scene(""), script);
}

/// The mount takes some seconds to read the past of the file.
#[test]
fn a_save_while_a_file_is_restored_is_not_overwritten() {
    let script = r#"
        for on in $A $B; do
            noise 5M >$A/f; save; noise 5M >$A/f; holdfast backup; noise 5M >saved; : >said
            holdfast undo $A/f --at $AT --yes >said 2>&1 &
            until says 'To undo this'; do sleep .1; done
            sleep 1; dd if=saved of=$on/f bs=1M conv=notrunc
            wait $! || says 'it has changed while'
            cmp saved $A/f
        done
    "#;
    let mut scene = scene("--download-limit 1M");
    scene.mount("");
    run(&scene, script);
}

#[test]
fn no_save_is_lost_between_a_check_and_a_change() {
    let mut scene = scene("");
    scene.mount("");
    scene.sh(&format!("for writers in $A $B; do python3 {JUDGES}/undo_race.py $A $writers; done"));
}

#[test]
fn a_group_that_the_user_cannot_give_back_is_named() {
    let script = r#"
        install -d -o 4001 -g 60 -m 2770 $H/team; chattr +s $H/team; user sh -c "echo 1 >$H/team/f"; save; rm -r $H/team
        fails 1 user holdfast undo $H --at $AT --yes; says 'team: it is back, but'; says 'give it its group 60'
    "#;
    run(&scene(""), script);
}

#[test]
fn a_newer_hard_link_outside_of_the_tree_gets_no_old_data() {
    let script = r#"
        mkdir -m 700 $A/private; echo secret >$A/private/f; ln $A/private/{f,g}; save
        echo redacted >$A/private/f; ln $A/private/f $A/public
        holdfast undo $A/private --at $AT --yes
        [ "$(cat $A/{public,private/{f,g}} | xargs)" = 'redacted secret secret' ]; [ $A/private/f -ef $A/private/g ]
    "#;
    run(&scene(""), script);
}

#[test]
fn a_script_stops_at_a_file_in_use_on_any_machine_and_at_a_journal() {
    let script = r#"
        mkdir $A/d; echo 1 >$A/d/app.db; save; echo 2 >$A/d/app.db; holdfast backup
        touch $A/d/{1..20}; holdfast backup
        exec 3>>$B/d/app.db; fails 2 holdfast undo $A/d --at $AT; says 'app.db is open for writing'; exec 3>&-
        fails 2 flock $B/d/app.db holdfast undo $A/d --at $AT; says 'app.db is locked'
        echo 2 >$A/d/app.db-wal; holdfast backup
        fails 2 holdfast undo $A/d/app.db --at $AT; says 'app.db-wal has changed'; [ $(cat $A/d/app.db) = 2 ]
        works holdfast undo $A/d/app.db --at $AT --yes; says 'warning: app.db-wal'
        holdfast backup; holdfast undo $A/d --at $AT
        user sh -c "echo 1 >$H/log; chmod 200 $H/log"; holdfast backup
        fails 2 user holdfast undo $H --at $AT; says 'log is closed to you, and may be in use'
    "#;
    let mut scene = scene("");
    scene.mount("");
    run(&scene, script);
}

#[test]
fn an_interrupted_run_has_printed_its_way_back() {
    let script = r#"
        mkdir $A/d; save; for n in {1..300}; do echo $n >$A/d/$n; done; cp -r $A/d now; holdfast backup
        holdfast undo $A/d --at $AT --yes >said &
        while [ $(ls $A/d | wc -l) = 300 ]; do :; done
        kill -9 $! || true; wait $! || true
        $(sed -n 's/^To undo this: //p' said); diff -r now $A/d
    "#;
    run(&scene(""), script);
}

#[test]
fn a_link_that_comes_or_goes_leads_no_run_to_another_file() {
    let script = r#"
        mkdir $H/{real,other,release}; echo 1 | tee $H/{real,other,release}/f; ln -s release $H/current; save
        rm -r $H/{real,current}; ln -s other $H/real; echo 2 | tee $H/{other,release}/f; holdfast backup
        fails 2 holdfast undo $H/real/f --at $AT; says 'has become a symbolic link'
        works holdfast undo $H/current --at $AT; $(sed -n 's/^To undo this: //p' said)
        [ ! -L $H/current ]; [ "$(cat $H/{other,release}/f | xargs)" = '2 2' ]
    "#;
    run(&scene(""), script);
}

#[test]
fn a_snapshot_of_a_user_is_not_taken_on_trust_and_changes_no_owner() {
    let script = r#"
        install -d -m 1777 $A/tmp; mkdir $A/tmp/d; echo good >$A/tmp/d/f; chmod 666 $A/tmp/d/f
        user sh -ec "mkdir -p $H/fake/d $A/tmp/.snapshots; echo planted >$H/fake/d/f"
        user holdfast clone --read-only $H/fake $A/tmp/.snapshots/daily-2026-12-25T000004Z
        fails 2 holdfast undo $A/tmp/d --at daily-2026-12-25T000004Z --yes; says 'has no such snapshot'
        works holdfast versions $A/tmp/d/f; says 'no earlier version'
        works holdfast undo $A/tmp/d --at $H/../tmp/.snapshots/daily-* --dry-run; says 'of another directory'
        before=$(inodes $A/tmp/d); user holdfast clone --read-only $A/tmp/d $H/hers; echo bad >$A/tmp/d/f
        holdfast undo $A/tmp/d --at $H/hers --yes; [ "$(inodes $A/tmp/d)" = "$before" ]; [ $(cat $A/tmp/d/f) = good ]
    "#;
    run(&scene(""), script);
}

#[test]
fn no_snapshot_is_found_by_its_name_through_a_link() {
    let script = r#"
        install -d -m 1777 $A/{tmp,drop}; mkdir $A/tmp/d; echo good >$A/tmp/d/f
        user sh -ec "mkdir -p $H/fake/d; echo planted >$H/fake/d/f; ln -s ../drop $A/tmp/.snapshots"
        user holdfast clone --read-only $H/fake $A/drop/daily-2026-12-25T000004Z
        fails 2 holdfast undo $A/tmp/d --at daily-2026-12-25T000004Z --yes; says 'has no such snapshot'
        works holdfast versions $A/tmp/d/f; says 'no earlier version'
    "#;
    run(&scene(""), script);
}

#[test]
fn a_directory_stays_closed_whatever_else_differs_and_whatever_cannot_be_seen() {
    let script = r#"
        install -d -o 4001 $A/given; user mkdir $H/{unseen,late,noted}; mkdir -m 711 $H/unseen/inner
        echo secret | tee $A/{diary,letter}; save
        chown 0 $A/given; chmod 700 $A/given $H/{unseen,late}; mv $A/diary $A/given
        fails 1 holdfast undo $A/given --at $AT --yes; says 'it stays closed'; fails 1 user cat $A/given/diary
        echo secret >$H/unseen/inner/f
        fails 1 user holdfast undo $H/unseen --at $AT --yes; fails 1 colleague cat $H/unseen/inner/f
        holdfast backup
        if answer y "echo secret >$H/late/f" "holdfast undo $H/late --at $AT"; then exit 1; fi
        fails 1 colleague cat $H/late/f
        setfattr -n user.note -v new $H/noted; mv $A/letter $H/noted
        fails 1 holdfast undo $H/noted --at $AT --yes; colleague ls $H/noted
    "#;
    run(&scene(""), script);
}

#[test]
fn a_directory_is_not_opened_again_while_a_private_file_stays_in_it() {
    let script = r#"
        mkdir -m 700 $A/private; mkdir -m 755 $A/d; echo secret >$A/private/diary; save
        chmod 700 $A/d; mv $A/private/diary $A/d
        fails 1 holdfast undo $A/d --at $AT --yes; says 'it stays closed'; fails 1 user cat $A/d/diary
        mkdir -p $A/{s/sub,q}; save; chmod 700 $A/{s,q}
        holdfast snapshot $A/s/sub; echo secret >$A/q/fixed; chattr +i $A/q/fixed
        for dir in s q; do fails 1 holdfast undo $A/$dir --at $AT --yes; says 'it stays closed'; done
        mkdir -m 700 $A/rescue; fails 1 holdfast undo $A/s --at $AT --to $A/rescue; says 'choose a new path'
    "#;
    run(&scene(""), script);
}
