//! What one operation has cost, judged by the records that it has written. So it needs no rule for each operation.

use crate::apply::tree::trash;
use crate::store::codec::Record;
use crate::store::inode_record::Inode;
use crate::store::keys::{self, kind};
use crate::store::quota_record::Quota;
use crate::store::records::Usage;
use crate::store::txn::{Txn, Written};
use crate::store::{StoreError, read};
use bytes::Bytes;
use holdfast_proto::account::Account;
use holdfast_proto::limits::INLINE_VOLUME_BYTES_MAX;
use holdfast_proto::pb::{self, FileKind};
use std::collections::BTreeMap;
use std::ops::ControlFlow;

/// An inode counts as so much. Its record changes its size with its numbers, and the refund must equal the charge.
const INODE_BYTES: i64 = 200;

/// In bytes. What is freed is negative.
#[derive(Default)]
pub struct Cost {
    /// Of the files that have a name outside the trash: inodes, names, attributes and link targets.
    pub metadata: i64,
    /// All keys and values.
    pub written: u64,
    /// Of the state, without inline data that packing will take out of it.
    pub growth: i64,
    /// Sizes of files: of those that count in the quota of a directory, and of the others.
    pub files_in_quotas: i64,
    pub files_outside_quotas: u64,
    /// What the quota of the token's directory counts now, if that has changed.
    pub quota_used: Option<u64>,
    /// Something has grown to more than twice a limit of its quota.
    pub is_far_over_quota: bool,
}

/// What an operation has done to the records of one inode.
#[derive(Default)]
struct File {
    /// What the inode counted before and after, if it was written. None: it has no name, or is in the trash.
    inode: Option<[Option<i64>; 2]>,
    xattrs_growth: i64,
}

pub fn decoded<R: Record>(value: Option<&Bytes>) -> Result<Option<R>, StoreError> {
    value.map(|value| R::decode(value)).transpose()
}

fn counted(inode: Option<Inode>) -> Option<i64> {
    let inode =
        inode.filter(|inode| !inode.is_orphan() && !trash::is_own(inode.parent) && !trash::is_own(inode.ino))?;
    let target_bytes = if inode.kind == FileKind::Symlink { inode.size.cast_signed() } else { 0 };
    Some(INODE_BYTES + target_bytes)
}

fn xattr_bytes(txn: &Txn<'_>, volume: u32, ino: u64) -> Result<i64, StoreError> {
    let prefix = keys::xattrs(volume, ino);
    let mut bytes = 0;
    read::scan(txn, &prefix, &prefix.end(), |key, value| {
        bytes += (key.len() + value.len()) as i64;
        Ok(ControlFlow::Continue(()))
    })?;
    Ok(bytes)
}

impl File {
    fn metadata(&self, txn: &Txn<'_>, volume: u32, ino: u64) -> Result<i64, StoreError> {
        Ok(match self.inode {
            None | Some([None, None]) => 0,
            Some([Some(before), Some(after)]) => after - before + self.xattrs_growth,
            Some([None, Some(after)]) => after + xattr_bytes(txn, volume, ino)?,
            Some([Some(before), None]) => self.xattrs_growth - before - xattr_bytes(txn, volume, ino)?,
        })
    }
}

impl Cost {
    /// Of all that was written since `Txn::begin`.
    pub fn of(txn: &Txn<'_>, token: &pb::Token) -> Result<Cost, StoreError> {
        let mut cost = Cost::default();
        let mut files = BTreeMap::<u64, File>::new();
        let mut files_growth = 0;
        for Written { key, before, after } in txn.written()? {
            let (before, after) = (before.as_ref(), after.as_ref());
            let size = |value: Option<&Bytes>| value.map_or(0, |value| (key.len() + value.len()) as i64);
            let growth = size(after) - size(before);
            cost.growth += growth;
            cost.written += size(after).max(key.len() as i64).unsigned_abs();
            match keys::volume_and_kind(&key).map(|(_, kind)| kind) {
                Some(kind::INODE) => {
                    let ino = keys::parse_number(&key)?;
                    let inode = |value: &Bytes| Inode::from_stored(ino, value);
                    let counts = [counted(before.map(inode).transpose()?), counted(after.map(inode).transpose()?)];
                    files.entry(ino).or_default().inode = Some(counts);
                }
                Some(kind::XATTR) => files.entry(keys::parse_xattr(&key)?.0).or_default().xattrs_growth += growth,
                Some(kind::DENTRY) if !trash::is_own(keys::parse_dentry(&key)?.parent) => cost.metadata += growth,
                Some(kind::USAGE) => {
                    let Some((old, new)) = decoded::<Usage>(before)?.zip(decoded::<Usage>(after)?) else { continue };
                    files_growth = new.used_bytes.saturating_sub(old.used_bytes);
                    if new.inline_bytes <= INLINE_VOLUME_BYTES_MAX {
                        cost.growth -= new.inline_bytes.wrapping_sub(old.inline_bytes).cast_signed();
                    }
                }
                Some(kind::QUOTA) if Account::of(keys::parse_number(&key)?).is_none() => {
                    let new = decoded::<Quota>(after)?.unwrap_or_default();
                    cost.add_quota(decoded(before)?.unwrap_or_default(), new);
                    if keys::parse_number(&key)? == token.root {
                        cost.quota_used = Some(new.used_bytes);
                    }
                }
                _ => {}
            }
        }
        for (ino, file) in files {
            cost.metadata += file.metadata(txn, token.volume, ino)?;
        }
        cost.files_outside_quotas = files_growth.saturating_sub(cost.files_in_quotas.max(0).unsigned_abs());
        Ok(cost)
    }

    fn add_quota(&mut self, old: Quota, new: Quota) {
        let is_far_over = |old: u64, new: u64, max: u64| max != 0 && new > old && new > max.saturating_mul(2);
        self.is_far_over_quota |= is_far_over(old.used_bytes, new.used_bytes, new.capacity_bytes)
            || is_far_over(old.used_inodes, new.used_inodes, new.inodes_max);
        let growth = new.used_bytes.wrapping_sub(old.used_bytes).cast_signed();
        self.files_in_quotas = self.files_in_quotas.saturating_add(growth);
    }
}
