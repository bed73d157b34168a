//! Changes the schedules of snapshots in a volume's settings. A change that is repeated leaves them as they are.

use holdfast_proto::limits::SCHEDULES_MAX;
use holdfast_proto::name::cookie;
use holdfast_proto::pb::SnapshotSchedule;
use holdfast_proto::{FsErrno, schedules};

/// As `ConfigVolumeOp.snapshot_schedule` says. `now`: seconds since 1970.
pub(crate) fn change(all: &mut Vec<SnapshotSchedule>, wanted: &SnapshotSchedule, now: i64) -> Result<(), FsErrno> {
    let is_meant =
        |old: &SnapshotSchedule| old.path == wanted.path && (wanted.label.is_empty() || old.label == wanted.label);
    if wanted.every_s == 0 {
        all.retain(|old| !is_meant(old));
        return Ok(());
    }
    if !schedules::is_valid(wanted) {
        return Err(FsErrno::Inval);
    }
    let id = cookie(format!("{}{}", wanted.label, wanted.path).as_bytes());
    let new = SnapshotSchedule { id, since: now, ..wanted.clone() };
    match all.iter().position(is_meant) {
        Some(at) if (all[at].every_s, all[at].keep) == (new.every_s, new.keep) => {}
        Some(at) => all[at] = new,
        None if all.len() >= SCHEDULES_MAX => return Err(FsErrno::TooBig),
        None => all.push(new),
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::apply::test_fs::TestFs;
    use holdfast_proto::pb;

    fn set(fs: &mut TestFs, path: &str, label: &str, every_s: u64) -> Result<Vec<SnapshotSchedule>, FsErrno> {
        let schedule = SnapshotSchedule { path: path.into(), label: label.into(), every_s, keep: 2, id: 0, since: 0 };
        let snapshot_schedule = Some(Box::new(schedule));
        let reply =
            fs.unsessioned(pb::ConfigVolumeOp { name: "vol".into(), snapshot_schedule, ..Default::default() })?;
        Ok(reply.settings.unwrap_or_default().snapshot_schedules)
    }

    #[test]
    fn path_and_label_identify_a_schedule() {
        let mut fs = TestFs::new();
        let first = set(&mut fs, "/a", "one", 60);
        fs.pass_hours(1);
        assert_eq!(set(&mut fs, "/a", "one", 60), first);
        let changes = [("/a", "one", 9), ("/a", "two", 9), ("/b", "one", 9), ("/b", "two", 0), ("/a", "", 0)];
        let counts = changes.map(|(path, label, every_s)| set(&mut fs, path, label, every_s).expect("sets").len());
        assert_eq!(counts, [1, 2, 3, 3, 1]);
    }

    #[test]
    fn a_bad_schedule_and_one_too_many_are_refused() {
        let mut fs = TestFs::new();
        for (path, label, every_s) in [("a", "one", 9), ("/a", "", 9), ("/a", "x/y", 9), ("/a", "one", u64::MAX)] {
            assert_eq!(set(&mut fs, path, label, every_s), Err(FsErrno::Inval));
        }
        for number in 0..SCHEDULES_MAX {
            set(&mut fs, "/", &number.to_string(), 9).expect("has room");
        }
        assert_eq!(set(&mut fs, "/", "more", 9), Err(FsErrno::TooBig));
    }

    #[test]
    fn at_level_7_a_volume_gets_no_schedule() {
        let mut fs = TestFs::new();
        fs.set_level(7);
        assert_eq!(set(&mut fs, "/", "one", 9), Ok(Vec::new()));
    }
}
