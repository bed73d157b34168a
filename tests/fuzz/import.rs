//! What import and export read from outside: pages of listings, the keys in them, and marks.

use bytes::Bytes;
use holdfast_admin::import::keys::Clashes;
use holdfast_admin::import::pages;
use holdfast_blocks::object::export::{Fingerprint, Mark, Seal};
use holdfast_daemon::text::printable::AsPrintable;
use holdfast_proto::import::{check_key, names_in};
use holdfast_proto::{Name, pb};
use holdfast_rules::store::codec::Record;
use holdfast_rules::store::inode_record::SlicePiece;
use holdfast_tests::fuzz::{Decoder, Law};
use rand::RngExt;
use rand::rngs::StdRng;
use rand::seq::IndexedRandom;

fn key(random: &mut StdRng) -> String {
    let parts = ["a", "b", "/", "/", ".", " ", "&amp;", "&#x1;", "&#47;", "%2F", "ü"];
    (0..random.random_range(1..8)).filter_map(|_| parts.choose(random).copied()).collect()
}

fn page(random: &mut StdRng) -> Vec<u8> {
    let (top, end, object) = *[
        (
            "<ListBucketResult>",
            "</ListBucketResult>",
            "<Contents><Key>KEY</Key><Size>7</Size><ETag>e</ETag></Contents>",
        ),
        (
            "<EnumerationResults><Blobs>",
            "</Blobs><NextMarker>next</NextMarker></EnumerationResults>",
            "<Blob><Name Encoded=\"true\">KEY</Name><Properties><Content-Length>0</Content-Length></Properties></Blob>",
        ),
        (
            "<D:multistatus>",
            "</D:multistatus>",
            "<D:response><D:href>/KEY</D:href><D:prop><D:collection/>\
             <D:getlastmodified>Thu, 01 Jan 2026 00:00:00 GMT</D:getlastmodified></D:prop></D:response>",
        ),
    ]
    .choose(random)
    .expect("a kind");
    let objects: String = (0..random.random_range(0..6)).map(|_| object.replace("KEY", &key(random))).collect();
    format!("{top}{objects}{end}").into()
}

#[test]
fn no_listing_loses_an_object_or_names_a_path_that_leads_elsewhere() {
    let read = |bytes: &[u8]| {
        let (entries, mut clashes) = (pages::parse(bytes)?.entries, Clashes::default());
        for entry in &entries {
            assert!(!entry.key.printable().to_string().contains(char::is_control));
            let is_path = names_in(&entry.key).all(|name| Name::new(Bytes::copy_from_slice(name)).is_ok());
            assert!(is_path || check_key(&entry.key).is_err());
        }
        assert_eq!(clashes.sift(entries.iter().cloned()).len() + clashes.rest().len(), entries.len());
        Ok(bytes.to_vec())
    };
    Decoder { name: "listing", law: Law::Normal, cases: 1000, valid: &page, read: &read }.run();
}

#[test]
fn an_imported_piece_has_one_encoding() {
    let valid = |random: &mut StdRng| {
        let (source, size, offset) = random.random();
        let origin = Some(pb::Origin { source, key: key(random).into(), version: key(random), size, offset }.into());
        SlicePiece { slice_id: random.random(), slice_len: 9, origin, ..SlicePiece::hole(3, 5) }.encode().to_vec()
    };
    let read = |bytes: &[u8]| Ok(SlicePiece::decode(bytes).map_err(|error| error.to_string())?.encode().to_vec());
    Decoder { name: "record-slice-imported", law: Law::Canonical, cases: 1000, valid: &valid, read: &read }.run();
}

#[test]
fn only_the_text_of_a_mark_counts_as_that_mark() {
    let seal = Seal::new(b"volume");
    let valid = |random: &mut StdRng| {
        let [layout, content] = [(); 2].map(|()| Fingerprint::of(&random.random::<[u8; 8]>()));
        seal.text("key", "7", Mark { layout, content }).into_bytes()
    };
    let read = |bytes: &[u8]| {
        let found = String::from_utf8_lossy(bytes);
        let text = seal.text("key", "7", seal.mark("key", "7", &found).ok_or("no mark")?);
        assert!(found.contains(&text));
        Ok(text.into_bytes())
    };
    Decoder { name: "export-mark", law: Law::Normal, cases: 1000, valid: &valid, read: &read }.run();
}
