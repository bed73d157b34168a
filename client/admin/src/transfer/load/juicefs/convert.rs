//! Turns the files of a dump of JuiceFS into records, whichever format the dump has. The readers bring the files in the
//! order of the tree. Memory grows with the files that have several names.

use crate::transfer::load::pieces::{self, Pieces};
use crate::transfer::load::sink::{Extent, Head, Sink};
use bytes::Bytes;
use holdfast_common::error::ClientError;
use holdfast_daemon::text::printable::AsPrintable;
use holdfast_proto::account::Account;
use holdfast_proto::acl::{self, Acl};
use holdfast_proto::limits::ACCOUNTS_MAX;
use holdfast_proto::pb::{self, FileKind, dump_record::Record};
use holdfast_proto::xattr::{ACL_ACCESS, APPEND_ONLY, IMMUTABLE, NO_TRASH};
use holdfast_proto::{ROOT_INO, TRASH_INO, slice_id};
use jiff::Timestamp;
use serde::Deserialize;
use std::borrow::Cow;
use std::collections::{BTreeMap, HashMap, HashSet};

/// chattr(1)'s immutable, append-only and no-trash.
const FLAGS: [(u8, &[u8]); 3] = [(1, IMMUTABLE), (2, APPEND_ONLY), (32, NO_TRASH)];
const IN_TIERS: &str = "files are in storage tiers of JuiceFS: those in an archive class give EIO until their objects \
                        are restored";
const NAMESPACES: [&[u8]; 3] = [b"user.", b"trusted.", b"security."];

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub struct Attr {
    pub inode: u64,
    pub flags: u8,
    #[serde(rename = "type")]
    pub kind: Cow<'static, str>,
    pub mode: u32,
    pub uid: u32,
    pub gid: u32,
    pub atime: i64,
    pub mtime: i64,
    pub ctime: i64,
    pub atimensec: u32,
    pub mtimensec: u32,
    pub ctimensec: u32,
    pub nlink: u32,
    pub length: u64,
    pub rdev: u32,
    /// 0: the default storage class.
    pub tier: u8,
}

/// A piece of a chunk. Later ones hide earlier ones.
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub struct Slice {
    /// The name of `id` in old dumps.
    pub chunkid: u64,
    pub id: u64,
    pub pos: u32,
    pub size: u32,
    pub off: u32,
    pub len: u32,
}

/// Limits of a directory, a user or a group. 0 and less: none.
#[derive(Clone, Copy, Debug, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Quota {
    pub max_space: i64,
    pub max_inodes: i64,
}

impl Quota {
    fn limits(self) -> pb::QuotaLimits {
        let limit = |max: i64| u64::try_from(max).unwrap_or(0);
        pb::QuotaLimits { capacity_bytes: limit(self.max_space), inodes_max: limit(self.max_inodes) }
    }

    /// The quota of the root limits the whole volume.
    pub fn limit(self, head: &mut Head) {
        let lower = |old: u64, new: u64| if old == 0 || (new != 0 && new < old) { new } else { old };
        let pb::QuotaLimits { capacity_bytes, inodes_max } = self.limits();
        head.capacity_bytes = lower(head.capacity_bytes, capacity_bytes);
        head.inodes_max = lower(head.inodes_max, inodes_max);
    }
}

/// Nobody who is named: `null`.
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub struct DumpedAcl {
    pub owner: u32,
    pub group: u32,
    pub other: u32,
    pub mask: u32,
    pub users: Option<Vec<Named>>,
    pub groups: Option<Vec<Named>>,
}

#[derive(Debug, Deserialize)]
pub struct Named {
    pub id: u32,
    pub perm: u32,
}

impl DumpedAcl {
    fn read(&self) -> Acl {
        use acl::Tag;
        let users = self.users.iter().flatten().map(|named| (Tag::User(named.id), named.perm));
        let groups = self.groups.iter().flatten().map(|named| (Tag::Group(named.id), named.perm));
        // 0xffff: there is no mask.
        let mask = (self.mask <= 7).then_some((Tag::Mask, self.mask));
        let mut entries: Vec<_> = [(Tag::Owner, self.owner), (Tag::OwningGroup, self.group), (Tag::Other, self.other)]
            .into_iter()
            .chain(users)
            .chain(groups)
            .chain(mask)
            .collect();
        entries.sort_by_key(|(tag, _)| *tag);
        Acl::of_entries(entries)
    }
}

/// The inode of a directory of the trash, by its name: 2026-11-22-02, UTC. Holdfast numbers them by the hour
/// (rules/src/apply/tree/trash.rs), and JuiceFS one after the other.
fn hour_ino(name: &[u8]) -> Option<u64> {
    let minute = format!("{}:00 +0000", std::str::from_utf8(name).ok()?);
    let seconds = Timestamp::strptime("%Y-%m-%d-%H:%M %z", minute).ok()?.as_second();
    Some(TRASH_INO + 1 + u64::try_from(seconds).ok()? / 3600)
}

fn wrong(why: String) -> ClientError {
    ClientError::Failed(why)
}

/// What all files share.
pub struct Converter<'a> {
    pub sink: &'a mut Sink,
    pieces: Pieces,
    /// Files with several names that came already.
    linked: HashSet<u64>,
    /// Of directories that have not come yet.
    quotas: HashMap<u64, Quota>,
    /// Of users and groups, by `Account::number`.
    accounts: BTreeMap<u64, pb::QuotaLimits>,
    /// The top of the trash, until the trash is known to contain something.
    trash: Option<Record>,
    /// What becomes of things that Holdfast does not have, and how many came.
    notes: BTreeMap<&'static str, usize>,
}

impl<'a> Converter<'a> {
    pub fn new(sink: &'a mut Sink) -> Converter<'a> {
        let (pieces, linked, quotas, notes) = (Pieces::new(1), HashSet::new(), HashMap::new(), BTreeMap::new());
        Converter { sink, pieces, linked, quotas, accounts: BTreeMap::new(), trash: None, notes }
    }

    /// Sends the settings of the volume. The quotas are those of directories, by inode.
    ///
    /// # Errors
    /// The command is ending.
    pub fn start(&mut self, head: Head, quotas: HashMap<u64, Quota>) -> Result<(), ClientError> {
        (self.pieces, self.quotas) = (Pieces::new(head.block_size.max(1)), quotas);
        self.sink.head(head)
    }

    /// # Errors
    /// The command is ending.
    pub fn end(self) -> Result<(), ClientError> {
        self.pieces.shared(|record| self.sink.records([record]))?;
        let record = |(ino, limits)| Record::Quota(pb::Quota { ino, limits: Some(limits), ..Default::default() });
        self.sink.records(self.accounts.into_iter().map(record))?;
        self.notes.into_iter().try_for_each(|(note, count)| self.sink.note(format!("{note} ({count})")))
    }

    /// The quota is sent after the files. The cluster counts what they use of it.
    pub fn limit(&mut self, account: Account, quota: Quota) {
        match quota.limits() {
            none if none == pb::QuotaLimits::default() => {}
            _ if self.accounts.len() >= ACCOUNTS_MAX => {
                self.note(1, "too many users and groups have quotas: some are not taken over")
            }
            limits => drop(self.accounts.insert(account.number(), limits)),
        }
    }

    pub fn note(&mut self, count: usize, note: &'static str) {
        if count > 0 {
            *self.notes.entry(note).or_default() += count;
        }
    }

    /// Sends inode, quota and name.
    ///
    /// # Errors
    /// Holdfast has no such file, or the command is ending.
    pub fn begin(&mut self, attr: &Attr, place: &Position) -> Result<Begun, ClientError> {
        let kind = match attr.kind.as_ref() {
            "regular" => FileKind::Regular,
            "directory" => FileKind::Directory,
            "symlink" => FileKind::Symlink,
            "fifo" => FileKind::Fifo,
            "blockdev" => FileKind::Block,
            "chardev" => FileKind::Char,
            "socket" => FileKind::Socket,
            other => return Err(wrong(format!("inode {} has the unknown type \"{other}\"", attr.inode))),
        };
        let (ino, above) = match place {
            // The root of a dump may be a directory below the root of the volume.
            Position::Top(ino) => (*ino, 0),
            Position::In { dir: Dir { ino: TRASH_INO, .. }, name } => {
                let strange = || wrong(format!("the trash has \"{}\"", name.printable()));
                (hour_ino(name).ok_or_else(strange)?, 0)
            }
            Position::In { dir, .. } => (attr.inode, dir.quota),
        };
        if matches!(place, Position::Top(ROOT_INO)) && attr.inode != ROOT_INO {
            self.sink.extent(Extent::Part)?;
        }
        let may_repeat = attr.nlink > 1 && kind != FileKind::Directory;
        let is_new = !may_repeat || self.linked.insert(ino);
        let own = self.quotas.remove(&attr.inode).map(Quota::limits).filter(|own| *own != pb::QuotaLimits::default());
        let is_top = matches!(place, Position::Top(_));
        if is_top && own.is_some() {
            self.note(1, "the quota of the directory that is the root here is not taken over: see `holdfast config`");
        }
        let own = own.filter(|_| !is_top);
        if above != 0 && own.is_some() {
            self.note(1, "a quota inside of another one counts alone");
        }
        let quota = if own.is_some() { ino } else { above };
        if is_new {
            self.note(usize::from(attr.tier != 0 && kind == FileKind::Regular), IN_TIERS);
            let inode = inode(ino, kind, attr, quota);
            if ino == TRASH_INO {
                self.trash = Some(inode);
            } else {
                let trash = self.trash.take();
                self.sink.records(trash.into_iter().chain([inode]))?;
            }
            let flags = FLAGS.into_iter().filter(|(bit, _)| attr.flags & bit != 0 && ino < TRASH_INO);
            self.sink.records(
                flags.map(|(_, name)| Record::Xattr(pb::DumpXattr { ino, name: name.into(), value: Bytes::new() })),
            )?;
        }
        if own.is_some() {
            self.sink.records([Record::Quota(pb::Quota { ino, limits: own, ..Default::default() })])?;
        }
        if let Position::In { dir, name } = place {
            let name = name.clone();
            let name = pb::DumpName { parent: dir.ino, name, ino, kind: kind.into(), ..Default::default() };
            self.sink.records([Record::Name(name)])?;
        }
        Ok(Begun { dir: Dir { ino, quota }, mode: attr.mode, is_new })
    }

    /// Sends the pieces of a chunk. The chunks of a file follow each other.
    ///
    /// # Errors
    /// The pieces cannot be right, or the command is ending.
    pub fn chunk(&mut self, ino: u64, chunk: u32, slices: impl Iterator<Item = Slice>) -> Result<(), ClientError> {
        for (order, slice) in (0..).zip(slices) {
            let id = if slice.id == 0 { slice.chunkid } else { slice.id };
            let Some(slice_id) = slice_id::of_juicefs(id) else {
                return Err(wrong(format!("inode {ino} has slice {id}, and ids must be below 2^48")));
            };
            let (slice_offset, slice_len) = if id == 0 { (0, 0) } else { (slice.off, slice.size) };
            let (chunk_offset, len) = (slice.pos, slice.len);
            let piece = pb::Piece { chunk, chunk_offset, len, slice_id, slice_offset, slice_len, ..Default::default() };
            if !pieces::is_sound(&piece) {
                return Err(wrong(format!("inode {ino} has a piece beyond the end of slice {id} or chunk {chunk}")));
            }
            let done = self.pieces.add(ino, order, piece)?;
            self.sink.records(done)?;
        }
        let done = self.pieces.flush()?;
        self.sink.records(done)
    }

    /// # Errors
    /// The command is ending.
    pub fn symlink(&mut self, ino: u64, target: Bytes) -> Result<(), ClientError> {
        self.sink.records([Record::Symlink(pb::DumpSymlink { ino, target })])
    }

    /// # Errors
    /// The command is ending.
    pub fn xattr(&mut self, ino: u64, name: Bytes, value: Bytes) -> Result<(), ClientError> {
        if NAMESPACES.iter().any(|namespace| name.starts_with(namespace)) {
            return self.sink.records([Record::Xattr(pb::DumpXattr { ino, name, value })]);
        }
        self.note(1, "attributes of JuiceFS's S3 gateway, such as s3-etag, are not taken over");
        Ok(())
    }

    /// Sends an ACL, unless the mode says the same.
    ///
    /// # Errors
    /// The command is ending.
    pub fn acl(&mut self, begun: Begun, name: &'static [u8], dumped: &DumpedAcl) -> Result<(), ClientError> {
        let (ino, mut acl) = (begun.dir.ino, dumped.read());
        if name == ACL_ACCESS {
            acl.chmod(begun.mode);
            if acl.is_mode() {
                return Ok(());
            }
        }
        let (name, value) = (Bytes::from_static(name), acl.encode().into());
        self.sink.records([Record::Xattr(pb::DumpXattr { ino, name, value })])
    }
}

fn inode(ino: u64, kind: FileKind, attr: &Attr, quota: u64) -> Record {
    let time = |sec, nsec| Some(pb::TimeSpec { sec, nsec });
    // The trash's own directories are only for root.
    let (mode, uid, gid) = if ino >= TRASH_INO { (0o700, 0, 0) } else { (attr.mode & 0o7777, attr.uid, attr.gid) };
    Record::Inode(pb::Attr {
        ino,
        kind: kind.into(),
        mode,
        uid,
        gid,
        rdev: attr.rdev,
        size: attr.length,
        atime: time(attr.atime, attr.atimensec),
        mtime: time(attr.mtime, attr.mtimensec),
        ctime: time(attr.ctime, attr.ctimensec),
        quota,
        ..Default::default()
    })
}

/// A directory, and the quota that its entries count in.
#[derive(Clone, Copy)]
pub struct Dir {
    pub ino: u64,
    quota: u64,
}

pub enum Position {
    /// The top of a tree, with its inode: the root, or the trash.
    Top(u64),
    In {
        dir: Dir,
        name: Bytes,
    },
}

#[derive(Clone, Copy)]
pub struct Begun {
    /// Only the inode counts if it is no directory.
    pub dir: Dir,
    mode: u32,
    /// False if the inode came with another name before.
    pub is_new: bool,
}
