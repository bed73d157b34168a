//! Tests of lapsed_slots.rs.

use super::*;
use crate::apply::apply_entry;
use crate::apply::test_fs::TestFs;
use crate::store::{KvCommit, read};
use bytes::Bytes;
use holdfast_proto::limits::SESSION_SLOTS_MAX;
use holdfast_proto::pb::mutation::Op;
use holdfast_proto::{FsErrno, Op as _, ROOT_INO};

const LOST: Verdict = Verdict::Failed(pb::FailureCode::SessionLost);

fn mkdir(name: &'static str) -> Op {
    pb::MkdirOp { parent: ROOT_INO, name: name.into(), mode: 0o755, umask: 0 }.into_wire()
}

/// The verdict, and whether the mutation is reported as undone.
fn resend(fs: &mut TestFs, session: u64, seq: u64, op: Op) -> (Verdict, bool) {
    let verdict = fs.send(session, seq, op);
    (verdict, fs.last_effects().is_undone)
}

fn has_slots(fs: &TestFs, id: u64) -> bool {
    !fs.store().view(|view| session::slots(view, id)).expect("reads").is_empty()
}

fn lapsed_count(fs: &TestFs) -> usize {
    fs.store().view(|view| LapsedSession::all(view)).expect("reads").len()
}

#[test]
fn a_session_that_the_cluster_has_ended_tells_what_it_has_done() {
    for timed_out in [true, false] {
        let mut fs = TestFs::new();
        let session = fs.session();
        fs.send(session, 1, mkdir("first"));
        let done = fs.send(session, 2, mkdir("done"));
        fs.unsessioned(pb::ExpireSessionsOp { sessions: vec![session], timed_out }).expect("ends");

        assert_eq!(resend(&mut fs, session, 3, mkdir("undone")), (LOST, true));
        assert_eq!(resend(&mut fs, session, 2, mkdir("done")), (done, false));
        assert_eq!(resend(&mut fs, session, 1, mkdir("first")), (LOST, false));
        fs.open_session();
        assert_eq!(fs.lookup(ROOT_INO, "undone").err(), Some(FsErrno::NoEnt));
        fs.check();
    }
}

#[test]
fn a_probe_gets_the_recorded_reply_and_the_mutation_of_a_copy_does_not() {
    let fs = TestFs::new();
    let mutation = |fingerprint, op| pb::Mutation {
        session: fs.session(),
        seq: 1,
        creds: Some(pb::Creds::default()),
        key: fs.key(),
        fingerprint,
        op: Some(op),
        ..Default::default()
    };
    let expire = pb::ExpireSessionsOp { sessions: vec![fs.session()], timed_out: true };
    let mutations = vec![
        mutation(7, mkdir("a")),
        pb::Mutation { op: Some(expire.into_wire()), ..Default::default() },
        mutation(8, pb::ReturnLocksOp::default().into_wire()),
        mutation(9, mkdir("b")),
    ];
    let entry = pb::LogEntry { mutations, ..Default::default() };
    let outcomes = fs.store().view(|view| apply_entry(view, 100, &entry)).expect("applies").outcomes;
    assert!(matches!(outcomes[0].verdict, Verdict::Reply(_)));
    assert_eq!(outcomes[2].verdict, outcomes[0].verdict);
    assert_eq!(outcomes[3].verdict, LOST);
    assert!(outcomes[3].effects.is_undone);
}

#[test]
fn nothing_is_told_below_level_8_without_the_key_or_after_a_close() {
    let ends: [fn(&mut TestFs); 3] = [
        |fs| {
            fs.set_level(7);
            fs.expire_session();
        },
        |fs| {
            fs.expire_session();
            fs.forget_key();
        },
        |fs| assert!(fs.mutate(pb::CloseSessionOp {}).is_ok()),
    ];
    for end in ends {
        let mut fs = TestFs::new();
        let session = fs.session();
        fs.mkdir("a", 0o755).expect("makes");
        end(&mut fs);
        assert_eq!(resend(&mut fs, session, 1, mkdir("a")), (LOST, false));
        assert_eq!(resend(&mut fs, session, 2, mkdir("b")), (LOST, false));
        fs.check();
    }
}

#[test]
fn the_leader_sweeps_lapsed_slots_after_a_week() {
    let mut fs = TestFs::new();
    let session = fs.session();
    fs.mkdir("a", 0o755).expect("makes");
    fs.expire_session();
    for (hours, is_kept) in [(7 * 24 - 1, true), (1, false)] {
        fs.pass_hours(hours);
        while fs.chore() {}
        assert_eq!(has_slots(&fs, session), is_kept);
        assert_eq!(resend(&mut fs, session, 2, mkdir("b")), (LOST, is_kept));
    }
    fs.check();
}

#[test]
fn the_oldest_sessions_are_forgotten_beyond_the_bounds() {
    let full_count = (SLOTS_MAX / u64::from(SESSION_SLOTS_MAX)) as usize;
    for (others_count, slots_count) in [(SESSIONS_MAX, 0), (full_count, SESSION_SLOTS_MAX)] {
        let mut fs = TestFs::new();
        let oldest = fs.session();
        fs.mkdir("a", 0o755).expect("makes");
        fs.expire_session();
        let others = fs.store().view(|view| {
            let at_sec = read::clock(view).expect("reads").sec;
            let mut txn = Txn::new(view);
            for id in (1 << 20..).take(others_count - 1) {
                txn.put(
                    &keys::lapsed_session(id),
                    &LapsedSession { volume: 1, key: 0, at_sec, slots_count, may_be_taken_over: false },
                );
            }
            txn.into_batch()
        });
        fs.store().commit(fs.log_index(), others).expect("commits");
        fs.open_session();
        fs.send_all(vec![mkdir("a"); SESSION_SLOTS_MAX as usize - 1]);
        fs.mkdir("b", 0o755).expect("makes");
        assert!(has_slots(&fs, oldest));

        fs.expire_session();
        assert!(!has_slots(&fs, oldest) && has_slots(&fs, fs.session()));
        assert_eq!(lapsed_count(&fs), others_count);
    }
}

#[test]
fn lapsed_slots_go_with_their_volume() {
    let mut fs = TestFs::new();
    fs.mkdir("a", 0o755).expect("makes");
    fs.expire_session();
    let op = pb::RemoveVolumeOp { name: "vol".into(), uuid: Bytes::from_static(&[7; 16]), ..Default::default() };
    assert!(fs.unsessioned(op).expect("removes").is_done);
    assert!(!has_slots(&fs, fs.session()));
    assert_eq!(lapsed_count(&fs), 0);
}
