//! What has become of the steps of one run.

use super::found::{is_by_command, is_dir, is_link};
use super::plan::Step;
use crate::progress::Progress;
use holdfast_proto::pb::Removal;
use std::collections::HashSet;
use std::io;
use std::path::PathBuf;

pub const TAKEN: &str = "something of that name is there: choose another one with --to";

pub struct Tally<'a> {
    pub count: u64,
    /// Names that stay in the trash and are no failure, because a newer file has the name.
    pub taken_count: u64,
    /// Each path below the top that is not as it was, with the reason.
    pub missing: Vec<(PathBuf, String)>,
    /// The user has chosen the time, so a newer file of the same name is expected.
    accepts_taken: bool,
    /// Directories that have not come back.
    lost_dirs: HashSet<u64>,
    progress: &'a dyn Progress,
}

impl<'a> Tally<'a> {
    pub fn new(accepts_taken: bool, progress: &'a dyn Progress) -> Tally<'a> {
        Tally { count: 0, taken_count: 0, missing: Vec::new(), accepts_taken, lost_dirs: HashSet::new(), progress }
    }

    pub fn note(&mut self, step: &Step, removal: &Removal, outcome: io::Result<()>) {
        let Err(error) = outcome else {
            self.count += 1;
            return self.progress.set_message(format!("{} files and directories are back", self.count));
        };
        self.lost_dirs.extend(is_dir(removal).then_some(removal.ino));
        // A program may remove a file to save it anew.
        let may_be_saved = !is_dir(removal) && !is_by_command(removal) && !step.path.as_os_str().is_empty();
        let why = match error.raw_os_error().unwrap_or_default() {
            _ if self.lost_dirs.contains(&removal.dir) => return,
            libc::EEXIST if (self.accepts_taken && !is_dir(removal)) || may_be_saved => return self.taken_count += 1,
            libc::EEXIST => TAKEN.to_owned(),
            libc::ENOENT if is_link(removal) => "it was a hard link of a file that is gone for good".to_owned(),
            libc::EPERM if is_link(removal) => {
                "it was a hard link of another user's file that has changed: ask root".to_owned()
            }
            _ => error.to_string(),
        };
        self.missing.push((step.path.clone(), why));
    }

    /// Whether the directory of an entry has not come back.
    pub fn lacks_dir_of(&self, removal: &Removal) -> bool {
        self.lost_dirs.contains(&removal.dir)
    }
}
