//! Pure: the format of compressed and encrypted objects. A block is cut into frames of 64 KiB, so that a random read
//! fetches little.
//!
//! `"HFBLOCK" | version | codec | 0 0 0 | length of the block u32 | index | the frames`. Numbers are little-endian. The
//! index has the stored length of each frame (u32), the last byte of the block, and what is behind the block in an
//! object without frames (sums.rs). A frame that does not shrink is stored as it is, and its length has the highest
//! bit.
//!
//! Version 1 has a CRC32C of everything so far behind the index. Version 2 is encrypted: a random number stands before
//! the index, and the index and each frame have a tag of 16 bytes (cipher.rs).
//!
//! The id of a slice says whether its objects have this header. So readers need no setting, and objects with and
//! without it are mixed freely. Names, metadata, the checksums of blocks and the caches are the same as without
//! compression.

use super::cipher::{Cipher, ObjectKey, SALT_BYTES, TAG_BYTES};
use super::sums::{PART_BYTES, crc32c, tail_len};
use crate::body::Body;
use crate::keys::BlockName;
use bytes::Bytes;
use std::borrow::Cow;
use std::fmt;
use std::ops::Range;
use std::str::FromStr;

const MAGIC: [u8; 7] = *b"HFBLOCK";
const PLAIN: u8 = 1;
const SEALED: u8 = 2;
/// Number of the index, where the frames have theirs.
const INDEX: u32 = u32::MAX;
const SUM_BYTES: usize = 4;
/// Magic, codec and length of the block.
const FIXED_BYTES: usize = 16;
const IS_RAW: u32 = 1 << 31;
const ZSTD_LEVEL: i32 = 1;
const ZSTD_LEVEL_MAX: i32 = 19;

/// How new objects are compressed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Codec {
    Lz4,
    /// With a level.
    Zstd(i32),
}

impl FromStr for Codec {
    type Err = String;

    fn from_str(text: &str) -> Result<Codec, String> {
        let wrong = || format!("\"{text}\" is none of lz4, zstd and zstd:LEVEL (1 to {ZSTD_LEVEL_MAX})");
        match text.to_ascii_lowercase().split_once(':') {
            None if text.eq_ignore_ascii_case("lz4") => Ok(Codec::Lz4),
            None if text.eq_ignore_ascii_case("zstd") => Ok(Codec::Zstd(ZSTD_LEVEL)),
            Some(("zstd", level)) => {
                let level = level.parse().ok().filter(|level| (1..=ZSTD_LEVEL_MAX).contains(level));
                level.map(Codec::Zstd).ok_or_else(wrong)
            }
            _ => Err(wrong()),
        }
    }
}

impl fmt::Display for Codec {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Codec::Lz4 => f.write_str("lz4"),
            Codec::Zstd(level) => write!(f, "zstd:{level}"),
        }
    }
}

/// What the header of an object says.
#[derive(Clone, Debug)]
pub struct Header {
    codec: u8,
    len: u32,
    frames: Vec<u32>,
    /// The last byte of the block, and what is behind it.
    pub end: Vec<u8>,
    key: Option<ObjectKey>,
}

/// The cipher of a volume, and the block that an object has.
pub type Seal<'a> = Option<(&'a Cipher, BlockName)>;

fn frame_count(len: u32) -> usize {
    len.div_ceil(PART_BYTES) as usize
}

/// Length of the header of a block with `len` bytes.
pub(crate) fn header_len(len: u32, is_sealed: bool) -> usize {
    let around = if is_sealed { SALT_BYTES + TAG_BYTES } else { SUM_BYTES };
    FIXED_BYTES + around + 4 * frame_count(len) + 1 + tail_len(len) as usize
}

/// Whether an object has the form and a size of an encrypted block of this length. It needs no key.
pub(crate) fn may_be_sealed(object: &[u8], len: u32) -> bool {
    let around = header_len(len, true) + frame_count(len) * TAG_BYTES;
    let Some(stored) = object.len().checked_sub(around) else { return false };
    let least = if object[8] == Packer::None.number() { len as usize } else { 1 };
    object.starts_with(&MAGIC)
        && object[12..FIXED_BYTES] == len.to_le_bytes()
        && (least..=len as usize).contains(&stored)
}

/// The object of a block. `codec`: None stores all frames as they are. `salt`: a random number, if it is encrypted.
///
/// # Errors
/// A library refuses, or the block is empty.
pub fn encode(body: &Body, codec: Option<Codec>, seal: Seal<'_>, salt: [u8; SALT_BYTES]) -> Result<Vec<u8>, String> {
    let len = body.bytes.len() as u32;
    let last = body.bytes.last().ok_or("an empty block")?;
    let key = seal.map(|(cipher, name)| cipher.object_key(&salt, name).ok_or("cannot make a key")).transpose()?;
    let seal_from = |number: u32, bytes: &mut Vec<u8>, from: usize| match &key {
        Some(key) => key.seal(number, bytes, from).ok_or("cannot encrypt"),
        None => Ok(()),
    };
    let mut packer = Packer::new(codec)?;
    let mut header = MAGIC.to_vec();
    header.extend([if key.is_some() { SEALED } else { PLAIN }, packer.number(), 0, 0, 0]);
    header.extend(len.to_le_bytes());
    if key.is_some() {
        header.extend(salt);
    }
    let (index_at, frames_at) = (header.len(), header_len(len, key.is_some()));
    let mut object = Vec::with_capacity(frames_at + body.bytes.len() + frame_count(len) * TAG_BYTES);
    object.resize(frames_at, 0);
    for (number, frame) in body.bytes.chunks(PART_BYTES as usize).enumerate() {
        let packed = packer.pack(frame)?.filter(|packed| packed.len() < frame.len());
        let (from, flag) = (object.len(), if packed.is_some() { 0 } else { IS_RAW });
        object.extend_from_slice(packed.as_deref().unwrap_or(frame));
        seal_from(number as u32, &mut object, from)?;
        header.extend(((object.len() - from) as u32 | flag).to_le_bytes());
    }
    header.push(*last);
    header.extend_from_slice(&body.tail);
    seal_from(INDEX, &mut header, index_at)?;
    if key.is_none() {
        header.extend(crc32c(&header).to_le_bytes());
    }
    if header.len() != frames_at {
        return Err("a block without its checksums".to_owned());
    }
    object[..frames_at].copy_from_slice(&header);
    Ok(object)
}

/// # Errors
/// A later version of Holdfast has written the object.
pub fn check_version(object: &[u8]) -> Result<(), String> {
    match object.strip_prefix(&MAGIC) {
        Some([version, ..]) if *version > SEALED => {
            Err(format!("it has format {version}, and this client reads formats up to {SEALED}: upgrade it"))
        }
        _ => Ok(()),
    }
}

impl Header {
    /// Reads the beginning of an object. None: it has no header, or is damaged, or has another key.
    pub fn parse(object: &[u8], len: u32, seal: Seal<'_>) -> Option<Header> {
        let header = object.get(..header_len(len, seal.is_some()))?;
        let (fixed, rest) = header.split_at(FIXED_BYTES);
        let version = if seal.is_some() { SEALED } else { PLAIN };
        if !fixed.starts_with(&MAGIC) || fixed[7] != version || fixed[12..] != len.to_le_bytes() {
            return None;
        }
        let (index, key) = match seal {
            Some((cipher, name)) => {
                let (salt, sealed) = rest.split_first_chunk::<SALT_BYTES>()?;
                let key = cipher.object_key(salt, name)?;
                (key.open(INDEX, sealed)?, Some(key))
            }
            None => {
                let (covered, sum) = header.split_last_chunk::<SUM_BYTES>()?;
                let is_whole = crc32c(covered) == u32::from_le_bytes(*sum);
                (is_whole.then(|| covered[FIXED_BYTES..].to_vec())?, None)
            }
        };
        let (lens, end) = index.split_at_checked(4 * frame_count(len))?;
        let frames: Vec<u32> = lens.as_chunks::<4>().0.iter().map(|bytes| u32::from_le_bytes(*bytes)).collect();
        let is_len = frames.iter().all(|frame| frame & !IS_RAW <= PART_BYTES + TAG_BYTES as u32);
        is_len.then(|| Header { codec: fixed[8], len, frames, end: end.to_vec(), key })
    }

    /// Where some frames are in the object.
    pub fn place(&self, frames: Range<usize>) -> Range<u64> {
        let stored = |frames: &[u32]| frames.iter().map(|frame| u64::from(frame & !IS_RAW)).sum::<u64>();
        let start = header_len(self.len, self.key.is_some()) as u64 + stored(&self.frames[..frames.start]);
        start..start + stored(&self.frames[frames])
    }

    pub fn frame_count(&self) -> usize {
        self.frames.len()
    }

    /// The content of some frames that follow each other. None: they are damaged.
    pub fn decode(&self, frames: Range<usize>, mut stored: &[u8]) -> Option<Vec<u8>> {
        // Caches count the length of a block, so it must not hold more memory than that.
        let bytes = (frames.len() * PART_BYTES as usize).min(self.len as usize);
        let mut found = Vec::with_capacity(bytes + self.end.len());
        for number in frames {
            let frame = self.frames[number];
            let (packed, rest) = stored.split_at_checked((frame & !IS_RAW) as usize)?;
            let packed = match &self.key {
                Some(key) => Cow::Owned(key.open(number as u32, packed)?),
                None => Cow::Borrowed(packed),
            };
            let len = (self.len - number as u32 * PART_BYTES).min(PART_BYTES) as usize;
            let before = found.len();
            if frame & IS_RAW != 0 {
                found.extend_from_slice(&packed);
            } else {
                found.extend(unpack(self.codec, &packed, len)?);
            }
            if found.len() != before + len {
                return None;
            }
            stored = rest;
        }
        Some(found)
    }
}

/// Numbers of codecs in a header. 0: every frame is as it was.
const LZ4: u8 = 1;
const ZSTD: u8 = 2;

enum Packer {
    None,
    Lz4,
    Zstd(Box<zstd::bulk::Compressor<'static>>),
}

impl Packer {
    fn new(codec: Option<Codec>) -> Result<Packer, String> {
        Ok(match codec {
            None => Packer::None,
            Some(Codec::Lz4) => Packer::Lz4,
            Some(Codec::Zstd(level)) => {
                Packer::Zstd(Box::new(zstd::bulk::Compressor::new(level).map_err(|error| error.to_string())?))
            }
        })
    }

    fn number(&self) -> u8 {
        match self {
            Packer::None => 0,
            Packer::Lz4 => LZ4,
            Packer::Zstd(_) => ZSTD,
        }
    }

    fn pack(&mut self, frame: &[u8]) -> Result<Option<Vec<u8>>, String> {
        match self {
            Packer::None => Ok(None),
            Packer::Lz4 => Ok(Some(lz4_flex::block::compress(frame))),
            Packer::Zstd(compressor) => compressor.compress(frame).map(Some).map_err(|error| error.to_string()),
        }
    }
}

/// None: it is damaged, or of a later version.
fn unpack(codec: u8, packed: &[u8], len: usize) -> Option<Vec<u8>> {
    match codec {
        LZ4 => lz4_flex::block::decompress(packed, len).ok(),
        ZSTD => zstd::bulk::decompress(packed, len).ok(),
        _ => None,
    }
}

/// The block of a whole object, and what is behind it. None: it has no header, or is damaged.
pub fn decode(object: &Bytes, len: u32, seal: Seal<'_>) -> Option<Bytes> {
    let header = Header::parse(object, len, seal)?;
    let all = 0..header.frame_count();
    let mut block = header.decode(all.clone(), object.get(header.place(all).start as usize..)?)?;
    block.extend_from_slice(&header.end[1..]);
    Some(block.into())
}

/// A block as JuiceFS compresses it.
///
/// # Errors
/// The library refuses.
pub fn pack_whole(codec: Option<Codec>, block: &[u8]) -> Result<Vec<u8>, String> {
    Ok(Packer::new(codec)?.pack(block)?.unwrap_or_else(|| block.to_vec()))
}

/// None: it is damaged.
pub fn unpack_whole(codec: Option<Codec>, packed: &[u8], len: u32) -> Option<Bytes> {
    let found = unpack(Packer::new(codec).ok()?.number(), packed, len as usize)?;
    (found.len() == len as usize).then(|| found.into())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::codec::sums;
    use rand::rngs::SmallRng;
    use rand::{Rng, RngExt, SeedableRng};

    const CODECS: [Option<Codec>; 4] = [None, Some(Codec::Lz4), Some(Codec::Zstd(1)), Some(Codec::Zstd(9))];

    /// Text, and what does not shrink.
    fn block(len: usize) -> Bytes {
        let mut bytes: Vec<u8> = (0..len).map(|at| b"shared and durable\n"[at % 19] ^ (at >> 15) as u8).collect();
        let random = len / 3..len / 2;
        SmallRng::seed_from_u64(len as u64).fill_bytes(&mut bytes[random]);
        bytes.into()
    }

    #[test]
    fn every_block_comes_back_whole_and_in_frames() {
        let (cipher, salt) = (Cipher::new(&[7; 32]).expect("a cipher"), [9; SALT_BYTES]);
        let cases = CODECS.iter().flat_map(|codec| [1, 5_000, 65_536, 262_144, 1_000_001].map(|len| (*codec, len)));
        for ((codec, len), is_sealed) in cases.flat_map(|case| [(case, false), (case, true)]) {
            let seal = is_sealed.then_some((&cipher, BlockName { slice_id: 7, index: 0, len: len as u32 }));
            let (body, _) = sums::seal(block(len));
            let object = encode(&body, codec, seal, salt).expect("encodes");
            let header = Header::parse(&object, len as u32, seal).expect("its own header");
            assert_eq!(header.end, [&body.bytes[len - 1..], &body.tail].concat());
            let place = |frames| {
                let place = header.place(frames);
                &object[place.start as usize..place.end as usize]
            };
            let all = 0..header.frame_count();
            assert!(header.decode(all.clone(), place(all.clone())).as_deref() == Some(&body.bytes[..]));
            for frame in all.clone() {
                let start = frame * PART_BYTES as usize;
                let wanted = &body.bytes[start..len.min(start + PART_BYTES as usize)];
                assert!(header.decode(frame..frame + 1, place(frame..frame + 1)).as_deref() == Some(wanted));
            }
            let tags = if is_sealed { all.len() * TAG_BYTES } else { 0 };
            assert!(object.len() <= header_len(len as u32, is_sealed) + len + tags, "it never grows");
            assert!(codec.is_none() || len < 5_000 || object.len() < len, "text shrinks");
            let other = Cipher::new(&[8; 32]).expect("a cipher");
            let wrong = seal.map(|(_, name)| (&other, name));
            assert!(!is_sealed || Header::parse(&object, len as u32, wrong).is_none());
        }
    }

    #[test]
    fn damage_gives_no_panic_and_mostly_nothing() {
        let (body, _) = sums::seal(block(300_000));
        let mut dice = SmallRng::seed_from_u64(1);
        let cipher = Cipher::new(&[7; 32]).expect("a cipher");
        let seal = Some((&cipher, BlockName { slice_id: 7, index: 0, len: 300_000 }));
        for (codec, seal) in CODECS.into_iter().flat_map(|codec| [(codec, None), (codec, seal)]) {
            let object = encode(&body, codec, seal, [9; SALT_BYTES]).expect("encodes");
            for _ in 0..200 {
                let mut damaged = object.clone();
                let at = dice.random_range(0..damaged.len());
                if dice.random_bool(0.2) {
                    damaged.truncate(at);
                } else {
                    damaged[at] ^= 1 << dice.random_range(0..8);
                }
                let Some(header) = Header::parse(&damaged, 300_000, seal) else { continue };
                assert!(at >= header_len(300_000, seal.is_some()), "the header has a checksum");
                let all = 0..header.frame_count();
                let found = header.decode(all.clone(), &damaged[header.place(all).start as usize..]);
                assert!(seal.is_none() || found.is_none(), "each encrypted frame has a tag");
            }
        }
    }

    #[test]
    fn codecs_are_read_as_people_write_them() {
        for (text, codec) in [("lz4", Codec::Lz4), ("ZSTD", Codec::Zstd(1)), ("zstd:19", Codec::Zstd(19))] {
            assert_eq!(text.parse(), Ok(codec));
            assert_eq!(codec.to_string().parse(), Ok(codec));
        }
        for text in ["", "gzip", "zstd:0", "zstd:20", "zstd:", "lz4:1"] {
            assert!(text.parse::<Codec>().expect_err(text).contains("zstd:LEVEL"));
        }
    }
}
