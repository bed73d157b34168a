//! Sends each name of a dump twice: in the order of the inodes, and in that of the directories. In any one order, a
//! node would rewrite either inodes or directories at random, which is slow once they exceed its cache.

use super::sink::Sink;
use crate::spill::{Sortable, Spill};
use holdfast_common::error::ClientError;
use holdfast_proto::name::cookie;
use holdfast_proto::pb::{self, dump_name::Half, dump_record::Record};

/// What the allocator takes for a name, beside its bytes.
const OVERHEAD_BYTES: usize = 16;

/// A name that is sorted by some numbers.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Named<const N: usize>([u64; N], Box<[u8]>);

impl<const N: usize> Sortable for Named<N> {
    fn bytes(&self) -> usize {
        size_of::<Self>() + OVERHEAD_BYTES + self.1.len()
    }

    fn write(&self, block: &mut Vec<u8>) {
        self.0.write(block);
        [self.1.len() as u64].write(block);
        block.extend_from_slice(&self.1);
    }

    fn read(block: &mut &[u8]) -> Option<Self> {
        let (numbers, [len]) = (Sortable::read(block)?, Sortable::read(block)?);
        Some(Named(numbers, block.split_off(..len as usize)?.into()))
    }
}

#[derive(Default)]
pub struct Names {
    /// Inode and kind.
    kinds: Spill<[u64; 2]>,
    /// By inode and directory.
    names: Spill<Named<2>>,
}

impl Names {
    /// Keeps a name, and gives back any other record.
    pub fn take(&mut self, record: Record) -> Result<Option<Record>, ClientError> {
        match &record {
            Record::Inode(attr) => self.kinds.push([attr.ino, attr.kind as u64])?,
            Record::Name(name) => {
                return self.names.push(Named([name.ino, name.parent], name.name[..].into())).map(|()| None);
            }
            _ => {}
        }
        Ok(Some(record))
    }

    pub fn count(&self) -> u64 {
        self.names.count()
    }

    /// Call it after the last inode. A name without an inode is sent too, and the node refuses it.
    pub fn send(self, sink: &mut Sink) -> Result<(), ClientError> {
        let (mut kinds, mut names) = (self.kinds.sorted()?, self.names.sorted()?);
        let mut entries = Spill::default();
        while let Some(Named([ino, parent], name)) = names.pop()? {
            while kinds.pop_if(|[other, _]| *other < ino)?.is_some() {}
            let kind = kinds.peek().filter(|[other, _]| *other == ino).map_or(0, |[_, kind]| *kind);
            let half = Half::OfInode.into();
            sink.records([Record::Name(pb::DumpName { parent, ino, half, ..Default::default() })])?;
            entries.push(Named([parent, cookie(&name), ino, kind], name))?;
        }
        drop((kinds, names));
        let mut entries = entries.sorted()?;
        while let Some(Named([parent, _, ino, kind], name)) = entries.pop()? {
            let (kind, half) = (kind as i32, Half::OfDirectory.into());
            sink.records([Record::Name(pb::DumpName { parent, name: name.into(), ino, kind, half })])?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use pb::FileKind::{Directory, Regular, Unspecified};

    #[test]
    fn halves_come_in_the_order_of_what_they_change_and_entries_know_their_kind() {
        let mut names = Names::default();
        for (ino, kind) in [(9, Regular), (1, Directory), (4, Directory)] {
            let inode = Record::Inode(pb::Attr { ino, kind: kind.into(), ..Default::default() });
            assert_eq!(names.take(inode.clone()), Ok(Some(inode)));
        }
        for (parent, name, ino) in [(4, "link", 9), (1, "file", 9), (5, "lost", 7), (3, "dir", 4)] {
            let name = pb::DumpName { parent, name: name.into(), ino, ..Default::default() };
            assert_eq!(names.take(Record::Name(name)), Ok(None));
        }
        let (mut sink, mut items) = Sink::new(100);
        names.send(&mut sink).expect("sorts");
        let told = |record| match record {
            Record::Name(name) => (name.half(), name.parent, name.ino, name.kind(), name.name),
            other => unreachable!("{other:?}"),
        };
        let found: Vec<_> = std::iter::from_fn(|| items.try_recv().ok()?.record()).map(told).collect();
        let link = |parent, ino| (Half::OfInode, parent, ino, Unspecified, "".into());
        let entry = |parent, ino, kind, name: &'static str| (Half::OfDirectory, parent, ino, kind, name.into());
        assert_eq!(found[..4], [link(3, 4), link(5, 7), link(1, 9), link(4, 9)]);
        assert_eq!(found[4..6], [entry(1, 9, Regular, "file"), entry(3, 4, Directory, "dir")]);
        assert_eq!(found[6..], [entry(4, 9, Regular, "link"), entry(5, 7, Unspecified, "lost")]);
    }
}
