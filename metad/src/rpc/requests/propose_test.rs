//! Tests of rpc/requests/propose: who gets into the queue, and into the next log entry.

use super::*;
use holdfast_rules::apply::sessions::access::ALL;

fn stream(session: u64, volume: u32) -> Arc<Outbox> {
    let outbox = Arc::new(Outbox::default());
    Hub::new(DEADLINE).attach(session, (volume, ALL), &outbox);
    outbox
}

/// False: it was turned away.
fn push(state: &mut State, outbox: &Arc<Outbox>, seq: u64, op: impl Op) -> bool {
    let reply_to = ReplyTo::Stream { outbox: outbox.clone(), request: seq, opens: false, asked: None };
    let mutation = pb::Mutation { session: outbox.session(), seq, op: Some(op.into_wire()), ..Default::default() };
    state.push(reply_to, mutation, Instant::now()).is_none()
}

fn next_entry(state: &mut State) -> Vec<pb::Mutation> {
    let (_, entry) = state.take_batch(EntryTime { time: pb::TimeSpec::default(), sets_clock: false }, false);
    pb::LogEntry::decode(entry).expect("decodes").mutations
}

#[test]
fn a_volume_gets_half_of_an_entry_beside_one_with_eight_busy_clients() {
    let mut state = State::default();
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
    let (mut state, outbox) = (State::default(), stream(1, 1));
    assert!((0..1024).all(|seq| push(&mut state, &outbox, seq, pb::MkdirOp::default())));
    assert_eq!(next_entry(&mut state).len(), ENTRY_MUTATIONS_MAX);
}

#[test]
fn a_full_queue_turns_away_those_who_have_filled_it() {
    let (mut state, greedy, other) = (State::default(), stream(1, 1), stream(2, 1));
    let large = pb::SymlinkOp { target: vec![0; 1 << 20].into(), ..Default::default() };
    assert_eq!((0..100).filter(|seq| push(&mut state, &greedy, *seq, large.clone())).count(), 63);
    assert_eq!([1, 2].map(|seq| push(&mut state, &other, seq, large.clone())), [true, false]);
}

#[test]
fn steps_of_an_owner_count_from_their_arrival_to_their_outcome() {
    let mut state = State::default();
    push(&mut state, &stream(1, 1), 1, pb::AheadOp::default());
    push(&mut state, &stream(2, 1), 1, pb::MkdirOp::default());
    assert_eq!([1, 2].map(|session| state.has_steps_of(session)), [true, false]);
    next_entry(&mut state);
    assert_eq!([1, 2].map(|session| state.has_steps_of(session)), [true, false]);
    state.outstanding.clear();
    assert!(!state.has_steps_of(1));
}

#[test]
fn an_entry_takes_few_batches_of_access_times() {
    let mut state = State::default();
    let batch = pb::TouchAtimesOp { reads: vec![pb::AtimeRead::default(); 512] };
    assert!((1..=100).all(|session| push(&mut state, &stream(session, 1), 1, batch.clone())));
    assert_eq!(next_entry(&mut state).len(), 2);
}
