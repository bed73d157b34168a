//! Pure: names a failure of a node's disk with its causes, and says what an operator can do about it.

use std::error::Error;
use std::io;

const FULL: &str = "The disk is full: free space on it. The node then comes back, and has lost nothing";
const BROKEN: &str = "The disk has failed: see the kernel's log, and \"A lost disk\" in docs/operate/failures.md";
const FORBIDDEN: &str = "The user of metad must be able to write the whole data directory";

/// Errors of a disk that no retry mends, each with its advice.
const CAUSES: [(i32, &str); 7] = [
    (libc::ENOSPC, FULL),
    (libc::EDQUOT, FULL),
    (libc::EIO, BROKEN),
    (libc::EROFS, BROKEN),
    (libc::EUCLEAN, BROKEN),
    (libc::EACCES, FORBIDDEN),
    (libc::EPERM, FORBIDDEN),
];

/// The error and all its causes in one line.
pub(crate) fn with_causes(error: &dyn Error) -> String {
    let causes = std::iter::successors(Some(error), |error| (*error).source());
    causes.map(ToString::to_string).collect::<Vec<_>>().join(": ")
}

/// What to do about a failure. It takes text, because the log and the image pass their errors on as text.
pub(crate) fn advice(failure: &str) -> Option<&'static str> {
    let is_named = |code: i32| failure.contains(&io::Error::from_raw_os_error(code).to_string());
    CAUSES.iter().find(|(code, _)| is_named(*code)).map(|(_, advice)| *advice)
}

#[cfg(test)]
mod tests {
    use super::*;
    use holdfast_rules::store::StoreError;

    #[test]
    fn the_advice_follows_from_the_innermost_cause() {
        let failed = |code| StoreError::Io { context: "write".into(), source: io::Error::from_raw_os_error(code) };
        assert_eq!(with_causes(&failed(libc::ENOSPC)), "write: No space left on device (os error 28)");
        let advice_for = |code| advice(&with_causes(&failed(code)));
        assert_eq!([libc::ENOSPC, libc::EROFS, libc::ENOENT].map(advice_for), [Some(FULL), Some(BROKEN), None]);
    }
}
