//! Checks that each quota counts its inodes: those that name it (quota.rs), or those of its account (account.rs).

use super::problem::What;
use crate::apply::quotas::{account, quota};
use crate::store::codec::Record;
use crate::store::inode_record::Inode;
use crate::store::quota_record::Quota;
use crate::store::{KvRead, StoreError, keys, read};
use std::collections::BTreeMap;
use std::ops::ControlFlow;

pub fn check(view: &dyn KvRead, volume: u32, inodes: &BTreeMap<u64, Inode>) -> Result<Vec<What>, StoreError> {
    let (prefix, mut stored) = (keys::quotas(volume), BTreeMap::new());
    read::scan(view, &prefix, &prefix.end(), |key, value| {
        stored.insert(keys::parse_number(key)?, Quota::decode(value)?);
        Ok(ControlFlow::Continue(()))
    })?;
    let mut wanted: BTreeMap<u64, (u64, u64)> = stored.keys().map(|number| (*number, (0, 0))).collect();
    for inode in inodes.values() {
        let of_dir = (inode.quota != 0 && !quota::has_own(inode)).then_some(inode.quota);
        let counts = |number: &u64| stored.get(number).is_some_and(|quota| quota.has_reached(inode.ino));
        for number in account::numbers_of(inode).filter(counts).chain(of_dir) {
            let (bytes, inodes) = wanted.entry(number).or_default();
            *bytes = bytes.saturating_add(inode.charge_bytes());
            *inodes += 1;
        }
    }
    let problem = |(ino, wanted)| {
        let found = stored.get(&ino).map_or((0, 0), |quota| (quota.used_bytes, quota.used_inodes));
        (found != wanted).then_some(What::Quota { ino, found, wanted })
    };
    Ok(wanted.into_iter().filter_map(problem).collect())
}
