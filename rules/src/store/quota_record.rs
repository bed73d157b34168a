//! The QUOTA record: limits of a directory, user or group, and what counts in them.
//!
//! ```text
//! capacity bytes | inodes max | used bytes | used inodes | uncounted, unless it is 0 (u64 each)
//! ```

use super::StoreError;
use super::codec::{Reader, Record, Writer};
use super::keys::kind;
use holdfast_proto::pb;

/// A quota: its limits, and what counts in it (apply/quotas/quota.rs, apply/quotas/account.rs).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Quota {
    /// 0: no limit.
    pub capacity_bytes: u64,
    /// 0: no limit.
    pub inodes_max: u64,
    pub used_bytes: u64,
    pub used_inodes: u64,
    /// The first inode that a new quota of a user or group has not looked at. 0: it counts all.
    pub uncounted: u64,
}

impl Quota {
    pub(crate) fn has_reached(&self, ino: u64) -> bool {
        self.uncounted == 0 || ino < self.uncounted
    }

    pub fn into_wire(self, ino: u64) -> pb::Quota {
        let Quota { capacity_bytes, inodes_max, used_bytes, used_inodes, uncounted } = self;
        let limits = Some(pb::QuotaLimits { capacity_bytes, inodes_max });
        pb::Quota { ino, limits, used_bytes, used_inodes, is_counting: uncounted != 0 }
    }
}

impl Record for Quota {
    const KIND: u8 = kind::QUOTA;
    const SIZE_HINT: usize = 32;
    fn write(&self, out: &mut Writer) {
        for field in [self.capacity_bytes, self.inodes_max, self.used_bytes, self.used_inodes] {
            out.u64(field);
        }
        if self.uncounted != 0 {
            out.u64(self.uncounted);
        }
    }
    fn read(input: &mut Reader<'_>) -> Result<Self, StoreError> {
        let (capacity_bytes, inodes_max) = (input.u64()?, input.u64()?);
        let (used_bytes, used_inodes) = (input.u64()?, input.u64()?);
        let uncounted = if input.is_empty() { 0 } else { input.u64()? };
        Ok(Quota { capacity_bytes, inodes_max, used_bytes, used_inodes, uncounted })
    }
}
