//! Counts the inodes of a volume that has no totals, in steps and by number. A step counts the state before its log
//! entry, since `follow` adds what the entry changes.

use super::{Gains, OF_A_HOME, listed_in, share_of, update, with_piece};
use crate::apply::context::Context;
use crate::store::inode_record::Inode;
use crate::store::keys::{self, Key};
use crate::store::totals_record::{self, Counted, Holes, Sums};
use crate::store::{KvRead, StoreError, read, txn::Txn};
use std::collections::BTreeMap;
use std::ops::ControlFlow::{Break, Continue};

/// Records that each step may look at in any case.
const WORK_MIN: usize = 1024;
/// A file with more pieces has unknown holes.
const PIECES_MAX: usize = 4096;

pub fn step(txn: &mut Txn<'_>, cx: &mut Context<'_>) -> Result<(), StoreError> {
    let (base, volume) = (txn.base(), cx.volume);
    // A volume that this entry restores or removes is not whole on both sides of it.
    if base.get(&keys::settings(volume))?.is_none() || txn.get(&keys::settings(volume))?.is_none() {
        return Ok(());
    }
    cx.work.earn(WORK_MIN);
    match totals_record::counted(txn, volume)? {
        None => clear(txn, cx),
        Some(Counted::ALL) => Ok(()),
        Some(Counted(from)) => count(txn, cx, from),
    }
}

/// Deletes some void records. Counting begins when none is left.
fn clear(txn: &mut Txn<'_>, cx: &mut Context<'_>) -> Result<(), StoreError> {
    let mut void = Vec::new();
    read::scan(txn, &keys::all_totals(cx.volume), &keys::all_holes(cx.volume).end(), |key, _| {
        void.push(Key::from_stored(key));
        cx.work.spend(1);
        Ok(if cx.work.left() == 0 { Break(()) } else { Continue(()) })
    })?;
    void.iter().for_each(|key| txn.delete(key));
    if void.is_empty() {
        txn.put(&keys::counted(cx.volume), &Counted(0));
    }
    Ok(())
}

fn count(txn: &mut Txn<'_>, cx: &mut Context<'_>, from: u64) -> Result<(), StoreError> {
    let (base, volume) = (txn.base(), cx.volume);
    let (mut inodes, mut end) = (BTreeMap::new(), Counted::ALL);
    let inodes_max = cx.work.left().div_ceil(2);
    read::scan(base, &keys::inode(volume, from), &keys::inode(volume, u64::MAX), |key, value| {
        let inode = Inode::from_stored(keys::parse_number(key)?, value)?;
        if inodes.len() == inodes_max {
            end = Counted(inode.ino);
            return Ok(Break(()));
        }
        inodes.insert(inode.ino, (inode, Holes::Bytes(inode.charge_bytes())));
        Ok(Continue(()))
    })?;
    cx.work.spend(inodes.len());
    end = take_pieces(base, cx, from, end, &mut inodes)?;
    inodes.split_off(&end.0);

    let mut gains = Gains::default();
    for (ino, (inode, holes)) in &inodes {
        gains.add(listed_in(inode), share_of(inode, *holes));
        if inode.is_dir() {
            gains.add(*ino, Sums::default());
        }
        if *holes != Holes::NONE {
            txn.put(&keys::holes(volume, *ino), holes);
        }
    }
    read::scan(base, &keys::homes(volume, from), &keys::homes(volume, end.0), |key, _| {
        gains.add(keys::parse_home(key)?.1, OF_A_HOME);
        Ok(Continue(()))
    })?;
    for (ino, gain) in gains.0 {
        update(txn, volume, end, [read::inode(base, volume, ino)?.as_ref(); 2], gain)?;
    }
    txn.put(&keys::counted(volume), &end);
    Ok(())
}

/// Takes the pieces of the files from their holes. Returns how far the work budget has reached: one file at least.
fn take_pieces(
    base: &dyn KvRead,
    cx: &mut Context<'_>,
    from: u64,
    mut end: Counted,
    inodes: &mut BTreeMap<u64, (Inode, Holes)>,
) -> Result<Counted, StoreError> {
    let (mut current, mut count) = (None, 0);
    let (first, last) = (keys::slices(cx.volume, from), keys::slices(cx.volume, end.0));
    read::slices(base, &first, &last, |stored| {
        if current != Some(stored.ino) {
            if current.is_some() && cx.work.left() == 0 {
                end = Counted(stored.ino);
                return Break(());
            }
            (current, count) = (Some(stored.ino), 0);
        }
        cx.work.spend(1);
        count += 1;
        if let Some((_, holes)) = inodes.get_mut(&stored.ino).filter(|(inode, _)| inode.is_regular()) {
            *holes =
                if count > PIECES_MAX { Holes::Unknown } else { with_piece(*holes, stored.order, &stored.piece, 1) };
        }
        if count > PIECES_MAX {
            end = Counted(stored.ino + 1);
            return Break(());
        }
        Continue(())
    })?;
    Ok(end)
}
