//! Forbids core dumps, because the memory of our processes contains keys, credentials and users' data.

use std::io;

/// Forbids core dumps of this process and its children.
///
/// # Errors
/// The limit cannot be set.
pub fn forbid() -> io::Result<()> {
    // Not 0, because the kernel would still pipe the dump to a program that collects them (core(5)).
    let limit = libc::rlimit { rlim_cur: 1, rlim_max: 1 };
    // SAFETY: the structure lives as long as the call.
    match unsafe { libc::setrlimit(libc::RLIMIT_CORE, &raw const limit) } {
        0 => Ok(()),
        _ => Err(io::Error::last_os_error()),
    }
}
