//! A request of the kernel, and its notes. They are removed after its reply. If the request comes again in the next
//! process, that finds them and does not repeat what has happened.

use crate::kinds::{COMMIT, OF_REQUESTS, STEPS};
use crate::log::{Key, Name, Note};
use crate::{Found, Notes};
use parking_lot::Mutex;

/// The identity of a request. Dropping it removes its notes.
#[derive(Debug)]
pub struct Request {
    notes: Notes,
    id: u64,
    /// What earlier processes have noted. None: the request is new.
    earlier: Option<Mutex<Found>>,
    names: Mutex<Vec<Name>>,
}

impl Request {
    /// The kernel never uses a number twice. None: this client keeps no notes.
    pub fn id(&self) -> Option<u64> {
        self.notes.are_on().then_some(self.id)
    }

    /// Whether an earlier process has begun it.
    pub fn is_repeated(&self) -> bool {
        self.earlier.is_some()
    }

    /// The key for a note of this request. `tag` tells its notes of one kind apart.
    pub fn key<T: Note>(&self, tag: u64) -> Option<Key> {
        let name = (T::KIND, (self.id()?, tag));
        let mut names = self.names.lock();
        if !names.contains(&name) {
            names.push(name);
        }
        Some(name.1)
    }

    /// What an earlier process has noted for it. Each note is given once.
    pub fn earlier<T: Note>(&self, tag: u64) -> Option<T> {
        let note = self.earlier.as_ref()?.lock().0.remove(&(T::KIND, (self.id, tag)))?;
        T::decode(note).ok()
    }
}

impl Drop for Request {
    fn drop(&mut self) {
        let names = self.names.get_mut();
        if !names.is_empty() {
            self.notes.edit(|edit| names.iter().for_each(|name| edit.erase(*name)));
        }
    }
}

impl Notes {
    pub fn request(&self, id: u64, is_repeated: bool) -> Request {
        let inherited = || self.0.as_ref().and_then(|shared| shared.inherited.lock().remove(&id)).unwrap_or_default();
        let earlier = is_repeated.then(inherited);
        let names = earlier.iter().flat_map(|earlier| earlier.0.keys().copied()).collect();
        Request { notes: self.clone(), id, earlier: earlier.map(Mutex::new), names: Mutex::new(names) }
    }

    /// Keeps the notes of the kernel's requests until those come again, and removes those of commits.
    pub fn inherit_requests(&self, found: &Found) {
        let Some(shared) = &self.0 else { return };
        for (name @ (_, (id, _)), value) in found.0.iter().filter(|((kind, _), _)| OF_REQUESTS.contains(kind)) {
            match *id {
                ..COMMIT => drop(shared.inherited.lock().entry(*id).or_default().0.insert(*name, value.clone())),
                // It goes together with its steps.
                STEPS => {}
                _ => self.edit(|edit| edit.erase(*name)),
            }
        }
    }

    /// Removes the notes of requests that will not come again: they were answered, or their callers were killed.
    pub fn forget_inherited(&self) {
        let inherited = self.0.as_ref().map(|shared| std::mem::take(&mut *shared.inherited.lock()));
        let names = inherited.iter().flatten().flat_map(|(_, found)| found.0.keys());
        self.edit(|edit| names.for_each(|name| edit.erase(*name)));
    }
}
