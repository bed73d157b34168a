//! The version of the running kernel, for behaviour that no feature flag of FUSE announces.

use std::ffi::CStr;
use std::sync::LazyLock;

/// Ordered from old to new.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Version {
    pub major: u32,
    pub minor: u32,
}

/// An unknown release counts as 0.0.
pub fn version() -> Version {
    static RUNNING: LazyLock<Version> = LazyLock::new(|| parse(&release()));
    *RUNNING
}

fn release() -> String {
    // SAFETY: utsname consists of bytes. `release` ends with a zero, whether or not the call fills it.
    unsafe {
        let mut names: libc::utsname = std::mem::zeroed();
        libc::uname(&raw mut names);
        CStr::from_ptr(names.release.as_ptr()).to_string_lossy().into_owned()
    }
}

/// `release`: as `uname -r` prints it.
pub fn parse(release: &str) -> Version {
    let mut numbers = release.split(|letter: char| !letter.is_ascii_digit()).map_while(|part| part.parse().ok());
    numbers.next().zip(numbers.next()).map(|(major, minor)| Version { major, minor }).unwrap_or_default()
}
