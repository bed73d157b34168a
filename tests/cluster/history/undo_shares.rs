//! A command that waits for its user keeps nobody else from `undo` and `untrash`.

use super::undo::{FUNCTIONS, scene};

#[test]
fn paused_diffs_block_no_undo_and_no_untrash() {
    let script = r#"
        mkdir $A/empty $A/names $A/full
        (cd $A/names; touch $(printf '%0250d ' {1..100})); for n in {1..20}; do holdfast clone $A/names $A/full/$n; done
        user sh -c "echo good >$H/thesis; echo picture >$H/photo; echo other >$H/note"
        save
        user sh -c "echo bad >$H/thesis; rm $H/photo $H/note"
        # Each diff has two walks, and prints much more than its pipe takes.
        trap 'touch go; wait' EXIT
        for n in {1..8}; do
            (user holdfast diff $A/full $A/empty | { head -1 >first$n; until [ -e go ]; do sleep .1; done; } ) &
            until [ -s first$n ]; do sleep .05; done
        done >/dev/null 2>&1
        works timeout 20 holdfast untrash $H/photo
        works user timeout 20 holdfast untrash $H/note
        works user timeout 20 holdfast undo $H --at $AT --dry-run; says "M $H/thesis"
        [ $(user holdfast diff $A/full $A/empty | wc -l) = 2020 ]"#;
    scene("").sh(&format!("{FUNCTIONS}{script}"));
}

/// Runs a command on a terminal. Creates the file of its first argument at the first question, and answers all
/// questions with yes once the file `go` exists.
const ANSWER_LATE: &str = r#"
import os, pty, sys, time
pid, terminal = pty.fork()
if pid == 0:
    os.execvp(sys.argv[2], sys.argv[2:])
said = b""
try:
    while part := os.read(terminal, 4096):
        said += part
        if b"[y/N]" in said:
            open(sys.argv[1], "w").close()
            while not os.path.exists("go"):
                time.sleep(0.1)
            said = b""
            os.write(terminal, b"y\n")
except OSError:
    pass
sys.exit(os.waitstatus_to_exitcode(os.waitpid(pid, 0)[1]))
"#;

#[test]
fn open_questions_block_no_undo_and_can_still_be_answered() {
    let scene = scene("");
    std::fs::write(scene.dir.join("answer_late.py"), ANSWER_LATE).expect("writes");
    let script = r#"
        echo good >$A/thesis; for uid in 400{1..4}; do install -d -o $uid $A/$uid; done
        save
        echo bad >$A/thesis
        trap 'touch go; wait' EXIT
        for uid in 400{1..4}; do
            install -o $uid /dev/null $A/$uid/new
            python3 answer_late.py asked$uid setpriv --reuid $uid --regid $uid --clear-groups \
                holdfast undo $A/$uid/new --at $AT &
            askers+=($!)
            timeout 30 sh -c "until [ -e asked$uid ]; do sleep .05; done"
        done
        works timeout 20 holdfast undo $A/thesis --at $AT --dry-run; says "M $A/thesis"
        touch go
        for asker in "${askers[@]}"; do wait $asker; done
        [ -z "$(find $A/400? -name new)" ]"#;
    scene.sh(&format!("{FUNCTIONS}{script}"));
}
