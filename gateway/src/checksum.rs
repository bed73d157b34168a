//! Pure: the checksum that an object stores. It is returned only for the data from which it was computed.

use crate::algorithm::{Algorithm, HEADER_PREFIX};
use crate::object_info::ObjectInfo;
use holdfast_proto::pb;
use hyper::header::{HeaderMap, HeaderName, HeaderValue};
use s3s::dto::{Checksum, ChecksumType};
use s3s::xml::{SerResult, SerializeContent, Serializer};
use std::collections::BTreeMap;

/// The entry of `ObjectInfo::sums` with the ETag of the summed data. A gateway of version 0.7 copies `sums` unchecked,
/// but gives the copy of a changed file another ETag.
const ETAG: &str = "etag";

pub struct ObjectChecksum {
    pub algorithm: Algorithm,
    /// In Base64. A composite checksum ends with a hyphen and the number of parts.
    pub value: String,
}

impl ObjectChecksum {
    pub fn stored(attr: &pb::Attr, info: &ObjectInfo) -> Option<ObjectChecksum> {
        if info.sums.get(ETAG)? != info.etag_of(attr).value() {
            return None;
        }
        let mut sums = info.sums.iter();
        sums.find_map(|(name, value)| Some(ObjectChecksum { algorithm: Algorithm::named(name)?, value: value.clone() }))
    }

    /// The `ObjectInfo::sums` of an object with this ETag.
    pub(crate) fn to_store(&self, etag: &str) -> BTreeMap<String, String> {
        [(self.algorithm.name().to_owned(), self.value.clone()), (ETAG.to_owned(), etag.to_owned())].into()
    }

    pub fn kind(&self) -> &'static str {
        if self.value.contains('-') { ChecksumType::COMPOSITE } else { ChecksumType::FULL_OBJECT }
    }

    /// None: a user of a mount has stored a value that no header can have.
    pub fn header(&self) -> Option<(HeaderName, HeaderValue)> {
        let name = format!("{HEADER_PREFIX}{}", self.algorithm.name());
        Some((name.parse().ok()?, self.value.parse().ok()?))
    }

    /// GetObjectAttributes shows a composite checksum without the number of parts.
    pub(crate) fn serialize_attribute<W: std::io::Write>(&self, xml: &mut Serializer<W>) -> SerResult {
        self.serialize_value(self.value.split('-').next().unwrap_or_default(), xml)
    }

    fn serialize_value<W: std::io::Write>(&self, value: &str, xml: &mut Serializer<W>) -> SerResult {
        xml.content(&format!("Checksum{}", self.algorithm.name().to_ascii_uppercase()), value)?;
        xml.content("ChecksumType", self.kind())
    }

    pub fn headers(&self) -> HeaderMap {
        let kind = (s3s::header::X_AMZ_CHECKSUM_TYPE, HeaderValue::from_static(self.kind()));
        self.header().into_iter().chain([kind]).collect()
    }
}

impl SerializeContent for ObjectChecksum {
    fn serialize_content<W: std::io::Write>(&self, xml: &mut Serializer<W>) -> SerResult {
        self.serialize_value(&self.value, xml)
    }
}

/// The five checksums that responses show in the fields of s3s.
pub fn fields(sums: &BTreeMap<String, String>) -> Checksum {
    let sum = |algorithm: Algorithm| sums.get(algorithm.name()).cloned();
    Checksum {
        checksum_crc32: sum(Algorithm::Crc32),
        checksum_crc32c: sum(Algorithm::Crc32c),
        checksum_crc64nvme: sum(Algorithm::Crc64Nvme),
        checksum_sha1: sum(Algorithm::Sha1),
        checksum_sha256: sum(Algorithm::Sha256),
        ..Checksum::default()
    }
}
