//! Reads the JSON of `juicefs dump`, so that a volume of JuiceFS becomes one of Holdfast with its objects in place. It
//! notes what becomes of things that Holdfast does not have. The tree is read as a stream: memory grows with its depth.

use super::convert::{Attr, Begun, Converter, Dir, DumpedAcl, Position, Quota, Slice};
use crate::transfer::load::sink::{Head, Sink};
use holdfast_blocks::codec::formats::{self, Formats};
use holdfast_blocks::codec::juicefs_key;
use holdfast_common::error::{ClientError, Failed};
use holdfast_proto::account::Account;
use holdfast_proto::limits::{INLINE_BYTES_MAX, TRASH_DAYS_MAX};
use holdfast_proto::xattr::{ACL_ACCESS, ACL_DEFAULT};
use holdfast_proto::{ROOT_INO, TRASH_INO, pb};
use percent_encoding::percent_decode_str;
use serde::Deserialize;
use serde::de::{DeserializeSeed, Deserializer, Error, IgnoredAny, MapAccess, Visitor};
use std::collections::HashMap;
use std::fmt;
use std::io::Read;

/// The part of JuiceFS's settings that matters here.
#[derive(Debug, Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct Setting {
    name: String,
    /// KiB.
    block_size: u32,
    compression: String,
    shards: u32,
    hash_prefix: bool,
    encrypt_key: String,
    encrypt_algo: String,
    capacity: u64,
    inodes: u64,
    trash_days: u32,
    storage_class: String,
    /// Mbps.
    upload_limit: i64,
    download_limit: i64,
    ranger_rest_url: String,
}

impl Setting {
    /// Sends the settings. The quota of the root limits the whole volume, and the others directories, by inode.
    ///
    /// # Errors
    /// The objects cannot be read in place, or the command is ending.
    pub fn start(&self, mut quotas: HashMap<u64, Quota>, tree: &mut Converter<'_>) -> Result<(), ClientError> {
        let mut head = self.head().map_err(ClientError::Failed)?;
        if let Some(quota) = quotas.remove(&ROOT_INO) {
            quota.limit(&mut head);
        }
        tree.start(head, quotas)
    }

    /// Sends what remains after the files.
    ///
    /// # Errors
    /// The command is ending.
    pub fn end(&self, tree: Converter<'_>) -> Result<(), ClientError> {
        self.notes().try_for_each(|note| tree.sink.note(note))?;
        tree.end()
    }

    /// # Errors
    /// The objects cannot be read in place.
    pub(crate) fn head(&self) -> Result<Head, String> {
        if self.name.is_empty() {
            return Err("the dump does not name its volume (Setting.Name)".to_owned());
        }
        let cannot = |what: &str| {
            let way_out = "copy the files from a mount of JuiceFS to a mount of a new volume";
            Err(format!("the objects of \"{}\" are {what}, which Holdfast cannot read: {way_out}", self.name))
        };
        let juicefs_codec = match self.compression.to_ascii_lowercase().as_str() {
            "" | "none" => None,
            codec => match codec.parse() {
                Ok(codec) => Some(codec),
                Err(_) => return cannot(&format!("compressed ({})", self.compression)),
            },
        };
        let (mut storage, juicefs_sealed) = (pb::Storage::default(), !self.encrypt_key.is_empty());
        if juicefs_sealed {
            let name = if self.encrypt_algo.is_empty() { juicefs_key::DEFAULT_ALGORITHM } else { &self.encrypt_algo };
            if juicefs_key::algorithm(name).is_none() {
                return cannot(&format!("encrypted ({name})"));
            }
            storage.options.insert(formats::JUICEFS_CIPHER.to_owned(), name.to_owned());
        }
        if self.shards > 1 {
            return cannot("spread over several buckets (--shards)");
        }
        Formats { codec: None, juicefs_codec, juicefs_hashed: self.hash_prefix, juicefs_sealed }.set(&mut storage);
        Ok(Head {
            prefix: format!("{}/", self.name),
            block_size: self.block_size.saturating_mul(1024),
            capacity_bytes: self.capacity,
            inodes_max: self.inodes,
            trash_days: self.trash_days.min(TRASH_DAYS_MAX),
            // The default of a new volume.
            inline_max: INLINE_BYTES_MAX,
            next_session: 0,
            formats: formats::options_of(&storage),
            settings: None,
        })
    }

    /// What becomes of settings that Holdfast does not have.
    fn notes(&self) -> impl Iterator<Item = String> {
        let class = &self.storage_class;
        [
            (self.trash_days > TRASH_DAYS_MAX, format!("the trash keeps files for {TRASH_DAYS_MAX} days at most")),
            (!class.is_empty(), format!("new objects get the bucket's default storage class, and not {class}")),
            (
                self.upload_limit > 0 || self.download_limit > 0,
                "the bandwidth is not limited: `holdfast config` has --upload-limit and --download-limit".to_owned(),
            ),
            (!self.ranger_rest_url.is_empty(), "the rules of Apache Ranger are not taken over".to_owned()),
        ]
        .into_iter()
        .filter_map(|(is_so, note)| is_so.then_some(note))
    }
}

pub(crate) const REMOVED: &str = "removed files that JuiceFS had not deleted yet are not taken over; `holdfast gc --adopt \
                           --delete` deletes their objects";

/// Removed files that a session had open.
#[derive(Debug, Deserialize)]
struct Sustained {
    inodes: Option<Vec<IgnoredAny>>,
}

/// The whole dump. Returns whether it has a tree.
struct Dump<'a>(&'a mut Sink);

impl<'de> Visitor<'de> for Dump<'_> {
    type Value = bool;
    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("the JSON of `juicefs dump`")
    }
    fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<bool, A::Error> {
        let (mut tree, mut has_files) = (Converter::new(self.0), false);
        let (mut setting, mut quotas) = (None, HashMap::<u64, Quota>::new());
        while let Some(key) = map.next_key::<String>()? {
            match (key.as_str(), &setting) {
                ("Setting", None) => setting = Some(map.next_value::<Setting>()?),
                ("Sustained", _) => {
                    let sessions = map.next_value::<Option<Vec<Sustained>>>()?.unwrap_or_default();
                    tree.note(sessions.iter().flat_map(|session| &session.inodes).map(Vec::len).sum(), REMOVED);
                }
                ("DelFiles", _) => {
                    tree.note(map.next_value::<Option<Vec<IgnoredAny>>>()?.map_or(0, |all| all.len()), REMOVED)
                }
                ("Quotas", _) => quotas = map.next_value::<Option<_>>()?.unwrap_or_default(),
                ("UserQuotas" | "GroupQuotas", _) => {
                    let account = if key == "UserQuotas" { Account::User } else { Account::Group };
                    let all = map.next_value::<Option<HashMap<u32, Quota>>>()?.unwrap_or_default();
                    all.into_iter().for_each(|(id, quota)| tree.limit(account(id), quota));
                }
                ("FSTree", Some(setting)) if !has_files => {
                    setting.start(std::mem::take(&mut quotas), &mut tree).map_err(A::Error::custom)?;
                    map.next_value_seed(Entry { tree: &mut tree, place: Position::Top(ROOT_INO) })?;
                    has_files = true;
                }
                ("Trash", _) if has_files => {
                    map.next_value_seed(Entry { tree: &mut tree, place: Position::Top(TRASH_INO) })?
                }
                _ => drop(map.next_value::<IgnoredAny>()?),
            }
        }
        setting.unwrap_or_default().end(tree).map_err(A::Error::custom)?;
        Ok(has_files)
    }
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
struct Chunk {
    index: u32,
    slices: Option<Vec<Slice>>,
}

#[derive(Debug, Deserialize)]
struct Xattr {
    name: String,
    value: String,
}

/// JuiceFS writes only the first byte of U+FFFD. A name that is not UTF-8 can really have that byte.
const CUT_CHARACTER: &str = "%EF";
const CUT_NAMES: &str = "names or link targets may be damaged, because JuiceFS's JSON cuts the character U+FFFD: \
                         `juicefs dump --binary` keeps it";

/// JuiceFS writes `%XX` for bytes that JSON cannot have.
fn unescape(text: &str) -> Vec<u8> {
    percent_decode_str(text).collect()
}

/// A file or directory, with everything below it.
struct Entry<'a, 'b> {
    tree: &'a mut Converter<'b>,
    place: Position,
}

impl<'de> DeserializeSeed<'de> for Entry<'_, '_> {
    type Value = ();
    fn deserialize<D: Deserializer<'de>>(self, input: D) -> Result<(), D::Error> {
        input.deserialize_map(self)
    }
}

impl<'de> Visitor<'de> for Entry<'_, '_> {
    type Value = ();
    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a file or directory")
    }
    fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<(), A::Error> {
        let tree = self.tree;
        let mut begun = None;
        while let Some(key) = map.next_key::<String>()? {
            if key == "attr" {
                let attr: Attr = map.next_value()?;
                begun = Some(tree.begin(&attr, &self.place).map_err(A::Error::custom)?);
                continue;
            }
            let begun: Begun = begun.ok_or_else(|| A::Error::custom("an entry does not begin with \"attr\""))?;
            let ino = begun.dir.ino;
            match key.as_str() {
                "entries" => map.next_value_seed(Entries { tree, dir: begun.dir })?,
                _ if !begun.is_new => drop(map.next_value::<IgnoredAny>()?),
                "symlink" => {
                    let target = map.next_value::<String>()?;
                    tree.note(usize::from(target.contains(CUT_CHARACTER)), CUT_NAMES);
                    tree.symlink(ino, unescape(&target).into()).map_err(A::Error::custom)?;
                }
                "chunks" => {
                    for Chunk { index, slices } in map.next_value::<Option<Vec<Chunk>>>()?.unwrap_or_default() {
                        let slices = slices.unwrap_or_default().into_iter();
                        tree.chunk(ino, index, slices).map_err(A::Error::custom)?;
                    }
                }
                "xattrs" => {
                    for Xattr { name, value } in map.next_value::<Option<Vec<Xattr>>>()?.unwrap_or_default() {
                        tree.xattr(ino, name.into(), unescape(&value).into()).map_err(A::Error::custom)?;
                    }
                }
                "posix_acl_access" | "posix_acl_default" => {
                    let name = if key == "posix_acl_access" { ACL_ACCESS } else { ACL_DEFAULT };
                    let acl = map.next_value::<Option<DumpedAcl>>()?;
                    acl.map_or(Ok(()), |acl| tree.acl(begun, name, &acl)).map_err(A::Error::custom)?;
                }
                _ => drop(map.next_value::<IgnoredAny>()?),
            }
        }
        Ok(())
    }
}

/// The entries of a directory, by name.
struct Entries<'a, 'b> {
    tree: &'a mut Converter<'b>,
    dir: Dir,
}

impl<'de> DeserializeSeed<'de> for Entries<'_, '_> {
    type Value = ();
    fn deserialize<D: Deserializer<'de>>(self, input: D) -> Result<(), D::Error> {
        input.deserialize_map(self)
    }
}

impl<'de> Visitor<'de> for Entries<'_, '_> {
    type Value = ();
    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("the entries of a directory")
    }
    fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<(), A::Error> {
        while let Some(name) = map.next_key::<String>()? {
            self.tree.note(usize::from(name.contains(CUT_CHARACTER)), CUT_NAMES);
            let place = Position::In { dir: self.dir, name: unescape(&name).into() };
            map.next_value_seed(Entry { tree: &mut *self.tree, place })?;
        }
        Ok(())
    }
}

/// # Errors
/// The text is not a dump of JuiceFS, or its objects cannot be read in place.
pub fn read(input: impl Read, sink: &mut Sink) -> Result<(), ClientError> {
    let mut json = serde_json::Deserializer::from_reader(input);
    // Each directory is two levels of JSON. The thread has a stack for the deepest tree.
    json.disable_recursion_limit();
    match (&mut json).deserialize_map(Dump(sink)) {
        Ok(true) => Ok(()),
        Ok(false) => Err(ClientError::Failed("the dump of JuiceFS has no files (FSTree)".to_owned())),
        Err(error) => Err(Failed::new("the dump cannot be loaded", error).into()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::transfer::load::sink::Item;
    use holdfast_proto::pb::{self, dump_record::Record};

    fn read_items(text: &str) -> Result<Vec<Item>, String> {
        let (mut sink, mut found) = Sink::new(1000);
        read(text.as_bytes(), &mut sink).map_err(|error| error.to_string())?;
        Ok(std::iter::from_fn(|| found.try_recv().ok()).collect())
    }

    fn read_all(setting: &str, tree: &str) -> Result<Vec<Record>, String> {
        let text =
            format!(r#"{{"Setting": {setting}, "Counters": {{"nextChunk": 9}}, "FSTree": {tree}, "Trash": {{}}}}"#);
        Ok(read_items(&text)?.into_iter().filter_map(Item::record).collect())
    }

    const SETTING: &str = r#"{"Name": "myjfs", "BlockSize": 4096, "Compression": "none"}"#;

    #[test]
    fn a_tree_becomes_records_and_a_file_with_two_names_comes_once() {
        let file = r#"{"attr": {"inode": 7, "type": "regular", "mode": 420, "nlink": 2, "length": 5},
            "xattrs": [{"name": "user.x", "value": "a%00"}],
            "chunks": [{"index": 0, "slices": [{"id": 3, "size": 9, "len": 9}, {"id": 4, "size": 2, "len": 2, "pos": 1}]}]}"#;
        let tree = format!(
            r#"{{"attr": {{"inode": 1, "type": "directory", "mode": 511, "nlink": 2}}, "entries": {{
            "a%FF": {file}, "b": {file}, "l": {{"attr": {{"inode": 8, "type": "symlink", "nlink": 1}}, "symlink": "x%25"}}}}}}"#
        );
        let records = read_all(SETTING, &tree).expect("reads");
        let names = records.iter().filter_map(|record| match record {
            Record::Name(name) => Some((name.ino, name.name.to_vec())),
            _ => None,
        });
        let names = names.collect::<Vec<_>>();
        assert_eq!(names, [(7, b"a\xff".to_vec()), (7, b"b".to_vec()), (8, b"l".to_vec())]);
        let pieces = records.iter().filter_map(|record| match record {
            Record::Piece(piece) => piece.slice.as_ref().map(|slice| (slice.slice_id, slice.chunk_offset, slice.len)),
            _ => None,
        });
        assert_eq!(pieces.collect::<Vec<_>>(), [(3, 0, 1), (4, 1, 2), (3, 3, 6)]);
        assert!(records.contains(&Record::Shared(pb::DumpShared { slice_id: 3, pieces: 2 })));
        assert!(records.contains(&Record::Symlink(pb::DumpSymlink { ino: 8, target: "x%".into() })));
        assert_eq!(records.iter().filter(|record| matches!(record, Record::Inode(_))).count(), 3);
    }

    #[test]
    fn objects_that_cannot_be_read_are_refused_by_name() {
        let tree = r#"{"attr": {"inode": 1, "type": "directory"}}"#;
        let refused = |setting: &str| read_all(setting, tree).expect_err("refused");
        assert!(refused(r#"{"Name": "j", "Compression": "brotli"}"#).contains("compressed (brotli)"));
        assert!(refused(r#"{"Name": "j", "EncryptKey": "x", "EncryptAlgo": "sm4gcm"}"#).contains("(sm4gcm)"));
        assert!(refused(r#"{"Name": "j", "Shards": 2}"#).contains("--shards"));
        assert!(read_all("[]", tree).is_err() && read_all(SETTING, r#"{"entries": {}}"#).is_err());
    }
    #[test]
    fn quotas_and_the_trash_come_along_and_the_rest_is_noted() {
        let dir = |inode: u64, entries: &str| {
            format!(r#"{{"attr": {{"inode": {inode}, "type": "directory", "mode": 365}}, "entries": {{{entries}}}}}"#)
        };
        let file = r#"{"attr": {"inode": 4, "type": "regular", "mode": 416, "nlink": 1, "flags": 1}, "chunks": null,
            "xattrs": [{"name": "s3-etag", "value": "x"}],
            "posix_acl_access": {"owner": 6, "group": 4, "other": 0, "mask": 65535, "users": null, "groups": null}}"#;
        let tree = dir(1, &format!(r#""a": {}"#, dir(2, &format!(r#""b": {}, "f": {file}"#, dir(3, "")))));
        let removed = r#""1-9-x": {"attr": {"inode": 9, "type": "regular"}}"#;
        let trash = dir(1 << 63, &format!(r#""2026-12-22-21": {}"#, dir((1 << 63) + 1, removed)));
        let text = format!(
            r#"{{"Setting": {{"Name": "j", "BlockSize": 64, "Capacity": 100, "TrashDays": 9999, "UploadLimit": 5}},
            "Sustained": [{{"sid": 1, "inodes": [7, 8]}}], "DelFiles": [{{"inode": 6}}], "GroupQuotas": null,
            "UserQuotas": {{"5": {{"maxSpace": 1, "maxInodes": 1}}}},
            "GroupQuotas": {{"5": {{"maxSpace": -1, "maxInodes": 2}}, "6": {{"maxSpace": -1, "maxInodes": -1}}}},
            "Quotas": {{"1": {{"maxSpace": 50, "maxInodes": -1}}, "2": {{"maxSpace": 7, "maxInodes": -1}},
                "3": {{"maxSpace": 0, "maxInodes": 5}}}},
            "FSTree": {tree}, "Trash": {trash}}}"#
        );
        let (mut quotas, mut accounts, mut names, mut notes) = (Vec::new(), Vec::new(), Vec::new(), Vec::new());
        let mut attributes = Vec::new();
        for item in read_items(&text).expect("reads") {
            match item {
                Item::Head(head) => assert_eq!((head.capacity_bytes, head.trash_days), (50, TRASH_DAYS_MAX)),
                Item::Record(Record::Inode(attr)) => quotas.push((attr.ino, attr.quota)),
                Item::Record(Record::Name(name)) => names.push((name.parent, name.ino)),
                Item::Record(Record::Quota(quota)) => accounts.extend(Account::of(quota.ino)),
                // Of an ACL, a mode says the same.
                Item::Record(Record::Xattr(xattr)) => attributes.push((xattr.ino, xattr.name)),
                Item::Record(_) => {}
                Item::Extent(extent) => unreachable!("the root is inode 1: {extent:?}"),
                Item::Note(note) => notes.push(note),
            }
        }
        assert_eq!(accounts, [Account::User(5), Account::Group(5)]);
        assert_eq!(attributes, [(4, "system.holdfast.immutable".into())]);
        // 2026-12-22 21:00 UTC is hour 499 437 since 1970.
        let hour = TRASH_INO + 1 + 499_437;
        assert_eq!(quotas, [(1, 0), (2, 2), (3, 3), (4, 2), (TRASH_INO, 0), (hour, 0), (9, 0)]);
        assert_eq!(names, [(1, 2), (2, 3), (2, 4), (TRASH_INO, hour), (hour, 9)]);
        for part in ["3650 days", "bandwidth", "s3-etag", "not deleted yet", "alone (1)"] {
            assert!(notes.iter().any(|note| note.contains(part)), "{part}: {notes:?}");
        }
        assert!(notes.iter().any(|note| note.ends_with("(3)")), "{notes:?}");
    }
}
