//! The terminal of a command: results on stdout; progress, remarks and questions on stderr.

use super::print_line;
use holdfast_admin::operator::{Operator, Stage};
use holdfast_common::error::ClientError;
use holdfast_daemon::logging::journal;
use indicatif::{ProgressBar, ProgressStyle};
use std::io::{self, BufRead, IsTerminal, Write};
use std::time::Duration;

pub struct Terminal;

impl Operator for Terminal {
    fn stage(&self, what: &'static str, len: Option<u64>) -> Box<dyn Stage> {
        Box::new(Shown(len.map_or_else(|| spinner(what), |len| bar(what, len))))
    }

    fn tell(&self, line: &str) {
        print_line(line);
    }

    fn remark(&self, line: &str) {
        journal::print_remark(&format!("holdfast: {line}"));
    }

    fn confirm(&self, question: &str) -> Result<bool, ClientError> {
        confirmed(question)
    }

    fn secret(&self, name: &str) -> Option<io::Result<String>> {
        io::stdin().is_terminal().then(|| rpassword::prompt_password(format!("{name} (not shown): ")))
    }
}

/// Progress that is on the terminal until it is dropped.
pub struct Shown(ProgressBar);

impl Shown {
    pub fn spinner(what: &'static str) -> Shown {
        Shown(spinner(what))
    }

    pub fn bar(&self) -> &ProgressBar {
        &self.0
    }

    /// A bar of `len` steps, in a style of indicatif.
    pub fn styled(len: usize, template: &str) -> Shown {
        let bar = ProgressBar::new(len as u64);
        if let Ok(style) = ProgressStyle::with_template(template) {
            bar.set_style(style);
        }
        Shown(bar)
    }
}

impl Stage for Shown {
    fn advance(&self, steps: u64) {
        // A spinner shows a count once it has one.
        if (self.0.length(), self.0.position()) == (None, 0)
            && let Ok(style) = ProgressStyle::with_template("{spinner} {msg} {human_pos}")
        {
            self.0.set_style(style);
        }
        self.0.inc(steps);
    }
}

impl holdfast_bench::Progress for Shown {
    fn begin(&self, what: &str) {
        self.0.set_message(what.to_owned());
    }

    fn measured(&self) {
        self.0.inc(1);
    }

    fn remark(&self, line: &str) {
        self.0.suspend(|| Terminal.remark(line));
    }
}

impl holdfast_trees::progress::Progress for Shown {
    fn set_message(&self, message: String) {
        self.0.set_message(message);
    }

    fn advance(&self, count: u64) {
        self.0.inc(count);
    }
}

impl Drop for Shown {
    fn drop(&mut self) {
        self.0.finish_and_clear();
    }
}

/// Shown on a terminal only.
pub fn spinner(what: &'static str) -> ProgressBar {
    let bar = ProgressBar::new_spinner().with_message(what);
    bar.enable_steady_tick(Duration::from_millis(200));
    bar
}

/// Shown on a terminal only.
pub fn bar(what: &'static str, len: u64) -> ProgressBar {
    let bar = ProgressBar::new(len).with_message(what);
    if let Ok(style) = ProgressStyle::with_template("{msg} {pos}/{len} {bar:30} {per_sec} eta {eta}") {
        bar.set_style(style);
    }
    bar
}

/// Asks for confirmation on the terminal.
pub fn confirmed(question: &str) -> Result<bool, ClientError> {
    if !std::io::stdin().is_terminal() {
        return Err(ClientError::Usage(format!("{question} There is no terminal to ask on: confirm with --yes")));
    }
    eprint!("{question} [y/N] ");
    let _ = std::io::stderr().flush();
    let mut answer = String::new();
    // No answer means no.
    let _ = std::io::stdin().lock().read_line(&mut answer);
    Ok(matches!(answer.trim(), "y" | "Y" | "yes"))
}

/// The shell creates a file that everybody can read, so this changes its mode first.
pub fn print_secret(text: &str) -> std::io::Result<()> {
    use std::io::Write;
    use std::os::fd::AsFd;
    use std::os::unix::fs::PermissionsExt;
    let mut output = std::fs::File::from(std::io::stdout().as_fd().try_clone_to_owned()?);
    if output.metadata()?.is_file() && output.set_permissions(std::fs::Permissions::from_mode(0o600)).is_err() {
        Terminal.remark("warning: others may be able to read the file of this secret");
    }
    writeln!(output, "{text}")
}
