//! Pure: volumes and sessions as JSON, for people and scripts. Secrets are left out here.
//!
//! What other code reads or changes is a struct. What is only printed is a `Value`. Print a struct through `json!`,
//! which sorts its keys.

mod cache_group;
mod settings;
mod status;
mod usage;

pub use cache_group::{CacheGroup, cache_group, spared_bytes};
pub use settings::{Settings, settings};
pub use status::{Session, SessionKind, Status, Unsaved, replicas, sessions, status};
pub use usage::{Share, Usage, usage};

use holdfast_proto::date::rfc3339;
use holdfast_proto::pb;

/// RFC 3339, UTC, whole seconds.
pub fn time(time: &pb::TimeSpec) -> String {
    rfc3339(time.sec)
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn secrets_are_shown_by_name_only() {
        let secrets = [("secret_access_key".to_owned(), "hunter2".to_owned())].into();
        let storage = Some(pb::Storage { kind: "s3".into(), url: "s3://b".into(), secrets, ..Default::default() });
        let volume = pb::VolumeSettings { name: "v".into(), storage, ..Default::default() };
        let status = status(&pb::VolumeStatusReply { settings: Some(volume.clone()), ..Default::default() }, None);
        for text in [json!(settings(&volume)).to_string(), json!(status).to_string()] {
            assert!(text.contains("secret_access_key") && !text.contains("hunter2"), "{text}");
        }
    }
}
