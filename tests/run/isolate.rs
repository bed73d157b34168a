//! `isolate PROGRAM [ARGUMENT...]` runs one test for cargo-nextest or `make test`. Under root, the test gets its own
//! mount namespace, so no other test can copy its mounts. No process of the test outlives this one, and all of them
//! count in its processor time.

use nix::mount::{MsFlags, mount};
use nix::sched::{CloneFlags, unshare};
use nix::sys::prctl::set_child_subreaper;
use nix::sys::signal::{SigSet, Signal, kill};
use nix::sys::wait::{WaitPidFlag, WaitStatus, waitpid};
use nix::unistd::{Pid, geteuid};
use std::error::Error;
use std::io::Write;
use std::os::unix::process::CommandExt;
use std::process::Command;
use std::time::{Duration, Instant};
use std::{env, fs};

/// Names a file that gets a line for each test: processor seconds, elapsed seconds, and the test's name.
const TIMES_FILE: &str = "HOLDFAST_TEST_TIMES";
/// A killed process can stay in the kernel for good, if it waits for a mount that it serves itself.
const KILL_TIMEOUT: Duration = Duration::from_secs(30);

fn main() -> Result<(), Box<dyn Error>> {
    let mut arguments = env::args_os().skip(1);
    let mut command = Command::new(arguments.next().ok_or("usage: isolate PROGRAM [ARGUMENT...]")?);
    // At a timeout, nextest signals our process group. The test must stay as it is until its stacks are saved.
    command.args(arguments).process_group(0);
    // SAFETY: pthread_sigmask is async-signal-safe.
    unsafe { command.pre_exec(|| Ok(SigSet::empty().thread_set_mask()?)) };

    if geteuid().is_root() {
        unshare(CloneFlags::CLONE_NEWNS)?;
        mount(None::<&str>, "/", None::<&str>, MsFlags::MS_REC | MsFlags::MS_PRIVATE, None::<&str>)?;
    }
    // Daemons such as `holdfast mount -d` become our children when their parents exit.
    set_child_subreaper(true)?;
    let signals =
        SigSet::from_iter([Signal::SIGCHLD, Signal::SIGHUP, Signal::SIGINT, Signal::SIGQUIT, Signal::SIGTERM]);
    signals.thread_block()?;

    let started = Instant::now();
    let test = Pid::from_raw(command.spawn()?.id().try_into()?);
    let exit_code = wait_for_test(test, &signals)?;
    kill_descendants()?;
    record_times(started.elapsed())?;
    std::process::exit(exit_code)
}

/// Reaps children until the test ends or a signal arrives. Returns the exit code that a shell would report.
fn wait_for_test(test: Pid, signals: &SigSet) -> nix::Result<i32> {
    loop {
        match waitpid(None, Some(WaitPidFlag::WNOHANG))? {
            WaitStatus::Exited(pid, code) if pid == test => return Ok(code),
            WaitStatus::Signaled(pid, signal, _) if pid == test => return Ok(128 + signal as i32),
            WaitStatus::StillAlive => {}
            _ => continue,
        }
        let signal = signals.wait()?;
        if signal == Signal::SIGTERM {
            holdfast_tests::stacks::record();
        }
        if signal != Signal::SIGCHLD {
            return Ok(128 + signal as i32);
        }
    }
}

fn kill_descendants() -> Result<(), String> {
    let started = Instant::now();
    // waitpid fails when no child is left.
    while let Ok(status) = waitpid(None, Some(WaitPidFlag::WNOHANG)) {
        if status != WaitStatus::StillAlive {
            continue;
        }
        let left = descendants(Pid::this());
        if started.elapsed() > KILL_TIMEOUT {
            holdfast_tests::stacks::record();
            return Err(format!("these processes of the test survive SIGKILL: {left:?}"));
        }
        for pid in left {
            let _ = kill(pid, Signal::SIGKILL);
        }
        std::thread::sleep(Duration::from_millis(10));
    }
    Ok(())
}

fn descendants(parent: Pid) -> Vec<Pid> {
    let mut found = Vec::new();
    for thread in fs::read_dir(format!("/proc/{parent}/task")).into_iter().flatten().flatten() {
        let children = fs::read_to_string(thread.path().join("children")).unwrap_or_default();
        for child in children.split_whitespace().flat_map(str::parse).map(Pid::from_raw) {
            found.push(child);
            found.extend(descendants(child));
        }
    }
    found
}

fn record_times(elapsed: Duration) -> Result<(), Box<dyn Error>> {
    let Some(path) = env::var_os(TIMES_FILE) else { return Ok(()) };
    let name = format!("{} {}", env::var("NEXTEST_BINARY_ID")?, env::var("NEXTEST_TEST_NAME")?);
    let line = format!("{:.2} {:.2} {name}\n", processor_seconds_of_children(), elapsed.as_secs_f64());
    fs::File::options().create(true).append(true).open(path)?.write_all(line.as_bytes())?;
    Ok(())
}

fn processor_seconds_of_children() -> f64 {
    // SAFETY: rusage consists of integers, and getrusage only writes to it.
    let usage = unsafe {
        let mut usage: libc::rusage = std::mem::zeroed();
        libc::getrusage(libc::RUSAGE_CHILDREN, &raw mut usage);
        usage
    };
    [usage.ru_utime, usage.ru_stime].iter().map(|time| time.tv_sec as f64 + time.tv_usec as f64 / 1e6).sum()
}
