//! The text of a token, and what its holder sends to a proxy.

use bytes::Bytes;
use holdfast_meta::token::Token;
use holdfast_proto::mask::Placement;
use holdfast_proto::pb::{self, mutation::Op, request::Body};
use holdfast_proxy::server::frames;
use holdfast_tests::fuzz::{Decoder, Law};
use prost::Message;
use rand::RngExt;
use rand::rngs::StdRng;

fn token_file(random: &mut StdRng) -> pb::TokenFile {
    pb::TokenFile {
        secret: random.random::<[u8; 32]>().to_vec().into(),
        volume: "data".into(),
        proxies: vec![format!("edge.example.net:{}", random.random_range(1..9999)), "[::1]:443".into()],
        authorities: vec![random.random::<[u8; 20]>().to_vec().into()],
        uid: random.random(),
        gid: random.random(),
    }
}

#[test]
fn the_text_of_a_token() {
    let valid = |random: &mut StdRng| Token::new(token_file(random)).expect("is valid").to_text().into_bytes();
    let read = |bytes: &[u8]| {
        let token = Token::parse(&String::from_utf8_lossy(bytes)).map_err(|damage| damage.to_string())?;
        Ok(token.to_text().into_bytes())
    };
    Decoder { name: "token-text", law: Law::Normal, cases: 2000, valid: &valid, read: &read }.run();
}

/// Damage seldom gets past the checksum of the text.
#[test]
fn the_contents_of_a_token() {
    let valid = |random: &mut StdRng| token_file(random).encode_to_vec();
    let read = |bytes: &[u8]| {
        let file = pb::TokenFile::decode(bytes).map_err(|error| error.to_string())?;
        Ok(Token::new(file).map_err(|damage| damage.to_string())?.file().encode_to_vec())
    };
    Decoder { name: "token-contents", law: Law::Normal, cases: 2000, valid: &valid, read: &read }.run();
}

#[test]
fn the_key_of_a_read() {
    let valid = |random: &mut StdRng| {
        Placement { ino: random.random(), start: random.random(), slice_id: random.random() }.to_string().into_bytes()
    };
    let read = |bytes: &[u8]| {
        let placement = Placement::parse(&String::from_utf8_lossy(bytes)).ok_or("no placement")?;
        for range in [0..1, 5..u64::MAX, placement.ino..placement.slice_id] {
            assert!(
                placement.in_file(&range).is_none_or(|in_file| in_file.end - in_file.start == range.end - range.start)
            );
        }
        Ok(placement.to_string().into_bytes())
    };
    Decoder { name: "token-placement", law: Law::Normal, cases: 2000, valid: &valid, read: &read }.run();
}

#[test]
fn the_frames_of_a_holder() {
    let valid = |random: &mut StdRng| {
        let piece = pb::Piece { slice_id: random.random(), block_crc32c: vec![random.random()], ..Default::default() };
        let commit = pb::CommitWriteOp { ino: random.random(), slices: vec![piece; 3], ..Default::default() };
        let mutation = pb::Mutation { seq: random.random(), op: Some(Op::CommitWrite(commit)), ..Default::default() };
        let request = pb::Request { id: random.random(), body: Some(Body::Mutation(mutation)) };
        let hello = pb::Hello { leases: true, jobs: pb::TakenJobs::None.into(), ..Default::default() };
        let hello = random.random_bool(0.5).then_some(hello);
        pb::ClientFrame { hello, requests: vec![request; 2], keep_alive: random.random(), ..Default::default() }
            .encode_to_vec()
    };
    let read = |bytes: &[u8]| {
        let mut frame = frames::frame(Bytes::copy_from_slice(bytes)).ok_or("no frame")?.message;
        assert!(frame.hello.as_ref().is_none_or(|hello| hello.identity.is_empty() && !hello.relay));
        for encoded in &mut frame.requests {
            *encoded = frames::request(encoded.clone()).ok_or("no request")?.message.encode_to_vec().into();
        }
        Ok(frame.encode_to_vec())
    };
    Decoder { name: "token-frame", law: Law::Normal, cases: 2000, valid: &valid, read: &read }.run();
}
