//! Quotas of users and groups. Each counts the inodes of its account that have a name outside of the trash, and their
//! sizes as apply/quotas/quota.rs does. No operation knows of them: they follow from the inode records that it has
//! changed. Snapshots that root has made count for nobody (`Inode.uncharged`).
//!
//! A new quota counts the volume's inodes in steps, by number. Changes of inodes that it has not reached are left out.

use crate::apply::context::{Context, Ruling};
use crate::apply::tree::trash;
use crate::store::codec::Record;
use crate::store::inode_record::Inode;
use crate::store::quota_record::Quota;
use crate::store::{Batch, KvRead, StoreError, keys, read, txn::Txn};
use holdfast_proto::account::Account;
use holdfast_proto::{FsErrno, ROOT_INO, limits, pb};
use std::collections::BTreeMap;
use std::ops::ControlFlow;

/// Inodes that each step of counting may look at in any case.
const WORK_MIN: usize = 1024;

/// By how much an account's usage changes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Growth {
    bytes: i128,
    inodes: i128,
}

impl Growth {
    pub fn needs_room(self) -> bool {
        self.bytes > 0 || self.inodes > 0
    }

    /// The quota after this change.
    pub fn added_to(self, quota: Quota) -> Quota {
        let add = |used: u64, more: i128| (i128::from(used) + more).clamp(0, u64::MAX.into()) as u64;
        let (used_bytes, used_inodes) = (add(quota.used_bytes, self.bytes), add(quota.used_inodes, self.inodes));
        Quota { used_bytes, used_inodes, ..quota }
    }

    /// What shrinks fits also into a quota that is exceeded.
    fn fits(self, quota: &Quota) -> bool {
        let fits = |used: u64, more: i128, max: u64| more <= 0 || max == 0 || i128::from(used) + more <= max.into();
        fits(quota.used_bytes, self.bytes, quota.capacity_bytes)
            && fits(quota.used_inodes, self.inodes, quota.inodes_max)
    }
}

/// The numbers of the quotas that would count an inode.
pub(crate) fn numbers_of(inode: &Inode) -> impl Iterator<Item = u64> + use<> {
    let is_own = inode.ino == ROOT_INO || trash::is_own(inode.ino);
    let counts = !is_own && !inode.is_orphan() && !inode.uncharged && !trash::is_hour(inode.parent);
    [Account::User(inode.uid), Account::Group(inode.gid)].into_iter().filter(move |_| counts).map(Account::number)
}

/// The quota of an account, if it has one.
pub(crate) fn quota(view: &dyn KvRead, volume: u32, number: u64) -> Result<Option<Quota>, StoreError> {
    view.get(&keys::quota(volume, number))?.map(|stored| Quota::decode(&stored)).transpose()
}

fn each(view: &dyn KvRead, volume: u32, mut goes_on: impl FnMut(u64, Quota) -> bool) -> Result<(), StoreError> {
    let [first, last] = [Account::User(0), Account::Group(u32::MAX)].map(|at| keys::quota(volume, at.number()));
    read::scan(view, &first, &last.end(), |key, value| {
        let goes_on = goes_on(keys::parse_number(key)?, Quota::decode(value)?);
        Ok(if goes_on { ControlFlow::Continue(()) } else { ControlFlow::Break(()) })
    })
}

/// Whether at least so many accounts of the volume have a quota.
pub(in crate::apply) fn has_quotas(view: &dyn KvRead, volume: u32, least: usize) -> Result<bool, StoreError> {
    let mut count = 0;
    each(view, volume, |_, _| {
        count += 1;
        count < least
    })?;
    Ok(count >= least)
}

/// Some quotas that have not counted all inodes yet.
///
/// # Errors
/// Storage or stored data is damaged: the node must stop.
pub fn counting(view: &dyn KvRead, volume: u32) -> Result<Vec<u64>, StoreError> {
    let mut found = Vec::new();
    each(view, volume, |number, quota| {
        found.extend((quota.uncounted != 0).then_some(number));
        found.len() < limits::BACKGROUND_BATCH_MAX
    })?;
    Ok(found)
}

/// What changed records mean for accounts, by the number of the quota. `before` finds an inode as it was. `counts` says
/// whether a quota counts an inode.
///
/// # Errors
/// A record does not decode, or one of the two functions fails.
pub fn growth(
    changes: &Batch,
    before: impl Fn(u64) -> Result<Option<Inode>, StoreError>,
    counts: impl Fn(u64, u64) -> Result<bool, StoreError>,
) -> Result<BTreeMap<u64, Growth>, StoreError> {
    let mut sums = BTreeMap::<u64, Growth>::new();
    let is_inode = |key: &[u8]| keys::volume_and_kind(key).is_some_and(|(_, kind)| kind == keys::kind::INODE);
    for (key, value) in changes.0.iter().filter(|(key, _)| is_inode(key)) {
        let ino = keys::parse_number(key)?;
        let after = value.as_ref().map(|value| Inode::from_stored(ino, value)).transpose()?;
        for (inode, sign) in [(before(ino)?, -1), (after, 1)] {
            let Some(inode) = inode else { continue };
            for number in numbers_of(&inode) {
                if counts(number, ino)? {
                    let sum = sums.entry(number).or_default();
                    sum.bytes += sign * i128::from(inode.charge_bytes());
                    sum.inodes += sign;
                }
            }
        }
    }
    sums.retain(|_, sum| *sum != Growth::default());
    Ok(sums)
}

/// Writes the changes of one operation, and counts them. With `may_refuse`, EDQUOT if they exceed a quota; then nothing
/// is written.
pub(in crate::apply) fn charge(txn: &mut Txn<'_>, volume: u32, mut changes: Batch, may_refuse: bool) -> Ruling<()> {
    let counts = |number, ino| Ok(quota(txn, volume, number)?.is_some_and(|quota| quota.has_reached(ino)));
    for (number, growth) in growth(&changes, |ino| read::inode(txn, volume, ino), counts)? {
        let quota = read::quota(txn, volume, number)?;
        if may_refuse && !growth.fits(&quota) {
            return Err(FsErrno::DQuot.into());
        }
        changes.0.insert(keys::quota(volume, number).to_bytes(), Some(growth.added_to(quota).encode()));
    }
    txn.take_over(changes);
    Ok(())
}

/// Sets the limits of an account. Without any it has no quota.
pub(in crate::apply) fn set_limits(
    txn: &mut Txn<'_>,
    volume: u32,
    number: u64,
    wanted: pb::QuotaLimits,
) -> Result<(), StoreError> {
    let key = keys::quota(volume, number);
    if wanted == pb::QuotaLimits::default() {
        txn.delete(&key);
        return Ok(());
    }
    let old = quota(txn, volume, number)?.unwrap_or(Quota { uncounted: ROOT_INO, ..Quota::default() });
    txn.put(&key, &Quota { capacity_bytes: wanted.capacity_bytes, inodes_max: wanted.inodes_max, ..old });
    Ok(())
}

/// Lets these quotas count further inodes, as far as the work budget allows. Quotas that lag behind catch up first.
pub(in crate::apply) fn count_more(txn: &mut Txn<'_>, cx: &mut Context<'_>, numbers: &[u64]) -> Result<(), StoreError> {
    let mut quotas = BTreeMap::new();
    for &number in numbers {
        quotas.extend(quota(txn, cx.volume, number)?.filter(|quota| quota.uncounted != 0).map(|quota| (number, quota)));
    }
    let Some(first) = quotas.values().map(|quota| quota.uncounted).min() else { return Ok(()) };
    let mut next = None;
    cx.work.earn(WORK_MIN);
    read::scan(txn, &keys::inode(cx.volume, first), &keys::inodes(cx.volume).end(), |key, value| {
        let inode = Inode::from_stored(keys::parse_number(key)?, value)?;
        if cx.work.left() == 0 {
            next = Some(inode.ino);
            return Ok(ControlFlow::Break(()));
        }
        cx.work.spend(1);
        for number in numbers_of(&inode) {
            if let Some(quota) = quotas.get_mut(&number).filter(|quota| !quota.has_reached(inode.ino)) {
                *quota = Growth { bytes: inode.charge_bytes().into(), inodes: 1 }.added_to(*quota);
            }
        }
        Ok(ControlFlow::Continue(()))
    })?;
    for (number, quota) in quotas {
        let uncounted = next.map_or(0, |next| next.max(quota.uncounted));
        txn.put(&keys::quota(cx.volume, number), &Quota { uncounted, ..quota });
    }
    Ok(())
}

#[cfg(test)]
#[path = "account_test.rs"]
mod tests;
