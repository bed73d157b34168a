//! The request that a task works on, and its notes. They are removed after its reply. If the request comes again in the
//! next process, that finds them and does not repeat what has happened.

use crate::kinds::{COMMIT, OF_REQUESTS, STEPS};
use crate::log::{Key, Name, Note};
use crate::{Found, Notes};
use std::cell::RefCell;
use std::future::Future;

tokio::task_local! {
    static CURRENT: RefCell<Request>;
}

/// Dropping it removes its notes.
#[derive(Debug)]
pub struct Request {
    notes: Notes,
    id: u64,
    /// What earlier processes have noted. None: the request is new.
    earlier: Option<Found>,
    names: Vec<Name>,
}

impl Request {
    /// `work` is the current request whenever it runs.
    pub fn run<F: Future>(self, work: F) -> impl Future<Output = F::Output> {
        CURRENT.scope(RefCell::new(self), work)
    }
}

impl Drop for Request {
    fn drop(&mut self) {
        if !self.names.is_empty() {
            self.notes.edit(|edit| self.names.iter().for_each(|name| edit.erase(*name)));
        }
    }
}

/// The number of the current request. The kernel never uses one twice.
pub fn id() -> Option<u64> {
    CURRENT.try_with(|current| current.borrow().notes.are_on().then_some(current.borrow().id)).ok()?
}

/// Whether an earlier process has begun the current request.
pub fn is_repeated() -> bool {
    CURRENT.try_with(|current| current.borrow().earlier.is_some()).unwrap_or(false)
}

/// The key for a note of the current request. `tag` tells its notes of one kind apart.
pub fn key<T: Note>(tag: u64) -> Option<Key> {
    let name = (T::KIND, (id()?, tag));
    CURRENT.with(|current| {
        let names = &mut current.borrow_mut().names;
        if !names.contains(&name) {
            names.push(name);
        }
    });
    Some(name.1)
}

/// What an earlier process has noted for the current request. Each note is given once.
pub fn earlier<T: Note>(tag: u64) -> Option<T> {
    let take = |current: &RefCell<Request>| {
        let current = &mut *current.borrow_mut();
        current.earlier.as_mut()?.0.remove(&(T::KIND, (current.id, tag)))
    };
    T::decode(CURRENT.try_with(take).ok()??).ok()
}

impl Notes {
    pub fn request(&self, id: u64, is_repeated: bool) -> Request {
        let inherited = || self.0.as_ref().and_then(|shared| shared.inherited.lock().remove(&id)).unwrap_or_default();
        let earlier = is_repeated.then(inherited);
        let names = earlier.iter().flat_map(|earlier| earlier.0.keys().copied()).collect();
        Request { notes: self.clone(), id, earlier, names }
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
