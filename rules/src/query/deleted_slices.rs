//! Deleted slices: slices whose objects may be deleted from the object store. A slice whose objects the volume does not
//! own is told with a length of 0. So mounts of all versions purge it, and delete nothing. Inherited
//! slices are withheld, and so are all slices while the owner of the prefix is in doubt.

use super::View;
use crate::apply::clone;
use crate::apply::context::Ruling;
use crate::store::codec::Record;
use crate::store::records::{Deleted, Settings};
use crate::store::{KvRead, StoreError, custody_record, keys, read, replica_record};
use holdfast_proto::ownership::Ownership;
use holdfast_proto::{limits, pb, slice_id};
use std::ops::ControlFlow;

/// Keys that one query looks at. Slices that a backup needs are skipped, and may be many.
const KEYS_MAX: usize = 16_384;

pub fn answer(view: &View<'_>, query: &pb::DeletedSlicesQuery) -> Ruling<pb::DeletedSlicesReply> {
    let count_max = (query.count_max as usize).min(limits::BACKGROUND_BATCH_MAX);
    let prefix = keys::all_deleted(view.volume);
    let mut reply = pb::DeletedSlicesReply::default();
    let custody = if query.unneeded_only { custody_record::of(view.kv, view.volume)? } else { pb::Custody::default() };
    if count_max == 0 || !custody.doubt.is_empty() {
        return Ok(reply);
    }
    let start = match query.after {
        0 => prefix.clone(),
        after => keys::deleted(view.volume, after).end(),
    };
    let needed_after = if query.unneeded_only { needed_after(view.kv, view.volume, &custody)? } else { u64::MAX };
    let owns = ownership(view.kv, view.volume)?;
    let mut looked_at = 0;
    read::scan(view.kv, &start, &prefix.end(), |key, value| {
        let slice_id = keys::parse_number(key)?;
        let deleted = Deleted::decode(value)?;
        let is_inherited = owns.has_shown(slice_id) && slice_id::session(slice_id) < custody.first_session;
        if deleted.index <= needed_after && !is_inherited {
            let slice_len = if owns.has_shown(slice_id) { deleted.slice_len } else { 0 };
            reply.slices.push(pb::DeletedSlice { slice_id, slice_len });
        }
        looked_at += 1;
        if reply.slices.len() < count_max && looked_at < KEYS_MAX {
            return Ok(ControlFlow::Continue(()));
        }
        reply.reached = slice_id;
        Ok(ControlFlow::Break(()))
    })?;
    Ok(reply)
}

/// Which objects a volume may delete.
pub(super) fn ownership(view: &dyn KvRead, volume: u32) -> Result<Ownership, StoreError> {
    let Some(settings) = view.get(&keys::settings(volume))? else { return Ok(Ownership::ALL) };
    Ok(Ownership::of(&Settings::decode(&settings)?.0, read::counters(view)?.next_session))
}

/// The log index of the oldest backup, copier or clone: it needs slices that were deleted after it. u64::MAX: none.
pub(super) fn needed_after(view: &dyn KvRead, volume: u32, custody: &pb::Custody) -> Result<u64, StoreError> {
    let now = read::clock(view)?.sec;
    let has_expired = custody_record::have_backups_expired(view, volume, now)?;
    let backups = read::backups(view, volume)?.filter(|_| !has_expired);
    let for_backups = backups.map_or(u64::MAX, |backups| backups.oldest);
    let for_pins = if custody.pins.is_empty() { u64::MAX } else { custody.pinned_index };
    let for_copiers = replica_record::needs_deleted_after(view, volume, now)?;
    let for_clones = clone::needs_deleted_after(view, volume)?;
    Ok(for_backups.min(for_pins).min(for_copiers).min(for_clones))
}

#[cfg(test)]
mod tests {
    use crate::apply::test_fs::TestFs;
    use holdfast_proto::limits::BACKUP_KEEPS_OBJECTS_S;
    use holdfast_proto::pb;

    #[test]
    fn a_page_goes_on_behind_the_last_one() {
        let mut fs = TestFs::new();
        let ino = fs.create("f", 0o600).expect("creates").ino;
        for offset in [0, 100, 200] {
            fs.write(ino, offset, 10).expect("writes");
        }
        fs.truncate(ino, 0).expect("truncates");
        let page = |after, count_max| {
            let reply = fs.ask(pb::DeletedSlicesQuery { count_max, after, unneeded_only: true }).expect("asks");
            reply.slices.iter().map(|slice| slice.slice_id).collect::<Vec<_>>()
        };
        let all = page(0, 9);
        assert_eq!((all.len(), page(0, 2), page(all[1], 9)), (3, all[..2].to_vec(), all[2..].to_vec()));
        assert!(page(all[2], 9).is_empty());
    }
    #[test]
    fn what_a_backup_needs_is_kept_until_the_backup_is_old() {
        let mut fs = TestFs::new();
        let ino = fs.create("f", 0o600).expect("creates").ino;
        let delete_one = |fs: &mut TestFs| {
            fs.write(ino, 0, 10).expect("writes");
            fs.truncate(ino, 0).expect("truncates");
            fs.log_index()
        };
        let listed = |fs: &TestFs, unneeded_only| {
            let ask = pb::DeletedSlicesQuery { count_max: 9, after: 0, unneeded_only };
            fs.ask(ask).expect("asks").slices.len()
        };
        let first = delete_one(&mut fs);
        let note =
            pb::NoteBackupOp { name: "vol".into(), oldest_index: first, newest_index: first, ..Default::default() };
        fs.unsessioned(note.clone()).expect("notes");
        delete_one(&mut fs);
        assert_eq!((listed(&fs, true), listed(&fs, false)), (1, 2));
        fs.run_hours(BACKUP_KEEPS_OBJECTS_S / 3600);
        fs.create("later", 0o600).expect("creates");
        assert_eq!(listed(&fs, true), 2);
        let ahead = pb::NoteBackupOp { newest_index: u64::MAX, ..note };
        assert_eq!(fs.unsessioned(ahead).map(drop), Err(holdfast_proto::FsErrno::Inval));
    }
}
