//! Pure: prints names that users have chosen, such as paths and mount points. They may have any bytes.
//!
//! Invariant: a name stays on one line, and has no character that a terminal obeys. Messages print each name with
//! `printable()`. The outputs are a second defence: `inert` for stdout and stderr, and `LogFields` for logs.

use std::borrow::Cow;
use std::ffi::OsStr;
use std::fmt::{self, Display, Write};
use std::os::unix::ffi::OsStrExt;
use std::path::Path;
use tracing_subscriber::field::RecordFields;
use tracing_subscriber::fmt::format::{DefaultFields, FormatFields, Writer};

/// Displays bytes as one line of text, with escapes such as `\n`, `\u{1b}` and `\xff`.
#[derive(Clone, Copy, Debug)]
pub struct Printable<'a> {
    bytes: &'a [u8],
    escapes_backslashes: bool,
}

impl Printable<'_> {
    /// For a whole message. It keeps its backslashes, because its names may be escaped already.
    pub fn message(text: &str) -> Printable<'_> {
        Printable { bytes: text.as_bytes(), escapes_backslashes: false }
    }
}

impl Display for Printable<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for chunk in self.bytes.utf8_chunks() {
            for letter in chunk.valid().chars() {
                if is_obeyed(letter) || (letter == '\\' && self.escapes_backslashes) {
                    write!(f, "{}", letter.escape_default())?;
                } else {
                    f.write_char(letter)?;
                }
            }
            write!(f, "{}", chunk.invalid().escape_ascii())?;
        }
        Ok(())
    }
}

/// The types that hold names.
pub trait AsPrintable {
    fn printable(&self) -> Printable<'_>;
}

impl AsPrintable for [u8] {
    fn printable(&self) -> Printable<'_> {
        Printable { bytes: self, escapes_backslashes: true }
    }
}

impl AsPrintable for str {
    fn printable(&self) -> Printable<'_> {
        self.as_bytes().printable()
    }
}

impl AsPrintable for OsStr {
    fn printable(&self) -> Printable<'_> {
        self.as_bytes().printable()
    }
}

impl AsPrintable for Path {
    fn printable(&self) -> Printable<'_> {
        self.as_os_str().printable()
    }
}

/// Control characters, and those of Unicode that end a line or reverse the direction of the text.
pub fn is_obeyed(letter: char) -> bool {
    letter.is_control() || matches!(letter, '\u{2028}'..='\u{202e}' | '\u{2066}'..='\u{2069}')
}

/// Escapes what a terminal would obey in finished output, except for line breaks and tabs. The escapes are those of
/// JSON, so a JSON text keeps its meaning.
pub fn inert(output: &str) -> Cow<'_, str> {
    let needs_escape = |letter: char| is_obeyed(letter) && !matches!(letter, '\n' | '\t');
    if !output.contains(needs_escape) {
        return Cow::Borrowed(output);
    }
    let mut escaped = String::with_capacity(output.len());
    for letter in output.chars() {
        if needs_escape(letter) {
            escaped += &format!("\\u{:04x}", u32::from(letter));
        } else {
            escaped.push(letter);
        }
    }
    Cow::Owned(escaped)
}

/// Formats the message and the fields of a log event, so that each event is one line.
pub struct LogFields;

impl<'writer> FormatFields<'writer> for LogFields {
    fn format_fields<R: RecordFields>(&self, mut writer: Writer<'writer>, fields: R) -> fmt::Result {
        let mut text = String::new();
        DefaultFields::new().format_fields(Writer::new(&mut text), fields)?;
        write!(writer, "{}", Printable::message(&text))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn any_bytes_become_one_harmless_line() {
        assert_eq!("é \"x\"".printable().to_string(), "é \"x\"");
        assert_eq!(b"a\n\x1b[2J\\\xff".printable().to_string(), r"a\n\u{1b}[2J\\\xff");
        assert_eq!("\u{9b}\u{202e}".printable().to_string(), r"\u{9b}\u{202e}");
    }

    #[test]
    fn a_name_in_a_message_is_escaped_once() {
        let name = "a\\\n".printable().to_string();
        assert_eq!(Printable::message(&name).to_string(), name);
        assert_eq!(inert(&name), name);
    }

    #[test]
    fn inert_json_keeps_its_meaning() {
        let value = serde_json::json!({ "path": "a\n\u{1b}\u{7f}\u{9b}\u{202e}" });
        let text = inert(&format!("{value:#}")).into_owned();
        assert!(text.is_ascii(), "{text}");
        assert_eq!(serde_json::from_str::<serde_json::Value>(&text).expect("JSON"), value);
    }
}
