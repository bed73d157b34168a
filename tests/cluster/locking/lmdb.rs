//! LMDB shares memory through its lock file. The machine that opens a database first may write it; others only read.
//! Readers of one machine and a writer of another exclude each other.

use holdfast_tests::locker::Locker;
use holdfast_tests::mount::Mount;
use holdfast_tests::{process, shared};
use nix::sys::stat::{Mode, SFlag};
use std::fs;
use std::io::{BufRead, BufReader, Write};
use std::path::Path;
use std::process::{Child, ChildStdout, Command, Stdio};

/// Evaluates each line of its input, and prints the result or the error.
const PROGRAM: &str = "
import lmdb, os, signal, sys
def attach(**options):
    global db
    db = lmdb.open(sys.argv[1], subdir=not sys.argv[1].endswith('.db'), **options)
def put():
    with db.begin(write=True) as txn: txn.put(os.urandom(8), b'x')
def count():
    with db.begin() as txn: return len(list(txn.cursor()))
for line in sys.stdin:
    try: print(eval(line), flush=True)
    except lmdb.Error as error: print(str(error).split(': ')[-1], flush=True)";
const DONE: &str = "None";
const REFUSED: &str = "Device or resource busy";

struct Process(Child, BufReader<ChildStdout>);

impl Process {
    fn start(path: &Path) -> Process {
        Process::start_by(Command::new(process::SYSTEM_PYTHON), path)
    }

    fn start_by(mut python: Command, path: &Path) -> Process {
        python.args(["-c", PROGRAM]).arg(path).stdin(Stdio::piped()).stdout(Stdio::piped());
        let mut child = python.spawn().expect("Python runs");
        let output = BufReader::new(child.stdout.take().expect("a pipe"));
        Process(child, output)
    }

    fn open(path: &Path, options: &str) -> Process {
        let mut process = Process::start(path);
        assert_eq!(process.ask(&format!("attach({options})")), DONE, "{options}");
        process
    }

    fn send(&mut self, line: &str) {
        writeln!(self.0.stdin.as_mut().expect("a pipe"), "{line}").expect("sends");
    }

    fn answer(&mut self) -> String {
        let mut line = String::new();
        self.1.read_line(&mut line).expect("answers");
        line.trim().to_owned()
    }

    fn ask(&mut self, line: &str) -> String {
        self.send(line);
        self.answer()
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        drop(self.0.stdin.take());
        let _ = self.0.wait();
    }
}

fn second_writer_is_refused(here: &Path, there: &Path) {
    let (mut first, mut second) = (Process::open(here, ""), Process::open(there, ""));
    assert_eq!([second.ask("put()"), Process::open(there, "").ask("put()")], [REFUSED; 2]);
    assert_eq!(Process::start(there).ask("attach(writemap=True)"), REFUSED);
    drop(second);
    // What the other machine does to the lock file must not reach the writer.
    assert_eq!([first.ask("put()"), Process::start(there).ask("attach()")], [DONE, REFUSED]);
    assert_eq!([Process::open(here, "").ask("put()"), first.ask("put()")], [DONE; 2]);
    drop(first);
    let first = Process::open(here, "");
    let mut second = Process::open(there, "");
    drop(first);
    // Its memory is still the mount's own copy.
    assert_eq!([second.ask("put()"), Process::open(there, "").ask("put()")], [REFUSED; 2]);
    drop(second);
    assert_eq!(Process::open(there, "writemap=True").ask("put()"), DONE);
    assert_eq!(Process::open(here, "").ask("count()"), "4");
}

#[test]
fn the_second_machine_that_writes_an_lmdb_is_refused() {
    let (here, there) = shared::fresh_dir_on_both();
    second_writer_is_refused(&here.join("dir"), &there.join("dir"));
}

#[test]
fn the_second_machine_that_writes_an_lmdb_without_a_directory_is_refused_also_with_writeback() {
    let meta = shared::cluster().format("lmdb-ahead");
    let [here, there] = [(); 2].map(|()| Mount::start_with(&meta, &["--writeback"]));
    fs::create_dir(here.path("d")).expect("makes");
    second_writer_is_refused(&here.path("d/one.db"), &there.path("d/one.db"));
}

#[test]
fn another_machine_sees_the_last_commit_of_an_lmdb_and_waits_for_no_mutex_of_the_writer() {
    let (here, there) = shared::fresh_dir_on_both();
    let mut first = Process::open(&here.join("dir"), "");
    assert_eq!(first.ask("put()"), DONE);
    drop(first);
    let mut first = Process::open(&here.join("dir"), "");
    assert_eq!(Process::open(&there.join("dir"), "").ask("count()"), "1");
    assert_eq!(first.ask("(txn := db.begin(write=True)).put(b'k', b'v')"), "True");
    // A close stores the lock file, with the locked mutex.
    drop(Process::open(&here.join("dir"), ""));
    let mut second = Process::open(&there.join("dir"), "");
    assert_eq!([second.ask("signal.alarm(60)"), second.ask("put()")], ["0", REFUSED]);
    drop(second);
    assert_eq!(first.ask("txn.commit()"), DONE);
}

#[test]
fn no_machine_opens_an_lmdb_that_another_one_has_written_and_still_has_open() {
    let (here, there) = shared::fresh_dir_on_both();
    // With a mapping and without a sync, the mount sees no write.
    for (name, options) in [("plain", ""), ("mapped", "writemap=True, sync=False")] {
        let mut writer = Process::open(&here.join(name), options);
        assert_eq!(writer.ask("put()"), DONE);
        assert_eq!(Process::start(&there.join(name)).ask("attach(readonly=True)"), REFUSED, "{name}");
        assert_eq!([writer.ask("put()"), Process::open(&here.join(name), "readonly=True").ask("count()")], [DONE, "2"]);
        drop(writer);
        assert_eq!(Process::open(&there.join(name), "readonly=True").ask("count()"), "2", "{name}");
    }
}

#[test]
fn no_machine_writes_an_lmdb_that_another_one_reads() {
    let (here, there) = shared::fresh_dir_on_both();
    assert_eq!(Process::open(&here.join("dir"), "").ask("put()"), DONE);
    let mut writer = Process::open(&here.join("dir"), "");
    let [first, mut second] = [(); 2].map(|()| Process::open(&there.join("dir"), "readonly=True"));
    assert_eq!(writer.ask("put()"), REFUSED);
    drop(first);
    assert_eq!([writer.ask("put()"), Process::start(&here.join("dir")).ask("attach(writemap=True)")], [REFUSED; 2]);
    assert_eq!(second.ask("count()"), "1");
    drop(second);
    assert_eq!([writer.ask("put()"), writer.ask("count()")], [DONE, "2"]);
}

#[test]
fn processes_of_two_machines_open_and_read_an_lmdb_all_at_once() {
    let (here, there) = shared::fresh_dir_on_both();
    assert_eq!(Process::open(&here.join("dir"), "").ask("put()"), DONE);
    let mut readers = [&here, &there, &here, &there].map(|dir| Process::start(&dir.join("dir")));
    readers
        .iter_mut()
        .for_each(|reader| reader.send("{(attach(readonly=True), count(), db.close()) for _ in range(8)}"));
    readers.iter_mut().for_each(|reader| assert_eq!(reader.answer(), "{(None, 1, None)}"));
}

#[test]
fn many_processes_of_one_machine_write_an_lmdb() {
    let path = shared::fresh_dir().join("dir");
    drop(Process::open(&path, ""));
    let mut writers = [(); 4].map(|()| Process::start(&path));
    writers.iter_mut().for_each(|writer| writer.send("{(attach(), put(), db.close()) for _ in range(8)}"));
    assert!(writers.iter_mut().all(|writer| writer.answer() == "{(None, None, None)}"));
    assert_eq!(Process::open(&path, "").ask("count()"), "32");
}

#[test]
fn many_machines_read_a_finished_lmdb() {
    let (here, there) = shared::fresh_dir_on_both();
    for (name, lock_name) in [("dir", "dir/lock.mdb"), ("one.db", "one.db-lock")] {
        assert_eq!(Process::open(&here.join(name), "").ask("put()"), DONE);
        // A data set mostly comes without its lock file.
        fs::remove_file(here.join(lock_name)).expect("removes");
        let mut readers = Vec::new();
        for options in ["readonly=True", "", "readonly=True, lock=False"] {
            readers.extend([&here, &there].map(|dir| Process::open(&dir.join(name), options)));
            // A close stores the lock file, and the next open on the other machine drops its pages.
            drop([&here, &there].map(|dir| fs::File::options().write(true).open(dir.join(lock_name)).expect("opens")));
            readers.iter_mut().for_each(|reader| assert_eq!(reader.ask("count()"), "1", "{name} {options}"));
        }
    }
}

#[test]
fn readers_of_an_lmdb_on_two_machines_may_have_the_same_process_id() {
    let (here, there) = shared::fresh_dir_on_both();
    assert_eq!(Process::open(&here.join("dir"), "").ask("put()"), DONE);
    let mut readers = [here, there].map(|dir| {
        let mut contained = Command::new("unshare");
        contained.args(["--pid", "--fork", process::SYSTEM_PYTHON]);
        Process::start_by(contained, &dir.join("dir"))
    });
    for reader in &mut readers {
        assert_eq!(reader.ask("attach(readonly=True), count(), os.getpid()"), "(None, 1, 1)");
    }
}

#[test]
fn the_roles_of_lmdb_outlive_a_remount_with_cached_names() {
    let meta = shared::cluster().format("lmdb-remount");
    let [here, there] = [(); 2].map(|()| Mount::start_lasting(&meta, &["--entry-cache", "600"]));
    let (mut first, mut second) = (Process::open(&here.path("dir"), ""), Process::open(&there.path("dir"), ""));
    for mount in [&here, &there] {
        mount.remount(&[]).ok("remount");
    }
    assert_eq!([second.ask("put()"), Process::open(&there.path("dir"), "").ask("put()")], [REFUSED; 2]);
    assert_eq!(first.ask("put()"), REFUSED);
    drop(second);
    assert_eq!([first.ask("put()"), Process::open(&here.path("dir"), "").ask("put()")], [DONE; 2]);
    here.remount(&[]).ok("remount");
    assert_eq!([Process::start(&there.path("dir")).ask("attach()"), first.ask("put()")], [REFUSED, DONE]);
}

#[test]
fn a_name_that_the_kernel_got_without_a_lookup_is_guarded_too() {
    let meta = shared::cluster().format("guarded-names");
    let [here, there] = [(); 2].map(|()| Mount::start_lasting(&meta, &["--entry-cache", "600"]));
    for name in ["a", "b"] {
        fs::write(here.path(name), b"").unwrap();
    }
    fs::rename(here.path("a"), here.path("renamed-shm")).unwrap();
    fs::hard_link(here.path("b"), here.path("linked-shm")).unwrap();
    nix::sys::stat::mknod(&here.path("made-shm"), SFlag::S_IFREG, Mode::S_IRWXU, 0).unwrap();
    for name in ["renamed-shm", "linked-shm", "made-shm"] {
        let parties = [&there, &here].map(|mount| Locker::new(&[&mount.path(name)]));
        let attached = parties.each_ref().map(|sqlite| sqlite.set(libc::F_RDLCK, (128, 1)));
        assert_eq!(attached, [Ok(()), Err(libc::EAGAIN)], "{name}");
    }
}

#[test]
fn other_programs_may_lock_files_that_are_named_like_those_of_lmdb() {
    let (here, there) = shared::fresh_dir_on_both();
    let mut parties = [&here, &there].map(|dir| Process::start(&dir.join("log")));
    let lock = "__import__('fcntl').lockf(held := open(sys.argv[1] + '-lock', 'w+'), 1, 1)";
    for party in &mut parties {
        assert_eq!([party.ask(lock), party.ask("open(sys.argv[1], 'ab', 0).write(b'x')")], [DONE, "1"]);
    }
    assert_eq!(fs::read(here.join("log")).expect("reads"), b"xx");

    // The holder converts its lock while another process of its mount waits.
    let mut near = Process::start(&here.join("log"));
    assert_eq!([parties[1].ask("held.close()"), parties[0].ask("__import__('fcntl').lockf(held, 2, 1)")], [DONE; 2]);
    assert_eq!(near.ask("signal.alarm(60)"), "0");
    near.send(lock);
    let is_waiting = || fs::read_to_string(format!("/proc/{}/syscall", near.0.id())).expect("reads");
    process::wait_for("the wait", || is_waiting().starts_with(&format!("{} ", libc::SYS_fcntl)).then_some(()));
    assert_eq!([parties[0].ask("__import__('fcntl').lockf(held, 1, 1)"), near.answer()], [DONE; 2]);
}
