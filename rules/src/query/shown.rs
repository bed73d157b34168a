//! Which inodes an answer shows. A client can open only an inode that some answer has shown to it. The leader and the
//! client must agree on that (metad/src/background/orphan_reclaim.rs).

use crate::store::codec::Record;
use crate::store::keys::{self, kind};
use crate::store::records::Dentry;
use bytes::Bytes;
use holdfast_proto::interest::Interest;
use holdfast_proto::pb::{self, mutation::Op, query::Ask};
use prost::Message;

/// The kind of a reply, as far as it names inodes that are new to the client.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Shows {
    #[default]
    Nothing,
    Entry,
    Removed,
    RemovedMany,
    Listing,
    Records,
    Ownership,
    Steps,
    Prefetch,
}

impl Shows {
    pub fn of_op(op: &Op) -> Shows {
        match op {
            Op::Create(_) | Op::Mkdir(_) | Op::Mknod(_) | Op::Symlink(_) | Op::FinishClone(_) => Shows::Entry,
            Op::Tmpfile(_) | Op::Link(_) | Op::Relink(_) | Op::Setattr(_) => Shows::Entry,
            Op::Unlink(_) | Op::Rmdir(_) | Op::Rename(_) | Op::RemoveSnapshot(_) => Shows::Removed,
            Op::UnlinkMany(_) => Shows::RemovedMany,
            Op::Own(_) => Shows::Ownership,
            Op::Ahead(_) => Shows::Steps,
            _ => Shows::Nothing,
        }
    }

    pub fn of_ask(ask: &Ask) -> Shows {
        match ask {
            Ask::Lookup(_) | Ask::Getattr(_) | Ask::Open(_) => Shows::Entry,
            Ask::Readdir(_) => Shows::Listing,
            Ask::Prefetch(_) => Shows::Prefetch,
            Ask::Owned(_) => Shows::Records,
            _ => Shows::Nothing,
        }
    }

    /// The first and the last number of each range of inodes in a reply. A damaged reply shows none.
    pub fn ranges(self, reply: &Bytes) -> Vec<(u64, u64)> {
        let inos: Vec<u64> = match self {
            Shows::Nothing => return Vec::new(),
            Shows::Ownership => return reserved(decoded::<pb::OwnReply>(reply).allowance),
            Shows::Steps => return reserved(decoded::<pb::AheadReply>(reply).allowance),
            Shows::Prefetch => {
                return decoded::<pb::PrefetchReply>(reply)
                    .shown
                    .as_ref()
                    .and_then(Interest::ranges_of)
                    .unwrap_or_default();
            }
            Shows::Entry => {
                let pb::EntryReply { attr, dirs, .. } = decoded(reply);
                attr.iter().chain(&dirs).map(|attr| attr.ino).collect()
            }
            Shows::Removed => {
                let pb::RemovedReply { ino, attrs, .. } = decoded(reply);
                attrs.iter().map(|attr| attr.ino).chain([ino]).collect()
            }
            Shows::RemovedMany => decoded::<pb::UnlinkManyReply>(reply).orphans,
            Shows::Listing => decoded::<pb::ReaddirReply>(reply).entries.iter().map(|entry| entry.ino).collect(),
            Shows::Records => decoded::<pb::OwnedReply>(reply).pairs.iter().filter_map(ino_of).collect(),
        };
        inos.into_iter().filter(|ino| *ino != 0).map(|ino| (ino, ino)).collect()
    }
}

fn decoded<M: Message + Default>(reply: &Bytes) -> M {
    M::decode(reply.clone()).unwrap_or_default()
}

/// An owner numbers its new inodes itself.
fn reserved(allowance: Option<pb::Allowance>) -> Vec<(u64, u64)> {
    let ranges = allowance.into_iter().flat_map(|allowance| allowance.inos);
    ranges.filter(|range| range.first < range.end).map(|range| (range.first, range.end - 1)).collect()
}

fn ino_of(pair: &pb::StatePair) -> Option<u64> {
    match *pair.key.first()? {
        kind::INODE => keys::parse_number(&keys::in_volume(0, &pair.key)).ok(),
        kind::DENTRY => Dentry::decode(&pair.value).ok().map(|dentry| dentry.ino),
        _ => None,
    }
}
