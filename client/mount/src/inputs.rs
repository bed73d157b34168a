//! What a server reads at its start: keys, certificates, the settings of the volume, the directories of its cache. It
//! leaves copies with the keeper.
//!
//! Invariant: the next server needs nothing that this one did not need. A mount runs for months, and meanwhile files
//! are removed, replaced by half, or covered by the mount. A key may have come through a pipe.
//!
//! After a death, keys and certificates come from those copies. A remount reads the files, and takes the copy of one
//! that is gone. If the volume's current settings need a key that the mount lacks, the old settings count. Servers do
//! not read `client.env`: they have the keeper's variables.

use crate::config::{self, Config, Paths};
use holdfast_common::error::ClientError;
use holdfast_daemon::files::text_file;
use holdfast_daemon::text::printable::AsPrintable;
use holdfast_fuse::keeper::channel::Word;
use holdfast_fuse::keeper::held::{self, Held};
use holdfast_notes::Notes;
use holdfast_notes::kinds::{self, ONLY};
use holdfast_proto::pb;
use holdfast_volume::layers::{Layers, Setup};
use parking_lot::Mutex;
use prost::Message;
use std::collections::BTreeMap;
use std::ffi::{OsStr, OsString};
use std::io;
use std::os::unix::ffi::{OsStrExt, OsStringExt};
use std::path::Path;
use std::sync::Arc;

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
    pub(crate) fn inherit(order: &Word, inherited: &mut Held) -> Arc<Inputs> {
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
    pub fn settled_cache_dirs(&self) -> Option<&OsStr> {
        Some(OsStr::from_bytes(&self.earlier.cache_dirs)).filter(|dirs| self.follows_death && !dirs.is_empty())
    }

    /// Whether the last server has written this log. Then this one goes on if it cannot.
    pub fn had_log(&self, path: &Path) -> bool {
        self.earlier.logs.contains(&name_of(path))
    }

    pub(crate) fn earlier_settings(&self) -> Option<&pb::VolumeSettings> {
        self.earlier.settings.as_ref()
    }

    /// Makes a server of a past state go on with the same one, whatever `latest` means by now.
    pub(crate) fn pin_past(&self, setup: &mut Setup) -> Result<(), ClientError> {
        let Some(past) = &mut setup.past else { return Ok(()) };
        let pinned = Message::decode(&self.earlier.past[..]).ok().filter(|_| !self.earlier.past.is_empty());
        let lost = || ClientError::Failed("the notes of this mount do not name its past state".to_owned());
        past.request.pinned = Some(pinned.ok_or_else(lost)?);
        Ok(())
    }

    /// From now on, all files of operators are read through this.
    pub(crate) fn watch_reads(self: &Arc<Self>, config: &Config) {
        let (inputs, dir, fixed) = (self.clone(), config.mount.dir.clone(), config.paths.fixed.clone());
        text_file::read_through(Box::new(move |path, read| {
            inputs.read(path, &dir, fixed.iter().any(|fixed| fixed == path), read)
        }));
    }

    fn read(&self, path: &Path, dir: &Path, is_fixed: bool, read: text_file::Read) -> io::Result<String> {
        let is_starting = !self.state.lock().is_serving;
        // A pipe is empty by now, and a file in the mount would wait for this process.
        let is_unfit = || config::covers(dir, path) || path.metadata().is_ok_and(|file| !file.is_file());
        let text = match self.earlier.files.get(&name_of(path)).filter(|_| is_starting) {
            None => read(path)?,
            Some(copy) if (self.follows_death && is_fixed) || is_unfit() => copy.clone(),
            Some(copy) => read(path).unwrap_or_else(|error| {
                tracing::warn!(file = %path.printable(), %error, "cannot read a file again: using its old contents");
                copy.clone()
            }),
        };
        self.state.lock().files.insert(name_of(path), text.clone());
        Ok(text)
    }

    /// Notes what this server has started with, and returns the notes for the keeper.
    pub(crate) fn serves(&self, paths: &Paths, layers: &Layers) -> &Notes {
        let mut state = self.state.lock();
        state.is_serving = true;
        let cache_dirs: Vec<&OsStr> = paths.cache_dirs.iter().map(|dir| dir.as_os_str()).collect();
        let inputs = kinds::Inputs {
            files: std::mem::take(&mut state.files),
            settings: Some(layers.settings.clone()),
            past: layers.past().map(|past| past.pinned.encode_to_vec()).unwrap_or_default(),
            cache_dirs: OsString::into_vec(cache_dirs.join(OsStr::new(":"))),
            logs: paths.logs.iter().map(|log| name_of(log)).collect(),
        };
        self.notes.put(ONLY, &inputs);
        &self.notes
    }

    /// The server uses the files that it has read since its start.
    pub(crate) fn renewed(&self) {
        let Some(mut inputs) = self.notes.read().ok().and_then(|found| found.get::<kinds::Inputs>(ONLY)) else {
            return;
        };
        inputs.files.append(&mut self.state.lock().files);
        self.notes.put(ONLY, &inputs);
    }
}
