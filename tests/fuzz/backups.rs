//! The frames in the objects of a backup. tests/replica/past.rs forges their records.

use bytes::Bytes;
use holdfast_backups::holds::Held;
use holdfast_backups::past::frame::next_record;
use holdfast_proto::pb;
use holdfast_tests::fuzz::{Decoder, Law};
use prost::Message;
use rand::RngExt;
use rand::rngs::StdRng;

#[test]
fn frames_of_a_backup() {
    let valid = |random: &mut StdRng| {
        let mut bytes = || Bytes::from(vec![random.random::<u8>(); random.random_range(0..200)]);
        let pairs = (0..5).map(|_| pb::StatePair { key: bytes(), value: bytes() }).collect();
        pb::DumpFrame { pairs, removed: vec![bytes(), bytes()], ..Default::default() }.encode_to_vec()
    };
    let read = |bytes: &[u8]| {
        let mut rest = Bytes::copy_from_slice(bytes);
        let mut frame = pb::DumpFrame::default();
        while let Some((key, value)) = next_record(&mut rest).map_err(|error| error.to_string())? {
            match value {
                Some(value) => frame.pairs.push(pb::StatePair { key, value }),
                None => frame.removed.push(key),
            }
        }
        if let Ok(whole) = pb::DumpFrame::decode(bytes) {
            assert_eq!((&whole.pairs, &whole.removed), (&frame.pairs, &frame.removed));
        }
        Ok(frame.encode_to_vec())
    };
    Decoder { name: "backup-frame", law: Law::Normal, cases: 1000, valid: &valid, read: &read }.run();
}

#[test]
fn names_of_holds() {
    let valid = |random: &mut StdRng| {
        format!("held-{:012}-web-{}-reader7", random.random::<u32>(), random.random::<u8>()).into_bytes()
    };
    let read = |bytes: &[u8]| {
        let held = Held::parse(&String::from_utf8_lossy(bytes)).ok_or("no hold")?;
        let host = held.host.unwrap_or_default();
        assert!(host.len() <= 64 && host.bytes().all(|byte| byte.is_ascii_graphic()), "{host:?}");
        Ok(format!("held-{:012}-{host}-reader7", held.until).into_bytes())
    };
    Decoder { name: "backup-hold", law: Law::Normal, cases: 1000, valid: &valid, read: &read }.run();
}
