//! The checksums that a client states when it completes a multipart upload. They are verified from the checksums that
//! the parts have stored. Only a part without one, such as a copied part, is read again.

use super::failure;
use super::gateway::Gateway;
use super::multipart::Part;
use crate::digest::{Algorithm, claims};
use crate::file::File;
use crate::object_info::ObjectInfo;
use crc_fast::CrcAlgorithm;
use holdfast_blocks::codec::base64;
use s3s::dto::{ChecksumType, CompletedPart};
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
        let file = File::open(self.tree, part.attr.ino, libc::O_RDONLY).await.map_err(failure)?;
        let (mut hasher, mut at) = (algorithm.hasher(), 0);
        while at < part.attr.size {
            for piece in file.read(at..part.attr.size).await.map_err(failure)? {
                hasher.update(&piece);
                at += piece.len() as u64;
            }
        }
        Ok(hasher.finish())
    }

    /// `upload`: what was said at the beginning. `listed` and `parts`: the same parts, as named and as found.
    ///
    /// # Errors
    /// InvalidPart: a part has another checksum. BadDigest: the object has. InvalidRequest: it has another size.
    pub(super) async fn check_sums(
        &self,
        upload: &ObjectInfo,
        listed: &[CompletedPart],
        parts: &[&Part],
    ) -> S3Result<()> {
        let size: u64 = parts.iter().map(|part| part.attr.size).sum();
        if let Some(said) = self.asked.header("x-amz-mp-object-size").filter(|said| said.parse() != Ok(size)) {
            return Err(s3_error!(InvalidRequest, "the parts have {size} bytes, and not {said}"));
        }
        for (said, part) in listed.iter().zip(parts) {
            let said = [
                (Algorithm::Crc32, &said.checksum_crc32),
                (Algorithm::Crc32c, &said.checksum_crc32c),
                (Algorithm::Crc64Nvme, &said.checksum_crc64nvme),
                (Algorithm::Sha1, &said.checksum_sha1),
                (Algorithm::Sha256, &said.checksum_sha256),
            ];
            for (algorithm, sum) in said {
                let Some(sum) = sum.as_ref().filter(|sum| !sum.is_empty()) else { continue };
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
        for (algorithm, said) in claims(self.asked) {
            let mut sums = Vec::new();
            for part in parts {
                sums.push(self.sum_of(part, algorithm).await?);
            }
            // S3 shows a composite checksum with the number of parts. Clients send it with or without.
            let of_sums = said.strip_suffix(&format!("-{}", parts.len())).unwrap_or(&said);
            let is_composite = kind != Some(ChecksumType::FULL_OBJECT) && algorithm.encoded(&sums.concat()) == of_sums;
            let whole = algorithm.crc().filter(|_| kind != Some(ChecksumType::COMPOSITE));
            if !is_composite && whole.is_none_or(|crc| combined(crc, &sums, parts) != said) {
                return Err(s3_error!(
                    BadDigest,
                    "the object does not have the {} checksum {said:?}",
                    algorithm.name()
                ));
            }
        }
        Ok(())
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
