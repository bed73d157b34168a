//! Pure: prefetched slice lists of files and targets of links. They answer only together with leased attributes of the
//! same data version, so they never show old bytes.

use bytes::Bytes;
use holdfast_common::lru::Lru;
use holdfast_proto::limits::CHUNK_BYTES;
use holdfast_proto::pb::{self, FileKind};
use prost::Message;
use std::time::{Duration, Instant};

/// Packing moves bytes to other objects without a new data version. Old pieces then cost a request for a lost object.
pub const KEPT_FOR: Duration = Duration::from_secs(120);
/// Memory of an entry without its content.
const ENTRY_BYTES: usize = 128;

/// The prefetched content of one inode.
#[derive(Debug)]
struct Entry {
    /// Encoded, which is small and shares no memory with a reply. None: only the cluster may answer.
    content: Option<Bytes>,
    /// When the entry expires.
    until: Instant,
}

/// Prefetched contents by inode number, bounded by their bytes.
#[derive(Debug)]
pub struct Contents(Lru<u64, Entry>);

impl Contents {
    pub fn new(bytes_max: usize) -> Contents {
        Contents(Lru::new(bytes_max))
    }

    pub fn learn(&mut self, content: &pb::PrefetchedContent, now: Instant) {
        if self.0.peek(&content.ino).is_none_or(|entry| entry.content.is_some() || now >= entry.until) {
            self.put(content.ino, Some(content.encode_to_vec().into()), now);
        }
    }

    /// Drops the content of a file, and also refuses the one that a prefetch in flight may bring.
    pub fn forget(&mut self, ino: u64, now: Instant) {
        self.put(ino, None, now);
    }

    fn put(&mut self, ino: u64, content: Option<Bytes>, now: Instant) {
        let bytes = ENTRY_BYTES + content.as_ref().map_or(0, Bytes::len);
        self.0.insert_weighed(ino, Entry { content, until: now + KEPT_FOR }, bytes);
    }

    fn of(&self, attr: &pb::Attr, kind: FileKind, now: Instant) -> Option<pb::PrefetchedContent> {
        let entry = self.0.peek(&attr.ino).filter(|entry| now < entry.until && attr.kind() == kind)?;
        pb::PrefetchedContent::decode(entry.content.clone()?).ok().filter(|it| it.data_version == attr.data_version)
    }

    pub fn target(&self, attr: &pb::Attr, now: Instant) -> Option<pb::ReadlinkReply> {
        self.of(attr, FileKind::Symlink, now).map(|content| pb::ReadlinkReply { target: content.target })
    }

    /// The first and the last piece may reach beyond the range.
    pub fn slices(&self, attr: &pb::Attr, ask: &pb::ReadSlicesQuery, now: Instant) -> Option<pb::ReadSlicesReply> {
        let mut slices = self.of(attr, FileKind::Regular, now)?.pieces;
        let end = ask.to.max(ask.ahead);
        slices.retain(|piece| {
            let start = u64::from(piece.chunk) * u64::from(CHUNK_BYTES) + u64::from(piece.chunk_offset);
            start < end && start + u64::from(piece.len) > ask.from
        });
        Some(pb::ReadSlicesReply { attr: Some(*attr), slices, end, appended_since: 0 })
    }
}
