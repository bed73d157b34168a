//! What S3 knows of an object and a file does not have: its ETag, its headers and the metadata of users. Extended
//! attributes have all of it.

use holdfast_proto::pb;
use s3s::crypto::{Checksum as _, Md5};
use s3s::dto::{ETag, Timestamp};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

/// Name of the attribute.
pub(crate) const XATTR: &[u8] = b"user.s3";
/// The header x-amz-meta-NAME is the attribute with this prefix and NAME.
pub(crate) const METADATA_PREFIX: &str = "user.s3.";
/// Names and values of an object's metadata together.
pub(crate) const METADATA_BYTES_MAX: usize = 8 << 10;
/// Metadata in which rclone and s3cmd describe an object's contents. They trust it more than its ETag and time.
pub(crate) const OF_CONTENTS: [&str; 3] = ["mtime", "md5chksum", "s3cmd-attrs"];
const MD5_OF_NOTHING: &str = "d41d8cd98f00b204e9800998ecf8427e";
/// The end of the year 9999. HTTP has no later dates.
const SECONDS_MAX: i64 = 253_402_300_799;

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct ObjectInfo {
    #[serde(skip_serializing_if = "String::is_empty")]
    pub etag: String,
    /// The data version to which the ETag belongs. A mount may have written since.
    #[serde(skip_serializing_if = "is_zero")]
    pub version: u64,
    /// The inode and the size of that file. A copy on a mount gets this attribute too, and may reach the same version.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub file: Option<(u64, u64)>,
    /// The file's mtime at that version. A clone and the load of a dump keep it, and give the file another version.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub mtime: Option<(i64, u32)>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub content_type: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub content_encoding: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub content_disposition: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub content_language: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub cache_control: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub expires: Option<Timestamp>,
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub tags: BTreeMap<String, String>,
    /// Each entry has an attribute of its own. Older objects have them here.
    #[serde(skip_serializing)]
    pub metadata: BTreeMap<String, String>,
    /// Of an upload in parts: the key that it will have.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub key: Option<String>,
    /// Of an upload in parts: the inode of its account's directory. 0: the root.
    #[serde(skip_serializing_if = "is_zero")]
    pub root: u64,
    /// Of an upload in parts: the user who has begun it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub uid: Option<u32>,
    /// Of a copied part: the widest mode that a new object with its bytes may have.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub mode: Option<u32>,
    /// Of an upload in parts: the checksum that each part stores, and COMPOSITE or FULL_OBJECT.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub checksum_algorithm: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub checksum_type: Option<String>,
    /// Checksums in Base64, by the name of the algorithm. Read that of an object with `ObjectChecksum::stored`.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub sums: BTreeMap<String, String>,
    /// The upload in parts that made an object.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub upload: Option<String>,
    /// Of a directory: a put has made it, and it goes with its last object.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub is_implied: bool,
    /// Of an implied directory: `Tree::rights_sum` when it was made.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub rights: Option<u32>,
    /// Of a directory: a client has put it, as an object whose key ends with a slash.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub is_object: bool,
    /// Of a directory: a client has deleted that object, or the last key in it. So it is no key, even if it is empty.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub is_deleted: bool,
}

fn is_zero(number: &u64) -> bool {
    *number == 0
}

impl ObjectInfo {
    /// What somebody else has written there counts as nothing.
    pub fn parse(value: &[u8]) -> ObjectInfo {
        serde_json::from_slice(value).unwrap_or_default()
    }

    pub fn encode(&self) -> Vec<u8> {
        serde_json::to_vec(self).unwrap_or_default()
    }

    /// Ties the ETag to the present bytes of a file.
    pub(crate) fn for_file(self, attr: &pb::Attr) -> ObjectInfo {
        ObjectInfo { version: attr.data_version, file: Some((attr.ino, attr.size)), mtime: exact_mtime(attr), ..self }
    }

    fn is_of(&self, attr: &pb::Attr) -> bool {
        self.version == attr.data_version && self.file.is_none_or(|file| file == (attr.ino, attr.size))
    }

    /// Drops the headers that describe earlier contents of a file.
    pub(crate) fn drop_outdated(&mut self, attr: &pb::Attr) {
        let is_clone = self.mtime == exact_mtime(attr) && self.file.is_none_or(|(_, size)| size == attr.size);
        if attr.kind() == pb::FileKind::Regular && !self.etag.is_empty() && !self.is_of(attr) && !is_clone {
            self.metadata.retain(|name, _| !OF_CONTENTS.contains(&name.as_str()));
            self.content_encoding = None;
        }
    }

    /// The ETag of a file. One that a mount has written gets one that changes with its data. It looks like that of an
    /// upload in parts, so nobody takes it for an MD5.
    pub(crate) fn etag_of(&self, attr: &pb::Attr) -> ETag {
        // Gateways before version 0.9 have not stored the file.
        let is_same_file = self.file.is_some() || self.mtime.is_none_or(|mtime| Some(mtime) == exact_mtime(attr));
        let is_known = !self.etag.is_empty() && self.is_of(attr) && is_same_file;
        ETag::Strong(if attr.kind() == pb::FileKind::Directory {
            MD5_OF_NOTHING.to_owned()
        } else if is_known {
            self.etag.clone()
        } else {
            format!("{}-1", version_tag(attr))
        })
    }
}

/// Names one version of a file's bytes. A restore keeps all its inputs. Restored volumes can reach the same inode
/// numbers and versions with other bytes, so the times count too.
pub(crate) fn version_tag(attr: &pb::Attr) -> String {
    let [born, modified] = [attr.btime, attr.mtime].map(Option::unwrap_or_default);
    let times = [born, modified].map(|time| [time.sec.cast_unsigned(), time.nsec.into()]).concat();
    let numbers = [attr.ino, attr.data_version, attr.size].into_iter().chain(times);
    tag_of(&numbers.flat_map(u64::to_le_bytes).collect::<Vec<_>>())
}

/// 32 hexadecimal digits that stand for these bytes.
pub(crate) fn tag_of(bytes: &[u8]) -> String {
    format!("{:032x}", u128::from_be_bytes(Md5::checksum(bytes)))
}

/// The nearest time that HTTP can name.
pub fn time(time: Option<pb::TimeSpec>) -> SystemTime {
    UNIX_EPOCH + Duration::from_secs(time.unwrap_or_default().sec.clamp(0, SECONDS_MAX).unsigned_abs())
}

pub(crate) fn exact_mtime(attr: &pb::Attr) -> Option<(i64, u32)> {
    attr.mtime.map(|time| (time.sec, time.nsec))
}

pub fn modified(attr: &pb::Attr) -> Timestamp {
    time(attr.mtime).into()
}

/// The metadata among extended attributes, as far as headers can carry it.
pub fn metadata(xattrs: &[(bytes::Bytes, bytes::Bytes)]) -> impl Iterator<Item = (String, String)> {
    let mut room = METADATA_BYTES_MAX;
    xattrs.iter().filter_map(move |(name, value)| {
        let name = hyper::header::HeaderName::from_bytes(name.strip_prefix(METADATA_PREFIX.as_bytes())?).ok()?;
        let value = std::str::from_utf8(value).ok()?;
        room = room.checked_sub(name.as_str().len() + value.len())?;
        Some((name.to_string(), value.to_owned()))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_etag_belongs_to_the_data_that_it_was_made_of() {
        let info = ObjectInfo { etag: "abc".into(), version: 7, ..ObjectInfo::default() };
        let info = ObjectInfo::parse(&info.encode());
        let attr = |data_version| pb::Attr { ino: 5, data_version, ..pb::Attr::default() };
        assert_eq!(info.etag_of(&attr(7)), ETag::Strong("abc".into()));
        assert_ne!(info.etag_of(&attr(8)), info.etag_of(&attr(9)));
        let placed = info.for_file(&attr(7));
        assert_eq!(placed.etag_of(&attr(7)), ETag::Strong("abc".into()));
        assert_ne!(placed.etag_of(&pb::Attr { ino: 6, ..attr(7) }), ETag::Strong("abc".into()));
        assert_eq!(ObjectInfo::parse(b"nonsense"), ObjectInfo::default());
    }
}
