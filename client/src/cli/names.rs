//! Pure: paths of users in the output of commands. They may have any bytes, and stay text.

use holdfast_blocks::codec::base64;
use serde_json::{Map, Value};
use std::fmt::Write;

/// On one line, and without anything that a terminal obeys.
pub fn for_people(path: &[u8]) -> String {
    let mut text = String::with_capacity(path.len());
    for chunk in path.utf8_chunks() {
        for letter in chunk.valid().chars() {
            let turns_direction = matches!(letter, '\u{2028}'..='\u{202e}' | '\u{2066}'..='\u{2069}');
            match letter.is_control() || turns_direction || letter == '\\' {
                true => text.extend(letter.escape_default()),
                false => text.push(letter),
            }
        }
        chunk.invalid().iter().for_each(|byte| _ = write!(text, "\\x{byte:02x}"));
    }
    text
}

/// Sets `key`. If the path is not UTF-8, also `key_base64`, which has its exact bytes.
pub fn set(line: &mut Map<String, Value>, key: &str, path: &[u8]) {
    if std::str::from_utf8(path).is_err() {
        line.insert(format!("{key}_base64"), base64::encode(path).into());
    }
    line.insert(key.to_owned(), String::from_utf8_lossy(path).into());
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn any_bytes_become_one_harmless_line() {
        assert_eq!(for_people("é \"x\"".as_bytes()), "é \"x\"");
        assert_eq!(for_people(b"a\n\x1b[2J\\\xff"), r"a\n\u{1b}[2J\\\xff");
    }
}
