//! Objects in the store, and files of the cache on disk. Their contents have checksums of their own, or a tag.

use bytes::Bytes;
use holdfast_blocks::cache::disk::entry::{self, Layout};
use holdfast_blocks::codec::cipher::{Cipher, SALT_BYTES};
use holdfast_blocks::codec::frames::{self, Codec, Seal};
use holdfast_blocks::codec::juicefs_key::{DEFAULT_ALGORITHM, JuicefsKey};
use holdfast_blocks::codec::sums;
use holdfast_blocks::keys::BlockName;
use holdfast_blocks::object::Body;
use holdfast_blocks::staging::disk::Staged;
use holdfast_tests::fuzz::{Decoder, Law};
use holdfast_volume::layers::claims;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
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
        let file = File::create(&path).expect("makes");
        entry::write_whole(&file, layout, body, false).expect("writes");
        entry::write_page_sums(&file, layout, body).expect("writes");
        fs::read(&path).expect("reads")
    };
    let valid = |random: &mut StdRng| encode(&sums::seal(block(random)).0);
    let read = |bytes: &[u8]| {
        fs::write(&path, bytes).expect("writes");
        let file = File::open(&path).expect("opens");
        for slot in 0..3 {
            let part = entry::read_some(&file, layout, slot..slot + 1).expect("reads");
            assert!(part.is_none() || entry::has(&file, layout, slot..slot + 1).expect("reads"));
        }
        entry::read_pages(&file, layout, 1..LEN, 0).expect("reads");
        let whole = entry::read_whole(&file, layout).map_err(|error| error.to_string())?.ok_or("damaged")?;
        let block = &whole[..LEN as usize];
        let pages = entry::read_pages(&file, layout, 1..LEN, sums::crc32c(block)).expect("reads");
        assert!(pages.is_none_or(|found| found == block[1..]));
        Ok(encode(&body(&whole)))
    };
    Decoder { name: "cache-entry", law: Law::Normal, cases: 200, valid: &valid, read: &read }.run();
}

#[test]
fn names_of_staged_files() {
    let valid = |random: &mut StdRng| {
        Staged { ino: random.random(), name: BlockName { slice_id: random.random(), ..NAME } }.file_name().into()
    };
    let read = |bytes: &[u8]| Ok(Staged::parse(&String::from_utf8_lossy(bytes)).ok_or("no block")?.file_name().into());
    Decoder { name: "staged-name", law: Law::Canonical, cases: 500, valid: &valid, read: &read }.run();
}

#[test]
fn objects_that_juicefs_has_encrypted() {
    let unpacked = |what: &str| {
        let script = format!("tar -xzOf fixtures/juicefs-sealed.tar.gz --wildcards {what}");
        let mut shell = std::process::Command::new("sh");
        shell.args(["-c", &script]).current_dir(env!("CARGO_MANIFEST_DIR")).output().expect("runs").stdout
    };
    let key = unpacked("aes.pem | openssl pkcs8 -topk8 -nocrypt -outform DER -passin pass:fixture");
    let (key, object) = (JuicefsKey::new(&key, DEFAULT_ALGORITHM).expect("a key"), unpacked("'bucket/aes/*_0_6'"));
    let read = |bytes: &[u8]| {
        assert_eq!(key.open(bytes).ok_or("damaged")?, b"hello\n");
        Ok(object.clone())
    };
    Decoder { name: "juicefs-sealed", law: Law::Guarded, cases: 200, valid: &|_| object.clone(), read: &read }.run();
}

#[test]
fn any_run_of_frames_of_any_block_comes_back_in_every_format() {
    let seed = holdfast_tests::process::env_number("HOLDFAST_FUZZ_SEED", 1);
    let (mut random, cipher) = (StdRng::seed_from_u64(seed), Cipher::new(&[7; 32]).expect("a cipher"));
    let part = sums::PART_BYTES as usize;
    for _ in 0..100 {
        let len = random.random_range(0..6) * part
            + [1, part - 1, part, random.random_range(1..part)][random.random_range(0..4)];
        let (mut bytes, noise) = (vec![random.random::<u8>(); len], random.random_range(0..=len));
        random.fill(&mut bytes[noise..len.min(noise + 2 * part)]);
        let codec = [None, Some(Codec::Lz4), Some(Codec::Zstd(random.random_range(1..6)))][random.random_range(0..3)];
        let seal = random.random::<bool>().then_some((&cipher, BlockName { len: len as u32, ..NAME }));
        let object =
            frames::encode(&sums::seal(bytes.clone().into()).0, codec, seal, random.random()).expect("encodes");
        let header = frames::Header::parse(&object, len as u32, seal).expect("has a header");
        let first = random.random_range(0..header.frame_count());
        let end = random.random_range(first..header.frame_count()) + 1;
        let place = header.place(first..end);
        let found = header.decode(first..end, &object[place.start as usize..place.end as usize]);
        assert!(found.as_deref() == Some(&bytes[first * part..len.min(end * part)]), "{len} {codec:?} {first}..{end}");
    }
}

#[test]
fn names_of_claims() {
    let valid = |random: &mut StdRng| {
        let generation = random.random::<u32>() >> random.random_range(0..32);
        let kind = ["claimed", "taken", "left", "disputed"][random.random_range(0..4)];
        format!("{generation:06}-{kind}-{:016x}-{:032x}", random.random::<u64>(), random.random::<u128>()).into_bytes()
    };
    let read = |bytes: &[u8]| {
        let entry = claims::Entry::parse(&String::from_utf8_lossy(bytes));
        entry.map(|entry| entry.name().into_bytes()).ok_or_else(|| "no claim".to_owned())
    };
    Decoder { name: "claim_name", law: Law::Canonical, cases: 4000, valid: &valid, read: &read }.run();
}
