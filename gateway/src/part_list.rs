//! Pure: the body of CompleteMultipartUpload. The parser of s3s refuses five of the ten checksums.

use crate::algorithm::Algorithm;
use s3s::dto::ETag;
use s3s::xml::{DeError, DeResult, Deserializer};
use std::collections::BTreeMap;

pub(crate) const PARTS_MAX: i32 = 10_000;
/// Levels within an unknown element.
const NESTING_MAX: u32 = 16;

#[derive(Debug, Default)]
pub struct ListedPart {
    pub number: Option<i32>,
    pub etag: Option<ETag>,
    /// In Base64.
    pub sums: BTreeMap<Algorithm, String>,
}

pub fn parse(body: &[u8]) -> DeResult<Vec<ListedPart>> {
    let mut parts = Vec::new();
    let mut xml = Deserializer::new(body);
    xml.named_element("CompleteMultipartUpload", |xml| {
        xml.for_each_element(|xml, name| {
            if name != b"Part" {
                return skip(xml, NESTING_MAX);
            }
            if parts.len() == PARTS_MAX as usize {
                return Err(DeError::UnexpectedTagName);
            }
            parts.push(part(xml)?);
            Ok(())
        })
    })?;
    xml.expect_eof()?;
    Ok(parts)
}

fn skip(xml: &mut Deserializer<'_>, levels_left: u32) -> DeResult {
    let levels_left = levels_left.checked_sub(1).ok_or(DeError::UnexpectedTagName)?;
    xml.for_each_element(|xml, _| skip(xml, levels_left))
}

fn part(xml: &mut Deserializer<'_>) -> DeResult<ListedPart> {
    let mut part = ListedPart::default();
    xml.for_each_element(|xml, name| {
        let is_repeated = match std::str::from_utf8(name).unwrap_or_default() {
            "PartNumber" => part.number.replace(xml.content()?).is_some(),
            "ETag" => part.etag.replace(xml.content()?).is_some(),
            other => {
                let algorithm = other.strip_prefix("Checksum").and_then(Algorithm::named);
                part.sums.insert(algorithm.ok_or(DeError::UnexpectedTagName)?, xml.content()?).is_some()
            }
        };
        if is_repeated { Err(DeError::DuplicateField) } else { Ok(()) }
    })?;
    Ok(part)
}
