//! Pure: a pattern of the shell for one name, as fnmatch(3) reads it in the C locale: `*`, `?`, `[...]` and `\`.

use globset::{GlobBuilder, GlobMatcher};
use std::ffi::OsStr;
use std::os::unix::ffi::OsStrExt;

/// globset does not know these names.
const CLASSES: [(&str, &str); 12] = [
    ("[:alnum:]", "0-9A-Za-z"),
    ("[:alpha:]", "A-Za-z"),
    ("[:blank:]", " \t"),
    ("[:cntrl:]", "\x01-\x1f\x7f"),
    ("[:digit:]", "0-9"),
    ("[:graph:]", "\"-~!"),
    ("[:lower:]", "a-z"),
    ("[:print:]", " -~"),
    ("[:punct:]", ":-@!-/[-`{-~"),
    ("[:space:]", " \t-\r"),
    ("[:upper:]", "A-Z"),
    ("[:xdigit:]", "0-9A-Fa-f"),
];

#[derive(Clone, Debug)]
pub struct Wildcard(Option<GlobMatcher>);

impl Wildcard {
    /// Every text is a pattern. Some match no name, such as `[z-a]`.
    pub fn new(pattern: &str) -> Wildcard {
        Wildcard(Wildcard::compile(pattern))
    }

    fn compile(pattern: &str) -> Option<GlobMatcher> {
        let pattern = CLASSES.iter().fold(pattern.to_owned(), |pattern, (name, set)| pattern.replace(name, set));
        let (mut glob, mut rest) = (String::new(), pattern.chars());
        while let Some(next) = rest.next() {
            match (next, set_in(rest.as_str())) {
                ('[', Some((set, behind))) => {
                    glob.extend(["[", &set, "]"]);
                    rest = behind.chars();
                }
                ('\\', _) => glob.extend([next, rest.next()?]),
                // To globset, these would begin a set or a list of alternatives.
                ('[' | '{' | '}', _) => glob.extend(['\\', next]),
                ('*', _) if rest.as_str().starts_with('*') => {}
                _ => glob.push(next),
            }
        }
        Some(GlobBuilder::new(&glob).backslash_escape(true).build().ok()?.compile_matcher())
    }

    pub fn matches(&self, name: &[u8]) -> bool {
        self.0.as_ref().is_some_and(|glob| glob.is_match(OsStr::from_bytes(name)))
    }
}

/// The set that follows a `[`, and the text behind its `]`. In a set of globset, a backslash is no escape.
fn set_in(text: &str) -> Option<(String, &str)> {
    let mut rest = text.strip_prefix(['!', '^']).unwrap_or(text).chars();
    let (negation, mut set) = (&text[..text.len() - rest.as_str().len()], String::new());
    loop {
        match rest.next()? {
            ']' if !set.is_empty() => return Some((format!("{negation}{set}"), rest.as_str())),
            '\\' => match rest.next()? {
                ']' => set.insert(0, ']'),
                other => set.push(other),
            },
            other => set.push(other),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::ffi::CString;

    #[test]
    fn patterns_mean_what_they_mean_to_the_c_library() {
        let parts = r"a b * ? [ab] [!a] [^b] [a-c] []a] [a\]] [[:digit:]] [![:alpha:]] [[:punct:]] {a,b} { \* \\ . é";
        let names = r"a b c ab ba aa 1 a1 ] a] { {a,b} * a* \ . .a a. é aé";
        let parts = || parts.split(' ').chain([""]);
        let unclosed = ["[", "a[", "[a", "*[", "a\\"].map(str::to_owned);
        for pattern in parts().flat_map(|one| parts().map(move |other| format!("{one}{other}"))).chain(unclosed) {
            let wildcard = Wildcard::new(&pattern);
            for name in names.split(' ').chain(["[", "a[", "[a", "a\nb"]) {
                let [of_c, name_of_c] = [&*pattern, name].map(|text| CString::new(text).expect("no NUL"));
                // SAFETY: both strings end with a NUL, and outlive the call.
                let expected = unsafe { libc::fnmatch(of_c.as_ptr(), name_of_c.as_ptr(), 0) } == 0;
                assert_eq!(wildcard.matches(name.as_bytes()), expected, "{pattern} and {name}");
            }
        }
    }
}
