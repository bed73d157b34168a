//! Random changes by this client and by others, against the real rules, with budgets that force evictions. After each
//! step, and while an own change is in flight, every answer that the cache would give must be true.

use super::*;
use holdfast_proto::lease::path_scope;
use holdfast_rules::query::leased;
use rand::rngs::StdRng;
use rand::seq::IndexedRandom;
use rand::{RngExt, SeedableRng};

const NAMES: [&str; 4] = ["a", "b", "c", "d"];

struct Model {
    scene: Scene,
    random: StdRng,
    /// All inodes that have a name.
    attrs: Vec<pb::Attr>,
    /// The leader recalls only these. Evicted leases are returned at once.
    leased: BTreeSet<u64>,
}

fn answered(verdict: Verdict, log_index: u64) -> Answered {
    let reply = match verdict {
        Verdict::Reply(reply) => Ok(reply),
        Verdict::Refused(errno) => Err(errno),
        other => panic!("{other:?}"),
    };
    Answered { reply, log_index, lease: 1 }
}

impl Model {
    fn verdict(&self, ask: &Ask) -> Verdict {
        let key = session_key::stored(&UUID, "");
        let query = pb::Query { session: self.scene.session, key, ask: Some(ask.clone()), ..Default::default() };
        self.scene.store.view(|view| query::answer(view, &query)).expect("reads")
    }

    fn true_attr(&self, ask: &Ask) -> Option<pb::Attr> {
        pb::EntryReply::decode(answered(self.verdict(ask), 0).reply.ok()?).ok()?.attr
    }

    fn dirs(&self) -> Vec<u64> {
        self.attrs.iter().filter(|attr| attr.kind() == FileKind::Directory).map(|attr| attr.ino).collect()
    }

    fn all_asks(&self) -> Vec<Ask> {
        let mut asks = Vec::from_iter(self.attrs.iter().map(|attr| Ask::Getattr(pb::GetattrQuery { ino: attr.ino })));
        for ino in self.dirs() {
            asks.extend(NAMES.map(|name| Ask::Lookup(pb::LookupQuery { parent: ino, name: name.into() })));
            asks.push(Ask::Readdir(pb::ReaddirQuery { ino, after: 0, bytes_max: 1 << 20, with_attrs: true }));
        }
        asks
    }

    fn follow_inodes(&mut self, changed: &[u64]) {
        let inos: BTreeSet<u64> = self.attrs.iter().map(|attr| attr.ino).chain(changed.iter().copied()).collect();
        let attrs = inos.into_iter().filter_map(|ino| self.true_attr(&Ask::Getattr(pb::GetattrQuery { ino })));
        self.attrs = attrs.filter(|attr| attr.nlink > 0).collect();
    }

    /// Sends a random query. Its reply may arrive later.
    fn query(&mut self) -> Option<(Ask, Answered)> {
        let ask = self.all_asks().choose(&mut self.random)?.clone();
        let mut verdict = self.verdict(&ask);
        let inodes = leased::inodes(&ask, &verdict)?;
        self.leased.extend(inodes.iter().map(|inode| inode.scope));
        if let Verdict::Reply(reply) = &mut verdict {
            let covers_paths = !matches!(ask, Ask::Readdir(_)) && inodes.iter().all(|inode| inode.ino == inode.scope);
            self.leased.extend(inodes.iter().filter(|_| covers_paths).filter_map(|inode| path_scope(inode.ino)));
            let terms = pb::LeaseTerms { covers_links: true, covers_paths, ..Default::default() };
            *reply = [&reply[..], &terms.encode_to_vec()].concat().into();
        }
        Some((ask, answered(verdict, self.scene.index)))
    }

    fn deliver(&self, reply: Option<(Ask, Answered)>) {
        if let Some((ask, answered)) = reply {
            self.scene.leases.learn(&ask, &answered);
        }
    }

    fn look(&mut self) {
        let reply = self.query();
        self.deliver(reply);
    }

    fn random_op(&mut self) -> pb::mutation::Op {
        let dirs = self.dirs();
        let random = &mut self.random;
        let [parent, new_parent] = [(); 2].map(|()| *dirs.choose(random).expect("the root"));
        let [name, new_name] = [(); 2].map(|()| Bytes::from(*NAMES.choose(random).expect("a name")));
        let ino = self.attrs.choose(random).expect("the root").ino;
        match random.random_range(0..11) {
            0 if dirs.len() < 5 => pb::MkdirOp { parent, name, ..Default::default() }.into_wire(),
            0 | 1 => pb::CreateOp { parent, name, ..Default::default() }.into_wire(),
            2 => pb::LinkOp { ino, new_parent, new_name, ..Default::default() }.into_wire(),
            3 => pb::UnlinkOp { parent, name, ..Default::default() }.into_wire(),
            4 => pb::RmdirOp { parent, name, remover: None }.into_wire(),
            5 => pb::SetattrOp { ino, mode: Some(random.random_range(0..0o777)), ..Default::default() }.into_wire(),
            6 | 7 => pb::RenameOp { parent, name, new_parent, new_name, flags: libc::RENAME_EXCHANGE, condition: None }
                .into_wire(),
            _ => pb::RenameOp { parent, name, new_parent, new_name, flags: 0, condition: None }.into_wire(),
        }
    }

    fn commit(&mut self, op: &pb::mutation::Op, is_own: bool) -> Outcome {
        let outcome = self.scene.commit(op.clone());
        let effects = &outcome.effects;
        let mut recall = pb::Recall { log_index: self.scene.index, ..Default::default() };
        recall.dirs.extend(leased::ended_paths(Some(op), &outcome));
        if !is_own && effects.dirs.iter().any(|dir| self.leased.contains(dir)) {
            if self.random.random_bool(0.8) {
                recall.inos.extend(&effects.inos);
            } else {
                recall.dirs.extend(&effects.dirs);
            }
        }
        recall.dirs.retain(|dir| self.leased.remove(dir));
        self.scene.leases.recalled(&recall);
        outcome
    }

    fn step(&mut self) {
        (0..3).for_each(|_| self.look());
        let op = self.random_op();
        let changing = if self.random.random() { self.scene.leases.changing(&op) } else { None };
        self.look();
        let late = self.query();
        let outcome = self.commit(&op, changing.is_some());
        self.check(&op);
        if let Some(mut changing) = changing {
            if self.random.random_bool(0.1) {
                changing.repeat();
            }
            self.scene.leases.changed(changing, &answered(outcome.verdict, self.scene.index));
        }
        self.deliver(late);
        self.check(&op);
        self.follow_inodes(&outcome.effects.inos);
        let state = self.scene.leases.lock();
        self.leased.retain(|scope| state.dirs.contains_key(scope));
        assert_eq!(state.bytes, state.dirs.values().map(Dir::bytes).sum::<usize>());
        assert!(state.blind_removals.is_empty());
    }

    fn check(&self, op: &pb::mutation::Op) {
        let leases = &self.scene.leases;
        for ask in self.all_asks() {
            let truth = || answered(self.verdict(&ask), 0).reply;
            let is_true = match leases.answer(&ask).map(|(known, _)| known) {
                Some(Known::Attr(attr)) => self.true_attr(&ask) == Some(attr),
                Some(Known::Refused(errno)) => truth() == Err(errno),
                // The kernel lists no removed directory.
                Some(Known::Page(page)) => {
                    truth().map_or(page.entries.is_empty(), |reply| reply == page.encode_to_vec())
                }
                Some(Known::NoXattrs) | None => true,
            };
            assert!(is_true, "after {op:?}: {ask:?} gives {:?}", leases.answer(&ask));
            let for_path = match &ask {
                Ask::Lookup(lookup) => leases.attr_for_path(lookup.parent, Some(&lookup.name)),
                Ask::Getattr(getattr) => leases.attr_for_path(getattr.ino, None),
                _ => None,
            };
            if for_path.is_some() {
                let covered = |attr: pb::Attr| (attr.ino, attr.mode);
                assert_eq!(for_path.map(covered), self.true_attr(&ask).map(covered), "after {op:?}: path of {ask:?}");
            }
        }
    }
}

#[test]
fn no_answer_is_stale_after_evictions_and_removals_of_unknown_names() {
    let seeds = std::env::var("HOLDFAST_SEEDS").map_or(12, |seeds| seeds.parse().expect("a number"));
    for seed in 0..seeds {
        println!("seed {seed}");
        let random = StdRng::seed_from_u64(seed);
        let mut model = Model { scene: Scene::at(100), random, attrs: Vec::new(), leased: BTreeSet::new() };
        model.scene.leases.set_bytes_max([4 << 10, 12 << 10, 1 << 20][seed as usize % 3]);
        model.follow_inodes(&[ROOT_INO]);
        (0..300).for_each(|_| model.step());
    }
}
