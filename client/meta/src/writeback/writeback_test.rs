//! Queries of a client that changes the files of each answer while the answer is on its way.

use super::*;
use crate::config::MetaConfig;
use crate::connection::link::Link;
use crate::connection::wire::Wire;
use prost::Message;
use std::cell::Cell;

const FILE: u64 = 5;

/// A lookup finds a file, which the client changes during each of the first `busy_rounds` queries. The cluster takes
/// every step at once. Returns the outcome, and the number of queries.
async fn look_up(busy_rounds: u64, wait: Duration) -> (Result<AnsweredBy<Answer<Reply>>, ClientError>, u64) {
    let config = MetaConfig::new(&"holdfast://a:1/v".parse().unwrap(), None);
    let wire = Wire { link: Link::new(config, mpsc::unbounded_channel().0), leases: None };
    let ((writeback, _losses), rounds) = (Writeback::new(), Cell::new(0));
    let ask_cluster = || async {
        rounds.set(rounds.get() + 1);
        if rounds.get() <= busy_rounds {
            writeback.state.lock().engine.queue.push(pb::Step::default(), 1, vec![FILE], Instant::now());
        }
        let attr = Some(pb::Attr { ino: FILE, ..Default::default() });
        Ok(Answer::encoded(pb::EntryReply { attr, ..Default::default() }.encode_to_vec(), rounds.get()))
    };
    let take_steps = async {
        loop {
            writeback.urgent.notified().await;
            writeback.state.lock().engine.queue.confirm(1, Instant::now());
            writeback.progress.notify_waiters();
        }
    };
    let (creds, ask) = (pb::Creds::default(), pb::LookupQuery { parent: 1, name: "f".into() }.into_wire());
    let limits = Limits { began: Instant::now(), wait };
    tokio::select! {
        biased;
        outcome = writeback.query(&wire, &creds, &ask, limits, ask_cluster) => (outcome, rounds.get()),
        never = take_steps => never,
    }
}

#[tokio::test]
async fn a_query_is_repeated_until_its_answer_is_current() {
    let (outcome, rounds) = look_up(3, Duration::from_secs(60)).await;
    assert!(matches!(outcome, Ok(AnsweredBy::Cluster(Answer { log_index: 4, .. }))), "{outcome:?}");
    assert_eq!(rounds, 4);
}

#[tokio::test]
async fn a_query_is_not_repeated_after_its_deadline() {
    let (outcome, rounds) = look_up(1_000, Duration::ZERO).await;
    assert!(matches!(&outcome, Err(ClientError::Unavailable(why)) if why.contains("each answer")), "{outcome:?}");
    assert_eq!(rounds, 1);
}

#[tokio::test]
async fn a_current_answer_counts_also_after_the_deadline() {
    assert!(look_up(0, Duration::ZERO).await.0.is_ok());
}
