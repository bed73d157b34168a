//! Judges clients that worked ahead of the cluster: what they have answered is as if the cluster had done it then.

use super::Done;
use crate::ahead::Step;
use crate::history::{Answer, History, Key};
use holdfast_proto::pb::query::Ask;
use std::collections::{BTreeMap, BTreeSet};

/// `done`: when the cluster did each request. `seized`: owners from whom the leader took everything.
pub fn judge(history: &History, done: &BTreeMap<Key, Done>, seized: &BTreeSet<u64>) -> Vec<String> {
    let robbed = history.robbed.iter().filter(|owner| !seized.contains(owner));
    let robbed = robbed.map(|owner| format!("owner {owner} has lost something, and nothing was taken from it"));
    robbed.chain(unseen(history, done)).chain(outdated(history, done)).collect()
}

fn index_of(done: &BTreeMap<Key, Done>, step: &Step) -> Option<u64> {
    done.get(&step.sent?).map(|done| done.index)
}

/// Whoever asks about a directory or file sees what its owner had answered before.
fn unseen(history: &History, done: &BTreeMap<Key, Done>) -> impl Iterator<Item = String> {
    history.reads.iter().filter_map(|read| {
        let ino = match &read.query.ask {
            Some(Ask::Lookup(ask)) => ask.parent,
            Some(Ask::Getattr(ask)) => ask.ino,
            _ => return None,
        };
        let mut before = history.steps.iter().filter(|step| step.at < read.asked && step.inos.contains(&ino));
        let missed = before.find(|step| index_of(done, step).is_some_and(|index| index > read.answered.index))?;
        Some(format!("client {} read {ino} without what its owner had done: {missed:?}", read.client))
    })
}

/// A directory or file changed.
#[derive(Debug)]
struct Change<'a> {
    client: u64,
    inos: &'a [u64],
    answered: u64,
    index: u64,
}

fn changes<'a>(history: &'a History, done: &BTreeMap<Key, Done>) -> Vec<Change<'a>> {
    let steps = history.steps.iter().filter_map(|step| {
        Some(Change { client: step.client, inos: &step.inos, answered: step.at, index: index_of(done, step)? })
    });
    let mutated = history.mutated.iter().filter_map(|mutated| {
        let answered = mutated.answered.as_ref().filter(|answered| matches!(answered.answer, Answer::Reply(_)))?;
        let index = mutated.keys.iter().find_map(|key| done.get(key))?.index;
        Some(Change { client: mutated.meant.0, inos: &mutated.inos, answered: answered.at, index })
    });
    steps.chain(mutated).collect()
}

/// An owner does not answer from its own records what others have changed since.
fn outdated(history: &History, done: &BTreeMap<Key, Done>) -> impl Iterator<Item = String> {
    let changes = changes(history, done);
    history.own_reads.iter().filter_map(move |read| {
        let mut of_others = changes.iter().filter(|change| change.client != read.client);
        let missed = of_others
            .find(|change| change.answered < read.at && change.index > read.since && change.inos.contains(&read.dir))?;
        Some(format!("an owner has answered about a directory itself: {read:?}, without {missed:?}"))
    })
}

#[test]
fn each_kind_of_lie_is_noticed() {
    use crate::ahead::OwnRead;
    use crate::history::{Answered, Mutated, ReadBack};
    let at = |at, index| Answered { at, index, answer: Answer::Reply(bytes::Bytes::new()) };
    let ask = Some(Ask::Getattr(holdfast_proto::pb::GetattrQuery { ino: 7 }));
    let query = holdfast_proto::pb::Query { ask, ..Default::default() };
    let (key, done) = ((5, 0, 1), BTreeMap::from([((5, 0, 1), Done { index: 20, answer: None })]));
    let step = Step { client: 1, at: 100, inos: vec![7], sent: Some(key) };
    let mutated = Mutated { meant: (2, 1), keys: vec![key], inos: vec![7], answered: Some(at(100, 20)) };
    for (asked, read_at, complaints) in [(99, 99, 0), (101, 99, 1), (99, 101, 1), (101, 101, 2)] {
        let history = History {
            steps: vec![step.clone()],
            mutated: vec![mutated.clone()],
            reads: vec![ReadBack { client: 2, asked, query: query.clone(), answered: at(110, 19) }],
            own_reads: vec![OwnRead { client: 1, at: read_at, dir: 7, since: 19 }],
            ..History::default()
        };
        assert_eq!(judge(&history, &done, &BTreeSet::new()).len(), complaints, "{asked} {read_at}");
    }
    let history = History { robbed: vec![9], ..History::default() };
    assert_eq!(judge(&history, &done, &BTreeSet::new()).len(), 1);
    assert!(judge(&history, &done, &BTreeSet::from([9])).is_empty());
}
