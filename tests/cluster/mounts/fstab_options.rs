//! The options of mount(8) have their effect on a real mount, and contradicting ones are refused.

use crate::mounts::flags::run;

#[test]
fn set_user_id_counts_only_with_suid() {
    run(r#"cp "$(type -P id)" $B/id; chmod 4755 $B/id; chmod 755 $B
        user() (cd $A; setpriv --reuid 4001 --regid 4001 --clear-groups ./id -u)
        up; [ "$(user)" = 4001 ]; down
        up -o suid; [ "$(user)" = 0 ]; down
        up -o suid,nosuid; [ "$(user)" = 4001 ]"#);
}

#[test]
fn a_later_option_undoes_its_opposite_and_those_for_other_programs_are_ignored() {
    run(r#"printf '#!/bin/sh\n' >$B/program; chmod 755 $B/program
        up -o ro,noexec,root_squash,rw,exec,no_root_squash -o export,defaults,_netdev,nofail,x-systemd.automount
        $A/program; touch $A/f; [ "$(stat -c %u $B/f)" = 0 ]"#);
}

#[test]
fn a_squashed_root_is_nobody_by_default() {
    run(r#"chmod 777 $B; up -o root_squash; touch $A/f; [ "$(stat -c %u:%g $B/f)" = 65534:65534 ]"#);
}

#[test]
fn options_that_contradict_each_other_are_refused() {
    run(r#"for option in sync dirsync; do fails 2 up --writeback -o "$option"; says contradicts; done
        for cache in attr entry; do fails 2 up -o "root_squash,$cache-cache=1"; says 'cannot be combined'; done"#);
}

#[test]
fn a_change_of_a_directory_survives_its_mount_with_dirsync_and_by_default() {
    run(r#"for option in dirsync defaults; do
          up --no-take-over -o $option; mkdir $A/$option
          python3 -S - $A/$option "$(sed -n 's/.*"Pid": \([0-9]*\).*/\1/p' $A/.jfs.config)" <<'END'
import os, sys
for number in range(200): os.mkdir(f"{sys.argv[1]}/{number}")
os.kill(int(sys.argv[2]), 9)
END
          [ "$(find $B/$option -mindepth 1 | wc -l)" = 200 ]
          while ls $A; do sleep 0.1; done; down
        done"#);
}

/// `moves OPTIONS` prints whether a first and a second read move the access time: of a file, and of a directory.
const MOVES: &str = r#"
moves() {
  up -o "$1" >&2; mkdir "$A/$1"; echo data >"$A/$1/f"
  for path in "$A/$1/f" "$A/$1"; do
    for _ in 1 2; do
      before=$(stat -c %x "$path"); sleep 0.02
      if [ -d "$path" ]; then ls "$path"; else cat "$path"; fi >/dev/null
      if [ "$(stat -c %x "$path")" = "$before" ]; then printf n; else printf y; fi
    done
  done
  down >&2
}
"#;

#[test]
fn each_option_for_access_times_counts_its_own_reads() {
    let script = r#"[ "$(moves relatime)" = ynyn ]; [ "$(moves noatime,atime)" = ynyn ]; [ "$(moves noatime)" = nnnn ]
        [ "$(moves nodiratime)" = ynnn ]; [ "$(moves strictatime)" = yyyy ]"#;
    run(&format!("{MOVES}{script}"));
}

/// Many an fstab has `noatime,nodiratime`.
#[test]
fn nodiratime_leaves_the_rule_for_files_as_it_is() {
    let script = r#"[ "$(moves noatime,nodiratime)" = nnnn ]; [ "$(moves strictatime,nodiratime)" = yynn ]
        [ "$(moves nodiratime,relatime)" = ynnn ]; [ "$(moves noatime,diratime)" = nnnn ]"#;
    run(&format!("{MOVES}{script}"));
}

#[test]
fn with_a_cache_in_the_kernel_the_open_of_an_empty_file_counts_as_a_read() {
    run(r#"for cache in attr entry; do
          up --$cache-cache 600; : >$A/$cache; before=$(stat -c %x $A/$cache); sleep 0.02; : <$A/$cache
          down; [ "$(stat -c %x $B/$cache)" != "$before" ]
        done"#);
}
