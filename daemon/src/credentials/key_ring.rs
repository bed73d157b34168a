//! Keys in files, and what they encrypt: AES-256-GCM. A value is bound to its place (`context`): at another place it
//! does not decrypt.

use crate::credentials::secret;
use crate::files::{key_file, text_file};
use aws_lc_rs::aead::{AES_256_GCM, Aad, LessSafeKey, NONCE_LEN, Nonce, UnboundKey};
use aws_lc_rs::digest::{SHA256, digest};
use std::fmt;
use std::path::{Path, PathBuf};

/// A node that has no `secrets.key` reads the file with this further extension. So copying that one replaces no key.
pub const FALLBACK: &str = "default";
const KEY_BYTES: usize = 32;
const KEY_DIGITS: usize = 2 * KEY_BYTES;
/// The first bytes of a key's hash. They stand before each value that the key encrypted.
const ID_BYTES: usize = 4;

struct Key {
    id: [u8; ID_BYTES],
    key: LessSafeKey,
}

impl Key {
    /// 64 hex digits.
    fn parse(line: &str) -> Option<Key> {
        let bytes = hex::decode(line).ok().filter(|_| line.len() == KEY_DIGITS)?;
        let hash = digest(&SHA256, &bytes);
        let id = hash.as_ref().first_chunk::<ID_BYTES>()?;
        Some(Key { id: *id, key: LessSafeKey::new(UnboundKey::new(&AES_256_GCM, &bytes).ok()?) })
    }

    fn open(&self, context: &str, sealed: &[u8]) -> Option<Vec<u8>> {
        let (id, rest) = sealed.split_first_chunk::<ID_BYTES>()?;
        let (nonce, value) = rest.split_first_chunk::<NONCE_LEN>()?;
        if *id != self.id {
            return None;
        }
        let mut value = value.to_vec();
        let with = Nonce::assume_unique_for_key(*nonce);
        let len = self.key.open_in_place(with, Aad::from(context.as_bytes()), &mut value).ok()?.len();
        value.truncate(len);
        Some(value)
    }
}

/// A line without the quotes and the empty cells that a spreadsheet adds.
fn cell(line: &str) -> &str {
    let is_padding = |letter: char| letter.is_whitespace() || matches!(letter, '"' | ',');
    // At the start of a line, a semicolon begins a comment.
    line.trim_end_matches(|letter| is_padding(letter) || letter == ';').trim_start_matches(is_padding)
}

/// The digits of a line, without a label before them, and without what paper, mail and chat add around and between.
///
/// # Errors
/// The line has other letters. It is never skipped, because it may be the key that should encrypt.
fn digits_in(line: &str) -> Result<String, String> {
    let is_filler = |letter: &char| {
        letter.is_whitespace() || "\"'`>-:\u{ad}\u{200b}".contains(*letter) || matches!(letter, '\u{2010}'..='\u{201f}')
    };
    let is_digit = |letter: char| letter.is_ascii_hexdigit();
    let is_label = |text: &str| {
        let is_words = text.chars().any(|letter| letter.is_alphabetic() && !is_digit(letter));
        // A damaged key has more digits in a row than a word, and more in all than a title.
        let has_run = text.split(|letter| !is_digit(letter)).any(|run| run.len() >= KEY_DIGITS / 4);
        is_words && !has_run && text.chars().filter(|letter| is_digit(*letter)).count() < KEY_DIGITS / 2
    };
    let line = cell(text_file::without_comment(cell(line)));
    let line = line.split_once([':', '=']).filter(|(label, _)| is_label(label)).map_or(line, |(_, rest)| rest);
    let letters: String = line.chars().filter(|letter| !is_filler(letter)).collect();
    let digits = letters.strip_prefix("0x").unwrap_or(&letters);
    match digits.chars().position(|letter| !is_digit(letter)) {
        None => Ok(digits.to_owned()),
        Some(_) if digits.chars().filter(|letter| is_digit(*letter)).count() * 4 < digits.len() * 3 => {
            Err("it is no key of 64 hex digits; a comment begins with #".to_owned())
        }
        Some(at) => Err(format!("character {} of the key is none of 0-9 and a-f, such as O for 0 or l for 1", at + 1)),
    }
}

/// The first of these files that can be read, and has the key with this fingerprint.
pub fn file_with(fingerprint: u32, files: &[PathBuf]) -> Option<PathBuf> {
    files.iter().find(|file| KeyRing::load(file).is_ok_and(|keys| keys.fingerprints().contains(&fingerprint))).cloned()
}

/// The fingerprint of the key that has encrypted this value.
pub fn fingerprint_in(sealed: &[u8]) -> Option<u32> {
    sealed.first_chunk().copied().map(u32::from_be_bytes)
}

/// The first key encrypts, and every key decrypts. So a new key is written in front of the old ones.
#[derive(Default)]
pub struct KeyRing(Vec<Key>);

// Written by hand, so that no key is ever logged.
impl fmt::Debug for KeyRing {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "KeyRing({} keys)", self.0.len())
    }
}

impl KeyRing {
    /// Reads keys from a file. Each begins in a new line. A comment begins with #.
    ///
    /// # Errors
    /// The file cannot be read, is open to all users, or is damaged. The message says what to do.
    pub fn load(path: &Path) -> Result<KeyRing, String> {
        let name = secret::shown(path);
        let text = key_file::read(path).map_err(|error| format!("cannot use the key file {name}: {error}"))?;
        let advice = "correct the file from your copy of the key, because no new key opens what this one has encrypted";
        KeyRing::parse(&text).map_err(|why| format!("{name}, {why}; {advice}"))
    }

    /// # Errors
    /// The first line that is wrong, and why. The message has no digit of a key.
    pub fn parse(text: &str) -> Result<KeyRing, String> {
        let wrong_length =
            |line: usize, count: usize| format!("line {line}: the key has {count} hex digits instead of 64");
        let mut keys = Vec::new();
        // A key may go on in the next lines. These are its digits so far, and its first line.
        let mut begun = String::new();
        let mut first = 1;
        for (number, line) in (1..).zip(text.lines()) {
            let digits = digits_in(line).map_err(|why| format!("line {number}: {why}"))?;
            if begun.is_empty() {
                first = number;
            } else if digits.len() == KEY_DIGITS {
                return Err(wrong_length(first, begun.len()));
            }
            begun += &digits;
            if begun.len() >= KEY_DIGITS {
                keys.push(Key::parse(&begun).ok_or_else(|| wrong_length(first, begun.len()))?);
                begun.clear();
            }
        }
        if !begun.is_empty() {
            return Err(wrong_length(first, begun.len()));
        }
        if keys.is_empty() { Err("line 1: the file has no key".to_owned()) } else { Ok(KeyRing(keys)) }
    }

    /// Adds the keys of this machine's key files. Only for decrypting: they belong to different volumes.
    pub fn with_those_of_machine(mut self) -> KeyRing {
        let rings = crate::process::machine::key_files().into_iter().filter_map(|file| KeyRing::load(&file).ok());
        self.0.extend(rings.flat_map(|ring| ring.0));
        self
    }

    /// Adds keys after those that it has.
    pub fn followed_by(mut self, others: KeyRing) -> KeyRing {
        self.0.extend(others.0);
        self
    }

    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Identifies each key without revealing it. The newest comes first.
    pub fn fingerprints(&self) -> Vec<u32> {
        self.0.iter().map(|key| u32::from_be_bytes(key.id)).collect()
    }

    /// Key id, nonce, encrypted value and tag. None without a key, and for values of many gigabytes.
    pub fn seal(&self, context: &str, value: &[u8]) -> Option<Vec<u8>> {
        let newest = self.0.first()?;
        let nonce = crate::process::random::bytes::<NONCE_LEN>();
        let mut sealed = value.to_vec();
        let with = Nonce::assume_unique_for_key(nonce);
        newest.key.seal_in_place_append_tag(with, Aad::from(context.as_bytes()), &mut sealed).ok()?;
        Some([&newest.id[..], &nonce, &sealed].concat())
    }

    /// None if no key decrypts the value in this context.
    pub fn open(&self, context: &str, sealed: &[u8]) -> Option<Vec<u8>> {
        self.0.iter().find_map(|key| key.open(context, sealed))
    }

    /// Whether the newest key encrypted this.
    pub fn is_newest(&self, sealed: &[u8]) -> bool {
        self.0.first().is_some_and(|newest| sealed.starts_with(&newest.id))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn ring(digits: &str) -> KeyRing {
        let lines: Vec<String> = digits.chars().map(|digit| digit.to_string().repeat(2 * KEY_BYTES)).collect();
        KeyRing::parse(&format!("# a comment\n{}\n", lines.join("\n\n"))).expect("keys")
    }

    #[test]
    fn a_value_opens_with_its_key_in_its_place_only() {
        let (one, two, both) = (ring("1"), ring("2"), ring("21"));
        let sealed = one.seal("here", b"hunter2").expect("seals");
        assert!(!sealed.windows(7).any(|part| part == b"hunter2"));
        assert_eq!(one.open("here", &sealed).as_deref(), Some(&b"hunter2"[..]));
        assert_eq!(both.open("here", &sealed).as_deref(), Some(&b"hunter2"[..]));
        assert_eq!((two.open("here", &sealed), one.open("there", &sealed)), (None, None));
        assert!(one.is_newest(&sealed) && !both.is_newest(&sealed));
        assert_eq!(one.open("here", &sealed[..9]), None);
        assert!(KeyRing::default().seal("here", b"x").is_none());
    }

    #[test]
    fn a_key_survives_a_spreadsheet() {
        for form in ["\"KEY\"", "KEY,,\n,,", "\"# old, new\";\n\"KEY\";\n;", ",KEY\t"] {
            let keys = KeyRing::parse(&form.replace("KEY", &"1".repeat(64))).expect(form);
            assert_eq!(keys.fingerprints(), ring("1").fingerprints());
        }
    }

    #[test]
    fn a_line_that_is_no_key_is_named() {
        let key = "1".repeat(64);
        for (text, why) in [
            ("# a\nnonsense".to_owned(), "line 2: it is no key"),
            ("\n".to_owned(), "line 1: the file has no key"),
            (format!("{}\n{key}", &key[1..]), "line 1: the key has 63 hex digits"),
            (format!("{key}\n{key}1"), "line 2: the key has 65 hex digits"),
            (format!("11l{}:\n{key}", &key[3..]), "line 1: character 3 of the key"),
        ] {
            let said = KeyRing::parse(&text).expect_err(why);
            assert!(said.starts_with(why), "{said}");
        }
    }
}
