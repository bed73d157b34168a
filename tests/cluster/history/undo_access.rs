//! The past opens nothing that is closed now: by a mode, an ACL, a removal, a move, or a mount over it.

use super::undo::{FUNCTIONS, scene};
use holdfast_tests::scene::Scene;

/// `refused PATH` wants that the user gets no secret from a path. `gets PATH` wants that she gets its old contents.
const CHECKS: &str = r#"
    undo_beside() { rm -rf $H/copy; user holdfast undo $1 --at $AT --to $H/copy; }
    has_no_secret() { ! grep -rs secret "$@" && [ -z "$(find "$@" -lname '*secret*')" ]; }
    refused() { fails 1 undo_beside $1; has_no_secret $H; }
    gets() { undo_beside $1; grep -r old $H/copy; }
"#;

fn run(scene: &Scene, script: &str) {
    scene.sh(&format!("{FUNCTIONS}{CHECKS}{script}"));
}

#[test]
fn a_user_gets_no_file_that_was_closed_to_her_since() {
    let script = r#"
        cd $A; mkdir -p d/{dir,deep/below}; mkdir -m 700 private
        echo secret | tee d/{mode,acl,moved,linked} d/dir/f d/deep/below/f; ln -s secret d/symlink; ln d/linked d/dir
        echo old | tee d/{open,renamed,shared}; ln d/shared shared
        cd -; save; cd $A
        chmod 600 d/mode; setfacl -m u:4001:- d/acl; chmod 700 d/dir d/deep; mv d/{moved,linked,symlink} private
        echo new | tee d/{open,renamed,shared}; mv d/renamed renamed
        cd -
        for path in mode acl moved linked symlink dir dir/f deep/below deep/below/f .; do refused $A/d/$path; done
        [ "$(cat $H/copy/{open,renamed,shared} | xargs)" = 'old old old' ]
        for path in open renamed shared; do gets $A/d/$path; done
        holdfast undo $A/d --at $AT --to $A/by-root; grep secret $A/by-root/{mode,moved,dir/f}
    "#;
    run(&scene(""), script);
}

#[test]
fn a_file_that_is_gone_is_for_its_owner_and_the_owner_of_its_directory() {
    let script = r#"
        mkdir -p $A/d/dir; install -d -o 4001 $A/hers
        echo secret | tee $A/d/{removed,replaced,dir/f}; echo old | tee $A/d/own $A/hers/foreign; chown 4001 $A/d/own
        save
        rm -r $A/d/{removed,own,dir} $A/hers/foreign; echo new >$A/d/new; mv $A/d/new $A/d/replaced
        check() {
            for path in removed replaced dir .; do refused $A/d/$path; done
            gets $A/d/own; gets $A/hers/foreign
        }
        check
        rm -r $A/.trash/*/*; check
    "#;
    run(&scene(""), script);
}

#[test]
fn a_mount_of_a_subdirectory_checks_both_paths_from_the_root_of_the_volume() {
    let mut scene = scene("");
    let script = r#"
        mkdir -m 700 $A/private; install -d -o 4001 $A/private/project $A/private/project/app $A/public
        echo secret >$A/private/project/app/key
        save; echo $AT >in-private
        rm $A/private/project/app/key; mv $A/private/project $A/public
        echo old >$A/public/project/app/stays; echo secret >$A/public/project/app/leaves
        save; echo $AT >in-public
        mv $A/public/project/app/leaves $A/public
    "#;
    run(&scene, script);
    scene.mount("-o allow_other --subdir /public/project");
    let script = r#"
        H=$B
        AT=$(cat in-private); refused $B/app
        AT=$(cat in-public); gets $B/app/stays; refused $B/app/leaves
        chown 0 $A/public; chmod 700 $A/public; refused $B/app/stays; [ ! -e $B/copy ]
    "#;
    run(&scene, script);
}

/// Runs a script in a mount namespace in which `box` is the user's home, with a masked file and a masked directory.
fn run_in_sandbox(script: &str) {
    let prepare = r#"
        user sh -c "cd $H; mkdir -p app/secrets app/src other; echo old >app/src/main
            echo secret | tee app/.env app/secrets/key app/secrets/removed other/moved"
        save
        user sh -c "cd $H; rm app/secrets/removed; mv other/moved app/secrets; echo secret >new; mv new app/.env"
        mkdir box
        export AT; export -f fails works says user undo_beside has_no_secret refused gets
    "#;
    let enter = r#"
        mount --bind $A/home box; H=$PWD/box; umount -l $A
        mount --bind /dev/null box/app/.env; mount -t tmpfs tmpfs box/app/secrets
    "#;
    let sandbox = format!("unshare --mount bash -euxo pipefail <<'END'\n{enter}{script}\nEND");
    run(&scene(""), &format!("{prepare}{sandbox}"));
}

#[test]
fn undo_gives_a_sandbox_no_masked_file() {
    run_in_sandbox(
        r#"
        for path in app app/.env .; do refused $H/$path; says 'something is mounted'; done
        refused $H/other; refused $H/other/moved; refused $H/app/secrets/removed
        gets $H/app/src
        "#,
    );
}

#[test]
fn clone_and_snapshot_give_a_sandbox_no_masked_file() {
    run_in_sandbox(
        r#"
        weak_root() { setpriv --bounding-set -sys_admin "$@"; }
        for caller in user weak_root; do
            fails 1 $caller holdfast clone $H/app $H/copy; says 'something is mounted'
            fails 1 $caller holdfast clone --read-only $H $H/other/copy; says 'something is mounted'
        done
        fails 1 user holdfast snapshot $H/app; says 'something is mounted'
        has_no_secret $H
        user holdfast clone $H/app/src $H/src
        mkdir $H/src/fixed; mount --bind -o ro $H/src/fixed $H/src/fixed; user holdfast clone $H/src $H/again
        exec 3<$H/app 4<$H; umount -l box
        fails 1 user holdfast clone /dev/fd/3 /dev/fd/4/copy; says 'your mount table'
        "#,
    );
}
