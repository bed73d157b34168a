//! Pure: a read-only mount with all three caches gives a part of their time to its leases, which then work at any
//! distance. Each cache gets that much less, so no answer is older than its option allows.

use holdfast_fuse::mount::MountConfig;
use std::time::Duration;

/// Longer than any round trip.
const GRACE_MAX: Duration = Duration::from_secs(1);

fn most(mount: &MountConfig) -> Duration {
    if mount.options.read_only { GRACE_MAX.min(mount.ttl.attr.min(mount.ttl.entry) / 2) } else { Duration::ZERO }
}

pub(crate) fn take_from_opens(mount: &MountConfig, open_cache: &mut Duration) {
    *open_cache -= most(mount).min(*open_cache / 2);
}

/// Returns the time for the leases. `open_cache`: what `take_from_opens` has left.
pub(crate) fn take_from_kernel(mount: &mut MountConfig, open_cache: Duration) -> Duration {
    let grace = most(mount).min(open_cache);
    mount.ttl.attr -= grace;
    mount.ttl.entry -= grace;
    grace
}
