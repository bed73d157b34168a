//! Pure: lines NAME=VALUE. A line means what it means to systemd (EnvironmentFile=). What the shell and files of
//! profiles add is understood too: `export`, a comment behind a value, lower-case names and `[sections]`.

use crate::files::text_file::{Mistake, check_value, without_comment};

const NO_PAIR: &str = "it is not of the form NAME=VALUE";
const OPEN_QUOTE: &str = "the value has no closing quote";
const CURLY_QUOTE: &str = "the value begins with a typographic quote: write \" or '";

#[derive(Clone, PartialEq, Eq)]
pub struct Setting {
    pub line: usize,
    /// The name in the last line `[NAME]` above it. Empty if there is none.
    pub section: String,
    /// In capital letters.
    pub name: String,
    pub value: String,
}

// The value may be a secret, and so may a name that is none.
impl std::fmt::Debug for Setting {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "Setting(line {})", self.line)
    }
}

/// The settings in a text of `text_file`, in their order. A mistake costs only its own line.
pub fn parse(text: &str) -> impl Iterator<Item = Result<Setting, Mistake>> {
    let (mut rest, mut number, mut section) = (text, 1, "");
    std::iter::from_fn(move || {
        while !rest.is_empty() {
            let (line, all) = (number, rest);
            let (first, behind) = all.split_once('\n').unwrap_or((all, ""));
            (rest, number) = (behind, number + 1);
            let meant = without_comment(first);
            if let Some(name) = meant.strip_prefix('[').and_then(|name| name.strip_suffix(']')) {
                section = name.trim();
            } else if !meant.is_empty() {
                return Some(pair(first, all).map_err(|why| Mistake { line, why }).and_then(
                    |(name, value, behind)| {
                        (rest, number) = (behind, line + all[..all.len() - behind.len()].matches('\n').count());
                        check_value(line, &value)?;
                        Ok(Setting { line, section: section.to_owned(), name, value })
                    },
                ));
            }
        }
        None
    })
}

/// The value of a name. Of several, the last one counts.
pub fn value_of<'a>(settings: &'a [Setting], name: &str) -> Option<&'a Setting> {
    settings.iter().rfind(|setting| setting.name.eq_ignore_ascii_case(name))
}

/// Name and value at the beginning of `all`, whose first line is `first`, and the lines behind them.
fn pair<'a>(first: &str, all: &'a str) -> Result<(String, String, &'a str), &'static str> {
    let (before, _) = first.split_once('=').ok_or(NO_PAIR)?;
    let name = match before.trim().split_once(char::is_whitespace) {
        Some(("export", name)) => name.trim_start(),
        _ => before.trim(),
    };
    if name.is_empty() || !name.chars().all(|letter| letter.is_ascii_alphanumeric() || "_-.".contains(letter)) {
        return Err(NO_PAIR);
    }
    let text = &all[before.len() + 1..];
    let (line, behind) = text.split_once('\n').unwrap_or((text, ""));
    let (value, behind) = match line.trim_start().chars().next() {
        Some('\u{2018}'..='\u{201f}') => return Err(CURLY_QUOTE),
        // JSON, such as a key of Google, has quotes and backslashes of its own.
        Some('{') if line.trim_end().ends_with('}') => (line.trim().to_owned(), behind),
        _ => unquote(text)?,
    };
    Ok((name.to_ascii_uppercase(), value, behind))
}

/// A value without its quotes and without a comment behind it, and the lines that follow. A quote inside of a word is
/// a letter, as for systemd. No variable is expanded.
fn unquote(mut rest: &str) -> Result<(String, &str), &'static str> {
    // Before the first word, and behind a closing quote.
    let mut is_between = true;
    // Spaces at the end belong to the value only in quotes.
    let (mut value, mut kept, mut is_behind_space) = (String::new(), 0, false);
    while let Some(letter) = take(&mut rest).filter(|letter| *letter != '\n') {
        match letter {
            // A password may begin with #.
            '#' if is_behind_space || (is_between && rest.starts_with([' ', '\t'])) => {
                rest = rest.split_once('\n').map_or("", |(_, behind)| behind);
                break;
            }
            '\'' | '"' if is_between => quoted(&mut rest, letter, &mut value)?,
            '\\' if rest.starts_with('\n') => {
                rest = rest[1..].trim_start_matches([' ', '\t']);
                continue;
            }
            _ if is_between && letter.is_whitespace() => {}
            _ => {
                value.extend(if letter == '\\' { take(&mut rest) } else { Some(letter) });
                is_between = false;
            }
        }
        is_behind_space = letter.is_whitespace();
        if !is_behind_space {
            kept = value.len();
        }
    }
    value.truncate(kept);
    Ok((value, rest))
}

/// Adds what stands before the closing quote.
fn quoted(rest: &mut &str, quote: char, value: &mut String) -> Result<(), &'static str> {
    let mut has_lines = false;
    loop {
        match take(rest).ok_or(OPEN_QUOTE)? {
            letter if letter == quote => break,
            // In double quotes, a backslash stands for itself before most letters.
            '\\' if quote == '"' && rest.starts_with(['"', '\\', '`', '$', '\n']) => {
                value.extend(take(rest).filter(|letter| *letter != '\n'));
            }
            letter => {
                has_lines |= letter == '\n';
                value.push(letter);
            }
        }
    }
    // Otherwise a forgotten quote would swallow all lines up to the next value in quotes.
    let opens_another = has_lines && !without_comment(rest.lines().next().unwrap_or_default()).is_empty();
    if opens_another { Err(OPEN_QUOTE) } else { Ok(()) }
}

fn take(rest: &mut &str) -> Option<char> {
    let mut letters = rest.chars();
    let first = letters.next();
    *rest = letters.as_str();
    first
}
