//! Tests of report_losses.rs.

use super::*;
use crate::apply::Verdict;
use crate::apply::test_fs::TestFs;
use holdfast_proto::{FsErrno, Op as _, ROOT_INO};

fn report(fs: &mut TestFs, inos: &[u64]) -> Result<pb::Empty, FsErrno> {
    let files = inos.iter().map(|ino| pb::LostFile { ino: *ino, time: 77, ..Default::default() }).collect();
    fs.mutate(pb::ReportLossesOp { files, unnamed: 0 })
}

fn losses(fs: &TestFs) -> pb::Losses {
    let status = fs.ask(pb::VolumeQuery { name: "vol".into(), without_sessions: false }).expect("answers");
    status.losses.unwrap_or_default()
}

fn paths(fs: &TestFs) -> Vec<String> {
    losses(fs).named.into_iter().map(|loss| loss.path).collect()
}

fn open_session_as(fs: &mut TestFs, identity: &str) {
    fs.become_identity(identity);
    fs.open_session();
}

#[test]
fn a_loss_is_recorded_once_and_shown_with_the_present_path() {
    let mut fs = TestFs::new();
    let ino = fs.create("new", 0o600).expect("creates").ino;
    report(&mut fs, &[ino]).expect("reports");
    fs.open_session();
    report(&mut fs, &[ino]).expect("reports");
    fs.rename(ROOT_INO, "new", ROOT_INO, "file", 0).expect("renames");
    assert_eq!(paths(&fs), ["/file"]);
    assert_eq!(losses(&fs).named[0].file.map(|file| file.time), Some(77));

    fs.unlink("file").expect("removes");
    assert!(matches!(&losses(&fs).named[..], [loss] if loss.is_removed && loss.path.is_empty()));
    fs.check();
}

#[test]
fn a_removed_file_is_no_loss() {
    for trash_days in [0, 1] {
        let mut fs = TestFs::new();
        fs.keep_removed(trash_days);
        let ino = fs.create("f", 0o600).expect("creates").ino;
        fs.write(ino, 0, 10).expect("writes");
        fs.unlink("f").expect("removes");
        report(&mut fs, &[ino, 999]).expect("reports");
        assert_eq!(losses(&fs), pb::Losses::default());
    }
}

#[test]
fn a_flood_displaces_only_the_entries_of_its_sender_and_old_ones_go() {
    let mut fs = TestFs::new();
    let inos: Vec<u64> = (0..LOSSES_MAX + 3).map(|n| fs.create(&n.to_string(), 0o600).expect("creates").ino).collect();
    report(&mut fs, &inos[..1]).expect("reports");
    open_session_as(&mut fs, "client/busy");
    report(&mut fs, &inos[1..]).expect("reports");
    assert_eq!(paths(&fs)[..2], ["/0", "/4"]);
    assert_eq!((paths(&fs).len(), losses(&fs).unnamed), (LOSSES_MAX, 3));

    fs.pass_hours(LOSS_KEPT_S / 3600);
    report(&mut fs, &inos[1..2]).expect("reports");
    assert_eq!(paths(&fs), ["/1"]);
    assert_eq!(losses(&fs).unnamed, 0);
}

#[test]
fn a_client_reports_only_the_files_that_its_grant_lets_it_write() {
    let mut fs = TestFs::new();
    let inos = ["in", "out"].map(|name| fs.mkdir(name, 0o777).expect("makes").ino);
    for (client, read_only) in [("reader", true), ("writer", false)] {
        let grant = pb::Grant { client: client.into(), path: "/in".into(), read_only, ..Default::default() };
        fs.unsessioned(pb::GrantAccessOp { grant: Some(grant) }).expect("grants");
    }
    fs.unsessioned(pb::EnforceAccessOp { enforced: true }).expect("enforces");
    open_session_as(&mut fs, "client/reader");
    assert_eq!(report(&mut fs, &inos), Err(FsErrno::ROFs));
    open_session_as(&mut fs, "client/writer");
    report(&mut fs, &inos).expect("reports");
    fs.unsessioned(pb::EnforceAccessOp { enforced: false }).expect("opens");
    assert_eq!(paths(&fs), ["/in"]);
}

#[test]
fn a_cluster_below_level_8_takes_no_report() {
    let mut fs = TestFs::new();
    fs.set_level(7);
    let verdict = fs.send(fs.session(), 1, pb::ReportLossesOp::default().into_wire());
    assert_eq!(verdict, Verdict::Failed(pb::FailureCode::Malformed));
}
