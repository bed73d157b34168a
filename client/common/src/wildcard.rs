//! Pure: a pattern of the shell for one name: `*`, `?`, `[...]` and `\`. fnmatch(3) matches it. The programs never call
//! setlocale(3), so that is in the C locale, byte by byte.

use std::ffi::CString;

/// None: the pattern has a NUL, as no name has.
#[derive(Clone, Debug)]
pub struct Wildcard(Option<CString>);

impl Wildcard {
    /// Every text is a pattern. Some match no name, such as `[z-a]`.
    pub fn new(pattern: &str) -> Wildcard {
        Wildcard(CString::new(pattern).ok())
    }

    pub fn matches(&self, name: &[u8]) -> bool {
        let (Some(pattern), Ok(name)) = (&self.0, CString::new(name)) else { return false };
        // SAFETY: both strings end with a NUL, and outlive the call.
        unsafe { libc::fnmatch(pattern.as_ptr(), name.as_ptr(), 0) == 0 }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn patterns_mean_what_they_mean_to_the_shell() {
        for (pattern, name, other) in [
            ("*.log", ".a\nb.log", "a.log.gz"),
            ("a?", "ab", "aé"),
            ("[!a][[:digit:]]", "b1", "a1"),
            (r"\*", "*", "a"),
            ("{a,b}", "{a,b}", "a"),
            ("a[", "a[", "a"),
        ] {
            let wildcard = Wildcard::new(pattern);
            assert!(wildcard.matches(name.as_bytes()) && !wildcard.matches(other.as_bytes()), "{pattern}");
        }
    }

    #[test]
    fn a_name_need_not_be_text_and_does_not_end_at_a_nul() {
        assert!(Wildcard::new("a?").matches(b"a\xff"));
        assert!(!Wildcard::new("a").matches(b"a\0b") && !Wildcard::new("a\0b").matches(b"a"));
    }
}
