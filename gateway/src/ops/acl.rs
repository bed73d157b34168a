//! Owners and ACLs. Grants and the modes of files decide access, so all buckets and objects show one owner and one ACL.

use super::Conditions;
use super::gateway::Gateway;
use s3s::S3Result;
use s3s::dto::*;

const OWNER: &str = "holdfast";

pub(super) fn owner() -> Owner {
    Owner { display_name: Some(OWNER.to_owned()), id: Some(OWNER.to_owned()) }
}

pub(super) fn initiator() -> Initiator {
    let Owner { display_name, id } = owner();
    Initiator { display_name, id }
}

/// The canned ACL `private`.
fn grants() -> Vec<Grant> {
    let Owner { display_name, id } = owner();
    let type_ = Type::from_static(Type::CANONICAL_USER);
    let grantee = Grantee { display_name, id, type_, email_address: None, uri: None };
    vec![Grant { grantee: Some(grantee), permission: Some(Permission::from_static(Permission::FULL_CONTROL)) }]
}

impl Gateway<'_> {
    pub(crate) async fn bucket_acl(&self, input: GetBucketAclInput) -> S3Result<GetBucketAclOutput> {
        self.bucket(&input.bucket).await?;
        Ok(GetBucketAclOutput { grants: Some(grants()), owner: Some(owner()) })
    }

    pub(crate) async fn object_acl(&self, input: GetObjectAclInput) -> S3Result<GetObjectAclOutput> {
        self.found_if(&input.bucket, &input.key, &Conditions::default()).await?;
        Ok(GetObjectAclOutput { grants: Some(grants()), owner: Some(owner()), request_charged: None })
    }
}
