//! flock(2) of a directory, which the kernel grants without asking the mount, excludes programs of other machines.

use holdfast_tests::mount::Mount;
use holdfast_tests::process::{self, wait_for};
use holdfast_tests::shared;
use std::fs;
use std::io::{BufRead, BufReader, Write};
use std::path::Path;
use std::process::{Child, ChildStdout, Command, Stdio};

/// Evaluates each line of its input, and prints the result or the error.
const PROGRAM: &str = "
import os, subprocess, sys
from fcntl import flock, LOCK_EX, LOCK_SH, LOCK_UN
from pathlib import Path
top = Path(sys.argv[1])
def lock(mode):
    global fd
    fd = os.open(top, os.O_RDONLY)
    flock(fd, mode)
def put(name): (top / name).write_text('x')
def daemonize():
    if os.fork(): os._exit(0)
for line in sys.stdin:
    try: print(eval(line), flush=True)
    except OSError as error: print(error.strerror, flush=True)";
const DONE: &str = "None";
const REFUSED: &str = "Device or resource busy";

struct Program {
    child: Child,
    output: BufReader<ChildStdout>,
}

impl Program {
    fn start(dir: &Path) -> Program {
        let mut python = Command::new("python3");
        python.args(["-c", PROGRAM]).arg(dir).stdin(Stdio::piped()).stdout(Stdio::piped());
        let mut child = python.spawn().expect("Python runs");
        let output = BufReader::new(child.stdout.take().expect("a pipe"));
        Program { child, output }
    }

    fn after(dir: &Path, lines: &[&str]) -> Program {
        let mut program = Program::start(dir);
        lines.iter().for_each(|line| assert_eq!(program.ask(line), DONE, "{line}"));
        program
    }

    fn send(&mut self, line: &str) {
        writeln!(self.child.stdin.as_mut().expect("a pipe"), "{line}").expect("sends");
    }

    fn answer(&mut self) -> String {
        let mut line = String::new();
        self.output.read_line(&mut line).expect("answers");
        line.trim().to_owned()
    }

    fn ask(&mut self, line: &str) -> String {
        self.send(line);
        self.answer()
    }
}

impl Drop for Program {
    fn drop(&mut self) {
        drop(self.child.stdin.take());
        // The output ends when a daemon has exited too.
        while !self.answer().is_empty() {}
        let _ = self.child.wait();
    }
}

fn two_mounts(volume: &str, options: &[&str]) -> [Mount; 2] {
    let meta = shared::cluster().format(volume);
    [(); 2].map(|()| Mount::start_lasting(&meta, options))
}

/// All ways to hold a lock share one test, because each refusal takes ten seconds.
#[test]
fn a_program_whose_directory_is_locked_on_another_machine_is_refused_until_it_locks_again() {
    let [here, there] = two_mounts("locked-directories", &[]);
    let ways: [(&str, &[&str]); 5] = [
        ("", &["lock(LOCK_EX)"]),
        ("shared", &["lock(LOCK_SH)"]),
        ("upgraded", &["lock(LOCK_SH)", "put('shared')", "flock(fd, LOCK_EX)"]),
        ("listed", &["lock(LOCK_EX)", "os.listdir(fd) or None"]),
        ("daemon", &["lock(LOCK_EX)", "daemonize()"]),
    ];
    let mut holders = Vec::new();
    for (name, lines) in ways {
        fs::create_dir_all(here.path(name)).expect("makes");
        let mut holder = Program::after(&here.path(name), lines);
        assert_eq!(holder.ask("put('first')"), DONE, "{name}");
        holders.push(holder);
    }
    here.remount(&[]).ok("remount");

    let mut seconds = ways.map(|(name, _)| Program::after(&there.path(name), &["lock(LOCK_EX)"]));
    seconds.iter_mut().for_each(|second| second.send("put('second')"));
    assert_eq!(seconds.each_mut().map(Program::answer), [REFUSED; 5]);
    // The lock is advisory.
    assert_eq!(Program::start(&there.path("")).ask("put('unlocked')"), DONE);
    assert!(holders.iter_mut().all(|holder| holder.ask("put('first')") == DONE));

    drop(holders);
    for (second, (name, _)) in seconds.iter_mut().zip(ways) {
        // It may have ignored the error, and must not go on in the middle of its work.
        assert_eq!([second.ask("put('second')"), second.ask("(top / 'first').read_text()")], [REFUSED; 2]);
        assert_eq!(second.ask("subprocess.run(['touch', top / 'second'], stderr=subprocess.DEVNULL).returncode"), "1");
        assert!(!here.path(name).join("second").exists());
        assert_eq!([second.ask("os.close(fd)"), second.ask("lock(LOCK_EX)"), second.ask("put('second')")], [DONE; 3]);
    }
}

fn scripts_count_under_the_lock(mounts: &[Mount; 2]) {
    const ROUNDS: usize = 10;
    fs::create_dir(mounts[0].path("dir")).expect("makes");
    fs::write(mounts[0].path("dir/count"), "0\n").expect("writes");
    let count = r#"read -r count <"$0/count" && sleep 0.01 && echo $((count + 1)) >"$0/count""#;
    let ways = [
        format!(r#"flock "$0" sh -c '{count}' "$0""#),
        format!(r#"flock --close "$0" sh -c '{count}' "$0""#),
        format!(r#"(flock 9 && {count}) 9<"$0""#),
    ];
    std::thread::scope(|threads| {
        for (number, way) in ways.iter().cycle().take(4).enumerate() {
            let mut shell = Command::new("sh");
            shell.args(["-ec", &format!("for _ in $(seq {ROUNDS}); do {way}; done")]);
            shell.arg(mounts[number % 2].path("dir"));
            threads.spawn(move || process::run(shell).ok(way));
        }
    });
    assert_eq!(fs::read_to_string(mounts[1].path("dir/count")).expect("reads"), format!("{}\n", 4 * ROUNDS));
}

#[test]
fn scripts_of_two_machines_take_turns_under_the_lock_of_a_directory() {
    scripts_count_under_the_lock(&two_mounts("directory-turns", &[]));
}

#[test]
fn scripts_of_two_machines_take_turns_under_the_lock_of_a_directory_with_writeback() {
    scripts_count_under_the_lock(&two_mounts("directory-turns-ahead", &["--writeback"]));
}

#[test]
fn readers_share_a_directory_and_an_unlock_passes_it_on_with_all_written_data() {
    let [here, there] = two_mounts("directory-unlock", &[]);
    let readers = [&here, &there].map(|mount| Program::after(&mount.path(""), &["lock(LOCK_SH)", "put('shared')"]));
    drop(readers);

    let mut first = Program::after(&here.path(""), &["lock(LOCK_EX)"]);
    assert_eq!(first.ask("(log := open(top / 'log', 'wb', 0)).write(b'unsaved')"), "7");
    let asked = there.asked_count(&["set_lock"]);
    let mut second = Program::after(&there.path(""), &["lock(LOCK_EX)"]);
    wait_for("the lock of an idle program", || (there.asked_count(&["set_lock"]) > asked).then_some(()));
    second.send("(top / 'log').read_text()");
    assert_eq!([first.ask("log.write(b' too')"), first.ask("flock(fd, LOCK_UN)")], ["4", DONE]);
    assert_eq!(second.answer(), "unsaved too");
}

#[test]
fn a_program_that_has_lost_the_lock_of_a_directory_changes_nothing_until_it_closes_it() {
    let cluster = shared::cluster();
    let meta = cluster.format("directory-lost");
    let here = Mount::start(&meta);
    let mut first = Program::after(&here.path(""), &["lock(LOCK_EX)", "put('first')"]);
    let status = cluster.holdfast(&["status", &meta]).ok("status").stdout;
    let status: serde_json::Value = serde_json::from_str(&status).expect("JSON");
    cluster.holdfast(&["cluster", "evict", &meta, &status["sessions"][0]["session"].to_string()]).ok("evict");
    let there = Mount::start(&meta);
    drop(Program::after(&there.path(""), &["lock(LOCK_EX)", "put('second')"]));

    assert_eq!([first.ask("put('late')"), first.ask("put('late')")], ["Input/output error"; 2]);
    assert_eq!(first.ask("os.close(fd)"), DONE);
    wait_for("the end of the fence", || (first.ask("put('late')") == DONE).then_some(()));
}
