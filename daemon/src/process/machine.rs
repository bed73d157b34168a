//! Defaults for all commands of a machine: lines NAME=VALUE in /etc/holdfast/client.env, which `holdfast setup` writes.
//! Variables of the environment win.

use crate::files::env_file::{self, Setting};
use crate::files::text_file::{self, Mistake};
use crate::logging::journal;
use crate::process::environment;
use std::io::ErrorKind;
use std::path::PathBuf;

const FILE: &str = "/etc/holdfast/client.env";
/// Names another file. If it is empty, no file is read.
const FILE_ENV: &str = "HOLDFAST_ENV_FILE";
/// Variables of other programs are ignored.
const OURS: &str = "HOLDFAST_";
/// Settings whose names begin like this name key files. Each is used only for the volumes that need its key.
pub const KEY_FILE_PREFIX: &str = "HOLDFAST_KEY_FILE_";

/// Whether commands use the installation in the system's directories, which systemd runs.
pub fn is_system() -> bool {
    path().as_os_str() == FILE
}

pub fn path() -> PathBuf {
    std::env::var_os(FILE_ENV).map_or_else(|| PathBuf::from(FILE), PathBuf::from)
}

/// Says why this user has neither the nodes nor the certificate of the machine. None: the file is readable or absent.
pub fn refusal() -> Option<String> {
    let path = path();
    let is_forbidden = std::fs::File::open(&path).is_err_and(|error| error.kind() == ErrorKind::PermissionDenied);
    is_forbidden.then(|| {
        format!(
            "you may not read {}, which has this machine's access to the cluster: run this command as root. Commands \
             such as `holdfast quota mine`, `who` and `summary` need only a mount",
            path.display()
        )
    })
}

/// Sets the variables that the environment lacks. Call this while the process has only one thread.
pub fn load() {
    environment::clean();
    let path = path();
    let warn = |why: &dyn std::fmt::Display| journal::print_error(&format!("holdfast: {}, {why}", path.display()));
    let text = match text_file::read(&path) {
        Ok(text) => text,
        // Most machines have no such file, and not every user may read it.
        Err(error) if matches!(error.kind(), ErrorKind::NotFound | ErrorKind::PermissionDenied) => return,
        Err(error) => return warn(&error),
    };
    let (settings, mistakes) = ours(&text);
    mistakes.iter().for_each(|mistake| warn(mistake));
    // Of two lines with the same name, the last one counts.
    for Setting { name, value, .. } in settings.into_iter().rev() {
        if std::env::var_os(&name).is_none() {
            // SAFETY: no other thread can read the environment.
            unsafe { std::env::set_var(name, value) };
        }
    }
}

/// A variable as a command would have it, for a library, which must not change the environment. None if it is empty.
pub fn variable(name: &str) -> Option<String> {
    match std::env::var_os(name) {
        Some(_) => environment::variable(name),
        None => setting(name).filter(|value| !value.is_empty()),
    }
}

/// What the file says of a variable now.
pub fn setting(name: &str) -> Option<String> {
    let (settings, _) = ours(&text_file::read(&path()).ok()?);
    env_file::value_of(&settings, name).map(|setting| setting.value.clone())
}

/// The key files that the file names now.
pub fn key_files() -> Vec<PathBuf> {
    let (settings, _) = ours(&text_file::read(&path()).unwrap_or_default());
    let named = settings.into_iter().filter(|setting| setting.name.starts_with(KEY_FILE_PREFIX));
    named.map(|setting| setting.value.into()).collect()
}

/// The settings of Holdfast, and the mistakes in lines about it. The shell may read the file too.
fn ours(text: &str) -> (Vec<Setting>, Vec<Mistake>) {
    let lines: Vec<&str> = text.lines().collect();
    let is_ours = |number: usize| lines.get(number - 1).is_some_and(|line| line.to_ascii_uppercase().contains(OURS));
    let (mut settings, mut mistakes) = (Vec::new(), Vec::new());
    for line in env_file::parse(text) {
        match line {
            Ok(setting) if setting.name.starts_with(OURS) => settings.push(setting),
            Err(mistake) if is_ours(mistake.line) => mistakes.push(mistake),
            _ => {}
        }
    }
    (settings, mistakes)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_lines_about_holdfast_count() {
        let text = "# HOLDFAST_A=1\n HOLDFAST_B=x=y \nPATH=/tmp\n\nHOLDFAST_C=\nPS1='it\n;HOLDFAST_D=1\n\
                    exported=HOLDFAST_\nHOLDFAST_E: x";
        let (settings, mistakes) = ours(text);
        let settings: Vec<_> = settings.iter().map(|one| (one.line, one.name.as_str(), one.value.as_str())).collect();
        assert_eq!(settings, [(2, "HOLDFAST_B", "x=y"), (5, "HOLDFAST_C", "")]);
        assert_eq!(mistakes.iter().map(|mistake| mistake.line).collect::<Vec<_>>(), [9]);
    }
}
