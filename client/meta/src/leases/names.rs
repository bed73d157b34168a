//! Pure: the cached names of one directory, in the order of its listing, and the memory that they take.

use holdfast_proto::name::cookie;
use std::collections::BTreeMap;
use std::ops::Bound::{Excluded, Unbounded};

/// Memory of a name without its text: its share of a tree node, and the header of its allocation.
pub(super) const NAME_BYTES: usize = 96;

/// A cached name. It counts only while `State::is_current`.
#[derive(Clone, Copy, Debug)]
pub(super) struct Name {
    /// 0: the name is absent.
    pub ino: u64,
    /// When that was true.
    pub log_index: u64,
}

/// Names by their cookie. Of two names with the same cookie, only the first is cached.
#[derive(Debug, Default)]
pub(super) struct Names {
    by_cookie: BTreeMap<u64, (Box<[u8]>, Name)>,
    text_bytes: usize,
}

impl Names {
    pub fn len(&self) -> usize {
        self.by_cookie.len()
    }

    pub fn bytes(&self) -> usize {
        self.len() * NAME_BYTES + self.text_bytes
    }

    pub fn get(&self, text: &[u8]) -> Option<&Name> {
        let (found, name) = self.by_cookie.get(&cookie(text))?;
        (**found == *text).then_some(name)
    }

    /// False: another name has its cookie.
    pub fn insert(&mut self, text: &[u8], name: Name) -> bool {
        let (found, cached) = self.by_cookie.entry(cookie(text)).or_insert_with(|| {
            self.text_bytes += text.len();
            (text.into(), name)
        });
        let is_same = **found == *text;
        if is_same {
            *cached = name;
        }
        is_same
    }

    pub fn remove(&mut self, text: &[u8]) {
        if self.get(text).is_some() {
            self.by_cookie.remove(&cookie(text));
            self.text_bytes -= text.len();
        }
    }

    pub fn after(&self, cookie: u64) -> impl Iterator<Item = (&[u8], &Name)> {
        self.by_cookie.range((Excluded(cookie), Unbounded)).map(|(_, (text, name))| (&**text, name))
    }
}
