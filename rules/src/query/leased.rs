//! Which leases (rpc/clients/leases) cover an answer. It stays true until one of them, or one of its inodes, is
//! recalled.

use crate::apply::tree::trash;
use crate::apply::{Outcome, Verdict};
use holdfast_proto::lease::{path_scope, scope};
use holdfast_proto::pb::mutation::Op;
use holdfast_proto::pb::query::Ask;
use holdfast_proto::{FsErrno, pb};
use prost::Message;

/// A change of more inodes recalls their directories.
const RECALLED_INOS_MAX: usize = 16;

/// An inode that an answer shows.
#[derive(Clone, Copy, Debug)]
pub struct Covered {
    pub ino: u64,
    /// The directory or link group whose lease covers it.
    pub scope: u64,
}

impl Covered {
    pub fn of(attr: &pb::Attr) -> Covered {
        Covered { ino: attr.ino, scope: scope(attr) }
    }

    pub fn dir(ino: u64) -> Covered {
        Covered { ino, scope: ino }
    }
}

/// The inodes of an answer, beginning with the one that the query names. None: no lease can cover it.
pub fn inodes(ask: &Ask, verdict: &Verdict) -> Option<Vec<Covered>> {
    let mut inodes = match ask {
        Ask::Lookup(lookup) if [&b"."[..], b".."].contains(&&lookup.name[..]) => return None,
        Ask::Lookup(lookup) => vec![Covered::dir(lookup.parent)],
        Ask::Getattr(_) | Ask::Open(_) => Vec::new(),
        Ask::Readdir(listing) => vec![Covered::dir(listing.ino)],
        _ => return None,
    };
    match (ask, verdict) {
        (Ask::Lookup(_), Verdict::Refused(FsErrno::NoEnt)) => {}
        (Ask::Readdir(_), Verdict::Reply(reply)) => {
            let listing = pb::ReaddirReply::decode(reply.clone()).ok()?;
            inodes.extend(listing.entries.iter().flat_map(|entry| &entry.attr).map(Covered::of));
        }
        (_, Verdict::Reply(reply)) => inodes.push(Covered::of(&pb::EntryReply::decode(reply.clone()).ok()?.attr?)),
        _ => return None,
    }
    inodes.retain(|inode| inode.scope != 0);
    // Each removal changes the trash, and its sender does not know where.
    (!inodes.is_empty() && !inodes.iter().any(|inode| trash::is_own(inode.scope))).then_some(inodes)
}

/// Whether a recall of `Effects::inos` is enough. Otherwise the leases of `Effects::dirs` must end.
pub fn is_recalled_by_inode(op: &Op, outcome: &Outcome) -> bool {
    // Writeback also relies on these operations to name every inode that they change.
    crate::apply::ahead::is_possible(op) && outcome.effects.inos.len() <= RECALLED_INOS_MAX
}

/// The scopes of the path leases that an operation ends. Such a lease outlasts changes of its directory's entries,
/// of the files in it, and of its access time.
pub fn ended_paths(op: Option<&Op>, outcome: &Outcome) -> impl Iterator<Item = u64> {
    let stays = move |dir: u64| match op {
        Some(Op::TouchAtimes(_)) => true,
        Some(op) if is_parent_in(op, dir) => true,
        Some(op) => is_recalled_by_inode(op, outcome) && !outcome.effects.inos.contains(&dir),
        None => false,
    };
    outcome.effects.dirs.iter().copied().filter(move |dir| !stays(*dir)).filter_map(path_scope)
}

/// Whether an operation adds or removes entries of this directory.
fn is_parent_in(op: &Op, dir: u64) -> bool {
    match op {
        Op::Create(pb::CreateOp { parent, .. })
        | Op::Mkdir(pb::MkdirOp { parent, .. })
        | Op::Mknod(pb::MknodOp { parent, .. })
        | Op::Symlink(pb::SymlinkOp { parent, .. })
        | Op::Link(pb::LinkOp { new_parent: parent, .. })
        | Op::Unlink(pb::UnlinkOp { parent, .. })
        | Op::Rmdir(pb::RmdirOp { parent, .. }) => *parent == dir,
        Op::Rename(op) => op.parent == dir || op.new_parent == dir,
        _ => false,
    }
}

/// The inode that an operation has created. Only its sender knows it yet.
pub fn created(op: &Op, outcome: &Outcome) -> Option<u64> {
    let (Op::Create(_) | Op::Mkdir(_) | Op::Mknod(_) | Op::Symlink(_), Verdict::Reply(reply)) = (op, &outcome.verdict)
    else {
        return None;
    };
    let entry = pb::EntryReply::decode(reply.clone()).ok()?;
    entry.attr.filter(|_| entry.created).map(|attr| attr.ino)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::apply::test_fs::TestFs;
    use crate::query;
    use crate::store::KvCommit;
    use bytes::Bytes;
    use holdfast_proto::lease::{covering, is_link_group};
    use holdfast_proto::{Ask as _, ROOT_INO};
    use rand::rngs::StdRng;
    use rand::seq::IndexedRandom;
    use rand::{RngExt, SeedableRng};

    const NAMES: [&str; 5] = ["a", "b", "c", "d", "e"];

    /// The directories whose leases cover an answer.
    fn dirs(ask: &Ask, verdict: &Verdict) -> Option<Vec<u64>> {
        let mut dirs = Vec::new();
        for Covered { scope, .. } in inodes(ask, verdict)? {
            if !is_link_group(scope) && !dirs.contains(&scope) {
                dirs.push(scope);
            }
        }
        (!dirs.is_empty()).then_some(dirs)
    }

    /// A client that holds leases, and remembers all that it may.
    #[derive(Default)]
    struct Client {
        known: Vec<(Ask, Vec<u64>, Verdict)>,
        /// The same for a client that takes recalls of single inodes.
        by_inode: Vec<(Ask, Vec<Covered>, Verdict)>,
    }

    fn ask(fs: &TestFs, ask: &Ask) -> Verdict {
        let query = pb::Query { session: fs.session(), key: fs.key(), ask: Some(ask.clone()), ..Default::default() };
        fs.store().view(|view| query::answer(view, &query)).expect("answers")
    }

    /// What a client remembers of an answer. The attributes of a file with names in several directories are not
    /// covered.
    fn kept(ask: &Ask, answer: &Verdict) -> Verdict {
        let strip = |attr: &mut pb::Attr| {
            if covering(attr) == 0 {
                *attr = pb::Attr { ino: attr.ino, ..Default::default() };
            }
        };
        let Verdict::Reply(bytes) = answer else { return answer.clone() };
        if matches!(ask, Ask::Readdir(_)) {
            let mut listing = pb::ReaddirReply::decode(bytes.clone()).expect("decodes");
            listing.entries.iter_mut().filter_map(|entry| entry.attr.as_mut()).for_each(strip);
            return Verdict::Reply(listing.encode_to_vec().into());
        }
        let mut entry = pb::EntryReply::decode(bytes.clone()).expect("decodes");
        entry.attr.iter_mut().for_each(strip);
        Verdict::Reply(entry.encode_to_vec().into())
    }

    impl Client {
        fn look_at_all(&mut self, fs: &TestFs, inos: &[u64]) {
            *self = Client::default();
            let mut asks = Vec::new();
            for ino in inos.iter().copied() {
                asks.extend(NAMES.map(|name| {
                    pb::LookupQuery { parent: ino, name: Bytes::from_static(name.as_bytes()) }.into_wire()
                }));
                asks.push(pb::GetattrQuery { ino }.into_wire());
                asks.push(pb::ReaddirQuery { ino, after: 0, bytes_max: 1 << 16, with_attrs: true }.into_wire());
            }
            for one in asks {
                let answer = ask(fs, &one);
                if let Some(mut inodes) = inodes(&one, &answer) {
                    // A name stays true while its inode is unchanged, whatever happens to its directory.
                    if matches!(one, Ask::Lookup(_)) && inodes.len() == 2 {
                        inodes.remove(0);
                    }
                    if let Ask::Getattr(pb::GetattrQuery { ino }) = one {
                        let xattr = pb::GetXattrQuery { ino, name: "user.x".into() }.into_wire();
                        self.by_inode.push((xattr.clone(), inodes.clone(), ask(fs, &xattr)));
                    }
                    self.by_inode.push((one.clone(), inodes, answer.clone()));
                }
                if let Some(dirs) = dirs(&one, &answer) {
                    let answer = kept(&one, &answer);
                    self.known.push((one, dirs, answer));
                }
            }
        }

        /// Others have changed something. What was not recalled must still be true.
        fn check(&mut self, fs: &TestFs, op: &str) {
            let changed = &fs.last_effects().dirs;
            let inos = &fs.last_effects().inos;
            let is_recalled = |inode: &Covered| changed.contains(&inode.scope) && inos.contains(&inode.ino);
            for (one, _, answer) in self.by_inode.iter().filter(|(_, inodes, _)| !inodes.iter().any(is_recalled)) {
                assert_eq!(&ask(fs, one), answer, "{op} changed {one:?}, and recalled {inos:?} in {changed:?}");
            }
            self.known.retain(|(_, dirs, _)| !dirs.iter().any(|dir| changed.contains(dir)));
            for (one, dirs, answer) in &self.known {
                assert_eq!(
                    &kept(one, &ask(fs, one)),
                    answer,
                    "{op} changed {one:?}, covered by {dirs:?}, and recalled {changed:?}"
                );
            }
        }
    }

    fn change(fs: &mut TestFs, random: &mut StdRng, inos: &[u64]) -> String {
        let mut ino = || *inos.choose(random).expect("some");
        let (file, from, to) = (ino(), ino(), ino());
        let mut name = || *NAMES.choose(random).expect("some");
        let (old, new) = (name(), name());
        let what = random.random_range(0..17);
        let done = match what {
            0 | 1 => fs.create_at(from, old, 0o600, false).is_ok(),
            2 => fs.mkdir_at(from, old, 0o700).is_ok(),
            3 => fs.link(file, from, old).is_ok(),
            4 => fs.unlink_at(from, old).is_ok(),
            5 => fs.mutate(pb::RmdirOp { parent: from, name: old.into(), remover: None }).is_ok(),
            6 | 7 => fs.rename(from, old, to, new, 0).is_ok(),
            8 => fs.rename(from, old, to, new, libc::RENAME_EXCHANGE).is_ok(),
            9 => fs.write(file, random.random_range(0..9), 5).is_ok(),
            10 => fs.chmod(file, random.random_range(0..0o777)).is_ok(),
            11 => fs.truncate(file, random.random_range(0..20)).is_ok(),
            12 => fs.set_xattr(file, "user.x", new.as_bytes(), 0).is_ok(),
            13 => fs.mutate(pb::RemoveXattrOp { ino: file, name: "user.x".into() }).is_ok(),
            14 | 15 => fs.link(file, to, new).is_ok(),
            _ => fs.copy((file, 0), (to, 3), 4).is_ok(),
        };
        format!("operation {what} on {file}, {from}/{old}, {to}/{new}, done: {done}:")
    }

    #[test]
    fn what_is_not_recalled_is_still_true() {
        for seed in 0..12 {
            let (mut fs, mut random, mut client) = (TestFs::new(), StdRng::seed_from_u64(seed), Client::default());
            if seed % 2 == 1 {
                fs.keep_removed(1);
            }
            let mut inos = vec![ROOT_INO];
            for _ in 0..300 {
                client.look_at_all(&fs, &inos);
                let op = change(&mut fs, &mut random, &inos);
                client.check(&fs, &op);
                for ino in fs.last_effects().inos.clone() {
                    if !inos.contains(&ino) {
                        inos.push(ino);
                    }
                }
                // A few that live are enough.
                inos.retain(|ino| fs.getattr(*ino).is_ok_and(|attr| attr.nlink > 0));
            }
        }
    }
}
