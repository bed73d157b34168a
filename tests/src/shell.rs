//! Saves the shell scripts that tests embed, as they are run. tests/run/shell.sh then gives them to shellcheck.

use std::hash::{DefaultHasher, Hash, Hasher};
use std::path::Path;

/// The arguments with which a shell runs a script. `options` end with `c`, as in `-euc`.
#[track_caller]
pub fn script<'a>(options: &'a str, text: &'a str) -> [&'a str; 2] {
    if let Some(dir) = std::env::var_os("HOLDFAST_SCRIPTS_DIR") {
        let mut hasher = DefaultHasher::new();
        text.hash(&mut hasher);
        let caller = std::panic::Location::caller().file().replace('/', "-");
        let errexit = if options.contains('e') { "set -e" } else { "" };
        let path = Path::new(&dir).join(format!("{caller}-{:x}.sh", hasher.finish()));
        std::fs::write(path, format!("{errexit}\n{text}\n")).expect("saves a script");
    }
    [options, text]
}
