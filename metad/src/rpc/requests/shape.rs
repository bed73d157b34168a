//! Pure: checks a client's request before it goes to the log or to a query: required fields, bounds, and who may send
//! it. What an operation means is checked by `apply`.

use holdfast_proto::limits::{
    COMMIT_SLICES_MAX, NAME_BYTES_MAX, READDIR_BYTES_MAX, REQUEST_BYTES_MAX, SESSION_SLOTS_MAX,
};
use holdfast_proto::op::{List, Sender, ask_lists, ask_sender, op_lists, op_sender};
use holdfast_proto::pb::{FailureCode, Mutation, Query, mutation, query};
use prost::Message;

/// Why a request is refused: the code for the client, and words.
pub type Misshapen = (FailureCode, &'static str);

const GROUPS_MAX: usize = 65_536;

fn malformed(why: &'static str) -> Result<(), Misshapen> {
    Err((FailureCode::Malformed, why))
}

fn too_large(why: &'static str) -> Result<(), Misshapen> {
    Err((FailureCode::TooLarge, why))
}

/// # Errors
/// What is wrong with it.
pub fn check_mutation(mutation: &Mutation) -> Result<(), Misshapen> {
    let Some(op) = &mutation.op else { return malformed("mutation without an operation") };
    if mutation.encoded_len() > REQUEST_BYTES_MAX {
        return too_large("request over 1 MiB");
    }
    if mutation.creds.as_ref().is_some_and(|creds| creds.groups.len() > GROUPS_MAX) {
        return too_large("too many groups");
    }
    check_op(op)?;
    match op_sender(op) {
        Sender::Leader => malformed("only the leader proposes this"),
        Sender::Admin => malformed("administrators do this through the admin and upkeep services"),
        Sender::Anyone => Ok(()),
        Sender::User | Sender::Session => check_slot(mutation),
    }
}

fn check_slot(mutation: &Mutation) -> Result<(), Misshapen> {
    if mutation.session == 0 || mutation.session > u64::from(u32::MAX) {
        return malformed("operation needs a session");
    }
    if mutation.slot >= SESSION_SLOTS_MAX {
        return malformed("slot out of range");
    }
    if mutation.seq == 0 { malformed("seq starts at 1") } else { Ok(()) }
}

fn check_lists(lists: &[List]) -> Result<(), Misshapen> {
    if lists.iter().any(|list| list.len > list.len_max) {
        too_large("a list of the request is too long")
    } else {
        Ok(())
    }
}

fn check_op(op: &mutation::Op) -> Result<(), Misshapen> {
    check_lists(&op_lists(op))?;
    match op {
        mutation::Op::OpenSession(op) if op.uuid.len() != 16 => malformed("session uuid is not 16 bytes"),
        mutation::Op::Ahead(op) => {
            let ops = op.steps.iter().filter_map(|step| step.mutation.as_ref()?.op.as_ref());
            ops.filter(|op| !matches!(op, mutation::Op::Ahead(_))).try_for_each(check_op)
        }
        _ => Ok(()),
    }
}

/// How many pieces a mutation may write. An inode that a batch names takes as long.
pub(crate) fn slices_max(mutation: &Mutation) -> usize {
    match &mutation.op {
        Some(mutation::Op::CommitWrite(op)) => op.slices.len() + op.spared.len(),
        // Everything in the range, at most what one commit may have.
        Some(mutation::Op::CopyFileRange(_)) => COMMIT_SLICES_MAX,
        // A step takes as long as a mutation.
        Some(mutation::Op::Ahead(op)) => {
            op.steps.iter().filter_map(|step| step.mutation.as_ref()).map(|mutation| 1 + slices_max(mutation)).sum()
        }
        Some(mutation::Op::RestoreVolume(op)) => op.pairs.len() + op.records.len(),
        Some(mutation::Op::TouchAtimes(op)) => op.reads.len(),
        Some(mutation::Op::Hold(op)) => op.inos.len(),
        Some(mutation::Op::Finish(op)) => op.files.len(),
        Some(mutation::Op::ReportLosses(op)) => op.files.len(),
        Some(mutation::Op::Release(op)) => op.inos.len(),
        // Each rewrites all locks and waits of its file, which may be thousands.
        Some(mutation::Op::SetLock(_) | mutation::Op::CancelLock(_) | mutation::Op::DropLocks(_)) => 32,
        _ => 0,
    }
}

/// # Errors
/// What is wrong with it.
pub fn check_query(query: &Query) -> Result<(), Misshapen> {
    let Some(ask) = &query.ask else { return malformed("query without a question") };
    let has_session = (1..=u64::from(u32::MAX)).contains(&query.session);
    if ask_sender(ask) != Sender::Anyone && !has_session {
        return malformed("query needs a session");
    }
    match ask {
        query::Ask::Lookup(ask) if ask.name.len() > 16 * NAME_BYTES_MAX => too_large("name"),
        query::Ask::Readdir(ask) if ask.bytes_max > READDIR_BYTES_MAX => too_large("readdir bytes_max"),
        _ => check_lists(&ask_lists(ask)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use holdfast_proto::limits::BACKGROUND_BATCH_MAX;
    use holdfast_proto::pb;

    fn mutation(op: mutation::Op) -> Mutation {
        Mutation { session: 1, seq: 1, op: Some(op), ..Mutation::default() }
    }

    fn code(result: Result<(), Misshapen>) -> Option<FailureCode> {
        result.err().map(|(code, _)| code)
    }

    #[test]
    fn a_plain_mutation_passes() {
        assert_eq!(check_mutation(&mutation(mutation::Op::Mkdir(pb::MkdirOp::default()))), Ok(()));
    }

    #[test]
    fn leader_only_operations_are_refused_from_clients() {
        let expire = mutation::Op::ExpireSessions(pb::ExpireSessionsOp { sessions: vec![1], timed_out: true });
        let reclaim = mutation::Op::Reclaim(pb::ReclaimOp::default());
        assert_eq!(code(check_mutation(&mutation(expire))), Some(FailureCode::Malformed));
        let empty_trash = mutation::Op::EmptyTrash(pb::EmptyTrashOp::default());
        assert_eq!(code(check_mutation(&mutation(reclaim))), Some(FailureCode::Malformed));
        assert_eq!(code(check_mutation(&mutation(empty_trash))), Some(FailureCode::Malformed));
    }

    #[test]
    fn session_slot_and_seq_must_be_in_range() {
        let good = || mutation(mutation::Op::Mkdir(pb::MkdirOp::default()));
        for bad in [
            Mutation { session: 0, ..good() },
            Mutation { session: 1 << 32, ..good() },
            Mutation { slot: SESSION_SLOTS_MAX, ..good() },
            Mutation { seq: 0, ..good() },
            Mutation { op: None, ..good() },
        ] {
            assert_eq!(code(check_mutation(&bad)), Some(FailureCode::Malformed), "{bad:?}");
        }
    }

    #[test]
    fn what_is_over_a_bound_is_too_large() {
        let target = vec![b'a'; REQUEST_BYTES_MAX + 1].into();
        let symlink = mutation::Op::Symlink(pb::SymlinkOp { target, ..Default::default() });
        assert_eq!(code(check_mutation(&mutation(symlink))), Some(FailureCode::TooLarge));
        let release = mutation::Op::Release(pb::ReleaseOp { inos: vec![1; BACKGROUND_BATCH_MAX + 1] });
        assert_eq!(code(check_mutation(&mutation(release))), Some(FailureCode::TooLarge));
        let reads = vec![pb::AtimeRead::default(); BACKGROUND_BATCH_MAX + 1];
        let touch = mutation(mutation::Op::TouchAtimes(pb::TouchAtimesOp { reads }));
        assert_eq!(code(check_mutation(&touch)), Some(FailureCode::TooLarge));
        let steps = vec![pb::Step { mutation: Some(touch), ..Default::default() }];
        let ahead = mutation::Op::Ahead(pb::AheadOp { steps, ..Default::default() });
        assert_eq!(code(check_mutation(&mutation(ahead))), Some(FailureCode::TooLarge));
        let ask = query::Ask::Readdir(pb::ReaddirQuery { bytes_max: READDIR_BYTES_MAX + 1, ..Default::default() });
        assert_eq!(
            code(check_query(&Query { session: 1, ask: Some(ask), ..Query::default() })),
            Some(FailureCode::TooLarge)
        );
    }

    #[test]
    fn queries_name_a_session_unless_they_are_about_volumes() {
        let getattr = Query { ask: Some(query::Ask::Getattr(pb::GetattrQuery { ino: 1 })), ..Default::default() };
        assert_eq!(code(check_query(&getattr)), Some(FailureCode::Malformed));
        let list = Query { ask: Some(query::Ask::ListVolumes(pb::ListVolumesQuery {})), ..Default::default() };
        assert_eq!(check_query(&list), Ok(()));
        assert_eq!(code(check_query(&Query::default())), Some(FailureCode::Malformed));
    }
}
