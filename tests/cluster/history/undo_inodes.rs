//! `holdfast undo` joins the past and the present by inode: it renames, shares and writes only what differs.

use super::undo::{FUNCTIONS, scene};
use holdfast_tests::scene::Scene;

/// `stored` prints the KiB of the volume's data objects. `inodes DIR` prints each name with its inode.
pub(super) const MEASURES: &str = r#"
    stored() { du -sk --apparent-size $BUCKET/vol*/chunks | cut -f 1; }
    inodes() { find $1 -printf '%p %i %n %U %m\n' | sort; }
    noise() { head -c $1 /dev/urandom; }
    colleague() { setpriv --reuid 4002 --regid 50 --clear-groups "$@"; }
    member() { setpriv --reuid 4001 --regid 4001 --groups 50 "$@"; }
"#;

fn run(scene: &Scene, script: &str) {
    scene.sh(&format!("{FUNCTIONS}{MEASURES}{script}"));
}

#[test]
fn renames_are_taken_back_by_renames() {
    let script = r#"
        mkdir -p $H/{a/deep,b,gone,c}; noise 3M >$H/a/deep/large; for f in b/1 b/2 gone/3 x y c/4; do echo $f >$H/$f; done
        ln $H/x $H/b/x; chown -R 4001:4001 $H; before=$(inodes $H); cp -r $H then
        save; size=$(stored)
        user sh -ec "cd $H; mv a a.old; mv x t; mv y x; mv t y; mv gone/3 b/1; rmdir gone; mkdir n; mv c n; mv n c; echo >a"
        save; present=$(inodes $H)
        works user holdfast undo $H --at $(holdfast backup --list | tail -n 2 | head -n 1 | cut -d ' ' -f 1)
        diff -r then $H; [ "$(inodes $H)" = "$before" ]; [ $(stored) = $size ]
        user $(sed -n 's/^To undo this: //p' said) --yes; [ "$(inodes $H)" = "$present" ]
    "#;
    run(&scene(""), script);
}

#[test]
fn a_directory_goes_back_into_one_that_is_gone_and_whose_name_it_has_taken() {
    let mut scene = Scene::start("");
    scene.mount("");
    let script = r#"
        mkdir -p $H/d/d; echo 1 >$H/d/d/f; before=$(inodes $H/d/d); save
        mv $H/d/d $H/inner; rmdir $H/d; mv $H/inner $H/d
        holdfast undo $H --at $AT --yes; [ "$(inodes $H/d/d)" = "$before" ]; [ $(ls $H) = d ]
    "#;
    run(&scene, script);
}

#[test]
fn a_removed_tree_comes_out_of_the_trash_but_a_changed_file_stays_there() {
    let script = r#"
        user sh -ec "mkdir -p $H/d/e; cd $H/d; head -c 1M /dev/urandom >e/same; ln e/same link; echo old >changed"
        before=$(inodes $H/d | grep -v changed); save; size=$(stored)
        user sh -ec "echo new >$H/d/changed; rm -r $H/d"
        user holdfast undo $H/d --at $AT
        [ "$(inodes $H/d | grep -v changed)" = "$before" ]; [ $(stored) = $size ]
        [ "$(cat $H/d/changed $A/.trash/*/*-changed | xargs)" = 'old new' ]
    "#;
    run(&scene(""), script);
}

#[test]
fn a_directory_that_only_a_snapshot_has_comes_back_in_a_few_log_entries() {
    let script = r#"
        applied() { holdfast cluster status --json | jq .nodes[0].applied; }
        seen() { find $1 -mindepth 1 -printf '%P %n %U %G %m %T@ %l\n' | sort; }
        user sh -ec "cd $H; mkdir -p d/e mixed; for n in \$(seq 100); do echo \$n | tee d/e/\$n >mixed/\$n; done
            ln d/e/1 inner; ln d/e/2 d/twin; ln -s e d/link; setfattr -n user.note -v 1 d/e/3"
        chown 4002:50 $H/mixed/1; before=$(seen $H); holdfast snapshot $H; snapshot=$(ls $H/.snapshots)
        remove() { rm -r $1; find $A/.trash -mindepth 2 -delete; }
        remove $H/d; first=$(applied)
        user holdfast undo $H --at $snapshot --yes
        [ $(($(applied) - first)) -lt 40 ]; [ "$(seen $H)" = "$before" ]; getfattr -n user.note $H/d/e/3
        remove $H/mixed; fails 1 user holdfast undo $H --at $snapshot --yes; says 'mixed/1: it is back as your own'
        remove $H/mixed; holdfast undo $H/mixed --at $snapshot --yes; holdfast undo $H/d --at $snapshot --to $A/copy
        diff -r $H $H/.snapshots/$snapshot; diff -r $H/d $A/copy; [ $(stat -c %u $H/mixed/1) = 4002 ]
    "#;
    run(&scene(""), script);
}

#[test]
fn only_overwritten_data_is_stored_again_and_every_reader_sees_it() {
    let script = r#"
        holdfast quota set $H --capacity 30M; noise 20M >then; truncate -s 25M then; cp --sparse=always then $H/f
        ln $H/f $H/link; before=$(inodes $H); save
        for at in 9 22; do noise 4k | dd of=$H/f bs=1M seek=$at conv=notrunc,fsync; done
        exec 3<$H/f 4<$B/home/f; cat $H/f $B/home/f >/dev/null; size=$(stored)
        holdfast undo $H/f --at $AT --yes
        cmp then - <&3; cmp then - <&4; cmp then $H/link
        [ "$(inodes $H)" = "$before" ]; [ $(($(stored) - size)) -le 128 ]; [ $(du -k $H/f | cut -f 1) = 20480 ]
    "#;
    let mut scene = scene("");
    scene.mount("");
    run(&scene, script);
}

#[test]
fn a_file_that_is_elsewhere_now_stays_there_and_shares_its_data() {
    let script = r#"
        mkdir $H/d; noise 3M >$H/d/f; save; size=$(stored); mv $H/d/f $H/f
        holdfast undo $H/d --at $AT; holdfast undo $H/d --at $AT --to $H/copy
        cmp $H/f $H/d/f; cmp $H/f $H/copy/f; [ $(stored) = $size ]
    "#;
    run(&scene(""), script);
}

#[test]
fn the_files_of_a_colleague_stay_his() {
    let script = r#"
        install -d -g 50 -m 2775 $A/team; holdfast quota set --uid 4001 --capacity 1M
        colleague sh -ec "umask 007; cd $A/team; mkdir data; head -c 2M /dev/urandom >data/large; echo good >settings"
        before=$(inodes $A/team); save
        member sh -ec "cd $A/team; mv data oops; echo bad >settings"; holdfast backup
        fails 2 member holdfast undo $A/team --at $AT; says 'Files of user 4002'; [ -d $A/team/oops ]
        member holdfast undo $A/team --at $AT --yes
        [ "$(inodes $A/team)" = "$before" ]; [ $(cat $A/team/settings) = good ]
        works member holdfast undo $A/team --at $AT; says '0 files and directories are made'
    "#;
    run(&scene(""), script);
}

#[test]
fn data_of_a_closed_time_does_not_reach_who_has_opened_the_file_since() {
    let script = r#"
        echo secret >$A/f; chmod 600 $A/f; save; echo public >$A/f; chmod 644 $A/f; exec 3<$A/f
        holdfast undo $A/f --at $AT --yes; [ "$(cat - $A/f <&3 | xargs)" = 'public secret' ]
    "#;
    run(&scene(""), script);
}

#[test]
fn older_files_that_were_moved_in_stay_and_are_named() {
    let script = r#"
        mkdir $H/{d,raw}; echo good >$H/d/main; echo only | tee $H/raw/data $H/single $H/over >$H/linked; save
        mkdir $H/d/new; mv $H/raw $H/d/new; mv $H/single $H/d; mv $H/over $H/d/main; ln $H/linked $H/d; echo >$H/d/junk
        fails 1 holdfast undo $H/d/main --at $AT --yes; says 'an older file was moved'
        fails 1 holdfast undo $H/d --at $AT --yes; says "$H/d/new/raw: it is older"; says "$H/d/single: it is older"
        [ "$(cd $H/d; cat main main.before-undo-* single new/raw/data | xargs)" = 'good only only only' ]
        [ ! -e $H/d/junk ]; [ ! -e $H/d/linked ]
    "#;
    run(&scene(""), script);
}

#[test]
fn what_is_gone_for_good_comes_back_with_its_quota_and_flags() {
    let mut scene = Scene::start("");
    scene.mount("");
    let script = r#"
        mkdir -p $A/team/.snapshots; holdfast quota set $A/team --capacity 10M
        echo 1 | tee $A/team/.snapshots/expected >$A/team/log; chattr +a $A/team/log; save
        chattr -a $A/team/log; rm -r $A/team
        holdfast undo $A/team --at $AT
        fails 1 truncate -s 1G $A/team/large; fails 1 rm $A/team/log; grep 1 $A/team/.snapshots/expected
    "#;
    run(&scene, script);
}

#[test]
fn a_path_means_what_it_means_to_other_commands() {
    let script = r#"
        odd=$H/$'B\xfcro'; mkdir $odd $H/data $H/box; echo good | tee $H/data/{f,other} >$H/g; ln -s data/f $H/link; save
        echo bad | tee $H/link >$H/g; echo new >$odd/new; holdfast backup
        holdfast undo $H/link --at $AT; [ $(cat $H/data/f) = good ]
        ln -sf g $H/link; holdfast undo $H/link --at $AT --no-dereference --yes
        [ "$(readlink $H/link) $(cat $H/g)" = 'data/f bad' ]
        works holdfast undo $odd --at $AT; [ ! -e $odd/new ]; eval "$(sed -n 's/^To undo this: //p' said)"; [ -e $odd/new ]
        echo bad >$H/data/f
        unshare --mount sh -ec "mount --bind $H/data $H/box; holdfast undo $H/box --at $AT --yes || true"
        [ -e $H/data/other ]
    "#;
    run(&scene(""), script);
}

#[test]
fn a_user_namespace_changes_no_mode() {
    let script = r#"
        user sh -ec "cd $H; echo good | tee changed >gone; chmod 660 changed gone; setfacl -m u:4001:r changed gone"
        before=$(getfacl -n $H/*); save
        user sh -ec "cd $H; echo bad | tee changed >gone; rm gone"
        user unshare --map-root-user holdfast undo $H --at $AT --yes
        [ "$(getfacl -n $H/*)" = "$before" ]; [ "$(cat $H/* | xargs)" = 'good good' ]
    "#;
    run(&scene(""), script);
}

#[test]
fn a_snapshot_is_rolled_back_exactly_without_a_backup() {
    let script = r#"
        user sh -ec "mkdir -p $H/job/d; cd $H/job; head -c 3M /dev/urandom | tee d/large >moved; echo 1 | tee f >gone"
        user holdfast snapshot $H/job --label before; name=$(ls $H/job/.snapshots); before=$(inodes $H/job)
        is_back() { [ -z "$(holdfast diff $H/job/.snapshots/$name $H/job)" ]; }
        spoil() { user sh -ec "cd $H/job; echo 2 | tee new >f; echo 2 1<>d/large; mv moved d; rm gone"; }
        spoil; size=$(stored)
        fails 2 user holdfast undo $H/job --at $name; says 'No backup has'
        user holdfast undo $H/job --at $name --yes; is_back; [ "$(inodes $H/job)" = "$before" ]; [ $(stored) -le $size ]
        spoil; user holdfast undo $H/job/f --at $H/job/.snapshots/$name --yes; [ $(cat $H/job/f) = 1 ]; [ -e $H/job/new ]
        fails 2 user holdfast undo $H/job --at other-2026-12-25T000004Z; says 'has no such snapshot'

        holdfast clone --read-only $H/job $A/monday; rm $H/job/d/large
        holdfast undo $H/job/d --at $A/monday; diff -r $A/monday/d $H/job/d
        mkdir $A/other; fails 2 holdfast undo $A/other --at $A/monday; says 'another directory'
        fails 2 holdfast undo $H/job --at $name; says 'was taken by user 4001'
        user holdfast clone --read-only $H/job $H/job/.snapshots/@1000
        if holdfast undo $H/job --at @1000 --dry-run; then exit 1; fi
        mkdir $A/mixed; echo secret >$A/mixed/closed; chmod 600 $A/mixed/closed; holdfast clone --read-only $A/mixed $A/fixed
        fails 1 user holdfast undo $A/mixed --at $A/fixed --to $H/copy; [ ! -e $H/copy/closed ]
    "#;
    run(&scene(""), script);
}
