//! Judges what clients saw. Replays the committed log on a state in memory, and compares each answer with the replay's.
//! So each acknowledged operation took effect once, in an order that agrees with real time.

#[path = "owners.rs"]
mod owners;

use crate::backup::Backup;
use crate::client::VOLUME_ID;
use crate::history::{Answer, Answered, History, Key, Mutated, ReadBack};
use bytes::Bytes;
use holdfast_proto::pb::{self, mutation};
use holdfast_rules::apply::writeback::owner;
use holdfast_rules::apply::{Verdict, apply_entry, invariants};
use holdfast_rules::query;
use holdfast_rules::store::mem_store::MemStore;
use holdfast_rules::store::{KvCommit, KvRead, StoreError, read};
use prost::Message;
use std::collections::{BTreeMap, BTreeSet};

pub fn answer_of(verdict: &Verdict) -> Option<Answer> {
    match verdict {
        Verdict::Reply(reply) => Some(Answer::Reply(reply.clone())),
        Verdict::Refused(errno) => Some(Answer::Errno(errno.number())),
        Verdict::Failed(_) => None,
    }
}

/// The first effect of a (session, slot, seq) in the log.
struct Done {
    index: u64,
    answer: Option<Answer>,
}

struct Replay<'a> {
    store: MemStore,
    done: BTreeMap<Key, Done>,
    reads: Vec<&'a ReadBack>,
    backups: Vec<&'a Backup>,
    /// Owners from whom the leader took everything.
    seized: BTreeSet<u64>,
    wrong: Vec<String>,
}

/// `log`: the committed commands by index. Returns the complaints, and the state at the end.
pub fn judge(history: &History, log: &BTreeMap<u64, Bytes>) -> Result<(Vec<String>, MemStore), StoreError> {
    let mut reads: Vec<&ReadBack> = history.reads.iter().collect();
    reads.sort_by_key(|read| std::cmp::Reverse(read.answered.index));
    let mut backups: Vec<&Backup> = history.backups.iter().collect();
    backups.sort_by_key(|backup| std::cmp::Reverse(backup.index));
    let (store, done, seized, wrong) = (MemStore::default(), BTreeMap::new(), BTreeSet::new(), history.wrong.clone());
    let mut replay = Replay { store, done, reads, backups, seized, wrong };
    for (index, command) in log {
        replay.read_before(*index)?;
        replay.entry(*index, command)?;
    }
    replay.read_before(u64::MAX)?;
    for mutated in &history.mutated {
        replay.check(mutated);
    }
    let Replay { store, done, seized, mut wrong, .. } = replay;
    wrong.extend(real_time(history));
    wrong.extend(owners::judge(history, &done, &seized));
    Ok((wrong, store))
}

impl Replay<'_> {
    fn entry(&mut self, index: u64, command: &Bytes) -> Result<(), StoreError> {
        let Ok(entry) = pb::LogEntry::decode(command.clone()) else {
            self.wrong.push(format!("log entry {index} does not decode"));
            return Ok(());
        };
        let applied = self.store.view(|view| apply_entry(view, index, &entry))?;
        let mut has_repaired = false;
        for (mutation, outcome) in entry.mutations.iter().zip(&applied.outcomes) {
            let (key, answer) = ((mutation.session, mutation.slot, mutation.seq), answer_of(&outcome.verdict));
            if let Some(mutation::Op::Seize(op)) = &mutation.op {
                self.seized.insert(op.owner);
            }
            if let (Some(mutation::Op::Repair(_)), Verdict::Reply(reply)) = (&mutation.op, &outcome.verdict) {
                let reply = pb::RepairOpReply::decode(reply.clone()).expect("decodes");
                has_repaired |= reply.usage_done || reply.done.contains(&true);
            }
            if mutation.session != 0 && answer.is_some() {
                self.done.entry(key).or_insert(Done { index, answer });
            }
        }
        if has_repaired {
            // A repair must not hide what a bug has done.
            let problems = self.store.view(invariants::check)?;
            if problems.len() != 1 {
                self.wrong.push(format!("the volume had one damage, and {problems:?} before the repair at {index}"));
            }
        }
        self.store.commit(index, applied.batch)?;
        if has_repaired {
            self.seized.extend(self.store.view(former_owners)?);
        }
        Ok(())
    }

    /// Checks the reads and backups that were answered from a state before entry `index`.
    fn read_before(&mut self, index: u64) -> Result<(), StoreError> {
        while let Some(backup) = self.backups.pop_if(|backup| backup.index < index) {
            self.wrong.extend(self.store.view(|view| backup.judge(view))?);
        }
        while self.reads.last().is_some_and(|read| read.answered.index < index) {
            let Some(read) = self.reads.pop() else { break };
            let verdict = self.store.view(|view| query::answer(view, &read.query))?;
            if answer_of(&verdict).as_ref() != Some(&read.answered.answer) {
                self.wrong.push(format!(
                    "client {} read at {}: {:?}, not {verdict:?}",
                    read.client, read.answered.index, read.answered.answer
                ));
            }
        }
        Ok(())
    }

    /// Each operation took effect at most once, and as acknowledged (Raft, section 8; RFC 8881, section 2.10.6).
    fn check(&mut self, Mutated { meant, keys, answered, .. }: &Mutated) {
        let done: Vec<&Done> = keys.iter().filter_map(|key| self.done.get(key)).collect();
        if done.len() > 1 {
            self.wrong.push(format!("operation {meant:?} took effect {} times", done.len()));
        }
        let Some(Answered { index, answer, .. }) = answered else { return };
        match done.last() {
            None => self.wrong.push(format!("operation {meant:?} was acknowledged at {index}, and is not in the log")),
            Some(done) if done.answer.as_ref() != Some(answer) => {
                self.wrong
                    .push(format!("operation {meant:?}: acknowledged {answer:?}, the log says {:?}", done.answer));
            }
            Some(done) if done.index > *index => {
                self.wrong.push(format!("operation {meant:?}: acknowledged at {index}, done at {}", done.index));
            }
            Some(_) => {}
        }
    }
}

/// The ids that all owners had before a repair. It gives each the next one.
fn former_owners(view: &dyn KvRead) -> Result<Vec<u64>, StoreError> {
    let mut ids = Vec::new();
    for session in owner::in_volume(view, VOLUME_ID)? {
        ids.extend(read::owner(view, session)?.map(|owner| owner.id - 1));
    }
    Ok(ids)
}

/// Linearizability (Raft, section 8): a read must see everything that was acknowledged before it was sent. So its index
/// must not be smaller.
fn real_time(history: &History) -> Vec<String> {
    let mut acknowledged: Vec<(u64, u64)> =
        history.mutated.iter().filter_map(|m| m.answered.as_ref().map(|a| (a.at, a.index))).collect();
    acknowledged.extend(history.reads.iter().map(|read| (read.answered.at, read.answered.index)));
    acknowledged.sort_unstable();
    let mut newest = 0;
    for (_, index) in &mut acknowledged {
        newest = newest.max(*index);
        *index = newest;
    }
    let known_before = |at: u64| {
        let count = acknowledged.partition_point(|(answered, _)| *answered < at);
        count.checked_sub(1).map_or(0, |last| acknowledged[last].1)
    };
    let stale = history.reads.iter().filter(|read| read.answered.index < known_before(read.asked));
    stale
        .map(|read| {
            let known = known_before(read.asked);
            format!(
                "client {} asked at {} and read the state of {}, after {known} had been seen",
                read.client, read.asked, read.answered.index
            )
        })
        .collect()
}
