//! The read-ahead of metadata against the real rules. Each wait for the leader is counted, and each answer of the cache
//! is compared with the leader's.

#[path = "model_test.rs"]
mod model;

use super::*;
use holdfast_proto::pb::FileKind;
use holdfast_proto::{Op, ROOT_INO, session_key};
use holdfast_rules::apply::{Outcome, Verdict, apply_entry};
use holdfast_rules::query::{self, prefetch::Walk};
use holdfast_rules::store::{KvCommit, mem_store::MemStore};

const UUID: [u8; 16] = [7; 16];

#[derive(Default)]
struct Scene {
    store: MemStore,
    index: u64,
    session: u64,
    seq: u64,
    leases: Leases,
    /// Their answers arrive during the next wait.
    prefetches: Vec<(pb::PrefetchQuery, Era, Answered)>,
    waits: usize,
    prefetched_bytes: usize,
    prefetches_count: usize,
}

impl Scene {
    fn at(round_trip_us: u64) -> Scene {
        let mut scene = Scene::default();
        scene.apply(pb::RaiseLevelOp { level: holdfast_proto::version::levels().newest });
        let storage = Some(pb::Storage { kind: "file".into(), url: "/none".into(), ..Default::default() });
        let (name, uuid, block_size) = ("v".into(), UUID.to_vec().into(), 4 << 20);
        let settings =
            Some(pb::VolumeSettings { name, uuid, storage, block_size, inline_max: 9, ..Default::default() });
        scene.apply(pb::FormatVolumeOp { settings, root: None });
        let open = pb::OpenSessionOp { uuid: UUID.to_vec().into(), volume: "v".into(), ..Default::default() };
        (scene.session, scene.seq) = (scene.apply(open).session, 0);
        scene.leases.promised(&pb::Promise {
            moment_us: 1,
            lasts_us: u32::MAX,
            generation: 1,
            leases_max: 16_384,
            ..Default::default()
        });
        scene.leases.lock().validity.round_trip = Duration::from_micros(round_trip_us);
        scene
    }

    fn commit(&mut self, op: pb::mutation::Op) -> Outcome {
        (self.index, self.seq) = (self.index + 1, self.seq + 1);
        let (key, creds, op) = (session_key::stored(&UUID, ""), Some(Default::default()), Some(op));
        let mutation = pb::Mutation { session: self.session, seq: self.seq, key, creds, op, ..Default::default() };
        let entry = pb::LogEntry { time: Some(Default::default()), mutations: vec![mutation], ..Default::default() };
        let mut applied = self.store.view(|view| apply_entry(view, self.index, &entry)).expect("applies");
        self.store.commit(self.index, applied.batch).expect("commits");
        applied.outcomes.remove(0)
    }

    /// As another client would.
    fn apply<O: Op>(&mut self, op: O) -> O::Reply {
        let outcome = self.commit(op.into_wire());
        self.leases.recalled(&pb::Recall { log_index: self.index, dirs: outcome.effects.dirs, inos: Vec::new() });
        let Verdict::Reply(reply) = outcome.verdict else { panic!("{:?}", outcome.verdict) };
        Message::decode(reply).expect("decodes")
    }

    fn write(&mut self, ino: u64) {
        let slice_id = self.session << 32 | self.index;
        let slices = vec![pb::Piece { len: 1, slice_id, data: "x".into(), ..Default::default() }];
        self.apply(pb::CommitWriteOp { ino, slices, ..Default::default() });
    }

    /// So many entries on each level, named by their numbers. The last level has files, which it returns.
    fn make(&mut self, parent: u64, counts: &[usize]) -> Vec<pb::Attr> {
        let mut files = Vec::new();
        for name in (0..counts[0]).map(|number| number.to_string().into()) {
            if counts.len() > 1 {
                let dir = self.apply(pb::MkdirOp { parent, name, ..Default::default() }).attr.expect("is made");
                files.extend(self.make(dir.ino, &counts[1..]));
            } else {
                files.extend(self.apply(pb::CreateOp { parent, name, ..Default::default() }).attr);
            }
        }
        files
    }

    fn ask<Q: holdfast_proto::Ask>(&mut self, ask: Q) -> Q::Reply {
        let (ask, key, log_index) = (ask.into_wire(), session_key::stored(&UUID, ""), self.index);
        let query = pb::Query { session: self.session, key, ask: Some(ask.clone()), ..Default::default() };
        let Ok(Verdict::Reply(reply)) = self.store.view(|view| query::answer(view, &query)) else { panic!("{ask:?}") };
        let advice = self.leases.advise(&ask);
        if let Some(prefetch) = advice.prefetch {
            self.prefetch(&query, prefetch, advice.era);
        }
        match advice.cached {
            Some(Cached::Known(Known::Attr(attr))) => {
                assert_eq!(pb::EntryReply { attr: Some(attr), ..Default::default() }.encode_to_vec(), reply);
            }
            Some(Cached::Known(Known::Page(page))) => assert_eq!(page.encode_to_vec(), reply),
            Some(Cached::Slices(slices)) => {
                // A prefetch does not know a file's history, and must say so.
                let reply = pb::ReadSlicesReply::decode(&reply[..]).expect("decodes");
                assert_eq!(slices, pb::ReadSlicesReply { appended_since: 0, ..reply });
            }
            Some(other) => panic!("{other:?}"),
            None => {
                let lease = super::super::can_answer(&ask).into();
                self.leases.learn(&ask, &Answered { reply: Ok(reply.clone()), log_index, lease });
                self.wait();
            }
        }
        Message::decode(reply).expect("decodes")
    }

    fn prefetch(&mut self, query: &pb::Query, prefetch: pb::PrefetchQuery, era: Era) {
        let log_index = self.index;
        let mut walk = Walk::new(query, &prefetch);
        while !walk.is_over() {
            self.store.view(|view| walk.step(view, log_index, &mut |_| true)).expect("reads");
        }
        let reply = walk.into_reply().encode_to_vec();
        self.prefetches_count += 1;
        self.prefetched_bytes += reply.len();
        self.prefetches.push((prefetch, era, Answered { reply: Ok(reply.into()), log_index, lease: 1 }));
    }

    fn wait(&mut self) {
        self.waits += 1;
        self.prefetches.drain(..).for_each(|(ask, era, answered)| self.leases.prefetched(&ask, era, Some(&answered)));
    }

    fn stat(&mut self, path: &[usize]) -> u64 {
        let lookup = |parent, name: &usize| pb::LookupQuery { parent, name: name.to_string().into() };
        path.iter().fold(ROOT_INO, |parent, name| self.ask(lookup(parent, name)).attr.expect("is there").ino)
    }

    /// The requests for a stat of 20 files in each of 10 directories below each of these.
    fn pass(&mut self, tops: std::ops::Range<usize>) -> usize {
        let before = self.waits + self.prefetches_count;
        for number in 200 * tops.start..200 * tops.end {
            self.stat(&[number / 200, number / 20 % 10, number % 20]);
        }
        self.waits + self.prefetches_count - before
    }

    fn read(&mut self, path: &[usize]) {
        let ino = self.stat(path);
        self.ask(pb::ReadSlicesQuery { ino, from: 0, to: 1, ahead: 1 });
    }

    fn find(&mut self, ino: u64) {
        let listing = self.ask(pb::ReaddirQuery { ino, after: 0, bytes_max: 1 << 20, with_attrs: true });
        listing.entries.iter().filter(|entry| entry.kind() == FileKind::Directory).for_each(|dir| self.find(dir.ino));
    }
}

#[test]
fn a_walk_waits_a_few_times_in_any_order_and_fetches_little_twice() {
    let walks: [fn(&mut Scene); 3] = [
        |scene| scene.find(ROOT_INO),
        |scene| (0..1_000).for_each(|n| _ = scene.stat(&[n / 100, n / 5 % 20, n % 5])),
        |scene| (0..1_000).map(|n| n * 387 % 1_000).for_each(|n| scene.read(&[n / 100, n / 5 % 20, n % 5])),
    ];
    for (round_trip_us, waits_max) in [(80_000, 25), (2_000, 35), (200, 200)] {
        for (number, walk) in walks.iter().enumerate() {
            let mut scene = Scene::at(round_trip_us);
            scene.make(ROOT_INO, &[10, 20, 5]).iter().for_each(|file| scene.write(file.ino));
            walk(&mut scene);
            let Scene { waits, prefetched_bytes, .. } = scene;
            println!("walk {number} at {round_trip_us} us: {waits} waits, {prefetched_bytes} bytes");
            assert!(waits <= waits_max && prefetched_bytes < 300_000);
        }
    }
}

#[test]
fn two_paths_fetch_nothing_and_a_huge_directory_is_left_out() {
    let mut scene = Scene::at(300_000);
    scene.make(ROOT_INO, &[1, 1, DIR_ENTRIES_MAX + 1]);
    (0..2).for_each(|name| _ = scene.stat(&[0, 0, name]));
    assert_eq!(scene.prefetched_bytes, 0);
    (2..9).for_each(|name| _ = scene.stat(&[0, 0, name]));
    assert!((1..200).contains(&scene.prefetched_bytes), "{}", scene.prefetched_bytes);
}

#[test]
fn wrong_prefetches_cost_no_more_than_the_waits_were_worth() {
    let mut scene = Scene::at(1_000);
    scene.make(ROOT_INO, &[8, 500]);
    (0..4).for_each(|dir| _ = scene.stat(&[dir, 0]));
    assert!(
        (1..8 * credit_for(Duration::from_millis(1))).contains(&scene.prefetched_bytes),
        "{}",
        scene.prefetched_bytes
    );
}

#[test]
fn prefetched_pieces_answer_for_no_other_version_and_not_after_a_lost_object() {
    let mut scene = Scene::at(80_000);
    let files = scene.make(ROOT_INO, &[9]);
    files.iter().for_each(|file| scene.write(file.ino));
    scene.leases.forget_content(files[8].ino);
    (0..3).for_each(|name| scene.read(&[name]));
    scene.write(files[7].ino);
    scene.leases.stop_prefetching();
    scene.find(ROOT_INO);
    let waits = [6, 7, 8].map(|name| {
        scene.waits = 0;
        scene.read(&[name]);
        scene.waits
    });
    assert_eq!(waits, [0, 1, 1]);
}

#[test]
fn the_recall_of_one_unused_prefetch_returns_all_others_and_voids_answers_under_way() {
    let mut scene = Scene::at(80_000);
    let files = scene.make(ROOT_INO, &[9, 1]);
    (0..4).for_each(|dir| _ = scene.stat(&[dir, 0]));
    scene.wait();
    scene.write(files[3].ino);
    assert!(scene.leases.take_returned().is_empty(), "that one was used");
    let (era, kept) = (scene.leases.era(), files[5]);
    scene.write(files[8].ino);
    assert_eq!(scene.leases.take_returned(), files[4..].iter().map(|file| file.parent).collect::<Vec<_>>());
    let ask = Ask::Getattr(pb::GetattrQuery { ino: kept.ino });
    let reply = Ok(pb::EntryReply { attr: Some(kept), ..Default::default() }.encode_to_vec().into());
    scene.leases.learn_in(era, &ask, &Answered { reply, log_index: scene.index, lease: 1 });
    assert_eq!(scene.leases.cached(&ask), None);
    assert_eq!(scene.leases.lock().returns.unwanted(), [files[8].parent]);
}

#[test]
fn a_prefetch_that_a_recall_has_overtaken_teaches_nothing_old() {
    let mut scene = Scene::at(80_000);
    let files = scene.make(ROOT_INO, &[9, 1]);
    (0..2).for_each(|dir| _ = scene.stat(&[dir, 0]));
    let advice = scene.leases.advise(&Ask::Readdir(pb::ReaddirQuery { ino: ROOT_INO, ..Default::default() }));
    let query = pb::Query { session: scene.session, key: session_key::stored(&UUID, ""), ..Default::default() };
    scene.prefetch(&query, advice.prefetch.expect("is paid for"), advice.era);
    scene.write(files[8].ino);
    scene.wait();
    let is_cached = |at: usize| scene.leases.cached(&Ask::Getattr(pb::GetattrQuery { ino: files[at].ino })).is_some();
    assert_eq!([7, 8].map(is_cached), [true, false]);
}

#[test]
fn beyond_the_budget_later_passes_are_cheaper_than_the_first_and_another_tree_becomes_warm() {
    let mut scene = Scene::at(200);
    scene.leases.set_bytes_max(2 << 20);
    scene.make(ROOT_INO, &[32, 10, 20]);
    let [cold, second, third] = [(); 3].map(|()| scene.pass(0..32));
    assert!(second < cold && third < cold, "{cold}, {second}, {third} requests");
    assert!(scene.leases.lock().bytes <= 2 << 20);
    let smaller = [(); 4].map(|()| scene.pass(20..32));
    assert_eq!(smaller[3], 0, "{smaller:?}");
}
