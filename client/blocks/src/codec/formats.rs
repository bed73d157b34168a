//! Formats: options of a volume's storage that say how its objects are stored.

use super::frames::Codec;
use crate::keys::{BLOCKS_PREFIX, BlockName};
use holdfast_proto::{pb, slice_id};
use std::collections::BTreeMap;
use std::str::FromStr;

/// How new blocks are compressed.
const COMPRESS: &str = "compress";
/// How JuiceFS has compressed the blocks that were there before.
const JUICEFS_COMPRESS: &str = "juicefs_compress";
/// JuiceFS has named them with `--hash-prefix`.
const JUICEFS_HASHED: &str = "juicefs_hash_prefix";
/// The encrypted data key. After it comes ` <first session>:<salt>` for each restore, oldest first. They share the
/// option so that no program copies the key without them.
pub const DATA_KEY: &str = "data_key";
/// For a volume that JuiceFS has encrypted: the name of its algorithm, and its RSA key under the data key.
pub const JUICEFS_CIPHER: &str = "juicefs_cipher";
pub(crate) const JUICEFS_KEY: &str = "juicefs_key";

/// Clients before 0.2 take every value but true and false for an error, and so refuse a volume that they cannot read.
pub const VERIFY: &str = "verify_puts";
pub(crate) const GUARD: &str = "no: Holdfast reads the objects of this volume from version 0.2 on";
/// Clients before 0.3 know only the first keystream of a volume (cipher.rs).
pub(crate) const GUARD_STREAMS: &str = "no: Holdfast reads this restored volume from version 0.3 on";
/// Clients before 0.3 would look for imported files in the volume's own bucket.
pub(crate) const GUARD_IMPORTS: &str = "no: Holdfast reads this volume with imported files from version 0.3 on";
/// What somebody has chosen for VERIFY.
const VERIFY_CHOSEN: &str = "puts_verified";

/// What users choose for new objects: a codec, or "none".
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Compression(pub Option<Codec>);

impl FromStr for Compression {
    type Err = String;

    fn from_str(text: &str) -> Result<Compression, String> {
        let is_none = text.eq_ignore_ascii_case("none");
        Ok(Compression(if is_none { None } else { Some(text.parse().map_err(|why| format!("{why}, or none"))?) }))
    }
}

/// The formats of a volume.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Formats {
    pub codec: Option<Codec>,
    pub juicefs_codec: Option<Codec>,
    pub juicefs_hashed: bool,
    /// JuiceFS has encrypted its blocks. key.rs keeps its key.
    pub juicefs_sealed: bool,
}

impl Formats {
    /// # Errors
    /// The option that is wrong.
    pub fn of(storage: &pb::Storage) -> Result<Formats, String> {
        let codec = |name: &str| {
            let wrong = |why| format!("storage option {name}: {why}");
            storage.options.get(name).map(|text| text.parse::<Codec>().map_err(wrong)).transpose()
        };
        let juicefs_hashed = storage.options.contains_key(JUICEFS_HASHED);
        let juicefs_sealed = storage.options.contains_key(JUICEFS_CIPHER);
        Ok(Formats { codec: codec(COMPRESS)?, juicefs_codec: codec(JUICEFS_COMPRESS)?, juicefs_hashed, juicefs_sealed })
    }

    /// Whether the objects of JuiceFS differ from their blocks.
    pub(crate) fn juicefs_encodes(self) -> bool {
        self.juicefs_codec.is_some() || self.juicefs_sealed
    }

    /// The name of a block in the store. JuiceFS gives other names with `--hash-prefix`.
    pub fn key_in_store(self, name: BlockName) -> String {
        let id = slice_id::in_store(name.slice_id);
        match self.juicefs_hashed && slice_id::is_foreign(name.slice_id) {
            true => format!("{BLOCKS_PREFIX}/{:02X}/{}/{id}_{}_{}", id % 256, id / 1_000_000, name.index, name.len),
            false => name.key(),
        }
    }

    /// Adds them to a storage.
    pub fn set(self, storage: &mut pb::Storage) {
        let options = [
            (COMPRESS, self.codec.map(|codec| codec.to_string())),
            (JUICEFS_COMPRESS, self.juicefs_codec.map(|codec| codec.to_string())),
            (JUICEFS_HASHED, self.juicefs_hashed.then(|| "true".to_owned())),
        ];
        for (name, value) in options {
            match value {
                Some(value) => drop(storage.options.insert(name.to_owned(), value)),
                None => drop(storage.options.remove(name)),
            }
        }
        // What is written stays, also when compression is turned off.
        if self != Formats::default() {
            guard(storage);
        }
    }
}

/// From here on, clients before 0.2 refuse the volume.
pub fn guard(storage: &mut pb::Storage) {
    if !is_guarded(storage) {
        let chosen = storage.options.insert(VERIFY.to_owned(), GUARD.to_owned());
        storage.options.extend(chosen.map(|chosen| (VERIFY_CHOSEN.to_owned(), chosen)));
    }
}

/// From here on, clients before 0.3 refuse the volume.
pub fn guard_imports(storage: &mut pb::Storage) {
    guard(storage);
    storage.options.insert(VERIFY.to_owned(), GUARD_IMPORTS.to_owned());
}

/// The option that says whether puts are verified.
pub fn verify_name(storage: &pb::Storage) -> &'static str {
    if is_guarded(storage) { VERIFY_CHOSEN } else { VERIFY }
}

pub fn is_encrypted(storage: &pb::Storage) -> bool {
    storage.options.contains_key(DATA_KEY)
}

pub fn lacks_juicefs_key(storage: &pb::Storage) -> bool {
    storage.options.contains_key(JUICEFS_CIPHER) && !storage.options.contains_key(JUICEFS_KEY)
}

/// Whether new objects have a header (frames.rs).
pub fn has_frames(storage: &pb::Storage) -> bool {
    storage.options.contains_key(COMPRESS) || is_encrypted(storage)
}

/// Whether clients before 0.2 cannot read the volume.
pub fn is_guarded(storage: &pb::Storage) -> bool {
    storage.options.get(VERIFY).is_some_and(|value| [GUARD, GUARD_STREAMS, GUARD_IMPORTS].contains(&value.as_str()))
}

/// The options that belong to the objects, and go with them into backups and dumps.
pub fn options_of(storage: &pb::Storage) -> BTreeMap<String, String> {
    let names = [COMPRESS, JUICEFS_COMPRESS, JUICEFS_HASHED, DATA_KEY, JUICEFS_CIPHER, JUICEFS_KEY];
    let named = names.into_iter().chain(is_guarded(storage).then_some(VERIFY));
    named.filter_map(|name| Some((name.to_owned(), storage.options.get(name)?.clone()))).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn older_clients_refuse_a_volume_that_has_ever_been_compressed() {
        let mut storage =
            pb::Storage { options: [(VERIFY.to_owned(), "true".to_owned())].into(), ..Default::default() };
        assert!(options_of(&storage).is_empty() && !is_guarded(&storage));
        Formats { codec: Some(Codec::Lz4), ..Formats::default() }.set(&mut storage);
        assert_eq!(Formats::of(&storage).expect("parses").codec, Some(Codec::Lz4));
        Formats::default().set(&mut storage);
        assert_eq!(Formats::of(&storage), Ok(Formats::default()));
        assert_eq!(storage.options[verify_name(&storage)], "true");
        let mut copy = pb::Storage { options: options_of(&storage).into_iter().collect(), ..Default::default() };
        assert!(is_guarded(&copy));
        copy.options.insert(COMPRESS.to_owned(), "gzip".to_owned());
        assert!(Formats::of(&copy).expect_err("unknown").contains("compress"));
    }
}
