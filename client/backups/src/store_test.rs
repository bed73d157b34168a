//! Tests of the backups in a bucket.

use super::*;
use crate::replay::tests::state;
use crate::time::now;

fn settings() -> pb::VolumeSettings {
    pb::VolumeSettings {
        name: "photos".into(),
        uuid: Bytes::from_static(b"0123456789abcdef"),
        block_size: 4 << 20,
        trash_days: 7,
        inline_max: 4096,
        created: Some(pb::TimeSpec { sec: 5, nsec: 0 }),
        ..Default::default()
    }
}

fn pair(key: &'static [u8]) -> pb::StatePair {
    pb::StatePair { key: Bytes::from_static(key), value: Bytes::from_static(b"value") }
}

#[tokio::test]
async fn only_whole_backups_count_and_old_ones_go() {
    let dir = tempfile::tempdir().expect("directory");
    let storage = pb::Storage { kind: "file".into(), url: dir.path().to_string_lossy().into(), ..Default::default() };
    let backups = Backups::open(&storage, "photos", KeyRing::default()).expect("opens");
    backups.store.prepare().await.expect("prepares");
    for made in [100, 200, 300, 400] {
        let mut backup = Backup::of(&settings(), made);
        backups.add_part(&mut backup, vec![pair(b"a"), pair(b"b")]).await.expect("adds");
        if made != 200 {
            backups.finish(&backup, &History::default()).await.expect("finishes");
        }
    }
    let found = backups.list().await.expect("lists");
    assert_eq!(found.iter().map(|backup| backup.made).collect::<Vec<_>>(), [100, 300, 400]);
    let restored = found[0].settings(storage.clone());
    assert_eq!(restored, pb::VolumeSettings { storage: Some(storage), ..settings() });
    assert_eq!(backups.part(&found[1], &found[1].parts[0]).await.expect("reads"), [pair(b"a"), pair(b"b")]);
    let mut changes = Changes::default();
    for (number, key) in [b"a", b"b", b"c"].into_iter().enumerate() {
        changes.take(pb::DumpFrame { pairs: vec![pair(key)], ..Default::default() });
        let at = Sequence { time: 310 + number as i64, number: number as u64 };
        backups.add_changes(&found[1], at, &changes).await.expect("adds");
    }
    assert_eq!(backups.list().await.expect("lists")[1].changes_until, Some(312));
    let objects = backups.stored().await.expect("lists").remove(1).changes.usable;
    assert_eq!(state(backups.changes(&objects, 312).await.expect("reads"), Vec::new()).len(), 3);
    assert_eq!(state(backups.changes(&objects[..1], 310).await.expect("reads"), Vec::new()), [pair(b"a")]);
    let held = backups.hold(&found[2], 9000).await.expect("holds");
    assert_eq!(backups.list().await.expect("lists")[2].held_until, Some(9000));
    backups.release(&held).await.expect("releases");
    assert_eq!(backups.list().await.expect("lists")[2].held_until, None);
    let namesake = pb::VolumeSettings { uuid: Bytes::from_static(b"another cluster."), ..settings() };
    backups.finish(&Backup::of(&namesake, 150), &History::default()).await.expect("finishes");
    backups.delete(&found[1], |name, _| name < found[1].name().as_str()).await.expect("forgets");
    assert_eq!(backups.list().await.expect("lists").iter().map(|at| at.made).collect::<Vec<_>>(), [150, 300, 400]);
    assert_eq!(backups.store.list("").await.expect("lists").len(), 8);

    let volume = settings();
    let (one, other) = tokio::try_join!(backups.begin(&volume, now), backups.begin(&volume, now)).expect("both begin");
    assert_ne!(one.name(), other.name());

    let part = dir.path().join("backup-photos").join(found[2].name()).join(&found[2].parts[0]);
    std::fs::write(part, b"other bytes").expect("writes");
    let damaged = backups.part(&found[2], &found[2].parts[0]).await.expect_err("damaged");
    assert!(damaged.to_string().contains("checksum"), "{damaged}");
}
