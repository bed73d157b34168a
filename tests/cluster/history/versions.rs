//! `holdfast versions` lists what a user can get back, and each command in the list does that.

use super::undo::{FUNCTIONS, scene};

#[test]
fn each_listed_command_brings_its_version_and_no_closed_one_is_listed() {
    let script = r#"
        write() { user sh -c "echo $1 >$H/f"; }
        list() { user holdfast versions $1 --json | jq -r ".versions[].$2"; }
        write 1; user holdfast snapshot $H; save
        write 22; save; sleep 1
        user rm $H/f; save
        echo secret >$H/f; chmod 600 $H/f; save; rm $H/f
        write 4444; save; write 55555
        [ "$(list $H/f from | sort | xargs)" = 'backup backup snapshot trash' ]
        works user holdfast versions $H/f; says 'GET IT WITH'
        list $H/f command >commands
        while read -r command; do rm -f $H/f.old; user ${command% --to*} --to $H/f.old >&2; cat $H/f.old; done <commands >got
        [ "$(xargs <got)" = '4444 22 22 1' ]
        works user holdfast versions $H/f --limit 1; says 'raise --limit'
        [ $(list $H from) = snapshot ]
        touch -r $H/f stamp; user holdfast snapshot $H --label same; write 66666; touch -r stamp $H/f
        list $H/f command >said; says /same-
        works user holdfast versions $H/never; says 'no earlier version'
        fails 1 holdfast versions key; says 'not on a holdfast mount'
    "#;
    scene("").sh(&format!("{FUNCTIONS}{script}"));
}

#[test]
fn a_list_without_the_backups_is_a_failure() {
    let script = r#"
        echo 1 | tee $H/f; holdfast snapshot $H; echo 1 >$H/new; save; echo 2 | tee $H/{f,new}; sleep 1
        find $BUCKET/backup-vol -type f -name 'part-*' -exec truncate -s 9 {} +
        fails 1 holdfast versions $H/f; says 'may lack versions from the backups'; says .snapshots
        fails 1 holdfast versions $H/new; if says 'no earlier version'; then exit 1; fi
    "#;
    scene("").sh(&format!("{FUNCTIONS}{script}"));
}
