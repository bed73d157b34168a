//! The names of directories in the order of S3. The cluster orders them by a hash, so a gateway reads a whole
//! directory, sorts it, and keeps the result for the next pages. The memory for that is bounded.

use crate::metrics::SORTED_NAMES;
use crate::token::Stamp;
use crate::tree::Tree;
use futures::TryStreamExt;
use holdfast_common::error::ClientError;
use holdfast_common::{HasIno, Ino};
use holdfast_proto::pb::{self, FileKind};
use parking_lot::Mutex;
use std::collections::VecDeque;
use std::pin::pin;
use std::sync::Arc;

/// A directory with more names is large. Others are read for each page.
pub(crate) const SMALL_MAX: usize = 1000;
/// A directory with so many names is cut into windows of half as many. Each window reads the directory again.
const NAMES_MAX: usize = 4_000_000;
/// Directories with more names are read one at a time.
const SIDE_BY_SIDE_MAX: usize = 50_000;

/// Sorted names. That of a directory ends with a slash, which decides its place.
#[derive(Debug, Default)]
pub struct Window {
    dir: Ino,
    /// All changes through this one are in it.
    pub stamp: Stamp,
    pub names: Vec<Box<str>>,
    /// The directory has entries, with or without keys.
    pub has_entries: bool,
    /// Smaller names are left out.
    from: Box<str>,
    /// This name and greater ones are left out.
    pub until: Option<Box<str>>,
}

impl Window {
    fn covers(&self, name: &str) -> bool {
        *self.from <= *name && self.until.as_deref().is_none_or(|until| name < until)
    }

    /// Adds a name. At `max` names, only the first half from `wanted` on stays.
    fn add(&mut self, name: Box<str>, wanted: &str, max: usize) {
        if self.covers(&name) {
            self.names.push(name);
        }
        if self.names.len() >= max {
            self.from = wanted.into();
            self.names.retain(|name| **name >= *wanted);
            if self.names.len() > max / 2 {
                self.until = Some(self.names.select_nth_unstable(max / 2).1.clone());
                self.names.truncate(max / 2);
            }
        }
    }
}

#[derive(Debug, Default)]
pub struct Names {
    /// The one that was used last is at the back.
    windows: Mutex<VecDeque<Arc<Window>>>,
    turn: tokio::sync::Mutex<()>,
}

impl Names {
    /// A window that covers `from`. `seen`: the listing has begun at this stamp, so later changes may be missing.
    pub async fn of(
        &self,
        tree: &Tree,
        dir: &pb::Attr,
        from: &str,
        seen: Option<Stamp>,
    ) -> Result<Arc<Window>, ClientError> {
        let stamp = dir.ctime.map(|time| (time.sec, time.nsec)).unwrap_or_default();
        let fits = |window: &Arc<Window>| {
            let is_fresh = window.stamp == stamp || seen.is_some_and(|seen| window.stamp >= seen);
            window.dir == dir.ino() && is_fresh && window.covers(from)
        };
        if let Some(window) = self.find(fits) {
            return Ok(window);
        }
        let (mut window, mut turn) = (Window { dir: dir.ino(), stamp, ..Window::default() }, None);
        let mut entries = pin!(tree.entries(dir.ino(), false));
        while let Some(entry) = entries.try_next().await? {
            window.has_entries = true;
            if let Some(name) = name_of(&entry) {
                window.add(name, from, NAMES_MAX);
            }
            if window.names.len() > SIDE_BY_SIDE_MAX && turn.is_none() {
                turn = Some(self.turn.lock().await);
                if let Some(window) = self.find(fits) {
                    return Ok(window);
                }
            }
        }
        metrics::counter!(SORTED_NAMES).increment(window.names.len() as u64);
        match turn {
            Some(_) => tokio::task::block_in_place(|| window.names.sort_unstable()),
            None => window.names.sort_unstable(),
        }
        let window = Arc::new(window);
        if window.names.len() > SMALL_MAX {
            self.keep(window.clone());
        }
        Ok(window)
    }

    fn find(&self, fits: impl Fn(&Arc<Window>) -> bool) -> Option<Arc<Window>> {
        let mut windows = self.windows.lock();
        let at = windows.iter().position(fits)?;
        windows.remove(at).inspect(|window| windows.push_back(window.clone()))
    }

    fn keep(&self, window: Arc<Window>) {
        let mut windows = self.windows.lock();
        windows.retain(|old| (old.dir, &old.from) != (window.dir, &window.from));
        windows.push_back(window);
        while windows.iter().map(|window| window.names.len()).sum::<usize>() > NAMES_MAX {
            windows.pop_front();
        }
    }
}

/// None: no key can have it.
fn name_of(entry: &pb::DirEntry) -> Option<Box<str>> {
    let name = std::str::from_utf8(&entry.name).ok()?;
    match entry.kind() {
        FileKind::Directory => Some(format!("{name}/").into()),
        FileKind::Regular => Some(name.into()),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn windows_of_a_directory_that_is_too_large_have_each_name_once() {
        let name = |number: u32| Box::from(format!("{number:03}"));
        let (mut listed, mut next) = (Vec::new(), Some(Box::from("")));
        while let Some(from) = next {
            let mut window = Window::default();
            (0..101).for_each(|number| window.add(name(number * 37 % 101), &from, 10));
            assert!(window.names.len() < 10 && window.covers(&from));
            window.names.sort();
            listed.extend(window.names);
            next = window.until;
        }
        assert_eq!(listed, (0..101).map(name).collect::<Vec<_>>());
    }
}
