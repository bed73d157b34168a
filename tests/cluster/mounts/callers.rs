//! Callers: a process with many threads that read or write at the same time, and a bystander beside them.

use holdfast_tests::faulty_http::FaultyHttp;
use holdfast_tests::process::{self, wait_for};
use std::io::{BufRead, BufReader};
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::time::Duration;

const PROGRAM: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/cluster/mounts/callers.py");
/// Each byte of the file that readers read.
pub const TABLE_BYTE: u8 = 7;
/// Each byte that writers write.
pub const OUTPUT_BYTE: u8 = 9;
/// Time for the calls to get from their threads to the store.
pub const ARRIVAL: Duration = Duration::from_secs(2);

pub struct Callers(Child);

impl Callers {
    /// `flags`: those of callers.py, with paths below `dir`. Returns when all threads have opened their files.
    pub fn prepare(dir: &Path, flags: &str) -> Callers {
        let mut command = Command::new("python3");
        command.arg(PROGRAM).args(flags.split_whitespace()).current_dir(dir);
        command.stdin(Stdio::piped()).stdout(Stdio::piped());
        let mut child = process::spawn(command).expect("starts");
        let first_line = BufReader::new(child.stdout.take().expect("a pipe")).lines().next();
        assert!(matches!(first_line, Some(Ok(_))), "the callers have not opened their files");
        Callers(child)
    }

    pub fn begin(&mut self) {
        drop(self.0.stdin.take());
    }

    pub fn start(dir: &Path, flags: &str) -> Callers {
        let mut callers = Callers::prepare(dir, flags);
        callers.begin();
        callers
    }

    pub fn kill(mut self) {
        self.0.kill().expect("kills");
        wait_for("the end of killed callers", || self.0.try_wait().expect("asks"));
    }

    pub fn assert_waiting(&mut self) {
        assert_eq!(self.0.try_wait().expect("asks"), None, "the callers do not wait");
    }

    /// Waits for their end. No call may have failed.
    pub fn finish(mut self) {
        let status = wait_for("the end of the callers", || self.0.try_wait().expect("asks"));
        assert!(status.success(), "a call has failed");
    }
}

/// Waits until the store's fault has met a request, and more calls have had time to follow.
pub fn await_fault(store: &FaultyHttp) {
    wait_for("a request with the fault", || store.take_seen().into_iter().find_map(|seen| seen.fault));
    std::thread::sleep(ARRIVAL);
}

/// Fails if `work` does not end while the store has its fault.
pub fn goes_on(store: &FaultyHttp, work: impl FnOnce() + Send) {
    /// Lets the work end after a failure.
    struct HealsAtPanic<'a>(&'a FaultyHttp);

    impl Drop for HealsAtPanic<'_> {
        fn drop(&mut self) {
            if std::thread::panicking() {
                self.0.heal();
            }
        }
    }

    std::thread::scope(|scope| {
        let _heals = HealsAtPanic(store);
        let bystander = scope.spawn(work);
        wait_for("a bystander", || bystander.is_finished().then_some(()));
    });
}
