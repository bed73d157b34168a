//! Reads the files that an operator writes, however an editor has saved them. Callers get UTF-8 whose lines end with
//! a line feed, and have the numbers that the editor shows. No error quotes the file, which may hold secrets.

use std::fmt;
use std::io::{self, Read as _};
use std::path::Path;
use std::sync::OnceLock;

/// No file of settings, keys or certificates is larger.
const BYTES_MAX: u64 = 16 << 20;
const BYTE_ORDER_MARK: char = '\u{feff}';
/// Editors of DOS end a file with it.
const END_OF_FILE: char = '\x1a';

/// Reads a file from its disk.
pub type Read = fn(&Path) -> io::Result<String>;
type Reader = Box<dyn Fn(&Path, Read) -> io::Result<String> + Send + Sync>;

static READER: OnceLock<Reader> = OnceLock::new();

/// What is wrong with a line.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Mistake {
    /// From 1.
    pub line: usize,
    /// The cause, and what to do. It is a constant, so it cannot contain a secret.
    pub why: &'static str,
}

impl fmt::Display for Mistake {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "line {}: {}", self.line, self.why)
    }
}

impl std::error::Error for Mistake {}

impl From<Mistake> for io::Error {
    fn from(mistake: Mistake) -> io::Error {
        io::Error::new(io::ErrorKind::InvalidData, mistake)
    }
}

/// The text of a file.
///
/// # Errors
/// The file cannot be read, or is no text. The caller names the file.
pub fn read(path: &Path) -> io::Result<String> {
    read_by(path, read_from_disk)
}

pub(crate) fn read_by(path: &Path, read: Read) -> io::Result<String> {
    READER.get().map_or_else(|| read(path), |reader| reader(path, read))
}

/// For a program that keeps copies of all files that it reads. Only the first call of a process has an effect.
pub fn read_through(reader: Reader) {
    drop(READER.set(reader));
}

pub(crate) fn read_from_disk(path: &Path) -> io::Result<String> {
    let mut bytes = Vec::new();
    std::fs::File::open(path)?.take(BYTES_MAX + 1).read_to_end(&mut bytes)?;
    if bytes.len() as u64 > BYTES_MAX {
        return Err(io::Error::new(io::ErrorKind::FileTooLarge, "it is larger than 16 MiB: is this the right file?"));
    }
    Ok(decode(&bytes)?)
}

/// Decodes UTF-8, UTF-16 and UTF-32, with or without a byte order mark. A line that is not UTF-8 is Latin-1.
///
/// # Errors
/// The bytes are no text.
pub fn decode(bytes: &[u8]) -> Result<String, Mistake> {
    let (text, is_whole) = match bytes {
        [0xff, 0xfe, 0, 0, ..] => utf32(bytes, u32::from_le_bytes),
        [0, 0, 0xfe, 0xff, ..] => utf32(bytes, u32::from_be_bytes),
        // Without a mark, the first letter is ASCII.
        [0xff, 0xfe, ..] | [1..=0x7f, 0, ..] => utf16(bytes, u16::from_le_bytes),
        [0xfe, 0xff, ..] | [0, 1..=0x7f, ..] => utf16(bytes, u16::from_be_bytes),
        _ => (narrow(bytes), true),
    };
    // Files that were joined have a mark in the middle.
    let text = text.replace(BYTE_ORDER_MARK, "");
    let lines: Vec<&str> = text.trim_end_matches(END_OF_FILE).split('\n').collect();
    let ended = lines.iter().enumerate().map(|(at, line)| match at + 1 < lines.len() {
        true => line.trim_end_matches('\r'),
        false => line,
    });
    let text = ended.collect::<Vec<_>>().join("\n").replace('\r', "\n");
    let (at, why) = match text.find('\0') {
        Some(at) => (at, "it has a zero byte, so it is no text, or has parts in two encodings: save it as UTF-8"),
        None if !is_whole => (text.len(), "a letter of UTF-16 or UTF-32 is damaged: save the file as UTF-8"),
        None => return Ok(text),
    };
    Err(Mistake { line: line_at(&text, at), why })
}

/// The number of the line that has this byte.
pub fn line_at(text: &str, offset: usize) -> usize {
    text.bytes().take(offset).filter(|byte| *byte == b'\n').count() + 1
}

fn narrow(bytes: &[u8]) -> String {
    let mut text = String::with_capacity(bytes.len());
    for line in bytes.split_inclusive(|byte| matches!(byte, b'\n' | b'\r')) {
        match std::str::from_utf8(line) {
            Ok(line) => text.push_str(line),
            Err(_) => text.extend(line.strip_prefix(b"\xef\xbb\xbf").unwrap_or(line).iter().copied().map(char::from)),
        }
    }
    text
}

fn utf16(bytes: &[u8], unit: fn([u8; 2]) -> u16) -> (String, bool) {
    let (units, rest) = bytes.as_chunks();
    until_damage(char::decode_utf16(units.iter().copied().map(unit)).map(Result::ok), rest)
}

fn utf32(bytes: &[u8], unit: fn([u8; 4]) -> u32) -> (String, bool) {
    let (units, rest) = bytes.as_chunks();
    until_damage(units.iter().copied().map(unit).map(char::from_u32), rest)
}

/// The letters before the first damaged one, and whether these are all. `rest`: bytes behind the last whole unit.
fn until_damage(letters: impl Iterator<Item = Option<char>>, rest: &[u8]) -> (String, bool) {
    let mut is_whole = rest.is_empty();
    let text = letters.inspect(|letter| is_whole &= letter.is_some()).map_while(|letter| letter).collect();
    (text, is_whole)
}

/// A line without spaces at its ends, and without a comment. A comment is a line that begins with `#` or `;`, or begins
/// at a `#` behind a space.
pub fn without_comment(line: &str) -> &str {
    let line = line.trim();
    let begins = |at: &usize| line[..*at].ends_with(char::is_whitespace);
    match line.starts_with(['#', ';']) {
        true => "",
        false => line[..line.match_indices('#').map(|(at, _)| at).find(begins).unwrap_or(line.len())].trim_end(),
    }
}
