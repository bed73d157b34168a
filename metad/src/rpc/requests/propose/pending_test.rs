//! Tests of rpc/requests/propose: who gets into the queue, and into the next log entry.

use super::*;
use crate::rpc::clients::outbox::Outbox;
use crate::rpc::clients::push::Hub;
use holdfast_rules::apply::sessions::access::ALL;
use std::sync::Arc;

fn stream(session: u64, volume: u32) -> Arc<Outbox> {
    let outbox = Arc::new(Outbox::default());
    Hub::new(DEADLINE).attach(session, volume, ALL, &outbox);
    outbox
}

/// False: it was turned away.
fn push(state: &mut Pending, outbox: &Arc<Outbox>, seq: u64, op: impl Op) -> bool {
    let reply_to = ReplyTo::Stream { outbox: outbox.clone(), request: seq, opens: false, asked: None };
    let mutation = pb::Mutation { session: outbox.session(), seq, op: Some(op.into_wire()), ..Default::default() };
    state.push(reply_to, mutation, Instant::now()).is_none()
}

fn next_entry(state: &mut Pending) -> Vec<pb::Mutation> {
    let (_, entry) = state.take_batch(EntryTime { time: pb::TimeSpec::default(), sets_clock: false }, false, 1);
    pb::LogEntry::decode(entry).expect("decodes").mutations
}

#[test]
fn a_volume_gets_half_of_an_entry_beside_one_with_eight_busy_clients() {
    let mut state = Pending::default();
    for outbox in (1..=9).map(|session| stream(session, if session == 9 { 2 } else { 1 })) {
        assert!((0..1024).all(|seq| push(&mut state, &outbox, seq, pb::MkdirOp::default())));
    }
    let entry = next_entry(&mut state);
    for session in 1..=9 {
        let seqs: Vec<_> = entry.iter().filter(|mutation| mutation.session == session).map(|of| of.seq).collect();
        assert_eq!(seqs, (0..if session == 9 { 32 } else { 4 }).collect::<Vec<_>>());
    }
    assert_eq!(entry.chunk_by(|one, next| one.session == next.session).count(), 9);
}

#[test]
fn a_volume_that_is_alone_gets_large_entries() {
    let (mut state, outbox) = (Pending::default(), stream(1, 1));
    assert!((0..1024).all(|seq| push(&mut state, &outbox, seq, pb::MkdirOp::default())));
    assert_eq!(next_entry(&mut state).len(), ENTRY_MUTATIONS_MAX);
}

#[test]
fn a_full_queue_turns_away_those_who_have_filled_it() {
    let (mut state, greedy, other) = (Pending::default(), stream(1, 1), stream(2, 1));
    let large = pb::SymlinkOp { target: vec![0; 1 << 20].into(), ..Default::default() };
    assert_eq!((0..100).filter(|seq| push(&mut state, &greedy, *seq, large.clone())).count(), 63);
    assert_eq!([1, 2].map(|seq| push(&mut state, &other, seq, large.clone())), [true, false]);
}

#[test]
fn steps_of_an_owner_count_from_their_arrival_to_their_outcome() {
    let mut state = Pending::default();
    push(&mut state, &stream(1, 1), 1, pb::AheadOp::default());
    push(&mut state, &stream(2, 1), 1, pb::MkdirOp::default());
    assert_eq!([1, 2].map(|session| state.sessions_with_steps().contains(&session)), [true, false]);
    next_entry(&mut state);
    assert_eq!([1, 2].map(|session| state.sessions_with_steps().contains(&session)), [true, false]);
    state.outstanding.clear();
    assert!(!state.sessions_with_steps().contains(&1));
}

#[test]
fn an_entry_takes_few_batches_of_access_times() {
    let mut state = Pending::default();
    let batch = pb::TouchAtimesOp { reads: vec![pb::AtimeRead::default(); 512] };
    assert!((1..=100).all(|session| push(&mut state, &stream(session, 1), 1, batch.clone())));
    assert_eq!(next_entry(&mut state).len(), 2);
}

#[test]
fn retries_wait_for_their_original_and_are_not_proposed() {
    let mut state = Pending::default();
    let streams = [stream(1, 1), stream(1, 1)];
    for expected in [1, 0] {
        assert!(streams.iter().cycle().take(100).all(|outbox| push(&mut state, outbox, 1, pb::MkdirOp::default())));
        assert_eq!(next_entry(&mut state).len(), expected);
    }
    assert_eq!(state.end_batch(1).expect("is outstanding").into_all_waiters().len(), streams.len());
    push(&mut state, &streams[0], 1, pb::MkdirOp::default());
    assert_eq!(next_entry(&mut state).len(), 1, "a later retry gets its answer from the state");
}

#[test]
fn few_streams_can_wait_for_one_mutation() {
    let mut state = Pending::default();
    assert_eq!((0..100).filter(|_| push(&mut state, &stream(1, 1), 1, pb::MkdirOp::default())).count(), 9);
}

#[test]
fn a_proposal_waits_as_long_as_its_leader_has_a_quorum() {
    for (confirmed_term, expired) in [(Some(1), (0, 0)), (Some(2), (1, 0)), (None, (1, 1))] {
        let mut state = Pending::default();
        push(&mut state, &stream(1, 1), 1, pb::MkdirOp::default());
        next_entry(&mut state);
        push(&mut state, &stream(2, 1), 1, pb::MkdirOp::default());
        let (unknown, undone) = state.take_expired(confirmed_term, Instant::now() + 100 * DEADLINE);
        assert_eq!((unknown.len(), undone.len()), expired);
    }
}
