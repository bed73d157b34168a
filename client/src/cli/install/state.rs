//! Finds out whether a command has changed this machine's part of an installation: its files, and its units.

use super::systemd;
use holdfast_admin::install::Layout;
use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::PathBuf;

/// Of configurations, certificates and keys. The directory of `init --dir` also has logs.
const EXTENSIONS: [&str; 5] = ["conf", "env", "key", "pem", "toml"];

#[derive(PartialEq, Eq)]
pub struct State {
    files: BTreeMap<PathBuf, Vec<u8>>,
    units: BTreeSet<String>,
}

impl State {
    /// What cannot be read is left out. The command itself reports that.
    pub fn of(layout: &Layout) -> State {
        let entries = fs::read_dir(&layout.config).into_iter().flatten().flatten();
        let mut paths: Vec<PathBuf> = entries.map(|entry| entry.path()).collect();
        paths.retain(|path| path.extension().is_some_and(|own| EXTENSIONS.iter().any(|known| own == *known)));
        paths.extend(layout.certificates_of_units());
        let files = paths.iter().filter(|path| path.is_file());
        let files = files.filter_map(|path| Some((path.clone(), fs::read(path).ok()?))).collect();
        let units = if *layout == Layout::system() { systemd::states() } else { BTreeSet::new() };
        State { files, units }
    }

    pub fn has_changed(&self, layout: &Layout) -> bool {
        *self != State::of(layout)
    }
}
