//! What fsck and gc ask about one whole state: its problems with a repair plan, which slices are garbage, and the paths
//! of inodes. The memory for garbage and paths grows with the question, and not with the state.

use crate::apply::invariants;
use crate::apply::invariants::problem::Problem;
use crate::apply::repair::{self, Plan};
use crate::apply::tree::trash;
use crate::store::codec::Record;
use crate::store::inode_record::SlicePiece;
use crate::store::records::Dentry;
use crate::store::slot_record::LapsedSession;
use crate::store::{KvRead, StoreError, catalog_record, custody_record, gap_record, keys, read};
use bytes::Bytes;
use holdfast_proto::ownership;
use holdfast_proto::{ROOT_INO, TRASH_INO, pb, slice_id};
use std::collections::{BTreeMap, BTreeSet};
use std::ops::ControlFlow;

/// Most paths in the answer for one inode.
const PATHS_MAX: usize = 16;
/// Longest path, in directories. Damage may make directories their own ancestors.
const DEPTH_MAX: usize = 4096;

/// The directories and names that inodes have.
type Names = BTreeMap<u64, Vec<(u64, Bytes)>>;

/// The number of problems of one volume and the cluster, and the repair plan for the first ones. Only for a state
/// that is small enough to be sorted in memory.
///
/// # Errors
/// Storage failed, or a record does not decode.
pub fn check(view: &dyn KvRead, volume: u32, index: u64) -> Result<(usize, Plan), StoreError> {
    let mut problems = invariants::check(view)?;
    problems.retain(|problem: &Problem| problem.volume == 0 || problem.volume == volume);
    Ok((problems.len(), repair::plan(view, volume, index, problems)?))
}

/// Which of these slices are garbage: no piece shows them, they are not listed as deleted, and their sessions have
/// ended, and cannot be taken over any more. Only its own session or that session's successor can give a slice its
/// first piece, and copies need an existing one. So a slice that is garbage in any state, even an old one, stays
/// garbage. Slices of JuiceFS have no session here, so nothing can give
/// them a piece: JuiceFS had removed their files, or left them in its trash. Objects that the volume does not own are
/// never garbage, and none are while another cluster may write below the same prefix.
///
/// # Errors
/// Storage failed, or a record does not decode.
pub fn garbage(view: &dyn KvRead, volume: u32, slice_ids: &[u64]) -> Result<Vec<u64>, StoreError> {
    let custody = custody_record::of(view, volume)?;
    if !custody.doubt.is_empty() || custody.inherits_until != 0 {
        return Ok(Vec::new());
    }
    let next_session = read::counters(view)?.next_session;
    let mut live: BTreeSet<u64> = read::sessions(view)?.into_iter().map(|(id, _)| id).collect();
    let resumable = LapsedSession::all(view)?.into_iter().filter(|(_, lapsed)| lapsed.may_be_taken_over);
    live.extend(resumable.map(|(id, _)| id));
    let gaps = gap_record::all(view)?;
    let adopted_before = catalog_record::of(view, volume)?.adopted_before;
    let is_own = |session: u64| session < adopted_before || !ownership::is_skipped(&gaps, session);
    let has_ended = |session: u64| (1..next_session).contains(&session) && is_own(session) && !live.contains(&session);
    let owns = super::deleted_slices::ownership(view, volume)?;
    let is_over = |id: &u64| owns.has_written(*id) && (slice_id::is_foreign(*id) || has_ended(slice_id::session(*id)));
    let mut garbage: BTreeSet<u64> = slice_ids.iter().copied().filter(is_over).collect();
    let prefix = keys::all_slices(volume);
    read::scan(view, &prefix, &prefix.end(), |_, value| {
        garbage.remove(&SlicePiece::decode(value)?.slice_id);
        Ok(ControlFlow::Continue(()))
    })?;
    let prefix = keys::all_deleted(volume);
    read::scan(view, &prefix, &prefix.end(), |key, _| {
        garbage.remove(&keys::parse_number(key)?);
        Ok(ControlFlow::Continue(()))
    })?;
    Ok(garbage.into_iter().collect())
}

/// Paths of inodes, from the volume's root. Inodes without a path are left out.
///
/// # Errors
/// Storage failed, or a record does not decode.
pub fn paths(view: &dyn KvRead, volume: u32, inos: &[u64]) -> Result<Vec<pb::InoPath>, StoreError> {
    let mut names = Names::new();
    find_names(view, &keys::all_dentries(volume), &inos.iter().copied().collect(), &mut names)?;
    // The name of a directory is in its "..", so only those directories are searched again.
    let (mut above, mut homes) = (BTreeSet::new(), BTreeSet::new());
    for mut dir in names.values().flatten().map(|(parent, _)| *parent) {
        while dir != ROOT_INO
            && above.insert(dir)
            && let Some(inode) = read::inode(view, volume, dir)?
        {
            dir = inode.parent;
            homes.insert(dir);
        }
    }
    let mut dirs = Names::new();
    for home in homes {
        find_names(view, &keys::dentries(volume, home), &above, &mut dirs)?;
    }
    let told = names.into_iter().flat_map(|(ino, names)| names.into_iter().map(move |name| (ino, name)));
    Ok(told.map(|(ino, (parent, name))| pb::InoPath { ino, path: path(&dirs, parent, name) }).collect())
}

/// Adds the entries below a prefix that name one of the `wanted` inodes.
fn find_names(
    view: &dyn KvRead,
    prefix: &keys::Key,
    wanted: &BTreeSet<u64>,
    found: &mut Names,
) -> Result<(), StoreError> {
    read::scan(view, prefix, &prefix.end(), |key, value| {
        let ino = Dentry::decode(value)?.ino;
        if wanted.contains(&ino) && found.get(&ino).is_none_or(|names| names.len() < PATHS_MAX) {
            let keys::DentryKey { parent, name, .. } = keys::parse_dentry(key)?;
            found.entry(ino).or_default().push((parent, Bytes::copy_from_slice(name)));
        }
        Ok(ControlFlow::Continue(()))
    })
}

fn path(dirs: &Names, parent: u64, name: Bytes) -> Bytes {
    let (mut at, mut parts) = (parent, vec![name]);
    while at != ROOT_INO && parts.len() < DEPTH_MAX {
        if at == TRASH_INO {
            parts.push(Bytes::from_static(trash::NAME));
            break;
        }
        let Some((above, name)) = dirs.get(&at).and_then(|names| names.first()) else {
            parts.push(format!("(directory {at})").into());
            break;
        };
        parts.push(name.clone());
        at = *above;
    }
    let mut path = Vec::new();
    for part in parts.iter().rev() {
        path.push(b'/');
        path.extend_from_slice(part);
    }
    path.into()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::apply::test_fs::{TestFs, VOLUME};
    use crate::store::KvCommit;

    fn garbage_of(fs: &TestFs, ids: &[u64]) -> Vec<u64> {
        fs.store().view(|view| garbage(view, VOLUME, ids)).expect("reads")
    }

    #[test]
    fn garbage_is_what_an_ended_session_left_and_nothing_names_or_lists() {
        let mut fs = TestFs::new();
        let ino = fs.create("f", 0o600).expect("creates").ino;
        fs.write(ino, 0, 10).expect("writes");
        let named = fs.slices(ino)[0].slice_id;
        fs.write(ino, 20, 10).expect("writes");
        let deleted = fs.slices(ino)[1].slice_id;
        fs.truncate(ino, 10).expect("truncates");
        assert_eq!(fs.deleted_slices(), [deleted]);
        let leaked = fs.slice(0, 10).slice_id;
        let unknown = 77 << 32 | 5;
        let all = [named, deleted, leaked, unknown];
        // It may still be committed.
        assert!(garbage_of(&fs, &all).is_empty());
        assert_eq!(garbage_of(&fs, &[5]), [5], "of JuiceFS, and in no file");
        let sessions = vec![holdfast_proto::slice_id::session(leaked)];
        fs.unsessioned(pb::ExpireSessionsOp { sessions, timed_out: false }).expect("evicts");
        fs.open_session();
        let next = fs.slice(0, 10).slice_id;
        assert_eq!(garbage_of(&fs, &all), [leaked]);
        assert!(garbage_of(&fs, &[next]).is_empty());
        // A copy names it as well.
        let other = fs.create("copy", 0o600).expect("creates").ino;
        fs.copy((ino, 0), (other, 0), 10).expect("copies");
        fs.truncate(ino, 0).expect("truncates");
        assert_eq!(garbage_of(&fs, &all), [leaked]);
    }

    #[test]
    fn an_inode_has_the_path_of_each_of_its_names() {
        let mut fs = TestFs::new();
        let dir = fs.mkdir("d", 0o700).expect("makes").ino;
        let sub = fs.mkdir_at(dir, "s", 0o700).expect("makes").ino;
        let file = fs.create_at(sub, "f", 0o600, true).expect("creates").attr.expect("attr").ino;
        fs.link(file, ROOT_INO, "other").expect("links");
        let paths = fs.store().view(|view| paths(view, VOLUME, &[file, sub, 99])).expect("reads");
        let mut told: Vec<_> = paths.iter().map(|path| (path.ino, &path.path[..])).collect();
        told.sort();
        assert_eq!(told, [(sub, &b"/d/s"[..]), (file, b"/d/s/f"), (file, b"/other")]);
    }

    #[test]
    fn what_is_in_the_trash_is_told_of_by_its_path_there() {
        let mut fs = TestFs::new();
        fs.keep_removed(1);
        let file = fs.create("f", 0o600).expect("creates").ino;
        fs.unlink("f").expect("removes");
        let paths = fs.store().view(|view| paths(view, VOLUME, &[file])).expect("reads");
        let told: Vec<_> = paths.iter().map(|path| &path.path[..]).collect();
        assert_eq!(told, [&b"/.trash/1970-01-01-00/1-2-f"[..]]);
    }
}
