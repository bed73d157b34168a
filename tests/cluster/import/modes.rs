//! Imports and exports keep owners and modes, and open nothing that was closed.

use super::{bucket_scene, scene};

/// `tree DIR` makes private and public files there. `has 'MODE:USER ...' PATH...` compares.
const FUNCTIONS: &str = r#"
    umask 022
    has() { [ "$(stat -c %a:%u "${@:2}" | xargs)" = "$1" ]; }
    tree() {
        mkdir -p $1/ann/{deep,none}; echo 1 | tee $1/{public,tool,listed,ann/key,ann/deep/open.txt}
        chown -R 1000:1000 $1/ann; chmod 700 $1/ann; chmod 600 $1/{ann/key,listed}; chmod 4755 $1/tool
        setfacl -m u:7:rw $1/listed
    }
"#;

#[test]
fn an_import_of_a_directory_keeps_owners_and_modes() {
    let mut scene = scene("");
    scene.mount("");
    let script = r#"
        tree source; holdfast import /all $FROM
        has '700:1000 600:1000 755:1000 644:0 755:0 600:0' $A/all/{ann,ann/key,ann/deep,public,tool,listed}
        holdfast import /some $FROM --include '*.txt'; has '700:1000 644:1000' $A/some/ann{,/deep/open.txt}
        holdfast import /deep --bucket $PWD/source/ann/deep; has 700:1000 $A/deep
        mkdir $A/open; holdfast import /open --bucket $PWD/source/ann; has '755:0 700:1000' $A/open{,/deep}
        holdfast import /old $FROM --owner 0:0 --mode 644 --dir-mode 755; has '755:0 644:0' $A/old/ann{,/key}
        holdfast import /old $FROM; has '700:1000 600:1000' $A/old/ann{,/key}
        chmod 600 $A/all/public; chmod 700 source/tool; echo 2 | tee -a source/{public,tool}
        holdfast import /all $FROM; has '600:0 700:0' $A/all/{public,tool}"#;
    scene.sh(&format!("{FUNCTIONS}{script}"));
}

#[test]
fn a_repeated_import_closes_what_was_closed_in_the_source() {
    let mut scene = scene("");
    scene.mount("");
    let script = r#"
        tree source; holdfast import /all $FROM
        chmod g+w $A/all/ann/deep
        chmod 700 source/ann/deep; chmod 640 source/public; echo new >source/ann/deep/new
        holdfast import /all $FROM | grep '1 changed'
        has '720:1000 640:0' $A/all/{ann/deep,public}
        chgrp 8 source/public; chown 9 source/ann/key; echo 2 >>source/ann/key
        holdfast import /all $FROM; has '600:0 600:9' $A/all/{public,ann/key}"#;
    scene.sh(&format!("{FUNCTIONS}{script}"));
}

#[test]
fn an_export_to_a_directory_keeps_owners_and_modes() {
    let mut scene = scene("");
    scene.mount("");
    let script = r#"
        tree $A; mkdir out inner linked; holdfast export / --bucket $PWD/out
        has '700:1000 600:1000 755:1000 755:1000 644:0 755:0 600:0' out/{ann,ann/{key,deep,none},public,tool,listed}
        holdfast export /ann/deep --bucket $PWD/inner; has 600:1000 inner/open.txt
        chmod 755 out/ann; chmod 640 $A/public; works holdfast export / --bucket $PWD/out; says '0 files written'
        has '700:1000 640:0' out/{ann,public}
        mkdir $A/links; ln -s ../ann/deep/open.txt $A/links/link
        holdfast export /links --follow-links --bucket $PWD/linked; has 600:1000 linked/link"#;
    scene.sh(&format!("{FUNCTIONS}{script}"));
}

#[test]
fn private_files_stay_private_on_their_way_through_a_bucket() {
    let script = r#"
        tree $A/here; holdfast export /here $FROM --exclude none; holdfast import /back $FROM
        has '600:1000 600:1000 644:0 600:0' $A/back/{ann/key,ann/deep/open.txt,public,listed}"#;
    bucket_scene().0.sh(&format!("{FUNCTIONS}{script}"));
}
