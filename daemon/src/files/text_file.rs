//! Reads the files that an operator writes, however an editor has saved them. Callers get UTF-8 whose lines end with
//! a line feed, and have the numbers that the editor shows. No error quotes the file, which may hold secrets.
//!
//! No encoding is guessed, because a wrong guess gives a wrong secret. Bytes that do not decode become U+FFFD. They do
//! no harm in a comment, so the parser of each format asks `check_value` about its values.

use std::fmt;
use std::io::{self, Read as _};
use std::path::Path;
use std::sync::OnceLock;

/// No file of settings, keys or certificates is larger.
const BYTES_MAX: u64 = 16 << 20;
const BYTE_ORDER_MARK: char = '\u{feff}';
/// Editors of DOS end a file with it.
const END_OF_FILE: char = '\x1a';
const ZERO_BYTE: &str = "it has a zero byte, so it is no text, or in an unknown encoding: save the file as UTF-8";
const UNDECODED: &str = "it has bytes that are not UTF-8, as in Latin-1: save the file as UTF-8";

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

/// Decodes UTF-8, or UTF-16 if a byte order mark says so.
///
/// # Errors
/// The bytes are no text.
pub fn decode(bytes: &[u8]) -> Result<String, Mistake> {
    let (text, _, _) = encoding_rs::UTF_8.decode(bytes);
    // Files that were joined have a mark in the middle.
    let text = text.replace(BYTE_ORDER_MARK, "");
    let lines: Vec<&str> = text.trim_end_matches(END_OF_FILE).split('\n').collect();
    let ended = lines.iter().enumerate().map(|(at, line)| match at + 1 < lines.len() {
        true => line.trim_end_matches('\r'),
        false => line,
    });
    let text = ended.collect::<Vec<_>>().join("\n").replace('\r', "\n");
    match text.find('\0') {
        Some(at) => Err(Mistake { line: line_at(&text, at), why: ZERO_BYTE }),
        None => Ok(text),
    }
}

/// Checks a value from a text of `decode`, which begins in this line.
///
/// # Errors
/// Some of its bytes did not decode.
pub fn check_value(line: usize, value: &str) -> Result<(), Mistake> {
    if value.contains(char::REPLACEMENT_CHARACTER) { Err(Mistake { line, why: UNDECODED }) } else { Ok(()) }
}

/// The number of the line that has this byte.
pub fn line_at(text: &str, offset: usize) -> usize {
    text.bytes().take(offset).filter(|byte| *byte == b'\n').count() + 1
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
