//! Asks the clients that may be using a file which of their processes do. No query waits for them: the asker repeats
//! its query until all have answered, or their time is over. A new leader simply asks again.

use super::push::Hub;
use crate::raft::state::state_machine::NodeStore;
use holdfast_proto::FsErrno;
use holdfast_proto::limits::FILE_USES_MAX;
use holdfast_proto::pb::{self, push::Event};
use holdfast_rules::apply::Verdict;
use holdfast_rules::query::who;
use holdfast_rules::store::{KvCommit, StoreError};
use parking_lot::Mutex;
use prost::Message;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::{Duration, Instant};

/// A client reads /proc for its answer. Those before version 0.9 never answer.
const ANSWER_WITHIN: Duration = Duration::from_secs(5);
/// For an inquiry whose asker is gone.
const KEPT_FOR: Duration = Duration::from_secs(10);
const INQUIRIES_MAX: usize = 32;
/// Of one session, so that it cannot shut the others out.
const OWN_INQUIRIES_MAX: usize = 8;
const ANSWER_BYTES_MAX: usize = 2 * FILE_USES_MAX * 128;
/// Of all answers to one inquiry, and of the clients in a reply.
const REPLY_BYTES_MAX: usize = 1 << 20;

struct Inquiry {
    /// The session, and its own number for the inquiry.
    asker: (u64, u64),
    ino: u64,
    began: Instant,
    /// By session. None: it has not answered.
    answers: BTreeMap<u64, Option<pb::FileUse>>,
    /// The sessions whose answers are awaited.
    awaited: BTreeSet<u64>,
    bytes: usize,
}

#[derive(Default)]
pub(crate) struct Inquiries {
    open: Mutex<BTreeMap<u64, Inquiry>>,
    count: AtomicU32,
}

impl Inquiries {
    pub(crate) fn take_answer(&self, session: u64, answer: &pb::FileUse) {
        let mut open = self.open.lock();
        let Some(inquiry) = open.get_mut(&answer.inquiry) else { return };
        if !inquiry.awaited.remove(&session) {
            return;
        }
        let bytes = answer.encoded_len();
        let fits = bytes <= ANSWER_BYTES_MAX && inquiry.bytes + bytes <= REPLY_BYTES_MAX;
        inquiry.bytes += if fits { bytes } else { 0 };
        let kept = if fits { answer.clone() } else { pb::FileUse { is_cut: true, ..Default::default() } };
        inquiry.answers.insert(session, Some(kept));
    }
}

/// Completes `known`, the answer of the state. Call it on the leader.
///
/// # Errors
/// The state cannot be read.
pub(crate) fn answer(
    hub: &Hub,
    store: &NodeStore,
    volume: u32,
    (query, ask): (&pb::Query, &pb::WhoQuery),
    known: pb::WhoHasReply,
) -> Result<Verdict, StoreError> {
    let mut open = hub.inquiries.open.lock();
    open.retain(|_, inquiry| inquiry.began.elapsed() < KEPT_FOR);
    let is_meant = |inquiry: &Inquiry| inquiry.asker == (query.session, ask.inquiry) && inquiry.ino == ask.ino;
    let is_over = |inquiry: &Inquiry| inquiry.awaited.is_empty() || inquiry.began.elapsed() >= ANSWER_WITHIN;
    let ended = open.extract_if(.., |_, inquiry| is_meant(inquiry) && is_over(inquiry)).next();
    let is_under_way = open.values().any(is_meant);
    drop(open);
    let reply = match ended {
        Some((_, inquiry)) => finish(store, query, inquiry, known)?,
        None if is_under_way || begin(hub, store, volume, (query.session, ask), known)? => pb::WhoHasReply::default(),
        None => return Ok(Verdict::Refused(FsErrno::Busy)),
    };
    Ok(Verdict::Reply(reply.encode_to_vec().into()))
}

/// False: too many inquiries are under way.
fn begin(
    hub: &Hub,
    store: &NodeStore,
    volume: u32,
    (asker, ask): (u64, &pb::WhoQuery),
    known: pb::WhoHasReply,
) -> Result<bool, StoreError> {
    let Some(users) = hub.possible_users(store, volume, ask.ino)? else { return Ok(false) };
    let locks_of = |client: pb::WhoClient| (client.session, client.file_use.unwrap_or_default().locks);
    let mut locks: BTreeMap<_, _> = known.clients.into_iter().map(locks_of).collect();
    let sessions: BTreeSet<u64> = users.into_iter().chain(locks.keys().copied()).collect();
    let awaited: BTreeSet<u64> = sessions.iter().copied().filter(|session| hub.is_attached(*session)).collect();
    let inquiry = Inquiry {
        asker: (asker, ask.inquiry),
        ino: ask.ino,
        began: Instant::now(),
        answers: sessions.into_iter().map(|session| (session, None)).collect(),
        awaited: awaited.clone(),
        bytes: 0,
    };
    // The low half tells the inquiries of this process apart, and the high one those of other leaders.
    let number = ask.inquiry << 32 | u64::from(hub.inquiries.count.fetch_add(1, Ordering::Relaxed));
    let mut open = hub.inquiries.open.lock();
    let own_count = open.values().filter(|other| other.asker.0 == asker).count();
    if open.len() >= INQUIRIES_MAX || own_count >= OWN_INQUIRIES_MAX {
        return Ok(false);
    }
    open.insert(number, inquiry);
    drop(open);
    for session in awaited {
        let locks = locks.remove(&session).unwrap_or_default();
        let question =
            pb::WhoQuestion { inquiry: number, ino: ask.ino, locks, asker: ask.asker.filter(|_| session == asker) };
        hub.push_to(session, Event::Who(question));
    }
    Ok(true)
}

fn finish(
    store: &NodeStore,
    query: &pb::Query,
    inquiry: Inquiry,
    known: pb::WhoHasReply,
) -> Result<pb::WhoHasReply, StoreError> {
    let mut known: BTreeMap<_, _> = known.clients.into_iter().map(|client| (client.session, client.file_use)).collect();
    let mut clients = Vec::new();
    let mut bytes = 0;
    for (session, answer) in inquiry.answers {
        if answer.as_ref().is_some_and(|it| it.locks.is_empty() && it.opens.is_empty() && !it.is_cut) {
            continue;
        }
        let Some(mut client) = store.view(|view| who::client(view, query, session))? else { continue };
        client.has_answered = answer.is_some();
        let mut file_use = answer.or_else(|| known.remove(&session).flatten()).unwrap_or_default();
        let is_last = bytes >= REPLY_BYTES_MAX;
        file_use.is_cut |= is_last;
        who::set_use(&mut client, file_use);
        bytes += client.encoded_len();
        clients.push(client);
        if is_last {
            break;
        }
    }
    Ok(pb::WhoHasReply { clients, is_complete: true })
}
