//! Note custody: records what a client has found out about the owner of a volume's prefix, and about its backups.

use crate::apply::context::{Context, Ruling};
use crate::store::{KvRead, custody_record, keys, read, txn::Txn};
use holdfast_proto::features::Feature;
use holdfast_proto::{FsErrno, pb, replicas};
use prost::Message;

const OP_BYTES_MAX: usize = 8 << 10;

pub fn apply(txn: &mut Txn<'_>, cx: &mut Context<'_>, op: &pb::NoteCustodyOp) -> Ruling<pb::NoteCustodyReply> {
    if op.encoded_len() > OP_BYTES_MAX {
        return Err(FsErrno::Inval.into());
    }
    // The first step of a removal deletes the settings.
    txn.get(&keys::settings(op.volume))?.ok_or(FsErrno::NoEnt)?;
    let mut record = custody_record::of(txn, op.volume)?;
    record.claim = op.claim.clone().or(record.claim);
    record.doubt = op.doubt.clone().unwrap_or(record.doubt);
    record.backup_cluster = op.backup_cluster.clone().unwrap_or(record.backup_cluster);
    record.history_bytes = op.history_bytes.unwrap_or(record.history_bytes);
    record.followed = record.followed.max(op.followed.unwrap_or(0).min(cx.now.sec));
    if let Some(time) = op.newest_state.filter(|_| cx.supports(Feature::Catalog)) {
        // A heartbeat may be of an older backup than the newest one.
        record.newest_state = if op.followed.is_some() { record.newest_state.max(time) } else { time };
    }
    if op.adopts {
        record.inherits_until = 0;
        record.first_session = 0;
    }
    if let Some(oldest) = op.oldest_index
        && let Some(mut backups) = read::backups(txn, op.volume)?
    {
        backups.oldest = oldest.min(cx.log_index);
        if oldest > cx.log_index {
            backups.newest = 0;
            record.expired_before = cx.now.sec.saturating_add(1);
        }
        txn.put(&keys::backups(op.volume), &backups);
    }
    custody_record::put(txn, op.volume, record);
    Ok(pb::NoteCustodyReply { now_ms: replicas::position(cx.log_index, cx.now.into()).time_ms })
}

#[cfg(test)]
mod tests {
    use crate::apply::test_fs::{TestFs, VOLUME};
    use holdfast_proto::custody::INHERITANCE_S;
    use holdfast_proto::pb;

    fn delete_one(fs: &mut TestFs, name: &str) {
        let ino = fs.create(name, 0o600).expect("creates").ino;
        fs.write(ino, 0, 10).expect("writes");
        fs.truncate(ino, 0).expect("truncates");
    }

    /// Slices whose objects a mount of any version would delete.
    fn offered(fs: &TestFs) -> usize {
        fs.ask(pb::DeletedSlicesQuery { count_max: 9, after: 0, unneeded_only: true }).expect("asks").slices.len()
    }

    fn note(fs: &mut TestFs, op: pb::NoteCustodyOp) {
        fs.unsessioned(pb::NoteCustodyOp { volume: VOLUME, ..op }).expect("notes");
    }

    #[test]
    fn no_client_gets_a_deletion_while_the_owner_is_in_doubt() {
        let mut fs = TestFs::new();
        delete_one(&mut fs, "f");
        note(&mut fs, pb::NoteCustodyOp { doubt: Some("another cluster".into()), ..Default::default() });
        note(&mut fs, pb::NoteCustodyOp { followed: Some(1), ..Default::default() });
        assert_eq!(offered(&fs), 0);
        note(&mut fs, pb::NoteCustodyOp { doubt: Some(String::new()), ..Default::default() });
        assert_eq!(offered(&fs), 1);
    }

    #[test]
    fn a_recovered_cluster_spares_inherited_objects_for_a_week_or_until_it_adopts_them() {
        for adopts in [false, true] {
            let mut fs = TestFs::new();
            delete_one(&mut fs, "inherited");
            let recovery = Some(Box::default());
            fs.unsessioned(pb::NoteBackupOp { name: "vol".into(), recovery, ..Default::default() }).expect("notes");
            fs.open_session();
            delete_one(&mut fs, "own");
            note(&mut fs, pb::NoteCustodyOp { oldest_index: Some(u64::MAX), ..Default::default() });
            assert_eq!(offered(&fs), 1);
            if !adopts {
                fs.pass_hours(INHERITANCE_S / 3600 + 1);
            }
            note(&mut fs, pb::NoteCustodyOp { adopts, ..Default::default() });
            assert_eq!(offered(&fs), 2);
        }
    }
}
