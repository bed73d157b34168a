//! Pure: decodes what a token sends on its stream. Two bytes can decode to a list element of hundreds, so the number of
//! fields is limited as well as the size. What the proxy does not know is dropped here, and never reaches a node.

use bytes::{Buf, Bytes};
use holdfast_proto::limits::{FRAME_BYTES_MAX, FRAME_REQUESTS_MAX, REQUEST_BYTES_MAX};
use holdfast_proto::pb;
use prost::Message;

/// A client fills half of a node's limit with requests.
pub(crate) const BYTES_MAX: usize = FRAME_BYTES_MAX / 2 + REQUEST_BYTES_MAX;
/// Reads of keys, lengths and numbers in one message. The largest request of a mount needs about 660 000.
const READS_MAX: u32 = 700_000;
/// prost reads so few bytes without another look at the length of the input.
const TAIL_BYTES: usize = 16;
const UNSAVED_BYTES_MAX: usize = 64 << 10;

/// A `pb::ClientFrame` whose requests are still encoded.
#[derive(Clone, PartialEq, Message)]
pub struct Frame {
    #[prost(message, optional, tag = "1")]
    pub hello: Option<pb::Hello>,
    #[prost(bytes = "bytes", repeated, tag = "2")]
    pub requests: Vec<Bytes>,
    #[prost(uint64, tag = "3")]
    pub keep_alive: u64,
    #[prost(fixed64, tag = "4")]
    pub keep_alive_key: u64,
    #[prost(uint64, tag = "5")]
    pub moment_us: u64,
    #[prost(uint64, tag = "6")]
    pub recalled: u64,
    #[prost(message, optional, tag = "7")]
    pub unsaved: Option<pb::Unsaved>,
}

/// A message, and about how many fields it has.
pub struct Counted<M> {
    pub message: M,
    pub fields: u32,
}

/// An input that ends early when it was read too often.
struct Metered {
    bytes: Bytes,
    reads: u32,
}

impl Buf for Metered {
    fn remaining(&self) -> usize {
        self.bytes.len()
    }

    fn chunk(&self) -> &[u8] {
        &self.bytes
    }

    fn advance(&mut self, count: usize) {
        self.bytes.advance(count);
        self.reads += 1;
        if self.reads > READS_MAX && self.bytes.len() > TAIL_BYTES {
            self.bytes.clear();
        }
    }

    fn copy_to_bytes(&mut self, len: usize) -> Bytes {
        self.bytes.split_to(len)
    }
}

fn decode<M: Message + Default>(bytes: Bytes) -> Option<Counted<M>> {
    let mut input = Metered { bytes, reads: 0 };
    let message = M::decode(&mut input).ok().filter(|_| input.reads <= READS_MAX)?;
    Some(Counted { message, fields: input.reads / 2 + 1 })
}

/// None: the frame is damaged or too large. What only trusted clients may say is removed.
pub fn frame(bytes: Bytes) -> Option<Counted<Frame>> {
    let mut frame = decode::<Frame>(bytes).filter(|frame| frame.message.requests.len() <= FRAME_REQUESTS_MAX)?;
    if let Some(hello) = &mut frame.message.hello {
        hello.relay = false;
        hello.reads = false;
        hello.identity.clear();
        hello.key_id.clear();
        hello.set_jobs(pb::TakenJobs::None);
        // A holder could stop all deletions of the volume.
        hello.has_page_bases = false;
    }
    frame.message.unsaved.take_if(|unsaved| unsaved.encoded_len() > UNSAVED_BYTES_MAX);
    if let Some(unsaved) = &mut frame.message.unsaved {
        // The leader would report a stage long after the session's end.
        unsaved.staged_bytes = 0;
        unsaved.stage.clear();
    }
    Some(frame)
}

/// None: the request is damaged or too large.
pub fn request(bytes: Bytes) -> Option<Counted<pb::Request>> {
    if bytes.len() > REQUEST_BYTES_MAX { None } else { decode(bytes) }
}

#[cfg(test)]
mod tests {
    use super::*;
    use holdfast_proto::limits::{COMMIT_SLICES_MAX, STEPS_MAX};
    use holdfast_proto::pb::{mutation::Op, request::Body};

    fn of_op(op: Op) -> pb::Mutation {
        pb::Mutation { op: Some(op), ..Default::default() }
    }

    fn batch(steps_count: usize, piece: &pb::Piece) -> pb::Request {
        let commit = pb::CommitWriteOp { slices: vec![piece.clone(); COMMIT_SLICES_MAX], ..Default::default() };
        let step = pb::Step { mutation: Some(of_op(Op::CommitWrite(commit))), ..Default::default() };
        let ahead = pb::AheadOp { steps: vec![step; steps_count], ..Default::default() };
        pb::Request { id: 1, body: Some(Body::Mutation(of_op(Op::Ahead(ahead)))) }
    }

    #[test]
    fn the_densest_request_of_a_mount_passes_and_a_flood_of_empty_elements_does_not() {
        let piece = pb::Piece {
            chunk: 1,
            chunk_offset: 1 << 20,
            len: 1,
            slice_id: 1 << 32,
            slice_offset: 1,
            slice_len: 200,
            block_crc32c: vec![1],
            ..Default::default()
        };
        let largest = batch(REQUEST_BYTES_MAX / batch(1, &piece).encoded_len(), &piece);
        assert!(request(largest.encode_to_vec().into()).is_some_and(|decoded| decoded.message == largest));
        let flood = batch(3 * STEPS_MAX, &pb::Piece::default());
        assert!(flood.encoded_len() < REQUEST_BYTES_MAX && request(flood.encode_to_vec().into()).is_none());
    }

    #[test]
    fn a_frame_is_read_as_a_node_reads_it_without_what_a_token_may_not_say() {
        let hello = pb::Hello { relay: true, identity: "admin/a".into(), leases: true, ..Default::default() };
        let hello = pb::Hello { has_page_bases: true, ..hello };
        let unsaved = pb::Unsaved { staged_bytes: 1, operations: 2, stage: vec!["/".into()], ..Default::default() };
        let mut sent = pb::ClientFrame {
            hello: Some(hello),
            requests: vec![pb::Request { id: 1, body: None }],
            keep_alive: 2,
            keep_alive_key: 3,
            moment_us: 4,
            recalled: 5,
            unsaved: Some(unsaved),
        };
        let read = frame(sent.encode_to_vec().into()).expect("decodes").message;
        sent.hello = Some(pb::Hello { leases: true, jobs: pb::TakenJobs::None.into(), ..Default::default() });
        sent.unsaved = Some(pb::Unsaved { operations: 2, ..Default::default() });
        assert_eq!(read.encode_to_vec(), sent.encode_to_vec());
    }
}
