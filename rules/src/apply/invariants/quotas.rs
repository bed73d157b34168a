//! Checks that each quota counts its inodes: those that name it (quota.rs), or those of its account (account.rs).

use super::problem::What;
use super::tally::Tally;
use super::{Volume, each};
use crate::apply::quotas::{account, quota};
use crate::store::codec::Record;
use crate::store::inode_record::Inode;
use crate::store::quota_record::Quota;
use crate::store::{StoreError, keys};
use std::collections::BTreeMap;

pub struct Quotas {
    stored: BTreeMap<u64, Quota>,
    /// Bytes and inodes of each quota, from the inodes that were visited.
    wanted: BTreeMap<u64, (u64, u64)>,
}

impl Quotas {
    pub fn read(volume: &Volume<'_>) -> Result<Quotas, StoreError> {
        let mut stored = BTreeMap::new();
        each(volume.view, &keys::quotas(volume.id), |key, value| {
            stored.insert(keys::parse_number(key)?, Quota::decode(value)?);
            Ok(())
        })?;
        Ok(Quotas { wanted: stored.keys().map(|number| (*number, (0, 0))).collect(), stored })
    }

    pub fn add(&mut self, inode: &Inode) {
        let of_dir = (inode.quota != 0 && !quota::has_own(inode)).then_some(inode.quota);
        let counts = |number: &u64| self.stored.get(number).is_some_and(|quota| quota.has_reached(inode.ino));
        for number in account::numbers_of(inode).filter(counts).chain(of_dir) {
            let (bytes, inodes) = self.wanted.entry(number).or_default();
            *bytes = bytes.saturating_add(inode.charge_bytes());
            *inodes += 1;
        }
    }

    pub fn check(self, tally: &mut Tally) {
        for (ino, wanted) in self.wanted {
            let found = self.stored.get(&ino).map_or((0, 0), |quota| (quota.used_bytes, quota.used_inodes));
            tally.expect(found == wanted, || What::Quota { ino, found, wanted });
        }
    }
}
