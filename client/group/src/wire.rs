//! Pure: the bytes between a reader and a member. A connection carries one request at a time. Numbers are
//! little-endian.
//!
//! A request is `MAGIC | verb u32 | volume u64 | slice u64 | index u32 | length u32 | start u32 | end u32 | inode u64 |
//! chunk u32 | CRC32C u32`. For a put, `end` bytes follow, which have that checksum.
//! An answer is any number of `Status::Wait`, and then another status. After `Yes`: `length u32 | CRC32C u32 | bytes`.

use bytes::{Buf, BufMut, Bytes};
use holdfast_blocks::cache::disk::entry::Layout;
use holdfast_blocks::codec::sums::{self, tail_len};
use holdfast_blocks::group::{Request, Shown, Verb};
use holdfast_blocks::keys::BlockName;
use std::ops::Range;

const MAGIC: [u8; 4] = *b"HFG1";
pub(crate) const HEAD_BYTES: usize = 56;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Status {
    /// The member is at work.
    Wait = 1,
    Yes,
    /// No other member would do better.
    No,
    /// The member is overloaded, or cannot reach the store or the cluster.
    Unable,
    Denied,
}

impl Status {
    pub fn of(byte: u8) -> Option<Status> {
        let all = [Status::Wait, Status::Yes, Status::No, Status::Unable, Status::Denied];
        all.into_iter().find(|status| *status as u8 == byte)
    }
}

/// A request without the bytes of a put.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Head {
    pub volume: u64,
    pub request: Request,
    /// The length and the checksum of the bytes that follow.
    pub body: (u32, u32),
}

/// Whether a cache on disk keeps this range of a block by itself.
fn is_part(name: BlockName, range: &Range<u64>) -> bool {
    let ends_well = range.end <= name.len.into() || range.end == u64::from(name.len) + u64::from(tail_len(name.len));
    ends_well && Layout::of(name).is_some_and(|layout| layout.slots(range).is_some())
}

impl Head {
    /// Whether a member takes it. That bounds all lengths.
    pub(crate) fn is_valid(&self) -> bool {
        let Request { verb, name, .. } = &self.request;
        Layout::of(*name).is_some()
            && match verb {
                Verb::GetRange(range) | Verb::Has(range) => is_part(*name, range),
                Verb::Put(_) => sums::is_size(name.len, self.body.0.into()),
                Verb::Get | Verb::Warm | Verb::Forget => true,
            }
    }

    /// Whether a yes can have so many bytes.
    pub fn is_answer(&self, len: u32) -> bool {
        match &self.request.verb {
            Verb::Get => sums::is_size(self.request.name.len, len.into()),
            // An object without checksums ends with its block.
            Verb::GetRange(range) => {
                [range.end, range.end.min(self.request.name.len.into())].contains(&(range.start + u64::from(len)))
            }
            _ => len == 0,
        }
    }

    pub fn encode(&self) -> Vec<u8> {
        let Request { verb, name, shown } = &self.request;
        let (verb, range) = match verb {
            Verb::Get => (1, 0..0),
            Verb::GetRange(range) => (2, range.clone()),
            Verb::Has(range) => (3, range.clone()),
            Verb::Warm => (4, 0..0),
            Verb::Forget => (5, 0..0),
            Verb::Put(_) => (6, 0..self.body.0.into()),
        };
        let mut bytes = MAGIC.to_vec();
        bytes.put_u32_le(verb);
        [self.volume, name.slice_id].into_iter().for_each(|number| bytes.put_u64_le(number));
        let small = [name.index, name.len, range.start as u32, range.end as u32];
        small.into_iter().for_each(|number| bytes.put_u32_le(number));
        bytes.put_u64_le(shown.map_or(0, |shown| shown.ino));
        [shown.map_or(0, |shown| shown.chunk), self.body.1].into_iter().for_each(|number| bytes.put_u32_le(number));
        bytes
    }

    /// None: no reader sends these bytes.
    pub fn decode(bytes: &[u8]) -> Option<Head> {
        let mut rest = bytes.strip_prefix(&MAGIC).filter(|_| bytes.len() == HEAD_BYTES)?;
        let (verb, volume) = (rest.get_u32_le(), rest.get_u64_le());
        let name = BlockName { slice_id: rest.get_u64_le(), index: rest.get_u32_le(), len: rest.get_u32_le() };
        let (start, end) = (rest.get_u32_le(), rest.get_u32_le());
        let shown = Some(Shown { ino: rest.get_u64_le(), chunk: rest.get_u32_le() }).filter(|shown| shown.ino != 0);
        let (verb, body) = match verb {
            1 => (Verb::Get, (0, 0)),
            2 => (Verb::GetRange(start.into()..end.into()), (0, 0)),
            3 => (Verb::Has(start.into()..end.into()), (0, 0)),
            4 => (Verb::Warm, (0, 0)),
            5 => (Verb::Forget, (0, 0)),
            6 => (Verb::Put(Bytes::new().into()), (end, rest.get_u32_le())),
            _ => return None,
        };
        let head = Head { volume, request: Request { verb, name, shown }, body };
        (head.is_valid() && head.encode() == bytes).then_some(head)
    }
}

/// What comes before the bytes of a yes.
pub fn yes(bytes: &[u8]) -> Vec<u8> {
    [&[Status::Yes as u8][..], &(bytes.len() as u32).to_le_bytes(), &sums::crc32c(bytes).to_le_bytes()].concat()
}
