//! Reads `juicefs dump --binary`: segments of records in any order, and a footer. The records of files stay in memory
//! as they are in the dump, each with 16 bytes of index. Then they come in the order of the tree, as in the JSON.

use super::convert::{Attr, Converter, Dir, Position, Quota};
use super::json::{REMOVED, Setting};
use super::records;
use super::records::{Acl, Chunk, DIRECTORY, Edge, Footer, Format, Limits, Node, Sustained, Symlink, Xattr};
use crate::transfer::load::sink::Sink;
use bytes::{Buf, Bytes};
use holdfast_common::error::ClientError;
use holdfast_proto::account::Account;
use holdfast_proto::limits::CHUNK_BYTES;
use holdfast_proto::xattr::{ACL_ACCESS, ACL_DEFAULT};
use holdfast_proto::{ROOT_INO, TRASH_INO};
use prost::Message;
use std::collections::{BTreeMap, HashMap, HashSet, btree_map};
use std::io::{self, BufRead, Read};

/// The first segment has the settings.
pub(crate) const MAGIC: [u8; 4] = [0, 0, 0, 1];
/// Stands in place of a segment's type after the last one, and in the footer.
const END: u32 = 0x74_7083;
const VERSION: u32 = 1;
/// Counters, references of slices, usage of directories, parents of files, changes: all follow from the other records.
const UNNEEDED: [u32; 5] = [2, 6, 12, 14, 15];
const TYPE_MAX: u32 = 15;
/// No message of protobuf is larger.
const SEGMENT_BYTES_MAX: u64 = i32::MAX as u64;
/// The top of JuiceFS's trash.
const TRASH: u64 = 0x7fff_ffff_1000_0000;

const CUT: &str = "the dump ends early: copy the file again, or write it again with `juicefs dump --binary`";

const LOST: &str = "files of which the dump has only the name are empty: JuiceFS had lost them, or was in use while it \
                    wrote the dump";

fn damaged(what: impl std::fmt::Display) -> ClientError {
    ClientError::Failed(format!("the dump is damaged: {what}"))
}

fn unreadable(error: &io::Error) -> ClientError {
    match error.kind() {
        io::ErrorKind::UnexpectedEof => cut(),
        _ => ClientError::Failed(format!("cannot read the dump: {error}")),
    }
}

/// Where a record is. Sorted, the records of an inode follow each other, in the order of the dump.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct At {
    ino: u64,
    segment: u32,
    start: u32,
}

/// Records that belong to an inode.
#[derive(Clone, Copy)]
enum List {
    Nodes,
    /// Names, by their directory.
    Edges,
    Chunks,
    Xattrs,
    Symlinks,
}

#[derive(Default)]
struct Records {
    setting: Option<Setting>,
    segments: Vec<Bytes>,
    /// For each `List`.
    index: [Vec<At>; 5],
    acls: HashMap<u32, Bytes>,
    quotas: HashMap<u64, Quota>,
    removed: usize,
    accounts: Vec<(Account, Quota)>,
}

impl Records {
    fn read(input: &mut impl BufRead) -> Result<Records, ClientError> {
        let (mut records, mut at) = (Records::default(), 0);
        loop {
            let kind = number(input, 4)? as u32;
            if kind == END {
                break;
            }
            let len = number(input, 8)?;
            if !(1..=TYPE_MAX).contains(&kind) || len > SEGMENT_BYTES_MAX {
                let what = format!("a segment of type {kind} with {len} bytes, at byte {at}");
                return Err(damaged(format!(
                    "{what}. Or a newer JuiceFS wrote it: then use `juicefs dump` without --binary"
                )));
            }
            at += 12 + len;
            let mut segment = input.by_ref().take(len);
            if UNNEEDED.contains(&kind) {
                let skipped = io::copy(&mut segment, &mut io::sink()).map_err(|error| unreadable(&error))?;
                if skipped < len {
                    return Err(cut());
                }
                continue;
            }
            let segment = exactly(&mut segment, len)?;
            match kind {
                1 => records.set(segment)?,
                _ => records
                    .add(segment)
                    .ok_or_else(|| damaged(format!("the segment before byte {at} is unreadable")))?,
            }
        }
        check_footer(input)?;
        records.index.iter_mut().for_each(|list| list.sort_unstable());
        Ok(records)
    }

    /// Refuses a volume whose objects cannot be read before it reads its files.
    fn set(&mut self, segment: Bytes) -> Result<(), ClientError> {
        let format = Format::decode(segment).map_err(damaged)?;
        let setting: Setting = serde_json::from_slice(&format.data).map_err(damaged)?;
        setting.head().map_err(ClientError::Failed)?;
        self.setting = Some(setting);
        Ok(())
    }

    /// Takes a segment: lists of records, each with its length. None: it is damaged.
    fn add(&mut self, segment: Bytes) -> Option<()> {
        let (number, mut rest, mut is_needed) = (self.segments.len() as u32, segment.clone(), false);
        while rest.has_remaining() {
            // The number of the list, and how protobuf writes its records.
            let key = prost::decode_length_delimiter(&mut rest).ok()?;
            let start = (segment.len() - rest.len()) as u32;
            let len = prost::decode_length_delimiter(&mut rest).ok()?;
            if len > rest.len() || key & 7 != 2 {
                return None;
            }
            let record = rest.split_to(len);
            let (list, ino) = match key >> 3 {
                1 => (List::Nodes, Node::decode(record).ok()?.inode),
                2 => (List::Edges, Edge::decode(record).ok()?.parent),
                3 => (List::Chunks, Chunk::decode(record).ok()?.inode),
                5 => (List::Xattrs, Xattr::decode(record).ok()?.inode),
                7 => (List::Symlinks, Symlink::decode(record).ok()?.inode),
                other => {
                    self.add_other(other, record)?;
                    continue;
                }
            };
            self.index[list as usize].push(At { ino, segment: number, start });
            is_needed = true;
        }
        if is_needed {
            self.segments.push(segment);
        }
        Some(())
    }

    /// Takes a record that belongs to no file.
    fn add_other(&mut self, list: usize, record: Bytes) -> Option<()> {
        match list {
            8 => self.removed += Sustained::decode(record).ok()?.inodes.len(),
            9 => self.removed += 1,
            11 => {
                let Limits { key, max_space, max_inodes } = Limits::decode(record).ok()?;
                self.quotas.insert(key, Quota { max_space, max_inodes });
            }
            12 => {
                let Acl { id, data } = Acl::decode(record).ok()?;
                self.acls.insert(id, data);
            }
            15 | 16 => {
                let Limits { key, max_space, max_inodes } = Limits::decode(record).ok()?;
                let account = if list == 15 { Account::User } else { Account::Group };
                self.accounts.push((account(key.try_into().ok()?), Quota { max_space, max_inodes }));
            }
            _ => {}
        }
        Some(())
    }

    /// The records of an inode. All could be decoded before.
    fn of<M: Message + Default>(&self, list: List, ino: u64) -> impl Iterator<Item = M> {
        let list = &self.index[list as usize];
        let from = list.partition_point(|at| at.ino < ino);
        list[from..].iter().take_while(move |at| at.ino == ino).filter_map(|at| {
            let record = self.segments[at.segment as usize].slice(at.start as usize..);
            M::decode_length_delimited(record).ok()
        })
    }
}

fn cut() -> ClientError {
    ClientError::Failed(CUT.to_owned())
}

/// A number of so many bytes.
fn number(input: &mut impl Read, bytes: usize) -> Result<u64, ClientError> {
    let mut number = [0; 8];
    input.read_exact(&mut number[8 - bytes..]).map_err(|error| unreadable(&error))?;
    Ok(u64::from_be_bytes(number))
}

/// Memory grows with what is really there.
fn exactly(input: &mut impl Read, len: u64) -> Result<Bytes, ClientError> {
    let mut bytes = Vec::with_capacity(len.min(1 << 20) as usize);
    input.read_to_end(&mut bytes).map_err(|error| unreadable(&error))?;
    // Without the room that was left.
    if bytes.len() as u64 == len { Ok(bytes.into_boxed_slice().into()) } else { Err(cut()) }
}

/// The footer ends with its own length. Nothing else in it is needed, because the segments have lengths too.
fn check_footer(input: &mut impl Read) -> Result<(), ClientError> {
    let mut bytes = Vec::new();
    input.take(SEGMENT_BYTES_MAX).read_to_end(&mut bytes).map_err(|error| unreadable(&error))?;
    let (footer, len) = bytes.split_last_chunk::<8>().ok_or_else(cut)?;
    if u64::from_be_bytes(*len) != footer.len() as u64 {
        return Err(cut());
    }
    match Footer::decode(footer) {
        Ok(Footer { magic: END, version: ..=VERSION }) => Ok(()),
        Ok(Footer { magic: END, version }) => {
            let why = format!("the dump has version {version}, and this program knows {VERSION}");
            Err(ClientError::Failed(format!("{why}: use `juicefs dump` without --binary")))
        }
        _ => Err(damaged("it has no footer")),
    }
}

/// A directory whose entries come next.
struct Level {
    dir: Dir,
    entries: btree_map::IntoIter<Bytes, Edge>,
}

/// Sends the files in the order of the tree.
struct Walk<'a, 'b> {
    records: &'a Records,
    tree: &'a mut Converter<'b>,
    levels: Vec<Level>,
    /// A damaged dump may have a circle.
    dirs: HashSet<u64>,
}

impl Walk<'_, '_> {
    fn run(&mut self, ino: u64, top: u64) -> Result<(), ClientError> {
        self.take(ino, DIRECTORY, &Position::Top(top))?;
        while let Some(level) = self.levels.last_mut() {
            let dir = level.dir;
            match level.entries.next() {
                Some((name, edge)) => self.take(edge.inode, edge.kind, &Position::In { dir, name })?,
                None => drop(self.levels.pop()),
            }
        }
        Ok(())
    }

    fn take(&mut self, ino: u64, kind: u32, place: &Position) -> Result<(), ClientError> {
        let (attr, acls) = match self.records.of::<Node>(List::Nodes, ino).last() {
            Some(node) => records::attr(ino, &node.data).ok_or_else(|| damaged(format!("inode {ino}")))?,
            // The JSON has such an inode too. A trash that was never used has none.
            None => {
                self.tree.note(usize::from(matches!(place, Position::In { .. })), LOST);
                (Attr { inode: ino, kind: records::kind(kind).into(), nlink: 1, ..Attr::default() }, [0, 0])
            }
        };
        let begun = self.tree.begin(&attr, place)?;
        let own = begun.dir.ino;
        if begun.is_new {
            if attr.kind == "symlink"
                && let Some(link) = self.records.of::<Symlink>(List::Symlinks, ino).last()
            {
                self.tree.symlink(own, link.target)?;
            }
            // A dump of Redis may have a record twice.
            let xattrs = self.records.of::<Xattr>(List::Xattrs, ino).map(|xattr| (xattr.name, xattr.value));
            for (name, value) in xattrs.collect::<BTreeMap<_, _>>() {
                self.tree.xattr(own, name, value)?;
            }
            for (id, name) in acls.into_iter().zip([ACL_ACCESS, ACL_DEFAULT]).filter(|(id, _)| *id != 0) {
                let acl = self.records.acls.get(&id).and_then(|data| records::acl(data));
                let missing = || damaged(format!("inode {ino} has ACL {id}, which is not there"));
                self.tree.acl(begun, name, &acl.ok_or_else(missing)?)?;
            }
            self.chunks(own, &attr)?;
        }
        if attr.kind == "directory" {
            if !self.dirs.insert(ino) {
                let why =
                    format!("directory {ino} is in two places, so files were renamed while JuiceFS wrote the dump");
                return Err(ClientError::Failed(format!("{why}: write it again while no client has the volume")));
            }
            let edges = self.records.of::<Edge>(List::Edges, ino).map(|edge| (edge.name.clone(), edge));
            self.levels.push(Level { dir: begun.dir, entries: edges.collect::<BTreeMap<_, _>>().into_iter() });
        }
        Ok(())
    }

    fn chunks(&mut self, ino: u64, attr: &Attr) -> Result<(), ClientError> {
        let chunks = self.records.of::<Chunk>(List::Chunks, attr.inode).map(|chunk| (chunk.index, chunk.slices));
        for (index, slices) in chunks.collect::<BTreeMap<_, _>>() {
            // What is beyond the end was truncated.
            if u64::from(index) * u64::from(CHUNK_BYTES) < attr.length {
                let slices =
                    records::slices(&slices).ok_or_else(|| damaged(format!("chunk {index} of inode {ino}")))?;
                self.tree.chunk(ino, index, slices.into_iter())?;
            }
        }
        Ok(())
    }
}

/// # Errors
/// This is no dump of JuiceFS, it is damaged, or its objects cannot be read in place.
pub fn read(mut input: impl BufRead, sink: &mut Sink) -> Result<(), ClientError> {
    let mut records = Records::read(&mut input)?;
    let setting = records.setting.take().ok_or_else(|| damaged("it has no settings"))?;
    if records.of::<Node>(List::Nodes, ROOT_INO).next().is_none() {
        return Err(damaged("it has no files"));
    }
    let mut tree = Converter::new(sink);
    tree.note(records.removed, REMOVED);
    records.accounts.iter().for_each(|(account, quota)| tree.limit(*account, *quota));
    setting.start(std::mem::take(&mut records.quotas), &mut tree)?;
    let mut walk = Walk { records: &records, tree: &mut tree, levels: Vec::new(), dirs: HashSet::new() };
    walk.run(ROOT_INO, ROOT_INO)?;
    walk.run(TRASH, TRASH_INO)?;
    setting.end(tree)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::transfer::load::sink::Item;
    use holdfast_proto::pb::dump_record::Record;

    fn segment(kind: u32, message: &[u8]) -> Vec<u8> {
        [&kind.to_be_bytes()[..], &(message.len() as u64).to_be_bytes(), message].concat()
    }

    /// A segment with one list of records.
    fn list<M: Message>(kind: u32, number: u8, records: &[M]) -> Vec<u8> {
        let records =
            records.iter().flat_map(|record| [vec![number << 3 | 2], record.encode_length_delimited_to_vec()]);
        segment(kind, &records.collect::<Vec<_>>().concat())
    }

    fn end(version: u32) -> Vec<u8> {
        let footer = Footer { magic: END, version }.encode_to_vec();
        [&END.to_be_bytes()[..], &footer, &(footer.len() as u64).to_be_bytes()].concat()
    }

    fn node(inode: u64, kind: u16) -> Node {
        let mut data = vec![0; 71];
        data[1..3].copy_from_slice(&(kind << 12 | 0o755).to_be_bytes());
        Node { inode, data: data.into() }
    }

    fn edge(parent: u64, name: &'static str, inode: u64) -> Edge {
        Edge { parent, inode, name: name.into(), kind: DIRECTORY }
    }

    fn read_all(setting: &'static str, edges: &[Edge], end: &[u8]) -> Result<Vec<(u64, Vec<u8>, u64)>, String> {
        let settings = segment(1, &Format { data: setting.into() }.encode_to_vec());
        let nodes = [node(1, 2), node(2, 2), node(2, 2), node(3, 2), node(4, 1)];
        let dump = [settings, list(4, 2, edges), segment(2, b"unneeded"), list(3, 1, &nodes), end.to_vec()].concat();
        let (mut sink, mut found) = Sink::new(1000);
        read(&dump[..], &mut sink).map_err(|error| error.to_string())?;
        let items = std::iter::from_fn(|| found.try_recv().ok());
        let names = items.filter_map(|item| match item {
            Item::Record(Record::Name(name)) => Some((name.parent, name.name.to_vec(), name.ino)),
            _ => None,
        });
        Ok(names.collect())
    }

    const SETTING: &str = r#"{"Name": "j", "BlockSize": 64}"#;

    #[test]
    fn names_come_in_the_order_of_the_tree_and_once() {
        // Redis may list a name twice, and 9 is a file that no directory has.
        let edges = [edge(3, "f", 4), edge(1, "b", 3), edge(1, "a", 2), edge(1, "b", 3), edge(9, "x", 4)];
        let names = read_all(SETTING, &edges, &end(1)).expect("reads");
        assert_eq!(names, [(1, b"a".to_vec(), 2), (1, b"b".to_vec(), 3), (3, b"f".to_vec(), 4)]);
    }

    #[test]
    fn what_cannot_be_loaded_is_refused_with_the_reason() {
        let refused = |setting, edges: &[Edge], end: &[u8]| read_all(setting, edges, end).expect_err("refused");
        assert!(refused(SETTING, &[edge(1, "a", 2), edge(2, "circle", 1)], &end(1)).contains("in two places"));
        assert!(refused(SETTING, &[], &end(2)).contains("without --binary"));
        assert!(refused(SETTING, &[], &end(1)[..10]).contains("ends early"));
        assert!(refused(SETTING, &[], &segment(16, b"")).contains("type 16"));
        assert!(refused(SETTING, &[], &segment(3, b"\x0a\x7f")).contains("unreadable"));
        assert!(refused(r#"{"Name": "j", "Compression": "brotli"}"#, &[], &end(1)).contains("(brotli)"));
    }
}
