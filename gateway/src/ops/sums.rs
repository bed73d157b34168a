//! The checksums that a client states when it completes a multipart upload. They are verified from the checksums that
//! the parts have stored. Only a part without one, such as a copied part, is read again.

use super::failure;
use super::gateway::Gateway;
use super::multipart::Part;
use crate::checksum::ObjectChecksum;
use crate::digest::{Algorithm, claims};
use crate::file::File;
use crate::object_info::ObjectInfo;
use crate::part_list::ListedPart;
use crc_fast::CrcAlgorithm;
use holdfast_blocks::codec::base64;
use holdfast_common::HasIno;
use s3s::dto::ChecksumType;
use s3s::{S3Result, s3_error};

/// The CRC of all data, from the CRC and the size of each part.
fn combined((kind, len): (CrcAlgorithm, usize), sums: &[Vec<u8>], parts: &[&Part]) -> String {
    let numbers = sums.iter().map(|sum| sum.iter().fold(0, |number: u64, byte| (number << 8) | u64::from(*byte)));
    let whole = numbers.zip(parts).filter(|(_, part)| part.attr.size > 0);
    let whole = whole.fold(0, |before, (sum, part)| crc_fast::checksum_combine(kind, before, sum, part.attr.size));
    base64::encode(&whole.to_be_bytes()[8 - len..])
}

impl Gateway<'_> {
    async fn sum_of(&self, part: &Part, algorithm: Algorithm) -> S3Result<Vec<u8>> {
        if let Some(stored) = part.info.sums.get(algorithm.name()).and_then(|sum| base64::decode(sum)) {
            return Ok(stored);
        }
        let file = File::part(&self.service.tree, part.attr.ino()).await.map_err(failure)?;
        file.checksum(algorithm, part.attr.size).await.map_err(failure)
    }

    /// `upload`: what was said at the beginning. `listed` and `parts`: the same parts, as named and as found.
    /// Returns the checksum that the object stores.
    ///
    /// # Errors
    /// InvalidPart: a part has another checksum. BadDigest: the object has. InvalidRequest: it has another size.
    pub(super) async fn check_sums(
        &self,
        upload: &ObjectInfo,
        listed: &[ListedPart],
        parts: &[&Part],
    ) -> S3Result<Option<ObjectChecksum>> {
        let size: u64 = parts.iter().map(|part| part.attr.size).sum();
        if let Some(said) = self.asked.header("x-amz-mp-object-size").filter(|said| said.parse() != Ok(size)) {
            return Err(s3_error!(InvalidRequest, "the parts have {size} bytes, and not {said}"));
        }
        for (said, part) in listed.iter().zip(parts) {
            for (&algorithm, sum) in said.sums.iter().filter(|(_, sum)| !sum.is_empty()) {
                if base64::encode(&self.sum_of(part, algorithm).await?) != *sum {
                    return Err(s3_error!(InvalidPart, "part {} has another {}", part.number, algorithm.name()));
                }
            }
        }
        let kind = match (upload.checksum_type.as_deref(), self.checksum_type()) {
            (Some(first), Some(now)) if first != now => {
                return Err(s3_error!(BadDigest, "the upload was begun with the checksum type {first}"));
            }
            (first, now) => first.or(now),
        };
        let mut verified = None;
        for (algorithm, said) in claims(self.asked) {
            // S3 shows a composite checksum with the number of parts. Clients send it with or without.
            let with_count = format!("{said}-{}", parts.len());
            let values = self.object_sums(algorithm, kind, parts).await?;
            let Some(value) = values.into_iter().find(|value| *value == said || *value == with_count) else {
                let name = algorithm.name();
                return Err(s3_error!(BadDigest, "the object does not have the {name} checksum {said:?}"));
            };
            verified = Some(ObjectChecksum { algorithm, value });
        }
        // No data is read for a checksum that the client has not stated.
        let is_stored = |algorithm: Algorithm| parts.iter().all(|part| part.info.sums.contains_key(algorithm.name()));
        match upload.checksum_algorithm.as_deref().and_then(Algorithm::named) {
            Some(algorithm) if verified.is_none() && is_stored(algorithm) => {
                let kind = kind.or((algorithm == Algorithm::Crc64Nvme).then_some(ChecksumType::FULL_OBJECT));
                let values = self.object_sums(algorithm, kind, parts).await?;
                Ok(values.into_iter().next().map(|value| ObjectChecksum { algorithm, value }))
            }
            _ => Ok(verified),
        }
    }

    /// The composite and the full-object checksum, as far as the algorithm and the checksum type `kind` allow them.
    async fn object_sums(&self, algorithm: Algorithm, kind: Option<&str>, parts: &[&Part]) -> S3Result<Vec<String>> {
        let mut sums = Vec::new();
        for part in parts {
            sums.push(self.sum_of(part, algorithm).await?);
        }
        let mut values = Vec::new();
        if kind != Some(ChecksumType::FULL_OBJECT) {
            values.push(format!("{}-{}", algorithm.encoded(&sums.concat()), parts.len()));
        }
        if kind != Some(ChecksumType::COMPOSITE) {
            values.extend(algorithm.crc().map(|crc| combined(crc, &sums, parts)));
        }
        Ok(values)
    }

    fn checksum_type(&self) -> Option<&'static str> {
        let said = self.asked.header("x-amz-checksum-type")?;
        [ChecksumType::FULL_OBJECT, ChecksumType::COMPOSITE].into_iter().find(|kind| kind.eq_ignore_ascii_case(said))
    }

    /// Adds what a new upload must remember of its checksums.
    ///
    /// # Errors
    /// InvalidRequest: the checksums of the parts would not give that of the object.
    pub(super) fn with_checksum(&self, info: ObjectInfo) -> S3Result<ObjectInfo> {
        let algorithm = self.asked.header("x-amz-checksum-algorithm").and_then(Algorithm::named);
        let kind = self.checksum_type();
        if kind == Some(ChecksumType::FULL_OBJECT) && algorithm.is_some_and(|algorithm| algorithm.crc().is_none()) {
            return Err(s3_error!(InvalidRequest, "the checksum type FULL_OBJECT needs a CRC"));
        }
        let checksum_algorithm = algorithm.map(|algorithm| algorithm.name().to_owned());
        Ok(ObjectInfo { checksum_algorithm, checksum_type: kind.map(str::to_owned), ..info })
    }
}
