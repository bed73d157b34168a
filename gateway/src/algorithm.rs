//! Pure: the checksum algorithms of S3, with their names.

use crc_fast::CrcAlgorithm;
use holdfast_blocks::codec::base64;
use s3s::crypto::{Md5, Sha1, Sha256};
use twox_hash::{XxHash3_64, XxHash3_128, XxHash64};

pub(crate) const HEADER_PREFIX: &str = "x-amz-checksum-";

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Algorithm {
    Crc32,
    Crc32c,
    Crc64Nvme,
    Md5,
    Sha1,
    Sha256,
    Sha512,
    XxHash64,
    XxHash3,
    XxHash128,
}

/// Parts of uploads store these names.
const NAMES: [(Algorithm, &str); 10] = [
    (Algorithm::Crc32, "crc32"),
    (Algorithm::Crc32c, "crc32c"),
    (Algorithm::Crc64Nvme, "crc64nvme"),
    (Algorithm::Md5, "md5"),
    (Algorithm::Sha1, "sha1"),
    (Algorithm::Sha256, "sha256"),
    (Algorithm::Sha512, "sha512"),
    (Algorithm::XxHash64, "xxhash64"),
    (Algorithm::XxHash3, "xxhash3"),
    (Algorithm::XxHash128, "xxhash128"),
];

impl Algorithm {
    pub fn named(name: &str) -> Option<Algorithm> {
        NAMES.iter().find(|(_, known)| known.eq_ignore_ascii_case(name)).map(|(algorithm, _)| *algorithm)
    }

    pub(crate) fn of_header(name: &str) -> Option<Algorithm> {
        Algorithm::named(name.strip_prefix(HEADER_PREFIX)?)
    }

    pub fn name(self) -> &'static str {
        NAMES.iter().find(|(algorithm, _)| *algorithm == self).map_or("", |(_, name)| name)
    }

    /// For a CRC: its kind, and its length in bytes.
    pub fn crc(self) -> Option<(CrcAlgorithm, usize)> {
        match self {
            Algorithm::Crc32 => Some((CrcAlgorithm::Crc32IsoHdlc, 4)),
            Algorithm::Crc32c => Some((CrcAlgorithm::Crc32Iscsi, 4)),
            Algorithm::Crc64Nvme => Some((CrcAlgorithm::Crc64Nvme, 8)),
            _ => None,
        }
    }

    /// The checksum of some bytes, as a header has it.
    pub fn encoded(self, bytes: &[u8]) -> String {
        let mut hasher = self.hasher();
        hasher.update(bytes);
        base64::encode(&hasher.finish())
    }

    pub fn hasher(self) -> Box<dyn Hasher> {
        use aws_lc_rs::digest::{Context, SHA512};
        use std::hash::Hasher as _;
        fn of_s3s<T: s3s::crypto::Checksum + Send + 'static>() -> Box<dyn Hasher> {
            boxed(T::new(), T::update, |state| state.finalize().as_ref().to_vec())
        }
        match self {
            Algorithm::Crc32 => of_s3s::<s3s::crypto::Crc32>(),
            Algorithm::Crc32c => of_s3s::<s3s::crypto::Crc32c>(),
            Algorithm::Crc64Nvme => of_s3s::<s3s::crypto::Crc64Nvme>(),
            Algorithm::Md5 => of_s3s::<Md5>(),
            Algorithm::Sha1 => of_s3s::<Sha1>(),
            Algorithm::Sha256 => of_s3s::<Sha256>(),
            Algorithm::Sha512 => {
                boxed(Context::new(&SHA512), Context::update, |state| state.finish().as_ref().to_vec())
            }
            Algorithm::XxHash64 => {
                boxed(XxHash64::with_seed(0), XxHash64::write, |xx| xx.finish().to_be_bytes().into())
            }
            Algorithm::XxHash3 => boxed(XxHash3_64::new(), XxHash3_64::write, |xx| xx.finish().to_be_bytes().into()),
            Algorithm::XxHash128 => {
                boxed(XxHash3_128::new(), XxHash3_128::write, |xx| xx.finish_128().to_be_bytes().into())
            }
        }
    }
}

pub trait Hasher: Send {
    fn update(&mut self, bytes: &[u8]);
    fn finish(self: Box<Self>) -> Vec<u8>;
}

/// The libraries share no trait.
struct Adapted<T>(T, fn(&mut T, &[u8]), fn(T) -> Vec<u8>);

fn boxed<T: Send + 'static>(state: T, update: fn(&mut T, &[u8]), finish: fn(T) -> Vec<u8>) -> Box<dyn Hasher> {
    Box::new(Adapted(state, update, finish))
}

impl<T: Send> Hasher for Adapted<T> {
    fn update(&mut self, bytes: &[u8]) {
        self.1(&mut self.0, bytes);
    }

    fn finish(self: Box<Self>) -> Vec<u8> {
        self.2(self.0)
    }
}
