//! Pure: compares the checksum in the reply to a put with the bytes that were sent.
//!
//! A mismatch of `x-amz-checksum-crc64nvme`, `x-amz-checksum-crc32c` or `x-goog-hash` fails the put. ETags are not
//! compared. They are an MD5 on some stores only, and an MD5 costs more CPU than everything else that is done with a
//! block.
//!
//! Over plain HTTP, S3 itself verifies a checksum or the signature of the body. Over TLS the body is not signed,
//! because TLS protects it. Puts to Amazon carry a CRC64NVME in any case. Azure and WebDAV have no checksum that this
//! client can send.

use crate::codec::base64;
use bytes::Bytes;
use crc_fast::CrcAlgorithm;
use holdfast_common::crc;
use object_store::HeaderMap;

/// The checksum in the reply to a put is not that of the bytes that we sent.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the store received other bytes than were sent: {header} is {found} instead of {expected}")]
pub struct Garbled {
    header: &'static str,
    found: String,
    expected: String,
}

/// Compares the checksums in a reply that are cheap to compute: CRC64NVME and CRC32C of S3, and CRC32C of Google.
pub fn check_receipt(request: &HeaderMap, headers: &HeaderMap, body: &[Bytes]) -> Result<(), Garbled> {
    let same = |header: &'static str, found: &str, expected: String| match found == expected {
        true => Ok(()),
        false => Err(Garbled { header, found: found.to_string(), expected }),
    };
    let text = |name: &str| headers.get(name).and_then(|value| value.to_str().ok());
    let checksum = |algorithm| {
        let mut digest = crc::digest(algorithm);
        body.iter().for_each(|part| digest.update(part));
        digest.finalize()
    };
    let crc32c = || base64::encode(&(checksum(CrcAlgorithm::Crc32Iscsi) as u32).to_be_bytes());
    if let Some(found) = text("x-amz-checksum-crc64nvme") {
        // If the request has the checksum, a second pass over the body would only cost time.
        let sent = request.get("x-amz-checksum-crc64nvme").and_then(|value| value.to_str().ok());
        let compute = || base64::encode(&checksum(CrcAlgorithm::Crc64Nvme).to_be_bytes());
        same("x-amz-checksum-crc64nvme", found, sent.map_or_else(compute, str::to_owned))?;
    }
    if let Some(found) = text("x-amz-checksum-crc32c") {
        same("x-amz-checksum-crc32c", found, crc32c())?;
    }
    let google = headers.get_all("x-goog-hash").into_iter().filter_map(|value| value.to_str().ok());
    let mut hashes = google.flat_map(|value| value.split(',').map(str::trim));
    match hashes.find_map(|hash| hash.strip_prefix("crc32c=")) {
        Some(found) => same("x-goog-hash", found, crc32c()),
        None => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use object_store::HeaderValue;

    fn headers(pairs: &[(&'static str, &'static str)]) -> HeaderMap {
        pairs.iter().map(|(name, value)| (name.parse().expect("name"), HeaderValue::from_static(value))).collect()
    }

    #[test]
    fn a_receipt_for_other_bytes_is_no_receipt() {
        // The check values of the two algorithms, for the text that catalogues of CRCs use.
        let body = [Bytes::from_static(b"12345"), Bytes::from_static(b"6789")];
        let check = |pairs: &[(&'static str, &'static str)]| check_receipt(&HeaderMap::new(), &headers(pairs), &body);
        let (crc32c, crc64) = ("4waSgw==", "rosUhgp5mIg=");
        assert_eq!(check(&[("etag", "\"25f9e794323b453885f5181f1b624d0b\"")]), Ok(()));
        assert_eq!(check(&[("x-amz-checksum-crc32c", crc32c), ("x-amz-checksum-crc64nvme", crc64)]), Ok(()));
        assert_eq!(check(&[("x-goog-hash", "md5=JfnnlDI7RTiF9RgfG2JNCw==,crc32c=4waSgw==")]), Ok(()));
        for name in ["x-amz-checksum-crc32c", "x-amz-checksum-crc64nvme"] {
            assert!(check(&[(name, "AAAAAA==")]).is_err_and(|wrong| wrong.header == name));
        }
        assert!(check(&[("x-goog-hash", "crc32c=AAAAAA==")]).is_err());
        let sent = headers(&[("x-amz-checksum-crc64nvme", crc64)]);
        assert_eq!(check_receipt(&sent, &sent, &[]), Ok(()), "the body is not read again");
        assert!(check_receipt(&sent, &headers(&[("x-amz-checksum-crc64nvme", "AAAAAA==")]), &body).is_err());
    }
}
