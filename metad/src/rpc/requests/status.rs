//! The failures that clients get when a request has no reply.

use crate::raft::node::{RaftNode, ReadError};
use holdfast_proto::limits::FRAME_BYTES_MAX;
use holdfast_proto::pb::{self, FailureCode, response};
use holdfast_rules::apply::{Outcome, Verdict};

const REPLY_BYTES_MAX: usize = FRAME_BYTES_MAX / 2 - 1024;

/// Creates a failure, and counts it in the metrics.
pub fn failure(code: FailureCode, leader: String, message: impl Into<String>) -> pb::Failure {
    metrics::counter!(crate::metrics::FAILURES, "code" => code.as_str_name()).increment(1);
    pb::Failure { code: code as i32, leader, message: message.into(), is_undone: false }
}

/// Not done: another node leads, or none does.
pub(crate) fn not_leader(node: &RaftNode) -> pb::Failure {
    // The client must not be sent back to this node.
    let leadership = node.leadership();
    match leadership.leader.is_some() && !leadership.is_self {
        true => failure(FailureCode::NotLeader, node.leader_addr(), "another node leads"),
        false => failure(FailureCode::Unavailable, String::new(), "no leader now"),
    }
}

/// Not done: too few of the cluster's founders vote yet.
pub(crate) fn founding(node: &RaftNode) -> pb::Failure {
    let missing = node.awaited().iter().map(u64::to_string).collect::<Vec<_>>().join(", ");
    failure(FailureCode::Unavailable, String::new(), format!("the cluster is being founded, waits for nodes {missing}"))
}

pub(crate) fn of_read_error(node: &RaftNode, error: &ReadError) -> pb::Failure {
    match error {
        ReadError::NotLeader => not_leader(node),
        ReadError::NoQuorum => failure(FailureCode::Unavailable, String::new(), error.to_string()),
    }
}

pub(crate) fn of_verdict(verdict: Verdict) -> response::Result {
    match verdict {
        Verdict::Reply(reply) => response::Result::Reply(reply),
        Verdict::Refused(errno) => response::Result::Errno(errno.number()),
        Verdict::Failed(code) => response::Result::Failure(failure(code, String::new(), failed_text(code))),
    }
}

/// As `of_verdict`, for a mutation that was applied.
pub(crate) fn of_outcome(outcome: Outcome) -> response::Result {
    let mut result = of_verdict(outcome.verdict);
    if let response::Result::Failure(failure) = &mut result {
        failure.is_undone = outcome.effects.is_undone;
    }
    result
}

fn failed_text(code: FailureCode) -> &'static str {
    match code {
        FailureCode::SessionLost => "the session has ended, never was, or goes on in another process",
        FailureCode::Sequence => "seq is neither the slot's last nor the next one",
        FailureCode::Malformed => "the request breaks the protocol",
        FailureCode::TooLarge => "the request is over a bound",
        FailureCode::Owned => "another session owns the directory",
        FailureCode::Unavailable => "the log entry has no room for more slices",
        FailureCode::NotLeader | FailureCode::Unknown | FailureCode::Unspecified => "",
    }
}

/// A reply that is too large for a frame becomes a failure. Otherwise it would break the stream, which carries the
/// requests of a whole mount.
pub fn response(id: u64, log_index: u64, result: response::Result) -> pb::Response {
    let result = match result {
        response::Result::Reply(reply) if reply.len() > REPLY_BYTES_MAX => {
            tracing::error!(bytes = reply.len(), "a reply is too large to be sent: please report it");
            response::Result::Failure(failure(FailureCode::TooLarge, String::new(), "the answer is over a bound"))
        }
        result => result,
    };
    pb::Response { id, log_index, result: Some(result), ..Default::default() }
}

pub fn failed(id: u64, failure: pb::Failure) -> pb::Response {
    response(id, 0, response::Result::Failure(failure))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_no_frame_can_carry_is_a_failure_with_a_name() {
        let code = |len: usize| match response(1, 2, response::Result::Reply(vec![0; len].into())).result {
            Some(response::Result::Failure(failure)) => Some(failure.code()),
            _ => None,
        };
        assert_eq!([code(REPLY_BYTES_MAX), code(REPLY_BYTES_MAX + 1)], [None, Some(FailureCode::TooLarge)]);
    }
}
