//! A member of a cache group as a process.

use crate::process::{self, wait_for};
use std::fs::{self, OpenOptions};
use std::path::{Path, PathBuf};
use std::process::{Child, Command};

pub const GROUP: &str = "near";

pub struct Member {
    child: Child,
    command: Box<dyn Fn() -> Command + Send + Sync>,
    pub dir: PathBuf,
}

/// The command that serves the cache in a directory. A full machine would cache nothing.
pub fn command(meta: &str, dir: &Path, args: &[&str]) -> Command {
    let mut command = process::command("holdfast");
    command.args(["cache", "serve", meta, "--cache-group", GROUP, "--free-space-ratio", "0", "--cache-dir"]).arg(dir);
    command.args(args);
    command
}

impl Member {
    pub fn start(meta: &str, args: &[&str]) -> Member {
        let listen = format!("--listen=127.0.0.1:{}", crate::ports::free_port());
        Member::start_as(meta, &[args, &[&listen]].concat(), |command| command)
    }

    /// `wrap` makes the command of each start.
    pub fn start_as(meta: &str, args: &[&str], wrap: impl Fn(Command) -> Command + Send + Sync + 'static) -> Member {
        let meta = meta.to_owned();
        let args: Vec<String> = args.iter().map(|arg| (*arg).to_owned()).collect();
        Member::run(move |dir| {
            wrap(command(&meta, &dir.join("cache"), &args.iter().map(String::as_str).collect::<Vec<_>>()))
        })
    }

    /// Any server that logs "serving". `make` gets its directory.
    pub(crate) fn run(make: impl Fn(&Path) -> Command + Send + Sync + 'static) -> Member {
        let dir = process::scratch_dir("member");
        let top = dir.clone();
        let command = move || {
            let mut command = make(&top);
            command.env("HOLDFAST_LOG", "info");
            process::log_to(&mut command, &top.join("log"));
            command
        };
        let member = Member { child: process::spawn(command()).expect("starts"), command: Box::new(command), dir };
        wait_for("the member to serve", || member.log().contains(" serving").then_some(()));
        member
    }

    pub fn log(&self) -> String {
        fs::read_to_string(self.dir.join("log")).unwrap_or_default()
    }

    pub fn pid(&self) -> u32 {
        self.child.id()
    }

    pub fn signal(&self, signal: i32) {
        process::signal(self.child.id(), signal);
    }

    /// Returns its exit code.
    pub fn end(&mut self, signal: i32) -> Option<i32> {
        if self.child.try_wait().expect("is known").is_none() {
            self.signal(signal);
        }
        self.child.wait().expect("ends").code()
    }

    /// Kills it, and starts it until it serves again: it gives up on a cluster without a leader.
    pub fn restart(&mut self) {
        self.end(libc::SIGKILL);
        let starts = self.log().matches(" serving").count();
        wait_for("the member to serve again", || {
            if self.child.try_wait().expect("is known").is_some() {
                self.child = process::spawn((self.command)()).expect("starts");
            }
            (self.log().matches(" serving").count() > starts).then_some(())
        });
    }

    /// Flips a bit in each 16 KiB of its cached blocks. Returns their number.
    pub fn damage(&self) -> usize {
        use std::os::unix::fs::FileExt;
        let damage = |path: &PathBuf| {
            let file = OpenOptions::new().read(true).write(true).open(path).ok()?;
            let len = file.metadata().ok()?.len();
            for at in (4096..len).step_by(16 << 10) {
                let mut byte = [0];
                file.read_exact_at(&mut byte, at).and_then(|()| file.write_all_at(&[byte[0] ^ 4], at)).ok()?;
            }
            (len > 4096).then_some(())
        };
        crate::files::files_below(&self.dir.join("cache")).iter().filter_map(damage).count()
    }
}

impl Drop for Member {
    fn drop(&mut self) {
        self.end(libc::SIGKILL);
    }
}
