//! `holdfast who` names the processes of all mounts that hold or wait for a lock, or have the file open.

use holdfast_tests::scene::Scene;

/// `shows TEST` asks jq about the answer of mount $A. `uses(LIST; KEY)` has the pid and that key of each entry.
const FUNCTIONS: &str = r#"
    trap 'kill -9 $(jobs -p) 2>/dev/null || true' EXIT
    soon() { for _ in $(seq 200); do "$@" && return; sleep 0.3; done 2>/dev/null; cat out >&2; false; }
    has() { jq -e --arg A $A --arg B $B "def uses(list; key): [list[] | [.pid, key]] | sort; $1" out; }
    shows() { holdfast who ${2:-$A/f} --json >out && has "$1"; }
    ann='setpriv --reuid 4001 --regid 4001 --clear-groups'
    touch $A/f; chmod 666 $A/f
"#;

fn scene(flags_of_second: &str) -> Scene {
    let mut scene = Scene::start("");
    scene.mount("-o allow_other");
    scene.mount(&format!("-o allow_other {flags_of_second}"));
    scene
}

#[test]
fn holders_waiters_and_opens_of_all_mounts_are_named_with_their_users() {
    let script = r#"
        works holdfast who $A/f; says nobody
        (cd $B; exec $ann flock --no-fork f sleep 600) & holder=$!
        soon shows "uses(.locks; .waits) == [[$holder, false]] and .locks[0].program == \"sleep\""
        has ".locks[0] | .uid == 4001 and .mountpoint == \$B and .host == \"$(uname -n)\" and .exclusive"
        flock --no-fork --shared $A/f sleep 600 & waiter=$!
        sleep 600 >>$B/f & writer=$!
        soon shows "uses(.locks; .waits) == ([[$holder, false], [$waiter, true]] | sort)
            and uses(.opens; .writes) == ([[$holder, false], [$waiter, false], [$writer, true]] | sort)"
        works holdfast who $B/f; grep -E " $waiter +flock +root +waits for shared flock lock" said
        kill $holder $writer
        soon shows "uses(.locks; .waits) == [[$waiter, false]] and uses(.opens; .mountpoint) == [[$waiter, \$A]]"
        kill $waiter; soon shows '.locks + .opens == [] and .complete'

        sleep 600 <$B & soon shows "uses(.opens; .writes) == [[$!, false]]" $A
        (cd $A; $ann holdfast who f; chmod 622 f; $ann holdfast who f) >said 2>&1 || says 'Permission denied'
        says nobody; says 'Permission denied'
        fails 1 holdfast who key; says 'not on a holdfast mount'
        mkfifo $A/pipe; fails 1 holdfast who $A/pipe; says 'regular file or a directory'"#;
    scene("").sh(&format!("{FUNCTIONS}{script}"));
}

/// The first lock brings the mount a delegation, so the cluster knows none of the others.
const RANGES: &str = "
import fcntl, sys, time
file = open(sys.argv[1], \"r+\")
for at in range(100): fcntl.lockf(file, fcntl.LOCK_EX, 5, 10 * at)
fcntl.lockf(file, fcntl.LOCK_UN, 5, 0)
print(\"locked\", flush=True); time.sleep(600)";

#[test]
fn delegated_and_inherited_locks_are_named_also_after_a_remount() {
    let script = r#"
        soon grep locked locked; shows "[.locks[] | select(.pid == $!) | .first_byte] == [range(10; 1000; 10)]"
        works holdfast who $A/f; says 'holds exclusive fcntl lock of bytes 10-14'; kill $!

        (exec 3>$B/g; flock 3; exec sleep 600) & shell=$!
        named="uses(.locks; .program) == [[$shell, \"sleep\"]] and uses(.opens; .writes) == [[$shell, true]]"
        soon shows "$named" $A/g; holdfast remount $B; soon shows "$named" $A/g"#;
    scene("--writeback").sh(&format!("{FUNCTIONS}python3 -c '{RANGES}' $B/f >locked &{script}"));
}

#[test]
fn a_mount_that_does_not_answer_is_named_with_the_locks_that_the_cluster_knows() {
    let mut scene = scene("");
    scene.variables.push(("SERVER".into(), scene.mounts[1].serving_pid().to_string()));
    let script = r#"
        flock --no-fork $B/f sleep 600 & holder=$!
        soon shows '.locks != []'; fails 1 flock --nonblock $A/f true
        kill -STOP $SERVER; code=0; holdfast who $A/f --json >out 2>said || code=$?; kill -CONT $SERVER
        [ $code = 1 ]; says "no answer from $(uname -n):$B"
        has "uses(.locks; .mountpoint) == [[$holder, \$B]] and .complete == false""#;
    scene.sh(&format!("{FUNCTIONS}{script}"));
}
