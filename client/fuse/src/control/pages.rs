//! Pages: a reply that is longer than the buffer of an ioctl travels in parts.
//!
//! Invariant: all parts come from one encoding of the reply, and go only through the open file that has asked for it.

use bytes::Bytes;
use holdfast_common::lru::Lru;
use holdfast_common::random;
use holdfast_proto::pb::{ControlPage, NextPageRequest};
use holdfast_vfs::Fh;
use parking_lot::Mutex;

/// Size of the buffer of the ioctl, bytes. The size field of an ioctl number has 14 bits.
pub(crate) const BUFFER_BYTES: usize = 8192;
/// The rest of the buffer is for the other fields of a page, and for its length.
const PART_BYTES: usize = BUFFER_BYTES - 32;
/// A command fetches its pages at once. If it is killed meanwhile, its reply stays until newer ones need the memory.
const KEPT_BYTES_MAX: usize = 8 << 20;

/// The encoded replies whose last page is not fetched yet, by open file and random number.
#[derive(Debug, Default)]
pub(crate) struct LongReplies(Mutex<Lru<(Fh, u64), Bytes, KEPT_BYTES_MAX>>);

impl LongReplies {
    /// Keeps the reply if further pages follow.
    pub fn first_page(&self, fh: Fh, encoded: Bytes) -> ControlPage {
        if encoded.len() <= PART_BYTES {
            return ControlPage { part: encoded, next: None };
        }
        let next = NextPageRequest { reply: random::number(), offset: PART_BYTES as u64 };
        let part = encoded.slice(..PART_BYTES);
        let weight = encoded.len();
        self.0.lock().insert_weighed((fh, next.reply), encoded, weight);
        ControlPage { part, next: Some(next) }
    }

    /// None: there is no such reply, or it ends before the offset.
    pub fn next_page(&self, fh: Fh, request: NextPageRequest) -> Option<ControlPage> {
        let key = (fh, request.reply);
        let mut kept = self.0.lock();
        let encoded = kept.get(&key)?.clone();
        let start = usize::try_from(request.offset).ok().filter(|start| *start < encoded.len())?;
        let end = encoded.len().min(start + PART_BYTES);
        let next = (end < encoded.len()).then_some(NextPageRequest { offset: end as u64, ..request });
        if next.is_none() {
            kept.remove(&key);
        }
        Some(ControlPage { part: encoded.slice(start..end), next })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use prost::Message;

    #[test]
    fn a_long_reply_is_whole_after_its_pages_and_is_then_forgotten() {
        for len in [0, PART_BYTES, PART_BYTES + 1, 3 * PART_BYTES, 300 * PART_BYTES + 5] {
            let encoded: Bytes = (0..len).map(|at| (at % 251) as u8).collect();
            let replies = LongReplies::default();
            let mut page = replies.first_page(Fh(1), encoded.clone());
            let mut received = page.part.to_vec();
            while let Some(next) = page.next {
                assert!(page.encode_length_delimited_to_vec().len() <= BUFFER_BYTES);
                page = replies.next_page(Fh(1), next).expect("a page");
                received.extend_from_slice(&page.part);
            }
            assert!(received == encoded, "{len} bytes");
            assert_eq!(replies.0.lock().keys().count(), 0);
        }
    }

    #[test]
    fn another_open_file_another_number_and_an_offset_behind_the_end_get_nothing() {
        let replies = LongReplies::default();
        let next = replies.first_page(Fh(1), vec![7; 2 * PART_BYTES].into()).next.expect("a second page");
        assert_eq!(replies.next_page(Fh(2), next), None);
        assert_eq!(replies.next_page(Fh(1), NextPageRequest { reply: !next.reply, ..next }), None);
        assert_eq!(replies.next_page(Fh(1), NextPageRequest { offset: u64::MAX, ..next }), None);
        assert!(replies.next_page(Fh(1), next).is_some());
    }
}
