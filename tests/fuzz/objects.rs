//! Objects in the store, and files of the cache on disk. Their contents have checksums of their own, or a tag.

use bytes::Bytes;
use holdfast::object::Body;
use holdfast::object::cipher::{Cipher, SALT_BYTES};
use holdfast::object::disk_cache::entry::{self, Layout};
use holdfast::object::frames::{self, Codec, Seal};
use holdfast::object::keys::BlockName;
use holdfast::object::sums;
use holdfast_tests::fuzz::{Decoder, Law};
use rand::Rng;
use rand::rngs::StdRng;
use std::fs::{self, File};

/// Two frames.
const LEN: u32 = 70_000;
const NAME: BlockName = BlockName { slice_id: 7, index: 0, len: LEN };

/// Text, which shrinks, and sometimes a part that does not.
fn block(random: &mut StdRng) -> Bytes {
    let word: [u8; 12] = random.random();
    let mut bytes: Vec<u8> = word.into_iter().cycle().take(LEN as usize).collect();
    if random.random() {
        random.fill(&mut bytes[66_000..]);
    }
    bytes.into()
}

/// A block and what is behind it.
fn body(whole: &Bytes) -> Body {
    Body { bytes: whole.slice(..LEN as usize), tail: whole.slice(LEN as usize..) }
}

fn check_frames(name: &'static str, seal: Seal<'_>) {
    let encode = |body: &Body| frames::encode(body, Some(Codec::Lz4), seal, [9; SALT_BYTES]).expect("encodes");
    let valid = |random: &mut StdRng| encode(&sums::seal(block(random)).0);
    let read = |bytes: &[u8]| {
        let whole = frames::decode(&Bytes::copy_from_slice(bytes), LEN, seal).ok_or("damaged")?;
        Ok(encode(&body(&whole)))
    };
    Decoder { name, law: Law::Normal, cases: 200, valid: &valid, read: &read }.run();
}

#[test]
fn compressed_and_encrypted_objects() {
    let cipher = Cipher::new(&[7; 32]).expect("a cipher");
    check_frames("object-frames", None);
    check_frames("object-sealed", Some((&cipher, NAME)));
}

#[test]
fn blocks_that_juicefs_has_compressed() {
    for (name, codec) in [("juicefs-lz4", Codec::Lz4), ("juicefs-zstd", Codec::Zstd(1))] {
        let encode = |block: &[u8]| frames::pack_whole(Some(codec), block).expect("encodes");
        let valid = |random: &mut StdRng| encode(&block(random));
        let read = |bytes: &[u8]| Ok(encode(&frames::unpack_whole(Some(codec), bytes, LEN).ok_or("damaged")?));
        Decoder { name, law: Law::Normal, cases: 200, valid: &valid, read: &read }.run();
    }
}

#[test]
fn files_of_the_cache_on_disk() {
    let dir = tempfile::tempdir_in("/dev/shm").or_else(|_| tempfile::tempdir()).expect("a directory of its own");
    let (path, layout) = (dir.path().join("entry"), Layout::of(NAME).expect("it exists"));
    let encode = |body: &Body| {
        entry::write_whole(&File::create(&path).expect("makes"), layout, body, false).expect("writes");
        fs::read(&path).expect("reads")
    };
    let valid = |random: &mut StdRng| encode(&sums::seal(block(random)).0);
    let read = |bytes: &[u8]| {
        fs::write(&path, bytes).expect("writes");
        let file = File::open(&path).expect("opens");
        let whole = entry::read_whole(&file, layout).map_err(|error| error.to_string())?.ok_or("damaged")?;
        Ok(encode(&body(&whole)))
    };
    Decoder { name: "cache-entry", law: Law::Normal, cases: 200, valid: &valid, read: &read }.run();
}
