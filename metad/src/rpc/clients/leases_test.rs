//! Tests of rpc/clients/leases: which answers wait for a recall, and until when. Promises last for hours here, and the
//! tests say what time it is.

use super::*;
use crate::rpc::clients::outbox::Frames;
use futures::{FutureExt, StreamExt};
use holdfast_rules::apply::{EVERY_DIR, Effects, Verdict};
use holdfast_rules::query::leased::Covered;

const HOUR: Duration = Duration::from_secs(3600);
const DIR: u64 = 7;

fn renew(leases: &Leases, outbox: &Outbox, recalled: u64, lasts: Duration) {
    leases.renew(outbox, &pb::ClientFrame { moment_us: 1, recalled, ..Default::default() }, lasts);
}

/// Returns the generation of the lease; 0: none.
fn lease(leases: &Leases, outbox: &Outbox, dirs: &[Dir], index: u64) -> u32 {
    leases.table.lock().grant(outbox, dirs, index, Instant::now()).unwrap_or(0)
}

fn holder(leases: &Leases, dir: Dir, lasts: Duration) -> Arc<Outbox> {
    let outbox = Arc::new(Outbox::default());
    leases.join(&outbox);
    renew(leases, &outbox, 0, lasts);
    assert_eq!(lease(leases, &outbox, &[dir], 0), 1);
    outbox
}

fn change(leases: &Leases, (volume, dir): Dir, index: u64) {
    let effects = Effects { volume, dirs: vec![dir], ..Effects::default() };
    leases.changed(index, &[Outcome { verdict: Verdict::Reply(Default::default()), effects }], |_| 0);
}

fn frame(outbox: &Arc<Outbox>) -> pb::ServerFrame {
    let mut frames = std::mem::ManuallyDrop::new(Frames(outbox.clone()));
    frames.next().now_or_never().flatten().and_then(Result::ok).unwrap_or_default()
}

/// A stream with answers of these volumes and log indexes.
fn asker(leases: &Leases, answers: &[(u32, u64)]) -> Arc<Outbox> {
    let outbox = Arc::new(Outbox::default());
    for &(volume, log_index) in answers {
        leases.answer(volume, &outbox, vec![pb::Response { log_index, ..Default::default() }]);
    }
    outbox
}

fn sent(outbox: &Arc<Outbox>) -> Vec<u64> {
    frame(outbox).responses.iter().map(|response| response.log_index).collect()
}

fn expire_in(leases: &Leases, time: Duration) {
    leases.expire(&mut leases.table.lock(), Instant::now() + time);
}

#[test]
fn answers_wait_for_every_holder_in_their_own_volume_and_for_no_other() {
    let leases = Leases::default();
    let [first, second, far] = [1, 1, 2].map(|volume| holder(&leases, (volume, DIR), HOUR));
    change(&leases, (1, DIR), 10);
    change(&leases, (2, DIR), 12);
    let asker = asker(&leases, &[(1, 9), (1, 10), (2, 11), (2, 12), (3, 13), (1, 14), (ANY_VOLUME, 15)]);
    assert_eq!(sent(&asker), [9, 11, 13]);
    renew(&leases, &first, 10, HOUR);
    renew(&leases, &second, 9, HOUR);
    assert_eq!(sent(&asker), [0; 0]);
    renew(&leases, &second, 10, HOUR);
    assert_eq!((sent(&asker), leases.undisputed(20)), (vec![10, 14], 11));
    renew(&leases, &far, 12, HOUR);
    assert_eq!((sent(&asker), leases.undisputed(20)), (vec![12, 15], 20));
}

#[test]
fn a_client_that_renews_and_never_confirms_does_not_move_the_deadline() {
    let leases = Leases::default();
    let deaf = holder(&leases, (1, DIR), HOUR);
    change(&leases, (1, DIR), 10);
    let asker = asker(&leases, &[(1, 10)]);
    renew(&leases, &deaf, 0, 9 * HOUR);
    expire_in(&leases, HOUR / 2);
    assert_eq!(sent(&asker), [0; 0]);
    expire_in(&leases, HOUR);
    assert_eq!(sent(&asker), [10]);
}

#[test]
fn a_client_that_renews_has_time_for_its_kernel_and_a_silent_one_only_its_promise() {
    for (lasts, waits) in [(Duration::ZERO, false), (HOUR, true)] {
        let leases = Leases::default();
        let client = holder(&leases, (1, DIR), HOUR);
        let until = leases.table.lock().clients[&client.number()].promised_until;
        let recalled = until - CONFIRM_WITHIN / 4;
        let count = leases.table.lock().take_back((1, DIR), (10, 0), 0, recalled, &mut Recalled::new());
        leases.table.lock().barriers.open(1, (10, 0), vec![DIR], count, Needs::These(Vec::new()));
        renew(&leases, &client, 0, 2 * lasts);
        let asker = asker(&leases, &[(1, 10)]);
        leases.expire(&mut leases.table.lock(), until);
        assert_eq!(sent(&asker).is_empty(), waits);
        leases.expire(&mut leases.table.lock(), recalled + CONFIRM_WITHIN);
        assert_eq!(sent(&asker).len(), usize::from(waits));
    }
}

#[test]
fn a_client_whose_stream_has_ended_counts_until_its_promise_has_run_out() {
    let leases = Leases::default();
    let gone = holder(&leases, (1, DIR), HOUR);
    assert_eq!(lease(&leases, &gone, &[(1, DIR + 1)], 0), 1);
    assert!(frame(&gone).promise.is_some());
    gone.close(tonic::Status::unavailable("the stream ends"));
    change(&leases, (1, DIR), 10);
    renew(&leases, &gone, 0, HOUR);
    assert_eq!(frame(&gone).promise, None, "no promise follows a recall that was dropped");
    leases.left(&gone);
    let asker = asker(&leases, &[(1, 10)]);
    assert_eq!(sent(&asker), [0; 0]);
    expire_in(&leases, HOUR);
    assert_eq!(sent(&asker), [10]);
    let table = leases.table.lock();
    assert!(table.clients.is_empty() && table.holders.is_empty() && table.looks.is_empty() && table.gone.is_empty());
}

/// One mutation that changes these directories. Returns the stream of its sender.
fn mutate(leases: &Leases, index: u64, dirs: &[u64]) -> Arc<Outbox> {
    // So many inodes end the leases of whole directories.
    let inos = (1000 * index..).take(100).collect();
    let effects = Effects { volume: 1, dirs: dirs.to_vec(), inos, ..Effects::default() };
    let outcome = Outcome { verdict: Verdict::Reply(Default::default()), effects };
    let op = pb::mutation::Op::Mkdir(pb::MkdirOp { parent: dirs[0], ..Default::default() });
    leases.recall_for(index, [Change { id: (index, 0), sender: 0, op: Some(&op), outcome: &outcome }].into_iter());
    let outbox = Arc::new(Outbox::default());
    outbox.respond(leases.pass_mutation(0, &outbox, pb::Response { log_index: index, ..Default::default() }));
    outbox
}

fn look(leases: &Leases, index: u64, dir: u64) -> Arc<Outbox> {
    let (outbox, response) = (Arc::new(Outbox::default()), pb::Response { log_index: index, ..Default::default() });
    outbox.respond(leases.pass_query(1, &outbox, response, || Depends::On(vec![dir])));
    outbox
}

#[test]
fn a_recall_delays_what_depends_on_its_change_also_through_other_changes_and_nothing_else() {
    let leases = Leases::default();
    let [slow, quick] = [1, 3].map(|dir| holder(&leases, (1, dir), HOUR));
    // A file is made in 1, and moved to 2 and to 3. Directory 4 has nothing to do with it.
    let writers =
        [(10, &[1][..]), (11, &[1, 2]), (12, &[2, 3]), (13, &[4])].map(|(at, dirs)| mutate(&leases, at, dirs));
    let readers = [1, 2, 3, 4].map(|dir| look(&leases, 13, dir));
    let answered = || [&writers, &readers].map(|all| all.each_ref().map(|outbox| sent(outbox).len()));
    renew(&leases, &quick, 12, HOUR);
    assert_eq!(answered(), [[0, 0, 0, 1]; 2]);
    renew(&leases, &slow, 10, HOUR);
    assert_eq!((answered(), leases.undisputed(20)), ([[1, 1, 1, 0]; 2], 20));
}

#[cfg(feature = "faults")]
#[test]
fn that_test_catches_the_planted_narrow_barrier() {
    let mut test = std::process::Command::new(std::env::current_exe().expect("is known"));
    test.arg("a_recall_delays_what_depends").env(holdfast_proto::faults::PLANTED, Bug::NarrowBarrier.name());
    let printed = String::from_utf8(test.output().expect("runs").stdout).expect("text");
    assert!(printed.contains("0 passed; 1 failed") && printed.contains("left == right"), "{printed}");
}

#[test]
fn a_prefetch_gets_no_directory_that_has_changed_lately_or_since_or_whose_change_is_open() {
    let (leases, before) = (Leases::default(), Instant::now());
    let (other, prefetcher) = (holder(&leases, (1, DIR), HOUR), holder(&leases, (1, 1), HOUR));
    change(&leases, (1, DIR), 10);
    change(&leases, (1, 8), 11);
    let gets = |dir, index, now| leases.grant_prefetch(&prefetcher, 1, Covered::dir(dir), index, now);
    let later = before + HOUR;
    assert!(!gets(DIR, 11, later) && !gets(8, 11, before) && !gets(8, 10, later));
    renew(&leases, &other, 10, HOUR);
    assert!(gets(DIR, 11, later) && gets(8, 11, later) && gets(9, 9, before));
    prefetcher.set_volume(1);
    leases.returned(&prefetcher, &[8, 8, 99]);
    change(&leases, (1, 8), 12);
    change(&leases, (1, 9), 13);
    assert_eq!(leases.undisputed(20), 12, "only the prefetch that was kept is recalled");
    change(&leases, (1, EVERY_DIR), 14);
    assert!(!gets(20, 13, later));
}

#[test]
fn prefetches_leave_room_in_the_table() {
    let leases = Leases::default();
    leases.set_max(800);
    let [greedy, late] = [1, 2].map(|dir| holder(&leases, (1, dir), HOUR));
    let prefetched = |client| {
        (10..1000).filter(|dir| leases.grant_prefetch(client, 1, Covered::dir(*dir), 0, Instant::now())).count()
    };
    assert_eq!((prefetched(&greedy), prefetched(&late)), (198, 99));
    assert_eq!(lease(&leases, &greedy, &[(1, 3)], 0), 1);
}

#[test]
fn a_full_table_leaves_each_client_its_share() {
    let leases = Leases::default();
    leases.set_max(100);
    let [greedy, modest] = [1, 2].map(|dir| holder(&leases, (1, dir), HOUR));
    let granted = |client: &Outbox, dirs: std::ops::Range<u64>| {
        dirs.filter(|dir| lease(&leases, client, &[(1, *dir)], 0) != 0).count()
    };
    assert_eq!((granted(&greedy, 1000..2000), granted(&modest, 2000..3000)), (48, 24));
    leases.table.lock().forget_dirs(greedy.number());
    assert_eq!(leases.table.lock().leased_count, 25);
}

#[test]
fn a_client_is_told_its_allowance_and_keeps_its_leases_unless_it_returns_none() {
    let leases = Leases::default();
    leases.set_max(100);
    let client = holder(&leases, (1, 1), HOUR);
    client.set_volume(1);
    assert_eq!(frame(&client).promise.map(|promise| promise.leases_max), Some(50));
    let grant = |dir, later| leases.table.lock().grant(&client, &[(1, dir)], 0, Instant::now() + later);
    assert!((2..=50).all(|dir| grant(dir, Duration::ZERO).is_some()));
    assert_eq!([51, 50].map(|dir| grant(dir, Duration::ZERO)), [None, Some(1)]);
    leases.returned(&client, &[2]);
    assert_eq!([51, 52, 50].map(|dir| grant(dir, HOUR)), [Some(1), None, Some(1)]);
    assert_eq!([52, 50].map(|dir| grant(dir, 2 * HOUR)), [None, None]);
}

#[test]
fn a_path_lease_outlasts_new_entries_and_delays_other_changes_of_its_directory() {
    let leases = Leases::default();
    let client = holder(&leases, (1, DIR), HOUR);
    leases.table.lock().take_back((1, DIR), (9, 0), 0, Instant::now() + 2 * HOUR, &mut Recalled::new());
    let grant = |dir| leases.grant_paths(&client, 1, &[Covered::dir(dir)], 9);
    assert_eq!([DIR, DIR + 1].map(grant), [Some(1), None]);
    assert_eq!(sent(&mutate(&leases, 10, &[DIR])), [10]);
    change(&leases, (1, DIR), 11);
    assert_eq!(leases.undisputed(20), 10);
}

#[tokio::test(start_paused = true)]
async fn a_follower_hears_of_no_index_below_an_answer_that_has_passed_a_recall() {
    // The answer passes at once, or after a recall of its own volume.
    for has_own_recall in [false, true] {
        let leases = Leases::default();
        let [slow, quick] = [1, 2].map(|volume| holder(&leases, (volume, DIR), HOUR));
        change(&leases, (1, DIR), 10);
        assert_eq!(leases.undisputed_and_current(11).await, 9);
        if has_own_recall {
            change(&leases, (2, DIR), 11);
        }
        let asker = asker(&leases, &[(2, 11)]);
        renew(&leases, &quick, 11, HOUR);
        assert_eq!(sent(&asker), [11]);
        let mut index = std::pin::pin!(leases.undisputed_and_current(11));
        assert!(tokio::time::timeout(Duration::from_secs(1), &mut index).await.is_err());
        renew(&leases, &slow, 10, HOUR);
        assert_eq!(index.await, 11);
    }
}
