//! Reclaim: deletes orphans that no client can have open any more, and continues unfinished truncations. The leader's
//! proposal may be outdated, so inodes that cannot be reclaimed are left alone.

use crate::apply::attributes::xattr;
use crate::apply::context::{Context, Ruling};
use crate::apply::data::{pieces, slices, truncate};
use crate::apply::sessions::{lock, session};
use crate::apply::tree::orphan;
use crate::store::inode_record::Inode;
use crate::store::records::Usage;
use crate::store::{KvRead, StoreError, keys, read, txn::Txn};
use holdfast_proto::features::Feature;
use holdfast_proto::pb;
use std::ops::ControlFlow;

/// Pieces that one operation may delete in any case. A larger file stays an orphan, with fewer pieces, until the leader
/// proposes it again.
const WORK_MIN: usize = 1024;

/// Whether any inode of a batch may have such records. Few have, and one search saves one for each inode.
struct MayHave {
    holds: bool,
    locks: bool,
    overhangs: bool,
    xattrs: bool,
    write_histories: bool,
}

impl MayHave {
    fn of(view: &dyn KvRead, op: &pb::ReclaimOp) -> Result<MayHave, StoreError> {
        let first = op.inos.iter().copied().min().unwrap_or(0);
        let last = op.inos.iter().copied().max().unwrap_or(0);
        let any = |key_of: fn(u32, u64) -> keys::Key| {
            let mut is_found = false;
            view.scan(&key_of(op.volume, first), &key_of(op.volume, last).end(), &mut |_, _| {
                is_found = true;
                ControlFlow::Break(())
            })?;
            Ok::<_, StoreError>(is_found)
        };
        Ok(MayHave {
            holds: any(keys::holds)?,
            locks: any(keys::lock)? || any(keys::lapsed)?,
            overhangs: any(keys::overhang)?,
            xattrs: any(keys::xattrs)?,
            write_histories: any(keys::write_history)?,
        })
    }
}

pub fn apply(txn: &mut Txn<'_>, cx: &mut Context<'_>, op: &pb::ReclaimOp) -> Ruling<pb::Empty> {
    cx.volume = op.volume;
    if txn.get(&keys::usage(op.volume))?.is_none() {
        return Ok(pb::Empty {});
    }
    let mut usage = read::usage(txn, op.volume)?;
    let watermark = match op.answered_through {
        Some(index) if cx.supports(Feature::UnloggedAnswers) => index,
        _ => orphan::watermark(txn, op.volume)?,
    };
    let before = usage;
    cx.work.earn(WORK_MIN);
    let may_have = MayHave::of(txn, op)?;
    for &ino in &op.inos {
        let overhang = keys::overhang(op.volume, ino);
        let overhangs = may_have.overhangs && txn.get(&overhang)?.is_some();
        let Some(inode) = read::inode(txn, op.volume, ino)? else {
            if overhangs {
                // The state is damaged. The leader would propose this inode for ever.
                txn.delete(&overhang);
            }
            continue;
        };
        if overhangs {
            truncate::cut(txn, cx, &mut usage, &inode)?;
            continue;
        }
        let is_free = !may_have.holds && inode.orphaned_at <= watermark;
        if !inode.is_orphan()
            || !(is_free || orphan::is_reclaimable(txn, op.volume, inode.orphaned_at, ino, watermark)?)
        {
            continue;
        }
        if !reclaim(txn, cx, &inode, &may_have, &mut usage)? {
            break;
        }
    }
    if usage != before {
        txn.put(&keys::usage(op.volume), &usage);
    }
    Ok(pb::Empty {})
}

/// True if the work budget sufficed to delete all of the inode.
fn reclaim(
    txn: &mut Txn<'_>,
    cx: &mut Context<'_>,
    inode: &Inode,
    may_have: &MayHave,
    usage: &mut Usage,
) -> Result<bool, StoreError> {
    let (volume, work) = (cx.volume, &mut *cx.work);
    let mut freed = Vec::new();
    let mut all = true;
    let prefix = keys::slices(volume, inode.ino);
    read::slices(txn, &prefix, &prefix.end(), |slice| {
        all = freed.len() < work.left();
        if all {
            freed.push(slice);
            ControlFlow::Continue(())
        } else {
            ControlFlow::Break(())
        }
    })?;
    work.spend(freed.len());
    for slice in freed {
        pieces::remove(txn, usage, &keys::slice(volume, inode.ino, slice.chunk, slice.order), &slice.piece);
        slices::drop_name(txn, usage, volume, &slice.piece, cx.log_index)?;
    }
    if all {
        txn.delete(&keys::inode(volume, inode.ino));
        if may_have.xattrs {
            xattr::delete_all(txn, volume, inode.ino)?;
        }
        if may_have.write_histories {
            txn.delete(&keys::write_history(volume, inode.ino));
        }
        if may_have.locks {
            lock::end_file(txn, volume, inode.ino)?;
        }
        if may_have.holds {
            for ended in read::last_numbers(txn, &keys::holds(volume, inode.ino))? {
                session::drop_hold(txn, volume, ended, inode.ino);
            }
        }
        txn.delete(&keys::orphan(volume, inode.orphaned_at, inode.ino));
        usage.orphans = usage.orphans.saturating_sub(1);
    }
    Ok(all)
}

#[cfg(test)]
mod tests {
    use crate::apply::test_fs::{TestFs, VOLUME};
    use crate::store::codec::Record;
    use crate::store::level_record::Level;
    use crate::store::{Batch, KvCommit, keys};
    use holdfast_proto::{FsErrno, pb};

    fn orphan_with_data(fs: &mut TestFs) -> u64 {
        let ino = fs.create("f", 0o600).expect("creates").ino;
        fs.write(ino, 0, 4096).expect("writes");
        fs.unlink("f").expect("removes");
        ino
    }

    #[test]
    fn an_orphan_waits_for_every_session_to_answer() {
        let mut fs = TestFs::new();
        let ino = orphan_with_data(&mut fs);
        fs.reclaim(&[ino]);
        assert!(fs.getattr(ino).is_ok());
        fs.hold(fs.log_index(), &[]);
        fs.reclaim(&[ino]);
        assert_eq!(fs.getattr(ino), Err(FsErrno::Stale));
        assert_eq!((fs.usage().orphans, fs.usage().deleted_slices), (0, 1));
        fs.check();
    }

    /// Whether the orphan is left.
    fn survives(fs: &mut TestFs, ino: u64, answered_through: u64) -> bool {
        let op = pb::ReclaimOp { volume: VOLUME, inos: vec![ino], answered_through: Some(answered_through) };
        fs.unsessioned(op).expect("reclaims");
        fs.getattr(ino).is_ok()
    }

    #[test]
    fn answers_that_only_the_leader_has_free_no_held_orphan_and_no_later_one() {
        let mut fs = TestFs::new();
        let ino = orphan_with_data(&mut fs);
        let orphaned_at = fs.log_index();
        assert!(survives(&mut fs, ino, orphaned_at - 1));
        fs.hold(0, &[ino]);
        assert!(survives(&mut fs, ino, orphaned_at));
        fs.release(&[ino]);
        assert!(!survives(&mut fs, ino, orphaned_at));
        fs.check();
    }

    #[test]
    fn below_level_3_only_answers_in_the_log_count() {
        let mut fs = TestFs::new();
        let ino = orphan_with_data(&mut fs);
        let (orphaned_at, level) =
            (fs.log_index(), Batch([(keys::level().to_bytes(), Some(Level(2).encode()))].into()));
        fs.store().commit(orphaned_at, level).expect("commits");
        assert!(survives(&mut fs, ino, orphaned_at));
    }

    #[test]
    fn a_hold_keeps_the_data_until_the_last_close() {
        let mut fs = TestFs::new();
        let ino = orphan_with_data(&mut fs);
        fs.hold(fs.log_index(), &[ino]);
        fs.write(ino, 4096, 10).expect("an open orphan takes writes");
        fs.reclaim(&[ino]);
        assert_eq!(fs.attr(ino).size, 4106);
        fs.release(&[ino]);
        fs.reclaim(&[ino]);
        assert_eq!(fs.getattr(ino), Err(FsErrno::Stale));
        assert_eq!(fs.deleted_slices().len(), 2);
        let ids = fs.deleted_slices();
        fs.purge(&ids);
        assert!(fs.deleted_slices().is_empty());
        fs.check();
    }

    #[test]
    fn the_end_of_a_session_drops_its_holds() {
        let mut fs = TestFs::new();
        let ino = orphan_with_data(&mut fs);
        fs.hold(fs.log_index(), &[ino]);
        fs.expire_session();
        fs.reclaim(&[ino]);
        fs.check();
        assert_eq!(fs.usage().orphans, 0);
    }

    #[test]
    fn a_session_opened_later_is_not_waited_for() {
        let mut fs = TestFs::new();
        let ino = orphan_with_data(&mut fs);
        fs.expire_session();
        fs.open_session();
        fs.reclaim(&[ino]);
        assert_eq!(fs.getattr(ino), Err(FsErrno::Stale));
    }

    #[test]
    fn a_file_that_has_a_name_is_never_reclaimed() {
        let mut fs = TestFs::new();
        let ino = fs.create("f", 0o600).expect("creates").ino;
        fs.hold(fs.log_index(), &[ino]);
        fs.reclaim(&[ino, 999]);
        assert!(fs.getattr(ino).is_ok());
        fs.check();
    }

    #[test]
    fn a_file_of_very_many_slices_goes_in_several_steps() {
        let mut fs = TestFs::new();
        let ino = fs.create("f", 0o600).expect("creates").ino;
        for n in 0..17 {
            let slices: Vec<_> = (0..1024).map(|i| fs.slice(n * 1024 + i, 1)).collect();
            fs.commit_all(ino, &slices);
        }
        fs.unlink("f").expect("removes");
        fs.hold(fs.log_index(), &[]);
        let mut steps = 0;
        while fs.getattr(ino).is_ok() {
            fs.reclaim(&[ino]);
            steps += 1;
            assert!(fs.usage().deleted_slices <= steps * 2 * super::WORK_MIN as u64);
            fs.check();
        }
        assert_eq!((steps, fs.usage().deleted_slices, fs.usage().orphans), (9, 17 * 1024, 0));
    }
}
