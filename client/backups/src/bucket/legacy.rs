//! Versions up to 0.6 recorded `BUCKET.ENDPOINT/FOLDER` of Alibaba and Tencent as it was typed. In a recorded URL the
//! first part of the path stands for the bucket, so their objects lie outside of FOLDER. Such a legacy URL keeps its
//! meaning, and commands that are given it again find those objects.

use super::endpoints;
use crate::Operator;
use holdfast_blocks::object::folders::has_objects_in_any_spelling;
use holdfast_blocks::object::spelling::{self, MARK};
use holdfast_common::error::ClientError;
use holdfast_proto::pb;
use url::Url;

const DOMAINS: [&str; 2] = [".aliyuncs.com", ".myqcloud.com"];

/// How versions up to 0.6 read a typed URL.
pub struct LegacyUrl {
    /// The URL that they recorded.
    pub recorded: String,
    /// A URL that means the same place in all versions.
    explicit: String,
    /// A URL that means the typed folder in all versions.
    named: String,
}

impl LegacyUrl {
    /// None: those versions dropped no folder of this URL.
    pub fn of(typed: &str) -> Option<LegacyUrl> {
        let mark = if spelling::is_marked(typed) { MARK } else { "" };
        let text = spelling::unmarked(typed);
        let (scheme, place) = text.split_once("://").unwrap_or(("https", text));
        let url = Url::parse(&format!("{scheme}://{place}")).ok()?;
        let (bucket, endpoint) = endpoints::before_folder(&url)?;
        if url.port().is_some() || !DOMAINS.iter().any(|domain| endpoint.ends_with(domain)) {
            return None;
        }
        let path = url.path().trim_matches('/');
        let rest = path.find('/').map_or("", |at| &path[at..]);
        Some(LegacyUrl {
            recorded: format!("{mark}{scheme}://{place}"),
            explicit: format!("{mark}{scheme}://{bucket}.{endpoint}/{bucket}{rest}"),
            named: format!("{mark}{scheme}://{bucket}.{endpoint}/{bucket}/{path}"),
        })
    }

    /// Whether a volume, a replica or a source with this URL is at the legacy place.
    pub fn is_recorded_as(&self, url: &str) -> bool {
        spelling::unmarked(url).trim_end_matches('/') == spelling::unmarked(&self.recorded).trim_end_matches('/')
    }

    /// Tells the operator which place is used.
    pub fn warn(&self, operator: &dyn Operator) {
        let LegacyUrl { recorded, explicit, named } = self;
        operator.remark(&format!(
            "warning: using {explicit}, because versions up to 0.6 ignored the first folder of {recorded}; pass \
             --bucket '{named}' for that folder"
        ));
    }
}

/// Gives a storage its legacy URL if the objects below `prefix` are there. `typed`: the value of `--bucket`.
///
/// # Errors
/// Both places have such objects, or the store does not answer.
pub async fn locate(
    storage: &mut pb::Storage,
    typed: &str,
    prefix: &str,
    operator: &dyn Operator,
) -> Result<(), ClientError> {
    let Some(legacy) = LegacyUrl::of(typed).filter(|_| storage.kind == "s3") else { return Ok(()) };
    let old = pb::Storage { url: legacy.recorded.clone(), ..storage.clone() };
    if !has_objects_in_any_spelling(&old, prefix).await? {
        return Ok(());
    }
    if has_objects_in_any_spelling(storage, prefix).await? {
        return Err(ClientError::Usage(format!(
            "two folders have objects below {prefix}: pass --bucket '{}' for the one that you named, or --bucket '{}' \
             for the one that versions up to 0.6 used",
            legacy.named, legacy.explicit
        )));
    }
    legacy.warn(operator);
    *storage = old;
    Ok(())
}
