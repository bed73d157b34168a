//! Pure: the mark that an export leaves on each object. It says which bytes the object has. Its seal fits only one
//! volume, one key and one state of the object, so a copy or a changed object is not taken for the export's own.

use aws_lc_rs::digest::{Context, SHA256};
use std::fmt;

/// Begins a mark as text. Three fingerprints of DIGITS each follow: layout, content and seal.
const START: &str = "export1-";
const DIGITS: usize = 32;

/// The first half of a SHA-256. The default stands for none.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Fingerprint(u128);

impl Fingerprint {
    pub fn of(bytes: &[u8]) -> Fingerprint {
        Fingerprinter::default().with(bytes).finish()
    }
}

impl fmt::Display for Fingerprint {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:0DIGITS$x}", self.0)
    }
}

/// Makes the fingerprint of a list of values.
#[derive(Clone)]
pub struct Fingerprinter(Context);

impl Default for Fingerprinter {
    fn default() -> Fingerprinter {
        Fingerprinter(Context::new(&SHA256))
    }
}

impl Fingerprinter {
    #[must_use]
    pub fn with(mut self, value: &[u8]) -> Fingerprinter {
        self.0.update(&(value.len() as u64).to_be_bytes());
        self.0.update(value);
        self
    }

    pub fn finish(self) -> Fingerprint {
        Fingerprint(self.0.finish().as_ref().iter().take(16).fold(0, |sum, byte| (sum << 8) | u128::from(*byte)))
    }
}

/// The default is the mark of a folder.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Mark {
    /// Of the file's size and pieces. Slices never change, so equal pieces show equal bytes.
    pub layout: Fingerprint,
    /// Of the bytes, if they were all known before the upload began.
    pub content: Fingerprint,
}

/// Writes and reads the marks of one volume. A mark is written once for each name of the volume.
#[derive(Clone)]
pub struct Seal(Vec<Fingerprinter>);

impl Seal {
    pub fn new(volume: &[u8]) -> Seal {
        Seal(vec![Fingerprinter::default().with(volume)])
    }

    /// Adds a name that the volume keeps when it moves. The attribute of a file has room for two marks.
    #[must_use]
    pub fn with_lasting_name(mut self, name: &str) -> Seal {
        self.0.truncate(1);
        self.0.push(Fingerprinter::default().with(b"lasting").with(name.as_bytes()));
        self
    }

    /// `state`: what the store changes when somebody writes the object, if the mark would outlast that.
    pub fn text(&self, key: &str, state: &str, mark: Mark) -> String {
        self.texts(key, state, mark).collect::<Vec<_>>().join(".")
    }

    fn texts(&self, key: &str, state: &str, mark: Mark) -> impl Iterator<Item = String> {
        let open = format!("{START}{}{}", mark.layout, mark.content);
        self.0.iter().map(move |name| {
            let seal = name.clone().with(key.as_bytes()).with(state.as_bytes()).with(open.as_bytes()).finish();
            format!("{open}{seal}")
        })
    }

    /// The mark in a text that may have more around it. None unless its seal fits.
    pub fn mark(&self, key: &str, state: &str, text: &str) -> Option<Mark> {
        let fits = |(rest, mark): &(&str, Mark)| self.texts(key, state, *mark).any(|own| rest.starts_with(&own));
        marks_in(text).find(fits).map(|(_, mark)| mark)
    }
}

/// All marks in a text, whatever their seals, each with the text from its beginning on.
pub(super) fn marks_in(text: &str) -> impl Iterator<Item = (&str, Mark)> {
    text.match_indices(START).filter_map(|(at, _)| {
        let digits = |number: usize| text[at + START.len()..].get(number * DIGITS..(number + 1) * DIGITS);
        let fingerprint = |number| u128::from_str_radix(digits(number)?, 16).ok().map(Fingerprint);
        Some((&text[at..], Mark { layout: fingerprint(0)?, content: fingerprint(1)? }))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn sample() -> (Seal, Mark, String) {
        let seal = Seal::new(b"volume");
        let mark = Mark { layout: Fingerprint::of(b"pieces"), content: Fingerprint::of(b"bytes") };
        let text = seal.text("a/b", "7", mark);
        (seal, mark, text)
    }

    #[test]
    fn a_mark_counts_only_for_its_volume_key_and_state() {
        let (seal, mark, text) = sample();
        assert_eq!(seal.mark("a/b", "7", &format!("<href>/export1-x</href><mark>{text}</mark>")), Some(mark));
        assert_eq!(seal.mark("b", "7", &text), None);
        assert_eq!(seal.mark("a/b", "8", &text), None);
        assert_eq!(Seal::new(b"other").mark("a/b", "7", &text), None);
    }

    #[test]
    fn marks_of_this_release_stay_valid() {
        let open = "export1-9e4fba3cdf5801b7c372fd5a183c9d75613edf0b9369d568e4234af6f1adfbc3";
        assert_eq!(sample().2, format!("{open}a81eb1b1c25b926a7578d1516cafb8a0"));
    }

    #[test]
    fn a_mark_counts_under_either_name_of_its_volume() {
        let (old, mark, old_text) = sample();
        let seal = |uuid: &[u8], name| Seal::new(uuid).with_lasting_name(name);
        let text = seal(b"volume", "v-01/").text("a/b", "7", mark);
        assert_eq!([&old, &seal(b"moved", "v-01/")].map(|seal| seal.mark("a/b", "7", &text)), [Some(mark); 2]);
        assert_eq!(seal(b"volume", "v-01/").mark("a/b", "7", &old_text), Some(mark));
        assert_eq!(seal(b"other", "v-02/").mark("a/b", "7", &text), None);
    }

    #[test]
    fn no_damaged_mark_counts() {
        let (seal, _, text) = sample();
        for at in 0..text.len() {
            assert_eq!(seal.mark("a/b", "7", &text[..at]), None);
            for other in ["", "0", "f", "F", "+", "\0", "é", "\u{10ffff}", START] {
                let damaged = format!("{}{other}{}", &text[..at], &text[at + 1..]);
                assert_eq!(seal.mark("a/b", "7", &damaged).is_some(), damaged.contains(&text), "{damaged}");
            }
        }
    }
}
