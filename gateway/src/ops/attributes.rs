//! GetObjectAttributes. An object has one part here, so the response has no `ObjectParts`.

use super::gateway::Gateway;
use super::get::Found;
use super::{http_date, xml_response};
use crate::asked::is_among;
use crate::checksum::ObjectChecksum;
use crate::object_info;
use hyper::header::LAST_MODIFIED;
use s3s::dto::StorageClass;
use s3s::{Body, S3Response, S3Result, s3_error};

const ATTRIBUTES: &str = "ETag Checksum ObjectParts StorageClass ObjectSize";

impl Gateway<'_> {
    pub(crate) async fn attributes(&self, bucket: &str, key: &str) -> S3Result<S3Response<Body>> {
        let list = self.asked.header("x-amz-object-attributes").unwrap_or_default();
        let wanted: Vec<&str> = list.split(',').map(str::trim).collect();
        if !wanted.iter().all(|name| is_among(name, ATTRIBUTES)) {
            return Err(s3_error!(InvalidArgument, "x-amz-object-attributes is {list:?}: choose among {ATTRIBUTES}"));
        }
        let Found { attr, about: info, .. } = self.found_if(bucket, key, &self.conditions).await?;
        let mut response = xml_response("GetObjectAttributesResponse", |xml| {
            if wanted.contains(&"ETag") {
                // Only this operation writes an ETag without quotes.
                xml.content("ETag", info.etag_of(&attr).value())?;
            }
            if let Some(checksum) = ObjectChecksum::stored(&attr, &info).filter(|_| wanted.contains(&"Checksum")) {
                xml.element("Checksum", |xml| checksum.serialize_attribute(xml))?;
            }
            if wanted.contains(&"StorageClass") {
                xml.content("StorageClass", StorageClass::STANDARD)?;
            }
            if wanted.contains(&"ObjectSize") {
                xml.content("ObjectSize", &attr.size.to_string())?;
            }
            Ok(())
        })?;
        response.headers.extend(http_date(&object_info::modified(&attr)).map(|date| (LAST_MODIFIED, date)));
        Ok(response)
    }
}
