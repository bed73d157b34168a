//! Verify: counts the keys of one state, computes its digest, and checks the invariants. It reads every pair twice.

use crate::apply::invariants::sorter::{InMemory, Scratch};
use crate::apply::invariants::{self, Bounds};
use crate::store::{KvRead, StoreError, keys};
use crc_fast::{CrcAlgorithm, Digest};
use holdfast_proto::pb;
use std::collections::BTreeMap;
use std::ops::ControlFlow;

/// Problems in a reply. All are counted.
const PROBLEMS_TOLD_MAX: usize = 50;
const PROBLEM_CHARS_MAX: usize = 500;
/// Above the keys of all volumes. Keys from here on belong to the store and not to the state.
const END: [u8; 4] = [0xff; 4];

/// The report on a state that is small enough to be sorted in memory.
pub fn verify(view: &dyn KvRead) -> pb::VerifyReply {
    let mut reply = pb::VerifyReply::default();
    if let Err(error) = fill(view, &InMemory::default(), None, &mut reply) {
        note_unreadable(&mut reply, &error);
    }
    reply
}

/// The report on this state. The caller adds node and log index. A state that cannot be read counts as one problem. If
/// the `known` report has the same digest, its problems are taken over.
///
/// # Errors
/// The view or the scratch space gave up with `ErrorKind::Interrupted`, which says nothing about the state.
pub fn verify_within(
    view: &dyn KvRead,
    scratch: &dyn Scratch,
    known: Option<&pb::VerifyReply>,
) -> Result<pb::VerifyReply, StoreError> {
    let mut reply = pb::VerifyReply::default();
    if let Err(error) = fill(view, scratch, known, &mut reply) {
        if matches!(&error, StoreError::Io { source, .. } if source.kind() == std::io::ErrorKind::Interrupted) {
            return Err(error);
        }
        note_unreadable(&mut reply, &error);
    }
    Ok(reply)
}

fn fill(
    view: &dyn KvRead,
    scratch: &dyn Scratch,
    known: Option<&pb::VerifyReply>,
    reply: &mut pb::VerifyReply,
) -> Result<(), StoreError> {
    digest(view, reply)?;
    if let Some(known) = known.filter(|known| (known.digest, known.keys) == (reply.digest, reply.keys)) {
        reply.problem_count = known.problem_count;
        reply.problems = known.problems.iter().take(PROBLEMS_TOLD_MAX).map(|problem| shorten(problem)).collect();
        return Ok(());
    }
    let report = invariants::check_within(view, Bounds { scratch, kept_max: PROBLEMS_TOLD_MAX, volume: None })?;
    reply.problem_count = report.count;
    reply.problems = report.problems.iter().take(PROBLEMS_TOLD_MAX).map(|found| shorten(&found.to_string())).collect();
    Ok(())
}

fn note_unreadable(reply: &mut pb::VerifyReply, error: &StoreError) {
    reply.problem_count = 1;
    reply.problems = vec![shorten(&format!("the state cannot be read: {}", describe(error)))];
}

/// Lengths come before bytes, so that different states never digest the same sequence of bytes.
fn digest(view: &dyn KvRead, reply: &mut pb::VerifyReply) -> Result<(), StoreError> {
    let mut digest = Digest::new(CrcAlgorithm::Crc64Nvme);
    let mut kinds: BTreeMap<u8, u64> = BTreeMap::new();
    view.scan(&[], &END, &mut |key, value| {
        digest.update(&(key.len() as u32).to_le_bytes());
        digest.update(&(value.len() as u32).to_le_bytes());
        digest.update(key);
        digest.update(value);
        *kinds.entry(keys::volume_and_kind(key).map_or(0, |(_, kind)| kind)).or_default() += 1;
        ControlFlow::Continue(())
    })?;
    reply.digest = digest.finalize();
    reply.keys = kinds.values().sum();
    let count = |(kind, keys): (u8, u64)| pb::KindCount {
        kind: u32::from(kind),
        name: keys::kind::name(kind).to_owned(),
        keys,
    };
    reply.kinds = kinds.into_iter().map(count).collect();
    Ok(())
}

/// The error with its cause.
pub fn describe(error: &StoreError) -> String {
    match std::error::Error::source(error) {
        Some(cause) => format!("{error}: {cause}"),
        None => error.to_string(),
    }
}

fn shorten(problem: &str) -> String {
    match problem.char_indices().nth(PROBLEM_CHARS_MAX) {
        Some((end, _)) => format!("{} ...", &problem[..end]),
        None => problem.to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::apply::test_fs::{TestFs, VOLUME};
    use crate::store::KvCommit;
    use crate::store::txn::Txn;
    use bytes::Bytes;

    fn small_fs() -> TestFs {
        let mut fs = TestFs::new();
        let dir = fs.mkdir("d", 0o700).expect("makes").ino;
        let file = fs.create_at(dir, "f", 0o600, true).expect("creates").attr.expect("attr").ino;
        fs.write(file, 0, 100).expect("writes");
        fs
    }

    fn after(fs: &TestFs, damage: impl FnOnce(&mut Txn<'_>)) -> pb::VerifyReply {
        fs.store().view(|view| {
            let mut txn = Txn::new(view);
            damage(&mut txn);
            verify(&txn)
        })
    }

    fn keys_of(reply: &pb::VerifyReply, name: &str) -> u64 {
        reply.kinds.iter().find(|count| count.name == name).map_or(0, |count| count.keys)
    }

    #[test]
    fn a_sound_state_has_no_problem_and_its_keys_are_counted_by_kind() {
        let reply = after(&small_fs(), |_| ());
        assert_eq!((reply.problem_count, &reply.problems[..]), (0, &[][..]));
        assert_eq!((keys_of(&reply, "INODE"), keys_of(&reply, "DENTRY"), keys_of(&reply, "SLICE")), (3, 2, 1));
        assert_eq!(reply.keys, reply.kinds.iter().map(|count| count.keys).sum::<u64>());
        assert_eq!(keys::kind::name(keys::kind::LOCK), "LOCK");
        assert!(reply.kinds.iter().all(|count| !count.name.is_empty()));
    }

    #[test]
    fn equal_states_have_equal_digests_and_any_difference_shows() {
        let fs = small_fs();
        let digest = after(&fs, |_| ()).digest;
        assert_eq!(after(&small_fs(), |_| ()).digest, digest);
        assert_ne!(after(&fs, |txn| txn.delete(&keys::inode(VOLUME, 3))).digest, digest);
        assert_ne!(after(&fs, |txn| txn.put_bytes(&keys::inode(VOLUME, 9), "x".into())).digest, digest);
        // The same bytes, divided otherwise between a key and its value.
        let pair = |name: &[u8], value: &'static [u8]| {
            after(&fs, |txn| txn.put_bytes(&keys::xattr(VOLUME, 1, name), Bytes::from_static(value))).digest
        };
        assert_ne!(pair(b"ab", b"c"), pair(b"a", b"bc"));
    }

    #[test]
    fn problems_are_told_of_in_bounds() {
        let fs = small_fs();
        let lost = after(&fs, |txn| txn.delete(&keys::inode(VOLUME, 3)));
        assert!(lost.problems.iter().any(|problem| problem.contains("names 3")), "{:?}", lost.problems);
        let damaged = after(&fs, |txn| txn.put_bytes(&keys::inode(VOLUME, 3), "\u{7f}".into()));
        assert_eq!(damaged.problem_count, 1);
        assert!(damaged.problems[0].starts_with("the state cannot be read: "), "{:?}", damaged.problems);
        let many = after(&fs, |txn| (10..1000).for_each(|ino| txn.put_bytes(&keys::symlink(VOLUME, ino), "x".into())));
        assert_eq!((many.problem_count, many.problems.len()), (990, PROBLEMS_TOLD_MAX));
        let long = after(&fs, |txn| (10..1000).for_each(|ino| txn.put_bytes(&keys::orphan(VOLUME, 1, ino), "".into())));
        assert!(long.problems.iter().all(|problem| problem.len() < PROBLEM_CHARS_MAX + 8), "{:?}", long.problems);
        assert_eq!(shorten("sch\u{f6}n"), "sch\u{f6}n");
    }

    #[test]
    fn the_report_of_another_node_counts_only_for_the_same_state() {
        let fs = small_fs();
        let known = pb::VerifyReply { problem_count: 7, ..after(&fs, |_| ()) };
        let count_with = |known: &pb::VerifyReply| {
            fs.store().view(|view| verify_within(view, &InMemory::default(), Some(known))).expect("ends").problem_count
        };
        assert_eq!(count_with(&known), 7);
        assert_eq!(count_with(&pb::VerifyReply { digest: !known.digest, ..known }), 0);
    }

    #[test]
    fn a_state_without_anything_is_told_of_and_nothing_panics() {
        let fs = small_fs();
        let empty = after(&fs, |txn| (1..4).for_each(|ino| txn.delete(&keys::inode(VOLUME, ino))));
        assert!(empty.problem_count > 0);
    }
}
