//! How all gRPC services turn messages into bytes and back. prost handles numbers byte by byte, and each byte costs a
//! call in tonic's buffers. So a message is encoded and decoded in a plain buffer. The bytes are the same.

use bytes::{Buf, BufMut};
use prost::Message;
use std::marker::PhantomData;
use tonic::Status;
use tonic::codec::{Codec, DecodeBuf, Decoder, EncodeBuf, Encoder};

pub struct GrpcCodec<Sent, Received>(PhantomData<(Sent, Received)>);

impl<Sent, Received> Default for GrpcCodec<Sent, Received> {
    fn default() -> Self {
        GrpcCodec(PhantomData)
    }
}

impl<Sent: Message + 'static, Received: Message + Default + 'static> Codec for GrpcCodec<Sent, Received> {
    type Encode = Sent;
    type Decode = Received;
    type Encoder = Self;
    type Decoder = Self;

    fn encoder(&mut self) -> Self {
        Self::default()
    }

    fn decoder(&mut self) -> Self {
        Self::default()
    }
}

impl<Sent: Message, Received> Encoder for GrpcCodec<Sent, Received> {
    type Item = Sent;
    type Error = Status;

    fn encode(&mut self, message: Sent, out: &mut EncodeBuf<'_>) -> Result<(), Status> {
        out.put_slice(&message.encode_to_vec());
        Ok(())
    }
}

impl<Sent, Received: Message + Default> Decoder for GrpcCodec<Sent, Received> {
    type Item = Received;
    type Error = Status;

    fn decode(&mut self, input: &mut DecodeBuf<'_>) -> Result<Option<Received>, Status> {
        let whole = input.copy_to_bytes(input.remaining());
        Received::decode(whole).map(Some).map_err(|error| Status::internal(error.to_string()))
    }
}
