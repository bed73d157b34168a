//! Pure: which objects of a listing are wanted, and which of them stand in the way of a directory.

use crate::wildcard::Wildcard;
use holdfast_blocks::object::source::Entry;
use holdfast_proto::import::names_in;
use std::str::FromStr;

/// A pattern of the shell. Without a slash it matches any name in a key, and with one the key from its beginning. What
/// matches a directory matches all below it.
#[derive(Clone, Debug)]
pub struct Pattern {
    names: Vec<Wildcard>,
    is_anchored: bool,
}

impl FromStr for Pattern {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Pattern, &'static str> {
        let is_anchored = text.trim_end_matches('/').contains('/');
        let names: Vec<_> = text.split('/').filter(|name| !name.is_empty()).map(Wildcard::new).collect();
        let names = Some(names).filter(|names| !names.is_empty());
        Ok(Pattern { names: names.ok_or("write a pattern such as '*.parquet' or 'logs/2026-*'")?, is_anchored })
    }
}

impl Pattern {
    fn matches(&self, key: &[u8]) -> bool {
        match self.is_anchored {
            true => names_in(key).count() >= self.names.len() && self.may_match_below(key),
            false => names_in(key).any(|name| self.names.iter().all(|wildcard| wildcard.matches(name))),
        }
    }

    /// Whether it can match a key in a folder.
    fn may_match_below(&self, folder: &[u8]) -> bool {
        !self.is_anchored || self.names.iter().zip(names_in(folder)).all(|(wildcard, name)| wildcard.matches(name))
    }
}

#[derive(Clone, Debug, Default)]
pub struct Patterns {
    /// Empty: all keys.
    pub include: Vec<Pattern>,
    pub exclude: Vec<Pattern>,
}

impl Patterns {
    pub fn choose(&self, key: &[u8]) -> bool {
        let any = |patterns: &[Pattern]| patterns.iter().any(|pattern| pattern.matches(key));
        (self.include.is_empty() || any(&self.include)) && !any(&self.exclude)
    }

    /// False: no key in this folder is chosen, so nobody needs to list it.
    pub(crate) fn may_choose_below(&self, folder: &[u8]) -> bool {
        (self.include.is_empty() || self.include.iter().any(|pattern| pattern.may_match_below(folder)))
            && !self.exclude.iter().any(|pattern| pattern.matches(folder))
    }
}

/// Makes the empty object `a_$folder$`, as Hadoop and EMR write it, the folder marker `a/`. None: it marks the top.
pub(super) fn without_hadoop_marker(mut entry: Entry) -> Option<Entry> {
    if let Some(folder) = entry.key.strip_suffix(b"_$folder$").filter(|_| entry.size == 0) {
        let folder = Some(folder.strip_suffix(b"/").unwrap_or(folder)).filter(|folder| !folder.is_empty())?;
        entry.key = [folder, b"/"].concat().into();
    }
    Some(entry)
}

/// Finds `a` beside `a/b`. The directory gets the name, because many objects may be in it. A store lists `a` first, so
/// an object is held back until the listing has passed the place of its directory.
#[derive(Default)]
pub struct Clashes {
    /// Each key is the beginning of the next one.
    held: Vec<Entry>,
}

impl Clashes {
    /// Takes the next entries, and returns those whose fate is known.
    pub fn sift(&mut self, entries: impl Iterator<Item = Entry>) -> Vec<Entry> {
        let mut known = Vec::new();
        for entry in entries {
            let follows = |held: &Entry| entry.key.strip_prefix(&held.key[..]).and_then(|rest| rest.first().copied());
            while let Some(mut held) = self.held.pop_if(|held| follows(held).is_none_or(|byte| byte >= b'/')) {
                match (follows(&held), held.size) {
                    // Some tools mark a folder in this way.
                    (Some(b'/'), 0) => held.key = [&held.key[..], b"/"].concat().into(),
                    (Some(b'/'), _) => held.obstacle = Some("other objects need a directory of this name"),
                    _ => {}
                }
                known.push(held);
            }
            if entry.key.ends_with(b"/") { known.push(entry) } else { self.held.push(entry) }
        }
        known
    }

    /// At the end of the listing.
    pub fn rest(&mut self) -> Vec<Entry> {
        std::mem::take(&mut self.held)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_pattern_matches_a_name_anywhere_or_a_path_from_the_top() {
        let matches = |pattern: &str, key: &str| pattern.parse::<Pattern>().expect("a pattern").matches(key.as_bytes());
        assert!(matches("*.log", "a/b.log") && matches("tmp/", "a/tmp/b") && matches("a/*", "a/b/c"));
        assert!(matches("/a", "a/b") && !matches("/a", "b/a") && !matches("a/*.log", "a/b/c.log"));
        assert!(!matches("*.log", "a.log.gz") && "/".parse::<Pattern>().is_err());
        assert!(!matches("[z-a]", "a") && !matches("a\\", "a"), "the shell takes these too");
    }

    #[test]
    fn an_object_gives_way_to_the_directory_of_its_name_also_across_pages() {
        let listed = [("a", 1), ("a.txt", 1), ("a.txt/c", 1), ("a/b", 1), ("b", 0), ("b/c", 1), ("c", 1), ("cd", 1)];
        let mut clashes = Clashes::default();
        let entry = |(key, size): (&'static str, u64)| Entry { key: key.into(), size, ..Entry::default() };
        let mut known: Vec<Entry> = listed.into_iter().flat_map(|one| clashes.sift([entry(one)].into_iter())).collect();
        known.extend(clashes.rest());
        let keys = |is_stopped| {
            let chosen = known.iter().filter(|entry| entry.obstacle.is_some() == is_stopped);
            chosen.map(|entry| String::from_utf8_lossy(&entry.key).into_owned()).collect::<Vec<_>>()
        };
        assert_eq!(keys(true), ["a.txt", "a"]);
        assert_eq!(keys(false), ["a.txt/c", "a/b", "b/", "b/c", "c", "cd"]);
    }
}
