//! Imports: finds the blocks of imported slices in their sources. A block is known by its name alone, in caches as
//! here. So a reader first notes the origins of the pieces that it is about to read, and pins them while it waits.

use crate::error::{BlockError, Flaw};
use crate::group::Shown;
use crate::keys::BlockName;
use crate::object::rates::Rates;
use crate::object::source::Source;
use crate::object::{Extent, ObjectError, Priority, Store};
use bytes::Bytes;
use holdfast_common::error::ClientError;
use holdfast_common::lru::Lru;
use holdfast_proto::pb;
use parking_lot::Mutex;
use std::collections::HashMap;
use std::ops::Range;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

/// Memory of the origins that were used last. All that are pinned are kept too.
const NOTED_BYTES_MAX: usize = 32 << 20;
const NOTE_BYTES: usize = 200;

/// What people can do about an object that has changed.
pub const REMEDY: &str = "put that version back, or run `holdfast import` again (with --delete for objects that are \
                          gone). That leaves files that were changed, renamed, linked or cloned here, and those in \
                          snapshots and the trash: remove such a file, or its snapshot. If the source has moved, use \
                          `holdfast import --moved-from`";

/// Where an imported slice is.
struct Noted {
    origin: pb::Origin,
    block_bytes: u32,
    shown: Option<Shown>,
    pins: Arc<()>,
}

/// Keeps the origin of a slice known, however many others are noted meanwhile.
pub struct Pin(#[allow(dead_code, reason = "it is only counted")] Arc<()>);

struct Reached {
    /// What the cluster has said of it, without its count of bytes.
    told: pb::SourceReply,
    source: Result<Arc<Source>, ObjectError>,
    /// A read has failed since, so the cluster may have other credentials, or another place.
    is_doubtful: bool,
}

#[derive(Default)]
struct State {
    noted: Lru<u64, Arc<Noted>>,
    sources: HashMap<u64, Reached>,
    renewals: u64,
}

pub struct Imports {
    rates: Arc<Rates>,
    state: Mutex<State>,
    /// The proxy of a token. It is the source of all pieces, and their origins have its keys.
    proxy: OnceLock<Store>,
}

/// Opens a source as the cluster describes it.
///
/// # Errors
/// Its credentials are missing, or a setting is wrong.
pub fn open_source(told: &pb::SourceReply, rates: Arc<Rates>) -> Result<Source, ClientError> {
    let source = told.source.clone().unwrap_or_default();
    if source.needs_credentials && told.credentials.is_none() {
        let pb::Source { kind, url, .. } = source;
        return Err(ClientError::Failed(format!(
            "the cluster has no credentials for {url}, because backups and dumps lack them: run `holdfast import \
             --update-credentials --storage {kind} --bucket {url}`"
        )));
    }
    Source::open(&source.storage(told.credentials.clone()), rates)
}

impl Imports {
    pub fn new(rates: Arc<Rates>) -> Imports {
        let noted = Lru::sparing(NOTED_BYTES_MAX, |noted: &Arc<Noted>| Arc::strong_count(&noted.pins) > 1);
        Imports { rates, state: State { noted, ..State::default() }.into(), proxy: OnceLock::new() }
    }

    /// For the client of a token, whose pieces are masked (proto/src/mask.rs). Call it once, before the first read.
    pub fn read_from_proxy(&self, proxy: Store) {
        self.proxy.get_or_init(|| proxy);
    }

    pub fn reads_from_proxy(&self) -> bool {
        self.proxy.get().is_some()
    }

    /// Remembers where the imported ones of these pieces are, for long enough to read them.
    pub fn note<'a>(&self, pieces: impl IntoIterator<Item = &'a pb::Piece>, block_bytes: u32) {
        self.note_in(None, pieces, block_bytes);
    }

    /// The same for pieces of this file. Only they can be read through a cache group.
    pub fn note_in<'a>(&self, ino: Option<u64>, pieces: impl IntoIterator<Item = &'a pb::Piece>, block_bytes: u32) {
        for (piece, origin) in pieces.into_iter().filter_map(|piece| Some((piece, piece.origin.as_ref()?))) {
            let (slice_id, shown) = (piece.slice_id, ino.map(|ino| Shown { ino, chunk: piece.chunk }));
            let mut state = self.state.lock();
            if state.noted.get(&slice_id).is_some_and(|old| shown.is_none() || old.shown == shown) {
                continue;
            }
            let bytes = NOTE_BYTES + origin.text_bytes();
            // A copy, because the key is a part of the whole answer, which would stay in memory.
            let origin = pb::Origin { key: Bytes::copy_from_slice(&origin.key), ..(**origin).clone() };
            let pins = state.noted.peek(&slice_id).map(|old| old.pins.clone()).unwrap_or_default();
            state.noted.insert_weighed(slice_id, Arc::new(Noted { origin, block_bytes, shown, pins }), bytes);
        }
    }

    /// For the time of a read. None: the slice is not imported.
    pub fn pin(&self, slice_id: u64) -> Option<Pin> {
        self.noted(slice_id).map(|noted| Pin(noted.pins.clone()))
    }

    /// Whether a slice was noted as imported.
    pub fn has(&self, slice_id: u64) -> bool {
        self.noted(slice_id).is_some()
    }

    /// Whether a slice was noted, and the way to its source is known.
    pub fn reaches(&self, slice_id: u64) -> bool {
        self.noted(slice_id).is_some_and(|noted| !self.wants(noted.origin.source))
    }

    /// None: the slice is not imported.
    pub(crate) fn shown(&self, slice_id: u64) -> Option<Option<Shown>> {
        self.noted(slice_id).map(|noted| noted.shown)
    }

    /// Whether the cluster should be asked how to reach a source.
    pub fn wants(&self, source: u64) -> bool {
        self.proxy.get().is_none()
            && self.state.lock().sources.get(&source).is_none_or(|known| known.is_doubtful || known.source.is_err())
    }

    /// Takes the cluster's answer.
    pub fn reach(&self, id: u64, mut told: pb::SourceReply) {
        told.source.get_or_insert_default().shown_bytes = 0;
        if let Some(known) = self.state.lock().sources.get_mut(&id).filter(|known| known.told == told) {
            known.is_doubtful = false;
            return;
        }
        // The import has worked with these settings.
        let opened = open_source(&told, self.rates.clone()).inspect(Source::trust_settings);
        let source = opened.map(Arc::new).map_err(ObjectError::refused);
        let mut state = self.state.lock();
        state.sources.insert(id, Reached { told, source, is_doubtful: false });
        state.renewals += 1;
    }

    /// Grows whenever a source gets other settings or credentials.
    pub fn renewals(&self) -> u64 {
        self.state.lock().renewals
    }

    /// The URL of a source that was reached.
    pub fn url(&self, source: u64) -> Option<String> {
        Some(self.state.lock().sources.get(&source)?.told.source.as_ref()?.url.clone())
    }

    /// How long the slowest source takes for `len` bytes, as far as that was measured.
    pub fn read_time(&self, len: u64) -> Option<Duration> {
        self.state.lock().sources.values().filter_map(|known| known.source.as_ref().ok()?.read_time(len)).max()
    }

    /// A range of a block, without what is behind its end. None: the block is not imported.
    pub(crate) async fn get(
        &self,
        name: BlockName,
        range: Range<u64>,
        priority: Priority<'_>,
    ) -> Option<Result<Bytes, BlockError>> {
        let noted = self.noted(name.slice_id)?;
        let start = noted.origin.offset + u64::from(name.index) * u64::from(noted.block_bytes);
        let range = start + range.start..start + range.end.min(name.len.into());
        let read = match (self.proxy.get(), self.source(&noted)) {
            (Some(proxy), _) => {
                proxy.read(&String::from_utf8_lossy(&noted.origin.key), Extent::Range(range), priority).await
            }
            (None, Some(source)) => async { source?.read(&noted.origin, range, priority).await }.await,
            (None, None) => return Some(Err(BlockError::Flawed(name, Flaw::NoSource))),
        };
        Some(read.map_err(|error| {
            self.state.lock().sources.entry(noted.origin.source).and_modify(|known| known.is_doubtful = true);
            match error {
                ObjectError::NotFound(_) => BlockError::Flawed(name, Flaw::Changed),
                error => BlockError::Store(error),
            }
        }))
    }

    /// An error that names the object of a block, if that is imported, and the remedy.
    pub(crate) fn explain(&self, error: BlockError) -> ClientError {
        let explained = || {
            let BlockError::Flawed(name, flaw @ Flaw::Changed) = error else { return None };
            let noted = self.noted(name.slice_id)?;
            let (object, version) = (self.source(&noted)?.ok()?.name_of(&noted.origin.key), &noted.origin.version);
            Some(ClientError::Damaged(format!("object {object}, imported as version {version}: {flaw}; {REMEDY}")))
        };
        explained().unwrap_or_else(|| error.into())
    }

    fn noted(&self, slice_id: u64) -> Option<Arc<Noted>> {
        self.state.lock().noted.get(&slice_id).cloned()
    }

    fn source(&self, noted: &Noted) -> Option<Result<Arc<Source>, ObjectError>> {
        Some(self.state.lock().sources.get(&noted.origin.source)?.source.clone())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_origin_is_forgotten_among_many_others_unless_it_is_pinned() {
        let imports = Imports::new(Arc::default());
        let piece = |slice_id| pb::Piece { slice_id, origin: Some(Box::default()), ..pb::Piece::default() };
        let note_many = || (3..3 * (NOTED_BYTES_MAX / NOTE_BYTES) as u64).for_each(|id| imports.note([&piece(id)], 1));
        imports.note(&[piece(1), piece(2)], 1);
        let pin = imports.pin(1);
        imports.note_in(Some(7), [&piece(1)], 1);
        note_many();
        assert!(imports.has(1) && !imports.has(2));
        drop(pin);
        note_many();
        assert!(!imports.has(1));
    }
}
