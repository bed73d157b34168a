//! Pure: names of objects below the volume's prefix.
//!
//! `chunks/<id / 1 000 000>/<id / 1000 % 1000>/<id>_<block index>_<length>`, all decimal. Slice ids grow, so each
//! directory of a `file` store gets the blocks of 1000 slices, and then no more. The length in the name shows a
//! truncated copy in a listing. Slices of JuiceFS keep their names, whose second directory is `<id / 1000>`.

use holdfast_proto::{pb, slice_id};
use std::fmt;
use std::str::FromStr;

pub use holdfast_proto::ownership::PREFIX;

/// All blocks are below this.
pub const BLOCKS_PREFIX: &str = "chunks";

/// Name of block `index` of a slice. `len` is its stored length in bytes.
pub fn block_key(slice_id: u64, index: u32, len: u32) -> String {
    let [upper, lower] = directories(slice_id);
    format!("{BLOCKS_PREFIX}/{upper}/{lower}/{}_{index}_{len}", slice_id::in_store(slice_id))
}

fn directories(slice_id: u64) -> [u64; 2] {
    let thousands = slice_id::in_store(slice_id) / 1000;
    [thousands / 1000, if slice_id::is_foreign(slice_id) { thousands } else { thousands % 1000 }]
}

/// Takes a number from the front of a text, and then `end`. Refuses signs and leading zeros.
fn take_number<T: FromStr>(text: &mut &str, end: &str) -> Option<T> {
    let (digits, rest) = text.split_at(text.bytes().take_while(u8::is_ascii_digit).count());
    *text = rest.strip_prefix(end)?;
    digits.parse().ok().filter(|_| digits.len() == 1 || !digits.starts_with('0'))
}

/// Stored length of the block with this name, in bytes. 0 if it is not the name of a block.
pub fn block_len(key: &str) -> u64 {
    key.rsplit_once('_').and_then(|(_, len)| len.parse::<u32>().ok()).map_or(0, u64::from)
}

/// The parts of a block's name.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct BlockName {
    pub slice_id: u64,
    pub index: u32,
    /// Bytes.
    pub len: u32,
}

impl BlockName {
    /// None if the key is not exactly the name of a block.
    pub fn parse(key: &str) -> Option<BlockName> {
        let rest = &mut key.strip_prefix(BLOCKS_PREFIX)?.strip_prefix('/')?;
        let found: [u64; 2] = [take_number(rest, "/")?, take_number(rest, "/")?];
        BlockName::candidates(rest).find(|name| directories(name.slice_id) == found)
    }

    /// The blocks whose key may end like this. Only the directories tell a large id of JuiceFS from one of ours.
    pub(crate) fn candidates(last_part: &str) -> impl Iterator<Item = BlockName> + use<> {
        let own = BlockName::of_last_part(last_part).filter(|name| !slice_id::is_wide(name.slice_id));
        let foreign = own.and_then(|name| Some(BlockName { slice_id: slice_id::of_juicefs(name.slice_id)?, ..name }));
        own.into_iter().chain(foreign)
    }

    /// The reverse of `last_part`, which names blocks on local disks.
    pub fn of_last_part(mut text: &str) -> Option<BlockName> {
        let rest = &mut text;
        let (slice_id, index, len) = (take_number(rest, "_")?, take_number(rest, "_")?, take_number(rest, "")?);
        rest.is_empty().then_some(BlockName { slice_id, index, len })
    }

    pub(crate) fn last_part(&self) -> String {
        let BlockName { slice_id, index, len } = self;
        format!("{slice_id}_{index}_{len}")
    }

    pub fn key(&self) -> String {
        block_key(self.slice_id, self.index, self.len)
    }
}

impl fmt::Display for BlockName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.key())
    }
}

/// Blocks of a slice of `slice_len` bytes.
pub fn slice_blocks(slice_id: u64, slice_len: u32, block_bytes: u32) -> impl Iterator<Item = BlockName> {
    (0..slice_len.div_ceil(block_bytes)).map(move |index| {
        let len = block_bytes.min(slice_len - index * block_bytes);
        BlockName { slice_id, index, len }
    })
}

/// Names of all blocks of a slice of `slice_len` bytes.
pub fn slice_keys(slice_id: u64, slice_len: u32, block_bytes: u32) -> Vec<String> {
    slice_blocks(slice_id, slice_len, block_bytes).map(|block| block.key()).collect()
}

/// The prefix of a volume's objects inside its bucket.
pub fn volume_prefix(settings: &pb::VolumeSettings) -> String {
    let chosen = settings.storage.as_ref().and_then(|storage| storage.options.get(PREFIX));
    chosen.cloned().unwrap_or_else(|| {
        let start = settings.uuid.get(..4).unwrap_or(&settings.uuid);
        format!("{}-{}/", settings.name, hex::encode(start))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_block_is_named_by_slice_index_and_length() {
        assert_eq!(block_key((7 << 32) | 12, 3, 4096), "chunks/30064/771/30064771084_3_4096");
        assert_eq!(block_key(1_234_567, 0, 9), "chunks/1/1234/1234567_0_9", "as JuiceFS names it");
        assert_eq!(block_len("chunks/30064/771/30064771084_3_4096"), 4096);
        assert_eq!((block_len("proof/0123"), block_len("a_9999999999999")), (0, 0));
    }

    #[test]
    fn only_a_name_that_we_would_give_is_a_blocks() {
        let name = BlockName { slice_id: (7 << 32) | 12, index: 3, len: 4096 };
        assert_eq!(BlockName::parse(&name.key()), Some(name));
        for key in [
            "chunks/30064/771/30064771084_3",
            "chunks/30064/772/30064771084_3_4096",
            "chunks/30064/771/030064771084_3_4096",
            "chunks/30064/771/30064771084_3_4096_1",
            "chunks/30064/771/30064771084_3_4096.tmp",
            "chunks/30064/0771/30064771084_3_4096",
            "chunks/30064/771/30064771084_+3_4096",
            "chunks/30064/771/30064771084__4096",
            "chunks/30064/771/30064771084_3_4294967296",
            "30064771084_3_4096",
            "",
        ] {
            assert_eq!(BlockName::parse(key), None, "{key}");
        }
    }

    #[test]
    fn the_last_block_of_a_slice_is_short() {
        assert_eq!(slice_keys(5, 100, 64), ["chunks/0/0/5_0_64", "chunks/0/0/5_1_36"]);
        assert_eq!(slice_keys(5, 128, 64), ["chunks/0/0/5_0_64", "chunks/0/0/5_1_64"]);
        assert!(slice_keys(5, 0, 64).is_empty());
    }

    #[test]
    fn a_volume_prefix_is_name_and_eight_hex_digits() {
        let uuid = bytes::Bytes::from_static(&[0xab, 1, 2, 3, 4, 5]);
        let mut settings = pb::VolumeSettings { name: "home".into(), uuid, ..Default::default() };
        assert_eq!(volume_prefix(&settings), "home-ab010203/");
        settings.storage.get_or_insert_default().options.insert(PREFIX.into(), "myjfs/".into());
        assert_eq!(volume_prefix(&settings), "myjfs/");
    }
}
