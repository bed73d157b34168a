//! Random bytes for identities, salts, nonces and keys. Each draw asks the kernel: a generator in the process would be
//! copied by a fork and by the snapshot of a virtual machine, and both copies would draw the same bytes.

use std::io;
use std::time::{SystemTime, UNIX_EPOCH};

/// # Panics
/// The kernel refuses getrandom(2). No weaker source is safe in its place.
pub fn bytes<const N: usize>() -> [u8; N] {
    let mut bytes = [0; N];
    fill(&mut bytes);
    bytes
}

/// # Panics
/// As `bytes`.
pub fn number() -> u64 {
    u64::from_le_bytes(bytes())
}

/// # Panics
/// As `bytes`.
pub fn fill(bytes: &mut [u8]) {
    let mut rest = &mut *bytes;
    while !rest.is_empty() {
        // SAFETY: the kernel writes at most `rest.len()` bytes.
        match usize::try_from(unsafe { libc::getrandom(rest.as_mut_ptr().cast(), rest.len(), 0) }) {
            Ok(count) => rest = &mut rest[count..],
            Err(_) => {
                let error = io::Error::last_os_error();
                assert!(error.kind() == io::ErrorKind::Interrupted, "getrandom(2) fails: {error}");
            }
        }
    }
    // Not every hypervisor tells the kernel of a restored snapshot. Until its next seed, only the time differs then.
    let nanos = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default().as_nanos();
    bytes.iter_mut().zip(nanos.to_le_bytes()).for_each(|(byte, time)| *byte ^= time);
}
