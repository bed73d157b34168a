//! The switches of the feature `faults`, which is for tests. The binaries with it are `metad-faulty` and
//! `holdfast-faulty`. They have planted bugs (bugs.rs) and `crash_points`.

#[cfg(all(feature = "faults", not(debug_assertions)))]
compile_error!("the feature `faults` is for tests: no release build has it");

/// Environment variable: name of the process's bug.
pub const PLANTED: &str = "HOLDFAST_PLANTED";

/// Environment variable: the process behaves as the release before does towards other nodes and its data directory.
/// A number as its value names the feature level of an earlier release.
pub const AS_RELEASED: &str = "HOLDFAST_AS_RELEASED";

/// Whether this process behaves as the release before.
#[cfg(not(feature = "faults"))]
#[inline(always)]
pub const fn as_released() -> bool {
    false
}

/// Whether this process behaves as the release before.
#[cfg(feature = "faults")]
pub fn as_released() -> bool {
    static RELEASED: std::sync::OnceLock<bool> = std::sync::OnceLock::new();
    *RELEASED.get_or_init(|| std::env::var_os(AS_RELEASED).is_some())
}
