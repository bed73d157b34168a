//! Digest: checksums of what a client sends, compared with those that it says. No checksum is accepted unseen.

pub use crate::algorithm::{Algorithm, Hasher};

use crate::algorithm::HEADER_PREFIX;
use crate::asked::Asked;
use crate::checksum::{self, ObjectChecksum};
use bytes::Bytes;

use holdfast_blocks::codec::base64;
use hyper::Method;
use s3s::TrailingHeaders;
use s3s::crypto::{Checksum as _, Md5};
use s3s::dto::Checksum;
use s3s::{S3Result, s3_error};
use std::collections::BTreeMap;

/// What a client says of a body.
#[derive(Clone, Debug, Default)]
pub struct Said {
    /// In Base64.
    pub sums: Vec<(Algorithm, String)>,
    /// These come behind the body.
    pub trailing: Vec<Algorithm>,
    /// These are computed without a value to compare with.
    pub wanted: Vec<Algorithm>,
}

/// The headers x-amz-checksum-* of a request.
pub(crate) fn claims(asked: &Asked) -> impl Iterator<Item = (Algorithm, String)> {
    let said = asked.headers.iter().filter(|(_, value)| !value.is_empty());
    said.filter_map(|(name, value)| Some((Algorithm::of_header(name)?, value.clone())))
}

fn content_md5(asked: &Asked) -> Option<(Algorithm, String)> {
    asked.header("content-md5").map(|sum| (Algorithm::Md5, sum.to_owned()))
}

impl Said {
    /// # Errors
    /// NotImplemented: the request announces a trailer that is no known checksum.
    pub fn of(asked: &Asked) -> S3Result<Said> {
        let trailers = asked.header("x-amz-trailer").into_iter().flat_map(|names| names.split(','));
        let trailing = trailers.map(|name| {
            let known = Algorithm::of_header(&name.trim().to_ascii_lowercase());
            known.ok_or_else(|| s3_error!(NotImplemented, "this gateway does not support the trailer {name:?}"))
        });
        let wanted = ["x-amz-checksum-algorithm", "x-amz-sdk-checksum-algorithm"];
        let hash = asked
            .header("x-amz-content-sha256")
            .filter(|_| asked.has_signature_v2)
            .and_then(|hash| hex::decode(hash).ok());
        let hash = hash.filter(|hash| hash.len() == 32).map(|hash| (Algorithm::Sha256, base64::encode(&hash)));
        Ok(Said {
            sums: claims(asked).chain(content_md5(asked)).chain(hash).collect(),
            trailing: trailing.collect::<S3Result<_>>()?,
            wanted: wanted.iter().filter_map(|name| Algorithm::named(asked.header(name)?)).collect(),
        })
    }

    /// The algorithm that the client has chosen for its data. `Content-MD5` and the hash of a signature choose none.
    pub(crate) fn chosen(&self, asked: &Asked) -> Option<Algorithm> {
        let in_header = claims(asked).next().map(|(algorithm, _)| algorithm);
        in_header.or(self.trailing.first().or(self.wanted.first()).copied())
    }

    /// None: the body is no XML.
    pub(crate) fn of_xml(method: &Method, asked: &Asked) -> S3Result<Option<Said>> {
        match *method {
            Method::POST if asked.query.has("delete") => Said::of(asked).map(Some),
            Method::PUT if asked.query.has("cors") || asked.query.has("tagging") => Said::of(asked).map(Some),
            // The other checksums are those of the object.
            Method::POST if asked.query.has("uploadId") => {
                Ok(Some(Said { sums: content_md5(asked).into_iter().collect(), ..Said::default() }))
            }
            _ => Ok(None),
        }
    }
}

pub struct Digest {
    md5: Md5,
    /// Never locked: the mutex makes a digest `Sync`, which a `Hasher` is not.
    others: parking_lot::Mutex<BTreeMap<Algorithm, Box<dyn Hasher>>>,
    said: Said,
}

/// The checksums of a body.
#[derive(Clone, Debug)]
pub struct Digested {
    pub md5: [u8; 16],
    /// Those that a response can have.
    pub sums: Checksum,
    /// In Base64, by the name of the algorithm.
    pub all: BTreeMap<String, String>,
}

impl Digested {
    pub fn etag(&self) -> String {
        hex::encode(self.md5)
    }

    pub(crate) fn checksum(&self, algorithm: Algorithm) -> Option<ObjectChecksum> {
        Some(ObjectChecksum { algorithm, value: self.all.get(algorithm.name())?.clone() })
    }
}

impl Digest {
    pub fn new(said: Said) -> Digest {
        let all = said.sums.iter().map(|(algorithm, _)| algorithm).chain(&said.trailing).chain(&said.wanted);
        let others = all.filter(|one| **one != Algorithm::Md5).map(|one| (*one, one.hasher())).collect();
        Digest { md5: Md5::new(), others: parking_lot::Mutex::new(others), said }
    }

    pub(crate) fn update(&mut self, bytes: &Bytes) {
        self.md5.update(bytes);
        self.others.get_mut().values_mut().for_each(|hasher| hasher.update(bytes));
    }

    /// `trailers`: headers behind the body.
    ///
    /// # Errors
    /// BadDigest: something was damaged on the way. InvalidRequest: the trailers are not the announced ones.
    pub fn finish(self, trailers: Option<&TrailingHeaders>) -> S3Result<Digested> {
        let (md5, mut said) = (self.md5.finalize(), self.said);
        let others = self.others.into_inner().into_iter().map(|(algorithm, hasher)| (algorithm, hasher.finish()));
        let all = others.chain([(Algorithm::Md5, md5.to_vec())]);
        let all: BTreeMap<_, _> = all.map(|(one, sum)| (one.name().to_owned(), base64::encode(&sum))).collect();
        for (name, value) in &trailers.and_then(|trailers| trailers.read(Clone::clone)).unwrap_or_default() {
            let known = Algorithm::of_header(name.as_str()).filter(|one| all.contains_key(one.name()));
            let algorithm = known.ok_or_else(|| s3_error!(InvalidRequest, "x-amz-trailer does not announce {name}"))?;
            said.trailing.retain(|announced| *announced != algorithm);
            said.sums.push((algorithm, String::from_utf8_lossy(value.as_bytes()).into_owned()));
        }
        if let Some(missing) = said.trailing.first() {
            return Err(s3_error!(InvalidRequest, "the body lacks its trailer {HEADER_PREFIX}{}", missing.name()));
        }
        if let Some((algorithm, sum)) = said.sums.iter().find(|(one, sum)| all.get(one.name()) != Some(sum)) {
            return Err(s3_error!(BadDigest, "the body does not have the {} checksum {sum:?}", algorithm.name()));
        }
        Ok(Digested { md5, sums: checksum::fields(&all), all })
    }
}
