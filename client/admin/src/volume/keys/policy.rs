//! Pure: the S3 policy of each role, for the prefixes of one volume.

use holdfast_backups::store::BACKUPS_PREFIX;
use holdfast_blocks::keys::{BLOCKS_PREFIX, volume_prefix};
use holdfast_blocks::object::place::Place;
use holdfast_common::error::ClientError;
use holdfast_proto::pb::{self, KeyRole};
use serde_json::{Value, json};

const GET: &str = "s3:GetObject";
const PUT: &str = "s3:PutObject";
const LIST: &str = "s3:ListBucket";
/// The last two only serve warnings.
const ON_BUCKET: [&str; 3] = [LIST, "s3:GetLifecycleConfiguration", "s3:GetBucketVersioning"];

/// The policy of a user. With a `principal`, it is a bucket policy for that user.
///
/// # Errors
/// Usage: the store is not S3, or no policy can name the volume's folder.
pub fn policy(settings: &pb::VolumeSettings, role: KeyRole, principal: Option<&str>) -> Result<Value, ClientError> {
    policy_of(settings, User::Role(role), principal)
}

/// The same for a user who reads past moments without a cluster, and changes nothing.
///
/// # Errors
/// As `policy`.
pub fn rehearsal_policy(settings: &pb::VolumeSettings, principal: Option<&str>) -> Result<Value, ClientError> {
    policy_of(settings, User::Rehearsal, principal)
}

enum User {
    Role(KeyRole),
    Rehearsal,
}

fn policy_of(settings: &pb::VolumeSettings, user: User, principal: Option<&str>) -> Result<Value, ClientError> {
    let storage = settings.storage.clone().unwrap_or_default();
    let prefix = volume_prefix(settings);
    let prefix = prefix.trim_end_matches('/');
    let names = Place::of(&storage, "")?.names;
    let blocks = Place::of(&storage, &format!("{prefix}/{BLOCKS_PREFIX}"))?.names.join("/");
    // Policies take some signs for wildcards and variables, and object keys have others in an encoded form.
    let is_literal = blocks.chars().all(|sign| sign.is_ascii_alphanumeric() || "/-_.=+@:,".contains(sign));
    let has_policy = storage.kind == "s3" && is_literal && !storage.url.contains('%');
    let Some(bucket) = names.first().filter(|_| has_policy) else {
        return Err(ClientError::Usage(format!(
            "policies are printed only for S3, and for folders without special signs. In this store, let readers get \
             the objects below {blocks}/, and let writers also put them"
        )));
    };
    let partition = match storage.options.get("region") {
        Some(region) if storage.url.contains(".amazonaws.com") || storage.url.starts_with("s3://") => partition(region),
        _ => "aws",
    };
    let allow = |actions: &[&str], paths: &[String]| {
        let resources: Vec<_> = paths.iter().map(|path| format!("arn:{partition}:s3:::{path}")).collect();
        let mut statement = json!({ "Effect": "Allow", "Action": actions, "Resource": resources });
        if let Some(principal) = principal {
            statement["Principal"] = json!({ "AWS": [principal] });
        }
        statement
    };
    let folder = names.join("/");
    let name = &settings.name;
    let statements = match user {
        User::Rehearsal => {
            let paths = [format!("{blocks}/*"), format!("{folder}/{BACKUPS_PREFIX}{name}/*")];
            vec![allow(&[GET], &paths), allow(&[LIST], std::slice::from_ref(bucket))]
        }
        User::Role(KeyRole::Reader) => vec![allow(&[GET], &[format!("{blocks}/*")])],
        User::Role(KeyRole::Writer) => vec![allow(&[GET, PUT], &[format!("{blocks}/*")])],
        User::Role(KeyRole::Full) => {
            let paths = [
                format!("{}/*", Place::of(&storage, prefix)?.names.join("/")),
                format!("{folder}/{BACKUPS_PREFIX}{name}/*"),
                // For `restore --as NAME-restored`.
                format!("{folder}/{name}-restored-*"),
                format!("{folder}/{BACKUPS_PREFIX}{name}-restored/*"),
            ];
            vec![allow(&[GET, PUT, "s3:DeleteObject"], &paths), allow(&ON_BUCKET, std::slice::from_ref(bucket))]
        }
    };
    Ok(json!({ "Version": "2012-10-17", "Statement": statements }))
}

/// The part of Amazon that has a region.
fn partition(region: &str) -> &'static str {
    let others = [("cn-", "aws-cn"), ("us-gov-", "aws-us-gov")];
    others.into_iter().find(|(start, _)| region.starts_with(start)).map_or("aws", |(_, partition)| partition)
}
