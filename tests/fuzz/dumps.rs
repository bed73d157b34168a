//! Dumps that `holdfast load` reads: of JuiceFS, binary and in JSON, and of Holdfast.

use crate::records::number;
use holdfast_admin::load::input as load_input;
use holdfast_admin::load::sink::{Item, Sink};
use holdfast_proto::pb::dump_record::Record;
use holdfast_tests::fuzz::{Decoder, Law};
use rand::RngExt;
use rand::SeedableRng;
use rand::rngs::StdRng;
use rand::seq::SliceRandom;
use serde_json::json;
use std::process::Command;

fn read(dump: &[u8]) -> Result<Vec<Item>, String> {
    let (mut sink, mut found) = Sink::new(100_000);
    load_input::read_plain(dump, &mut sink).map_err(|error| error.to_string())?;
    let mut items: Vec<Item> = std::iter::from_fn(|| found.try_recv().ok()).collect();
    // Shared slices come in any order.
    items.sort_by_key(|item| match item {
        Item::Record(Record::Shared(shared)) => (1, shared.slice_id),
        Item::Note(_) => (2, 0),
        _ => (0, 0),
    });
    Ok(items)
}

fn fixture(name: &str) -> Vec<u8> {
    let mut tar = Command::new("tar");
    tar.arg("-xzOf").arg(concat!(env!("CARGO_MANIFEST_DIR"), "/fixtures/juicefs-1.4.1.tar.gz")).arg(name);
    let output = tar.output().expect("tar runs");
    assert!(output.status.success() && !output.stdout.is_empty(), "{output:?}");
    output.stdout
}

/// The segments of a binary dump, each with its type and length. The last has the footer.
fn segments(mut dump: &[u8]) -> Vec<&[u8]> {
    let mut segments = Vec::new();
    while dump[..4] != [0, 0x74, 0x70, 0x83] {
        let len = 12 + u64::from_be_bytes(*dump[4..].first_chunk().expect("a length")) as usize;
        let (segment, rest) = dump.split_at(len);
        segments.push(segment);
        dump = rest;
    }
    segments.push(dump);
    segments
}

/// The same dump with its segments in another order. The settings stay first.
fn in_another_order(dump: &[u8], random: &mut StdRng) -> Vec<u8> {
    let mut segments = segments(dump);
    let end = segments.len() - 1;
    segments[1..end].shuffle(random);
    segments.concat()
}

/// Fuzzes a reader. It has no encoder, so an accepted input counts as its own encoding.
fn check(name: &'static str, valid: &dyn Fn(&mut StdRng) -> Vec<u8>) {
    let read = |bytes: &[u8]| read(bytes).map(|_| bytes.to_vec());
    Decoder { name, law: Law::Normal, cases: 1000, valid, read: &read }.run();
}

#[test]
fn a_binary_dump_of_juicefs() {
    let (dump, json) = (fixture("myjfs.bin"), read(&fixture("myjfs.json")).expect("reads"));
    assert!(json.len() > 50, "{json:?}");
    let mut random = StdRng::seed_from_u64(1);
    for _ in 0..20 {
        assert_eq!(read(&in_another_order(&dump, &mut random)).expect("reads"), json);
    }
    for len in 0..dump.len() {
        read(&dump[..len]).expect_err("a dump that was cut");
    }
    let valid = |random: &mut StdRng| in_another_order(&dump, random);
    check("juicefs-binary", &valid);
}

#[test]
fn a_dump_of_juicefs_in_json() {
    let dump = fixture("myjfs.json");
    check("juicefs-json", &|_: &mut StdRng| dump.clone());
}

#[test]
fn a_dump_of_holdfast() {
    let valid = |random: &mut StdRng| {
        let mut lines =
            vec![json!({"format": 3, "prefix": "v-01/", "block_size": 65536, "next_session": number(random)})];
        let time = [number(random) >> 1, 5];
        for (ino, kind) in [(1, "directory"), (2, "file"), (3, "symlink")] {
            lines.push(json!({"ino": ino, "kind": kind, "mode": "0644", "nlink": 1, "size": number(random),
                "atime": time, "mtime": time, "ctime": time, "btime": null}));
        }
        lines.push(json!({"ino": 2, "parent": 1, "name": crate::records::text(random)}));
        lines.push(json!({"ino": 2, "parent": 1, "name_base64": "/w=="}));
        lines.push(json!({"ino": 3, "target": "x"}));
        lines.push(json!({"ino": 2, "xattr": "user.x", "value_base64": "eA=="}));
        lines.push(json!({"ino": 1, "quota": 1, "capacity": number(random), "inodes": 0}));
        let piece = |at: u64, from: u32| {
            json!({"ino": 2, "order": at, "offset": at, "len": 100 - from, "object": "v-01/chunks/0/0/7_0_100",
                "from": from, "slice_len": 100, "crc32c": 5})
        };
        lines.extend([piece(random.random_range(0..1000), 0), piece(0, 10), piece(50, 50)]);
        lines.push(json!({"ino": 2, "order": 9, "offset": 5, "len": 1, "inline": 7, "from": 0, "data_base64": "eA=="}));
        lines.extend([json!({"slice": number(random), "pieces": 2}), json!({"end": true})]);
        lines.iter().flat_map(|line| format!("{line}\n").into_bytes()).collect()
    };
    check("dump", &valid);
}
