//! What a server reads at its start: keys, certificates, the settings of the volume, the directories of its cache. It
//! leaves copies with the keeper.
//!
//! Invariant: the next server needs nothing that this one did not need. A mount runs for months, and meanwhile files
//! are removed, replaced by half, or covered by the mount. A key may have come through a pipe.

use super::line::Line;
use super::plan::{self, Plan};
use holdfast_daemon::text_file;
use holdfast_fuse::keeper::channel::Word;
use holdfast_fuse::keeper::held::{self, Held};
use holdfast_notes::Notes;
use holdfast_notes::kinds::{self, ONLY};
use holdfast_proto::pb;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::ffi::{OsStr, OsString};
use std::io;
use std::os::unix::ffi::{OsStrExt, OsStringExt};
use std::path::{Path, PathBuf};
use std::sync::Arc;

const CACHE_DIR: &str = "cache-dir";

pub struct Inputs {
    /// Of the last server.
    earlier: kinds::Inputs,
    follows_death: bool,
    /// Of this one.
    notes: Notes,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    /// What was read, and may have been unusable.
    files: BTreeMap<String, String>,
    is_serving: bool,
}

fn name_of(path: &Path) -> String {
    path.to_string_lossy().into_owned()
}

impl Inputs {
    /// `order`: the keeper's first word.
    pub fn inherit(order: &Word, inherited: &mut Held) -> Arc<Inputs> {
        let earlier = inherited.take(held::INPUTS).and_then(|fd| Notes::open(fd.into()).ok()?.read().ok()?.get(ONLY));
        Arc::new(Inputs {
            earlier: earlier.unwrap_or_default(),
            // A keeper that adopts a mount has options of its own.
            follows_death: !order.text.is_empty() && !order.is_adopted,
            // Without these, there are no other notes either.
            notes: Notes::create().unwrap_or_default(),
            state: Mutex::default(),
        })
    }

    /// After a death, the wildcards of `--cache-dir` mean what they have meant.
    pub fn settle(&self, mut line: Line) -> Line {
        if self.follows_death && !self.earlier.cache_dirs.is_empty() {
            line.set(CACHE_DIR, OsStr::from_bytes(&self.earlier.cache_dirs));
        }
        line
    }

    /// Whether the last server has written this log. Then this one goes on if it cannot.
    pub fn had_log(&self, path: &Path) -> bool {
        self.earlier.logs.contains(&name_of(path))
    }

    pub fn earlier_settings(&self) -> Option<&pb::VolumeSettings> {
        self.earlier.settings.as_ref()
    }

    /// From now on, all files of operators are read through this.
    pub fn watch_reads(self: &Arc<Self>, plan: &Plan) {
        let (inputs, dir, tls) = (self.clone(), plan.dir.clone(), &plan.args.tls);
        // Others, such as temporary credentials, are renewed by tools, and the server follows their files.
        let fixed: Vec<PathBuf> =
            [&tls.ca, &tls.cert, &tls.key].into_iter().flatten().cloned().chain(plan.key_file()).collect();
        text_file::read_through(Box::new(move |path, read| {
            inputs.read(path, (&dir, fixed.iter().any(|fixed| fixed == path)), read)
        }));
    }

    fn read(&self, path: &Path, (dir, is_fixed): (&Path, bool), read: text_file::Read) -> io::Result<String> {
        let is_starting = !self.state.lock().is_serving;
        // A pipe is empty by now, and a file in the mount would wait for this process.
        let is_unfit = || plan::covers(dir, path) || path.metadata().is_ok_and(|file| !file.is_file());
        let text = match self.earlier.files.get(&name_of(path)).filter(|_| is_starting) {
            None => read(path)?,
            Some(copy) if (self.follows_death && is_fixed) || is_unfit() => copy.clone(),
            Some(copy) => read(path).unwrap_or_else(|error| {
                tracing::warn!(file = %path.display(), %error, "cannot read a file again: using its old contents");
                copy.clone()
            }),
        };
        self.state.lock().files.insert(name_of(path), text.clone());
        Ok(text)
    }

    /// Notes what this server has started with, and returns the notes for the keeper.
    pub fn serves(&self, plan: &Plan, settings: &pb::VolumeSettings) -> &Notes {
        let mut state = self.state.lock();
        state.is_serving = true;
        let cache_dirs: Vec<&OsStr> = plan.args.cache.cache_dir.iter().map(|dir| dir.as_os_str()).collect();
        let inputs = kinds::Inputs {
            files: std::mem::take(&mut state.files),
            settings: Some(settings.clone()),
            cache_dirs: OsString::into_vec(cache_dirs.join(OsStr::new(":"))),
            logs: [&plan.args.log, &plan.args.access_log].into_iter().flatten().map(|log| name_of(log)).collect(),
        };
        self.notes.put(ONLY, &inputs);
        &self.notes
    }

    /// The server uses the files that it has read since its start.
    pub fn renewed(&self) {
        let Some(mut inputs) = self.notes.read().ok().and_then(|found| found.get::<kinds::Inputs>(ONLY)) else {
            return;
        };
        inputs.files.append(&mut self.state.lock().files);
        self.notes.put(ONLY, &inputs);
    }
}
