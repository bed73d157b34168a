//! What lies inside the grant of a session, found by a walk down from its root. Also the twin of a state, in which
//! everything else is different.

use super::world::{SOURCE, State, VOLUME};
use crate::apply::tree::{home, trash};
use crate::store::change_record::Changes;
use crate::store::codec::Record;
use crate::store::inode_record::{Inode, SlicePiece};
use crate::store::keys::{self, kind};
use crate::store::loss_record::Losses;
use crate::store::quota_record::Quota;
use crate::store::read;
use crate::store::records::{Dentry, Session, SessionDetails, Settings, Symlink};
use crate::store::upkeep_record::Upkeep;
use bytes::Bytes;
use holdfast_daemon::credentials::token;
use holdfast_proto::account::Account;
use holdfast_proto::{ROOT_INO, pb, slice_id};
use std::collections::BTreeSet;

/// Kinds of keys that begin with an inode, and have its content.
pub(crate) const CONTENT: [u8; 5] = [kind::INODE, kind::DENTRY, kind::SLICE, kind::SYMLINK, kind::XATTR];

/// Counts all inodes outside, in a twin.
const FOREIGN_QUOTA: u64 = 1 << 50;

pub struct Entry {
    pub parent: u64,
    pub name: Bytes,
    pub ino: u64,
    pub is_dir: bool,
}

/// The pairs of one kind, in the volume.
pub fn pairs(state: &State, kind: u8) -> impl DoubleEndedIterator<Item = (&Bytes, &Bytes)> {
    let range = [0, u64::MAX].map(|number| keys::numbered(VOLUME, kind, number).to_bytes());
    state.range(range[0].clone()..range[1].clone())
}

/// The first field of a key. 0: it has none.
pub fn number(key: &[u8]) -> u64 {
    keys::parse_number(key).unwrap_or_default()
}

pub fn inodes(state: &State) -> Vec<Inode> {
    pairs(state, kind::INODE).map(|(key, value)| Inode::from_stored(number(key), value).expect("decodes")).collect()
}

pub fn entries(state: &State) -> Vec<Entry> {
    let entry = |(key, value): (&Bytes, &Bytes)| {
        let name = key.slice_ref(keys::parse_dentry(key).expect("parses").name);
        let Dentry { ino, kind } = Dentry::decode(value).expect("decodes");
        Entry { parent: number(key), name, ino, is_dir: kind == pb::FileKind::Directory }
    };
    pairs(state, kind::DENTRY).map(entry).collect()
}

pub(crate) fn token_ids(state: &State) -> Vec<String> {
    let prefix = keys::token("");
    let stored = state.range(prefix.to_bytes()..prefix.end().to_bytes());
    stored.map(|(key, _)| String::from_utf8_lossy(&key[prefix.len()..]).into_owned()).collect()
}

pub struct Scope {
    pub id: u64,
    pub session: Session,
    pub identity: String,
    /// The inodes below its root, those that were removed from there, those that it holds, and its unfinished clones.
    pub inside: BTreeSet<u64>,
    /// The inodes of its unfinished clones.
    pub unfinished: BTreeSet<u64>,
}

/// Adds all that lies below these inodes.
fn spread(found: &mut BTreeSet<u64>, edges: &[(u64, u64)]) {
    loop {
        let count = found.len();
        for (parent, child) in edges {
            if found.contains(parent) {
                found.insert(*child);
            }
        }
        if found.len() == count {
            return;
        }
    }
}

impl Scope {
    pub fn of(state: &State, id: u64) -> Scope {
        let session = read::session(state, id).expect("reads").expect("a session");
        let identity = read::session_details(state, id).expect("reads").expect("details").info.identity;
        let inodes = inodes(state);
        let mut edges: Vec<_> = entries(state).iter().map(|entry| (entry.parent, entry.ino)).collect();
        let jobs = read::clones(state, VOLUME).expect("reads");
        let mut unfinished = jobs.iter().filter(|job| job.session == id).map(|job| job.id).collect();
        spread(&mut unfinished, &edges);
        let removed = inodes.iter().filter(|inode| inode.is_orphan() || trash::is_hour(inode.parent));
        edges.extend(removed.map(|inode| (home::last(inode), inode.ino)));
        let mut inside = BTreeSet::from([session.access.root]);
        spread(&mut inside, &edges);
        let is_held = |ino: &u64| state.contains_key(&keys::hold(VOLUME, *ino, id)[..]);
        inside
            .extend(inodes.iter().map(|inode| inode.ino).filter(|ino| session.access.root == ROOT_INO || is_held(ino)));
        inside.extend(&unfinished);
        Scope { id, session, identity, inside, unfinished }
    }

    pub fn is_limited(&self) -> bool {
        self.session.access.root != ROOT_INO
    }

    pub fn token(&self) -> Option<&str> {
        token::id_in(&self.identity)
    }

    /// The state with other values for what a token may not learn, not even about its own files.
    pub(crate) fn without_secrets(&self, state: &State) -> State {
        let mut twin = state.clone();
        if self.token().is_none() {
            return twin;
        }
        for (key, value) in pairs(state, kind::SLICE) {
            let mut piece = SlicePiece::decode(value).expect("decodes");
            if slice_id::session(piece.slice_id) != self.id {
                piece.block_crc32c.iter_mut().for_each(|checksum| *checksum ^= 0x55);
            }
            if let Some(origin) = &mut piece.origin {
                origin.key = origin.key.to_ascii_uppercase().into();
            }
            twin.insert(key.clone(), piece.encode());
        }
        let mut settings = read::settings(state, VOLUME).expect("reads");
        let other = || [("secret_access_key".into(), "other".into())].into();
        settings.storage =
            Some(pb::Storage { url: "other".into(), options: other(), secrets: other(), ..Default::default() });
        twin.insert(keys::settings(VOLUME).to_bytes(), Settings(settings).encode());
        twin.remove(&keys::numbered(VOLUME, kind::SOURCE_SECRETS, SOURCE)[..]);
        twin
    }

    /// Whether the session has locks of a file, or waits for one. It keeps them when the file leaves the grant.
    pub fn has_locks(&self, state: &State, ino: u64) -> bool {
        state.contains_key(&keys::locked_file(VOLUME, self.id, ino)[..])
    }

    /// The state with everything changed or removed that the session may not see. `for_query`: the twin need not stay
    /// fit for mutations.
    pub fn twin(&self, state: &State, for_query: bool) -> State {
        let mut twin = state.clone();
        twin.remove(&keys::volume_name("other")[..]);
        if !self.is_limited() {
            return twin;
        }
        twin.insert(
            keys::quota(VOLUME, FOREIGN_QUOTA).to_bytes(),
            Quota { inodes_max: 7, ..Quota::default() }.encode(),
        );
        let inside = inodes(state).into_iter().filter(|inode| self.inside.contains(&inode.ino));
        let quotas: BTreeSet<u64> = inside.map(|inode| inode.quota).collect();
        let mut own_pieces = pairs(state, kind::SLICE).filter(|(key, _)| self.inside.contains(&number(key)));
        let shows_source = own_pieces.any(|(_, value)| SlicePiece::decode(value).expect("decodes").origin.is_some());
        for (key, value) in state {
            let (_, kind) = keys::volume_and_kind(key).expect("a kind");
            let number = number(key);
            let is_outside = !self.inside.contains(&number);
            let is_secret = match kind {
                // The paths of grants lead through the names of directories.
                kind::DENTRY => is_outside && Dentry::decode(value).expect("decodes").kind != pb::FileKind::Directory,
                kind::SLICE | kind::XATTR | kind::HOLES | kind::INLINE | kind::WRITE_HISTORY => is_outside,
                kind::LOCK => is_outside && !self.has_locks(state, number),
                kind::TOTALS => for_query && !self.inside.contains(&keys::parse_totals(key).expect("parses").1),
                kind::QUOTA => is_outside && !quotas.contains(&number) && Account::of(number).is_none(),
                kind::DELETED => slice_id::session(number) != self.id,
                kind::SOURCE_SECRETS => !shows_source,
                _ => false,
            };
            if is_secret {
                twin.remove(key);
            } else if let Some(other) = self.disguised(kind, number, value, for_query) {
                twin.insert(key.clone(), other);
            }
        }
        twin
    }

    /// Another value for a record that the rules need, although the session may not see it.
    fn disguised(&self, kind: u8, number: u64, value: &Bytes, for_query: bool) -> Option<Bytes> {
        let is_outside = !self.inside.contains(&number);
        match kind {
            kind::INODE if is_outside => {
                let mut inode = Inode::from_stored(number, value).expect("decodes");
                inode.btime.sec += 1;
                if for_query {
                    inode.data_version = 0;
                    inode.owner = 0;
                    inode.mode ^= 1;
                    inode.quota = FOREIGN_QUOTA;
                }
                Some(inode.encode())
            }
            kind::SYMLINK if is_outside => Some(Symlink("elsewhere".into()).encode()),
            kind::SESSION_INFO => {
                let mut details = SessionDetails::decode(value).expect("decodes");
                let is_foreign = details.info.identity != self.identity;
                details.info.host = "elsewhere".into();
                details.info.mountpoint = "/elsewhere".into();
                is_foreign.then(|| details.encode())
            }
            kind::LOSSES => {
                let mut losses = Losses::decode(value).expect("decodes");
                losses.0.named.retain(|loss| loss.identity == self.identity);
                losses.0.unnamed += 1;
                Some(losses.encode())
            }
            kind::UPKEEP => {
                let mut upkeep = Upkeep::decode(value).expect("decodes");
                upkeep.0.runner.make_ascii_uppercase();
                upkeep.0.checks.iter_mut().for_each(|check| check.finding.make_ascii_uppercase());
                Some(upkeep.encode())
            }
            kind::CHANGES if for_query => {
                let mut record = Changes::decode(value).expect("decodes");
                let paths = record.0.changes.iter_mut().flat_map(|change| [&mut change.at, &mut change.from]).flatten();
                for at in paths.filter(|at| !at.inos.contains(&self.session.access.root)) {
                    at.path = at.path.to_ascii_uppercase().into();
                }
                Some(record.encode())
            }
            _ => None,
        }
    }
}
