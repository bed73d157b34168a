//! When a read moves the access time, and to what.

use holdfast_proto::pb;
use std::time::{SystemTime, UNIX_EPOCH};

/// A read always moves an access time that is older than this (mount(8), relatime).
const STALE_SECONDS: i64 = 24 * 3600;

/// When a read moves the access time. mount(8) explains each policy.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum AtimePolicy {
    /// If the access time is not newer than the last change, or is a day old.
    #[default]
    Relatime,
    Strictatime,
    Noatime,
}

impl AtimePolicy {
    /// Whether a read at `now` (seconds since 1970) moves the access time of an inode with these attributes.
    pub fn is_due(self, attr: &pb::Attr, now: i64) -> bool {
        let key = |time: Option<pb::TimeSpec>| time.map(|time| (time.sec, time.nsec)).unwrap_or_default();
        let atime = key(attr.atime);
        match self {
            _ if attr.read_only => false,
            AtimePolicy::Noatime => false,
            AtimePolicy::Strictatime => true,
            AtimePolicy::Relatime => {
                atime <= key(attr.mtime) || atime <= key(attr.ctime) || now.saturating_sub(atime.0) >= STALE_SECONDS
            }
        }
    }
}

/// This machine's time.
pub(crate) fn clock() -> pb::TimeSpec {
    let since = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    pb::TimeSpec { sec: since.as_secs() as i64, nsec: since.subsec_nanos() }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn attr(kind: pb::FileKind, atime: i64, mtime: i64) -> pb::Attr {
        let time = |sec| Some(pb::TimeSpec { sec, nsec: 0 });
        let kind = kind as i32;
        pb::Attr { ino: 7, kind, atime: time(atime), mtime: time(mtime), ctime: time(0), ..pb::Attr::default() }
    }

    #[test]
    fn each_policy_counts_the_reads_that_mount_says_it_counts() {
        let file = |atime, mtime| attr(pb::FileKind::Regular, atime, mtime);
        let dir = attr(pb::FileKind::Directory, 10, 20);
        let due = AtimePolicy::is_due;
        assert!(due(AtimePolicy::Relatime, &file(10, 20), 30) && due(AtimePolicy::Relatime, &file(20, 20), 30));
        assert!(!due(AtimePolicy::Relatime, &file(21, 20), 30));
        assert!(due(AtimePolicy::Relatime, &file(21, 20), 21 + STALE_SECONDS));
        assert!(due(AtimePolicy::Relatime, &dir, 30));
        assert!(due(AtimePolicy::Strictatime, &file(21, 20), 22) && !due(AtimePolicy::Noatime, &file(10, 20), 30));
    }
}
