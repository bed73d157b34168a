//! The codec of the stream. Callers encode each request once, and the same bytes are sent again after a failure. On the
//! wire an embedded message is its length and its bytes, so a frame is built without decoding its requests.

use bytes::{BufMut, Bytes};
use holdfast_common::error::ClientError;
use holdfast_proto::limits::REQUEST_BYTES_MAX;
use holdfast_proto::pb::{self, request::Body};
use prost::Message;
use prost::encoding::{WireType, encode_key, encode_varint, fixed64, message, uint64};
use tonic::Status;
use tonic::codec::{Codec, DecodeBuf, Decoder, EncodeBuf, Encoder};

/// A pb::ClientFrame with encoded requests.
#[derive(Debug, Default)]
pub struct OutFrame {
    pub hello: Option<pb::Hello>,
    pub requests: Vec<Bytes>,
    /// 0: none.
    pub keep_alive: u64,
    pub keep_alive_key: u64,
    /// 0: the client holds no leases.
    pub moment_us: u64,
    pub recalled: u64,
    pub unsaved: Option<pb::Unsaved>,
}

impl OutFrame {
    // The field numbers of ClientFrame in proto/meta.proto.
    fn write(&self, buf: &mut impl BufMut) {
        if let Some(hello) = &self.hello {
            message::encode(1, hello, buf);
        }
        for request in &self.requests {
            encode_key(2, WireType::LengthDelimited, buf);
            encode_varint(request.len() as u64, buf);
            buf.put_slice(request);
        }
        if self.keep_alive != 0 {
            uint64::encode(3, &self.keep_alive, buf);
            fixed64::encode(4, &self.keep_alive_key, buf);
        }
        if self.moment_us != 0 {
            uint64::encode(5, &self.moment_us, buf);
        }
        if self.recalled != 0 {
            uint64::encode(6, &self.recalled, buf);
        }
        if let Some(unsaved) = &self.unsaved {
            message::encode(7, unsaved, buf);
        }
    }
}

/// Sends OutFrame, receives pb::ServerFrame.
#[derive(Clone, Copy, Debug, Default)]
pub struct FrameCodec;

impl Codec for FrameCodec {
    type Encode = OutFrame;
    type Decode = pb::ServerFrame;
    type Encoder = FrameCodec;
    type Decoder = FrameCodec;

    fn encoder(&mut self) -> FrameCodec {
        FrameCodec
    }

    fn decoder(&mut self) -> FrameCodec {
        FrameCodec
    }
}

impl Encoder for FrameCodec {
    type Item = OutFrame;
    type Error = Status;

    fn encode(&mut self, frame: OutFrame, buf: &mut EncodeBuf<'_>) -> Result<(), Status> {
        frame.write(buf);
        Ok(())
    }
}

impl Decoder for FrameCodec {
    type Item = pb::ServerFrame;
    type Error = Status;

    fn decode(&mut self, buf: &mut DecodeBuf<'_>) -> Result<Option<pb::ServerFrame>, Status> {
        match pb::ServerFrame::decode(buf) {
            Ok(frame) => Ok(Some(frame)),
            Err(error) => Err(Status::internal(format!("a frame that does not decode: {error}"))),
        }
    }
}

/// A request as it goes into a frame.
pub(crate) fn encode(id: u64, body: Body) -> Bytes {
    pb::Request { id, body: Some(body) }.encode_to_vec().into()
}

/// # Errors
/// It is larger than a node takes.
pub(crate) fn check_size(request: &Bytes) -> Result<(), ClientError> {
    if request.len() <= REQUEST_BYTES_MAX {
        return Ok(());
    }
    Err(ClientError::Protocol(format!(
        "a request has {} bytes, more than the limit of {REQUEST_BYTES_MAX}",
        request.len()
    )))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_frame_of_encoded_requests_is_a_client_frame() {
        let query = pb::Query { session: 7, ..Default::default() };
        let request = |id| pb::Request { id, body: Some(pb::request::Body::Query(query.clone())) };
        let wanted = pb::ClientFrame {
            hello: Some(pb::Hello {
                protocol: 1,
                newest_level: 2,
                quiet: true,
                relay: true,
                identity: String::new(),
                leases: true,
                reads: true,
                ..Default::default()
            }),
            requests: vec![request(1), request(300)],
            keep_alive: 7,
            keep_alive_key: 9,
            moment_us: 11,
            recalled: 13,
            unsaved: Some(pb::Unsaved { staged_bytes: 15, ..Default::default() }),
        };
        let frame = OutFrame {
            hello: wanted.hello.clone(),
            requests: wanted.requests.iter().map(|r| r.encode_to_vec().into()).collect(),
            keep_alive: 7,
            keep_alive_key: 9,
            moment_us: 11,
            recalled: 13,
            unsaved: wanted.unsaved.clone(),
        };
        let mut bytes = Vec::new();
        frame.write(&mut bytes);
        assert_eq!(bytes, wanted.encode_to_vec());
        assert_eq!(pb::ClientFrame::decode(&bytes[..]), Ok(wanted));
    }

    #[test]
    fn an_empty_frame_is_empty() {
        let mut bytes = Vec::new();
        OutFrame::default().write(&mut bytes);
        assert!(bytes.is_empty());
    }
}
