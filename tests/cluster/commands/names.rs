//! Users choose the names of files and mount points. No command, log or fstab passes their line breaks and escapes on.

use super::scripts::{self, WALK};
use crate::security::renewal::Site;
use holdfast_tests::scene::Scene;
use holdfast_tests::{process, shared, shell};
use std::process::Command;

/// $ODD has no blank, so it stays one word without quotes. `harmless FILE` wants no trace of it but escapes.
const FUNCTIONS: &str = r#"
IFS=' '; set -f
ODD=$'\e]0;title\a\e[2J\r\xc2\x9b\xe2\x80\xae\\012\nforged'
SHOWN='\u{1b}]0;title\u{7}\u{1b}[2J\r\u{9b}\u{202e}\\012\nforged'
harmless() { cat -v $1 >&2; ! LC_ALL=C grep -aP '[\x00-\x08\x0b-\x1f\x7f]|\xc2\x9b|\xe2\x80\xae|^ *forged' $1; }
names() { fails "$@"; harmless said; says "$SHOWN"; }
"#;

/// The verbs of the walk. Each runs its command for people, and then with --json.
const VERBS: &str = r#"
in_words() { holdfast "$@" &>text || [ $? = 1 ]; harmless text; }
in_json() { holdfast "$@" --json >out 2>text || [ $? = 1 ]; harmless out; harmless text; }
judges() { in_words "$@"; in_json "$@"; }
reads() { works holdfast "$@"; harmless said; in_json "$@"; }
for verb in changes keeps renews protects; do eval "$verb() { reads \"\$@\"; }"; done
"#;

/// The walk of scripts.rs has each command. Here its mount point, directories and files have such a name.
#[test]
fn each_command_prints_names_as_text_on_one_line() {
    let mut walk = WALK.replace("stats $M", "stats $M --count 1");
    for name in ["$M/team", "$M/copy", "$M/imported", "debug.tar.gz", "dumped"] {
        walk = walk.replace(name, &format!("{name}$ODD"));
    }
    Site::start(1).sh(&format!(
        r#"{}{FUNCTIONS}{VERBS}
        point=$PWD/point$ODD; mkdir $point; ln -s $point client/mnt
        on client mount vol $point -d --log mount.log; trap 'umount --lazy $point || true' EXIT
        ({walk})
        harmless mount.log; grep -F "$SHOWN" mount.log; harmless n1.log"#,
        scripts::FUNCTIONS
    ));
}

#[test]
fn reports_and_errors_show_a_name_with_its_escapes() {
    let mut scene = Scene::start("--inline-max 0");
    scene.mount("");
    scene.sh(&format!(
        r#"{FUNCTIONS} dir=$A/x$ODD; mkdir $dir
        for part in $(seq -s ' ' 30); do head -c 8K /dev/urandom >>$dir/file; done
        names 0 holdfast quota set $dir --inodes 9
        names 0 holdfast quota get $dir
        names 0 holdfast quota list
        names 0 holdfast summary $A
        names 0 holdfast info $dir/file
        works holdfast compact $dir; harmless said
        names 0 holdfast snapshot $dir
        names 1 holdfast export / --bucket ./exported --no-sync
        for command in summary info compact snapshot rmr warmup who stats usage debug umount remount; do
            if holdfast $command $dir/missing/below &>said; then exit 1; fi
            harmless said
        done
        names 1 holdfast clone $dir/missing $A/copy
        names 1 holdfast diff $dir/missing $dir
        fails 2 holdfast config --capacity $ODD; harmless said
        find $BUCKET -path '*/chunks/*' -type f -delete
        names 1 holdfast fsck"#
    ));
}

#[test]
fn fstab_gets_one_line_for_any_mount_point() {
    let script = format!(
        r#"{FUNCTIONS}
        # This namespace has copies of the mounts of other tests, and would keep them busy.
        awk '$3 ~ /^fuse/ {{print $2}}' /proc/self/mounts | while read -r mount; do umount --lazy "$mount" || true; done
        cp -a /etc etc; mount --bind etc /etc; : >/etc/fstab
        point="$PWD/a b$ODD"; mkdir "$point"
        for option in rw ro; do
            "$HOLDFAST" mount "$META" "$point" -d --log log --update-fstab -o $option
            "$HOLDFAST" umount "$point"
        done
        harmless log; harmless /etc/fstab; [ "$(wc -l </etc/fstab)" = 1 ]
        [ "$(findmnt --fstab --json | jq -r '.filesystems[0].target')" = "$point" ]"#
    );
    let mut command = Command::new("unshare");
    command.args(["--mount", "--propagation", "private", "bash"]).args(shell::script("-euxc", &script));
    command.current_dir(process::scratch_dir("fstab"));
    command.env("META", shared::meta()).env("HOLDFAST", process::bin("holdfast"));
    process::run(command).ok("the script");
}
