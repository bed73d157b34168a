//! `holdfast untrash` does not guess which removal is meant.

use super::undo::{FUNCTIONS, scene};
use super::undo_inodes::MEASURES;

/// `take ROW` runs the command of a row of the list that `untrash` has printed.
const LIST: &str = r#"
    take() { grep -o 'holdfast untrash .*--removal.*' said | sed -n $1p >chosen; bash -e chosen; }
"#;

fn run(script: &str) {
    scene("").sh(&format!("{FUNCTIONS}{MEASURES}{LIST}{script}"));
}

#[test]
fn a_lock_file_is_no_candidate_and_stays_also_after_a_repetition() {
    run(r#"
        git() { command git -C $A/repo -c user.name=a -c user.email=a@example.org "$@"; }
        mkdir -p $A/repo/src; git init; echo 1 >$A/repo/src/f; git add src; git commit -m 1; sleep 2; git status
        rm -r $A/repo/*; git status; ls $A/.trash/*/*-index.lock
        holdfast untrash $A/repo; [ -e $A/repo/src/f ]
        fails 1 holdfast untrash $A/repo; says 'only earlier removals'
        holdfast untrash $A/repo --if-exists; git commit --allow-empty -m 2
    "#);
}

#[test]
fn several_removals_are_listed_and_each_comes_back_by_its_number() {
    run(r#"
        mkdir -p $A/d/sub; echo 1 | tee $A/d/{first,sub/1,sub/2}
        rm $A/d/first; touch $A/d/second; find $A/d/sub $A/d/second -delete
        fails 2 holdfast untrash $A/d; says '2 removals fit'; says '4 removed by root with find'; says 'with rm'
        [ -z "$(ls $A/d)" ]; take 2; [ $(ls $A/d) = first ]
        holdfast untrash $A/d; [ "$(ls $A/d/sub | xargs)" = '1 2' ]
        fails 1 holdfast untrash $A/d --removal 1; says 'it has no removal 1'
        rm -r $A/d; mkdir $A/d; rmdir $A/d
        fails 2 holdfast untrash $A/d; take 2; [ -e $A/d/sub/2 ]
    "#);
}

#[test]
fn a_directory_that_was_made_again_is_no_success() {
    run(r#"
        mkdir -p $A/uploads/old; echo 1 >$A/uploads/old/f; rm -r $A/uploads; mkdir $A/uploads
        fails 1 holdfast untrash $A/uploads; says --to
        touch $A/uploads/part; rm $A/uploads/part
        (cd $A/uploads; holdfast untrash . || true) >said; take 2; [ -e $A/uploads.old/old/f ]
        mkdir $A/empty; fails 1 holdfast untrash $A/empty; says 'it is not in the trash'
    "#);
}

#[test]
fn a_time_that_covers_two_directories_of_one_name_is_no_success() {
    run(r#"
        mkdir -p $A/d/sub; echo work >$A/d/sub/f; rm -r $A/d/sub; mkdir $A/d/sub; touch $A/d/other; rm $A/d/other
        fails 1 holdfast untrash $A/d --since '1 hour ago'; says 'sub: something of that name is there'
        rmdir $A/d/sub
        fails 1 holdfast untrash $A/d --since '1 hour ago'; says 'sub: an earlier directory of this name'
        holdfast versions $A/d/sub >said; take 1; [ -e $A/d/sub.old/f ]
    "#);
}

#[test]
fn an_earlier_version_does_not_pass_for_the_one_that_a_colleague_has_removed() {
    run(r#"
        install -d -g 50 -m 2775 $A/team
        member sh -ec "cd $A/team; touch own; rm own; for n in 1 2; do echo \$n >.new; mv .new report; done"
        colleague rm -f $A/team/report
        for path in team team/report; do
            fails 2 member holdfast untrash $A/$path; says 'another user has removed'; [ -z "$(ls $A/team)" ]
        done
        holdfast untrash $A/team/report; [ $(cat $A/team/report) = 2 ]
    "#);
}
