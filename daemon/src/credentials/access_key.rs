//! Pure: the public name of a store's credentials.

use aws_lc_rs::digest::{SHA256, digest};
use holdfast_proto::pb;

const FINGERPRINT_BYTES: usize = 4;

/// S3's access key id, WebDAV's user, or the id of Google's key. Azure's keys have no ids, so they get a fingerprint.
/// None: there are no credentials, or the caller has not got them.
pub fn id(credentials: &pb::Storage) -> Option<String> {
    let secret = |name: &str| credentials.secrets.get(name);
    let of_google = || {
        let key: serde_json::Value = serde_json::from_str(secret("service_account_key")?).ok()?;
        Some(key["private_key_id"].as_str()?.to_owned())
    };
    let fingerprint = || {
        let key = ["account_key", "sas_token", "service_account_key"].into_iter().find_map(secret)?;
        Some(format!("sha256:{}", hex::encode(&digest(&SHA256, key.as_bytes()).as_ref()[..FINGERPRINT_BYTES])))
    };
    secret("access_key_id").or(secret("username")).cloned().or_else(of_google).or_else(fingerprint)
}
