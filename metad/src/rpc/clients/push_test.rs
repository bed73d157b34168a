//! Tests of rpc/clients/push: timeouts, replacement of streams, and who is told what.

use super::*;
use crate::rpc::clients::outbox::Frames;
use futures::{FutureExt, StreamExt};
use holdfast_rules::apply::sessions::access::ALL;
use holdfast_rules::apply::{Effects, Verdict};

const LEASE: Duration = Duration::from_secs(60);

fn info(session: u64) -> SessionState {
    let info = pb::SessionInfo { session, volume: 1, ..Default::default() };
    SessionState { info, opened_index: 1, watermark: 0, access: ALL }
}

fn pushed(outbox: &Arc<Outbox>) -> Vec<push::Event> {
    let mut frames = std::mem::ManuallyDrop::new(Frames(outbox.clone()));
    let frame = frames.next().now_or_never().flatten();
    frame
        .and_then(Result::ok)
        .map(|frame| frame.pushes.into_iter().filter_map(|push| push.event).collect())
        .unwrap_or_default()
}

fn changed(volume: u32, ino: u64) -> Outcome {
    let effects = Effects { volume, inos: vec![ino], ..Effects::default() };
    Outcome { verdict: Verdict::Reply(Default::default()), effects }
}

#[test]
fn sessions_of_the_state_get_a_full_timeout_and_others_are_forgotten() {
    let hub = Hub::new(LEASE);
    hub.attach(1, 1, ALL, &Arc::new(Outbox::default()));
    assert_eq!(hub.reconcile(&[info(2), info(3)]), Vec::<u64>::new());
    assert_eq!(hub.attached(), Vec::new());
    assert_eq!(hub.reconcile(&[info(1), info(2)]), Vec::<u64>::new());
    hub.members.lock().by_session.values_mut().for_each(|member| member.expires = Instant::now());
    hub.renew(2);
    assert_eq!(hub.reconcile(&[info(1), info(2)]), vec![1]);
    hub.renew_all();
    assert_eq!(hub.reconcile(&[info(1), info(2)]), Vec::<u64>::new());
}

/// Moves all times of the sessions into the past.
fn pass(hub: &Hub, time: Duration) {
    for member in hub.members.lock().by_session.values_mut() {
        (member.expires, member.left) = (member.expires - time, member.left.map(|left| left - time));
    }
}

#[test]
fn a_dead_gateway_keeps_its_short_timeout_when_all_timeouts_are_renewed() {
    let hub = Hub::new(Duration::from_secs(3600));
    let mut state = [info(1), info(2), info(3)];
    state[..2].iter_mut().for_each(|known| known.info.mountpoint = gateway_name::of("s3", "host:9000"));
    let [dead, living, mount] = [1, 2, 3].map(|session| {
        let outbox = Arc::new(Outbox::default());
        hub.attach(session, 1, ALL, &outbox);
        outbox
    });
    hub.detach(&dead);
    hub.detach(&mount);
    // The gateway could not connect while this process stood still, so its short timeout begins again.
    pass(&hub, GATEWAY_TIMEOUT);
    let renewed = Instant::now();
    hub.renew_all();
    assert!(hub.members.lock().by_session[&1].left >= Some(renewed));
    pass(&hub, GATEWAY_TIMEOUT);
    assert_eq!(hub.reconcile(&state), [1]);
    assert!(hub.is_attached(living.session()));
}

#[test]
fn a_session_opened_after_the_state_was_listed_keeps_its_stream() {
    let hub = Hub::new(LEASE);
    hub.attach(7, 1, ALL, &Arc::new(Outbox::default()));
    assert_eq!(hub.reconcile(&[info(1), info(2)]), Vec::<u64>::new());
    assert_eq!(hub.attached().iter().map(|stream| stream.session).collect::<Vec<_>>(), [7]);
}

#[test]
fn changes_go_to_streams_of_the_volume_that_want_them() {
    let hub = Hub::new(LEASE);
    let [near, far, quiet] = [(); 3].map(|()| Arc::new(Outbox::default()));
    hub.attach(1, 1, ALL, &near);
    hub.attach(2, 2, ALL, &far);
    hub.attach(3, 1, ALL, &quiet);
    quiet.set_quiet();
    hub.publish(&[changed(1, 5), changed(1, 6), changed(1, 7)], |at| if at == 2 { 1 } else { 9 });
    assert_eq!(pushed(&near), vec![push::Event::Invalidate(pb::Invalidate { inos: vec![5, 6], dentries: vec![] })]);
    assert_eq!(pushed(&far), vec![]);
    assert_eq!(pushed(&quiet), vec![]);
}

#[test]
fn an_ended_session_is_told_and_forgotten() {
    let hub = Hub::new(LEASE);
    let outbox = Arc::new(Outbox::default());
    hub.attach(1, 1, ALL, &outbox);
    let mut outcome = changed(0, 0);
    outcome.effects.ended = vec![1];
    hub.publish(&[outcome], |_| 0);
    assert!(pushed(&outbox).contains(&push::Event::SessionLost(pb::SessionLost { session: 1 })));
    assert_eq!(hub.attached(), vec![]);
}

#[test]
fn a_stream_that_is_welcomed_before_a_rise_of_the_level_and_attaches_after_it_ends() {
    let hub = Hub::new(LEASE);
    let [early, late] = [(); 2].map(|()| Arc::new(Outbox::default()));
    hub.greet(&early);
    hub.close_all("the level has changed");
    hub.greet(&late);
    hub.attach(1, 1, ALL, &early);
    hub.attach(2, 1, ALL, &late);
    assert_eq!((early.is_closed(), late.is_closed()), (true, false));
}

#[test]
fn a_new_stream_of_a_session_replaces_the_old_one_and_is_asked_afresh() {
    let hub = Hub::new(LEASE);
    let [old, new] = [(); 2].map(|()| Arc::new(Outbox::default()));
    hub.attach(1, 1, ALL, &old);
    hub.ask(1, pb::OrphanQuestion { through_index: 4, inos: vec![8], ..Default::default() });
    assert_eq!(hub.attached()[0].asked_through, 4);
    hub.attach(1, 1, ALL, &new);
    hub.detach(&old);
    assert_eq!(hub.attached(), vec![Attached { session: 1, volume: 1, asked_through: 0 }]);
}

#[test]
fn an_answer_about_orphans_counts_only_for_what_its_own_stream_was_asked() {
    let hub = Hub::new(LEASE);
    let [old, new] = [(); 2].map(|()| Arc::new(Outbox::default()));
    let ask = |through_index| hub.ask(1, pb::OrphanQuestion { through_index, inos: vec![8], ..Default::default() });
    let answered = || hub.members.lock().by_session[&1].answered_through;
    hub.attach(1, 1, ALL, &old);
    hub.answered(&old, 9);
    assert_eq!(answered(), 0);
    ask(4);
    hub.answered(&old, 9);
    hub.attach(1, 1, ALL, &new);
    assert_eq!(answered(), 4);
    ask(7);
    hub.answered(&old, 7);
    hub.answered(&new, 4);
    assert_eq!(answered(), 4);
}

#[test]
fn an_interest_counts_only_if_the_last_stream_has_declared_it_to_the_last_leader() {
    let hub = Hub::new(LEASE);
    let [old, new] = [(); 2].map(|()| Arc::new(Outbox::default()));
    let is_known = |reign| hub.answerer(1, &hub.members.lock().by_session[&1], reign).interest.is_some();
    let interest = pb::Interest { bounds: vec![5, 5] };
    hub.attach(1, 1, ALL, &old);
    hub.declare(&old, &interest, (3, 1));
    hub.publish(&[changed(1, 5), changed(1, 6)], |_| 9);
    assert_eq!(pushed(&old), vec![push::Event::Invalidate(pb::Invalidate { inos: vec![5], dentries: vec![] })]);
    hub.detach(&old);
    assert_eq!([(2, 2), (3, 1), (3, 2), (4, 1)].map(is_known), [true, true, false, false]);
    hub.attach(1, 1, ALL, &new);
    hub.declare(&old, &interest, (3, 1));
    assert!(!is_known((3, 1)));
}

#[test]
fn only_live_sessions_that_want_changes_are_looked_at_for_an_entry() {
    let hub = Hub::new(LEASE);
    let [ended, quiet, live] = [(); 3].map(|()| Arc::new(Outbox::default()));
    quiet.set_quiet();
    for (session, outbox) in [(1, &ended), (2, &quiet), (3, &live)] {
        hub.attach(session, 1, ALL, outbox);
    }
    hub.reconcile(&[info(2), info(3)]);
    assert_eq!(*hub.notices.listeners.lock(), [(1, 3)].into());
}
