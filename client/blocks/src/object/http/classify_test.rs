//! The errors of S3, Google and Azure that our requests can meet, each with what the client does about it. Errors of
//! requests that Holdfast never sends, such as those for ACLs or page blobs, are left out.

use super::Intent::{Access, Bucket, Create, Write};
use super::*;
use holdfast_common::object_error::Outcome::{self, Damaged, Done, Full, NewCredentials, Refused, Repeat, Wait};

const ANY: &[Intent] = &[Access, Write, Create, Bucket];
const PUTS: &[Intent] = &[Write, Create];

/// The requests, the status, the codes with spaces between them, and the outcome. "-" is a reply without a code.
type Row = (&'static [Intent], u16, &'static str, Outcome);

const S3: &[Row] = &[
    (&[Access], 200, "NoSuchKey", Done),
    (ANY, 200, "InternalError SlowDown ServiceUnavailable", Repeat),
    (ANY, 200, "AccessDenied MalformedXML", Refused),
    (ANY, 301, "PermanentRedirect", Wait),
    (ANY, 307, "Redirect TemporaryRedirect", Wait),
    (ANY, 400, "ExpiredToken TokenRefreshRequired InvalidToken", NewCredentials),
    (ANY, 400, "RequestTimeout IncompleteBody ConnectionClosedByRequester KMS.ThrottlingException", Repeat),
    (PUTS, 400, "BadDigest InvalidDigest XAmzContentSHA256Mismatch", Repeat),
    (PUTS, 400, "EntityTooLarge EntityTooSmall InvalidPart InvalidPartOrder InvalidStorageClass", Refused),
    (PUTS, 400, "MetadataTooLarge MaxMessageLengthExceeded InvalidEncryptionAlgorithmError", Refused),
    (ANY, 400, "AuthorizationHeaderMalformed IllegalLocationConstraintException IncorrectEndpoint", Refused),
    (ANY, 400, "InvalidArgument InvalidBucketName InvalidRequest InvalidURI KeyTooLongError MalformedXML", Refused),
    (ANY, 400, "MissingRequestBodyError MissingSecurityHeader RequestHeaderSectionTooLarge", Refused),
    (ANY, 400, "UnexpectedContent UnsupportedArgument UnsupportedSignature InvalidAccessPoint", Refused),
    (ANY, 400, "KMS.DisabledException KMS.InvalidKeyUsageException KMS.KMSInvalidStateException", Refused),
    (ANY, 400, "KMS.NotFoundException", Refused),
    (ANY, 403, "RequestTimeTooSkewed", Wait),
    (ANY, 403, "AccessDenied AccountProblem AllAccessDisabled InvalidAccessKeyId InvalidPayer", Refused),
    (ANY, 403, "InvalidSecurity NotSignedUp SignatureDoesNotMatch", Refused),
    (&[Access], 403, "InvalidObjectState", Refused),
    (&[Access], 404, "NoSuchKey -", Done),
    (ANY, 404, "NoSuchBucket NoSuchAccessPoint NoSuchUpload", Refused),
    (ANY, 405, "MethodNotAllowed", Refused),
    (ANY, 409, "OperationAborted ConditionalRequestConflict", Repeat),
    (ANY, 409, "InvalidBucketState", Refused),
    (PUTS, 411, "MissingContentLength", Refused),
    (&[Create], 412, "PreconditionFailed", Done),
    (&[Access, Write], 412, "PreconditionFailed", Refused),
    (&[Access], 416, "InvalidRange", Damaged),
    (ANY, 500, "InternalError -", Repeat),
    (ANY, 501, "NotImplemented", Refused),
    (ANY, 503, "ServiceUnavailable SlowDown -", Repeat),
];

const GOOGLE: &[Row] = &[
    (ANY, 301, "PermanentRedirect", Wait),
    (ANY, 307, "Redirect TemporaryRedirect", Wait),
    (ANY, 400, "ExpiredToken TokenRefreshRequired InvalidToken", NewCredentials),
    (ANY, 400, "RequestTimeout IncompleteBody", Repeat),
    (PUTS, 400, "BadDigest CrcMismatch InvalidDigest", Repeat),
    (PUTS, 400, "EntityTooLarge EntityTooSmall InvalidPart InvalidPartOrder InvalidStorageClass", Refused),
    (ANY, 400, "CloudKmsBadKey CloudKmsDecryptionKeyNotFound CloudKmsDisabledKey", Refused),
    (ANY, 400, "CloudKmsEncryptionKeyNotFound CloudKmsKeyLocationNotAllowed CredentialsNotSupported", Refused),
    (ANY, 400, "InvalidArgument InvalidBucketName InvalidObjectName InvalidURI KeyTooLong", Refused),
    (ANY, 400, "MalformedHeaderValue MalformedSecurityHeader MetadataTooLarge MissingSecurityHeader", Refused),
    (ANY, 400, "ResourceIsEncryptedWithCustomerEncryptionKey UserProjectInvalid UserProjectMissing", Refused),
    (ANY, 401, "AuthenticationRequired -", NewCredentials),
    (ANY, 403, "RequestTimeTooSkewed", Wait),
    (ANY, 403, "AccessDenied AccountProblem AnotherUserOwnsDomain InvalidAccessKeyId InvalidPayer", Refused),
    (ANY, 403, "InvalidSecurity ObjectUnderActiveHold RetentionPolicyNotMet SignatureDoesNotMatch", Refused),
    (ANY, 403, "UserProjectAccessDenied UserProjectAccountProblem", Refused),
    (&[Access], 404, "NoSuchKey", Done),
    (ANY, 404, "NoSuchBucket NoSuchUpload", Refused),
    (ANY, 405, "MethodNotAllowed", Refused),
    (ANY, 408, "RequestTimeout -", Repeat),
    (ANY, 409, "OperationAborted", Repeat),
    (PUTS, 411, "MissingContentLength", Refused),
    // Also a put that breaks the bucket's rule of encryption gets this. A read of the name tells the two apart.
    (&[Create], 412, "PreconditionFailed", Done),
    (&[Access, Write], 412, "PreconditionFailed", Refused),
    (&[Access], 416, "InvalidRange", Damaged),
    (ANY, 429, "TooManyRequests SlowDown -", Repeat),
    (ANY, 499, "-", Repeat),
    (ANY, 500, "InternalError", Repeat),
    (ANY, 501, "NotImplemented", Refused),
    (ANY, 502, "-", Repeat),
    (ANY, 503, "ServiceUnavailable SlowDown", Repeat),
    (ANY, 504, "-", Repeat),
];

const AZURE: &[Row] = &[
    (PUTS, 400, "Md5Mismatch Crc64Mismatch", Repeat),
    (PUTS, 400, "InvalidBlobOrBlock InvalidBlockId InvalidBlockList BlockListTooLong InvalidMd5", Refused),
    (PUTS, 400, "EmptyMetadataKey InvalidMetadata MetadataTooLarge InvalidBlobTier", Refused),
    (ANY, 400, "InvalidAuthenticationInfo", NewCredentials),
    (ANY, 400, "ConditionHeadersNotSupported InvalidHeaderValue InvalidHttpVerb InvalidInput", Refused),
    (ANY, 400, "InvalidQueryParameterValue InvalidResourceName InvalidUri InvalidXmlDocument", Refused),
    (ANY, 400, "MissingRequiredHeader MissingRequiredQueryParameter OutOfRangeInput", Refused),
    (ANY, 400, "OutOfRangeQueryParameterValue RequestUrlFailedToParse UnsupportedHeader", Refused),
    (ANY, 400, "UnsupportedQueryParameter", Refused),
    (ANY, 401, "InvalidAuthenticationInfo NoAuthenticationInformation", NewCredentials),
    (ANY, 403, "AuthenticationFailed", NewCredentials),
    (ANY, 403, "AccountIsDisabled AuthorizationFailure AuthorizationPermissionMismatch", Refused),
    (ANY, 403, "AuthorizationProtocolMismatch AuthorizationResourceTypeMismatch", Refused),
    (ANY, 403, "AuthorizationServiceMismatch AuthorizationSourceIPMismatch InsufficientAccountPermissions", Refused),
    (PUTS, 403, "UnauthorizedBlobOverwrite", Refused),
    (&[Access], 404, "BlobNotFound ResourceNotFound CannotVerifyCopySource", Done),
    (ANY, 404, "ContainerNotFound", Refused),
    (ANY, 405, "UnsupportedHttpVerb", Refused),
    (&[Create], 409, "BlobAlreadyExists ResourceAlreadyExists", Done),
    (ANY, 409, "AccountBeingCreated BlobOverwritten", Repeat),
    (
        ANY,
        409,
        "BlobArchived BlobBeingRehydrated BlobImmutableDueToPolicy BlobUsesCustomerSpecifiedEncryption",
        Refused,
    ),
    (ANY, 409, "BlockCountExceedsLimit ContainerBeingDeleted ContainerDisabled FeatureVersionMismatch", Refused),
    (ANY, 409, "ContentLengthLargerThanTierLimit InvalidBlobType PendingCopyOperation ResourceTypeMismatch", Refused),
    (ANY, 409, "SnapshotsPresent SystemInUse", Refused),
    (PUTS, 411, "MissingContentLengthHeader", Refused),
    (&[Create], 412, "ConditionNotMet TargetConditionNotMet", Done),
    (&[Access], 412, "ConditionNotMet SourceConditionNotMet", Refused),
    (ANY, 412, "LeaseIdMissing", Refused),
    (PUTS, 413, "RequestBodyTooLarge", Refused),
    (&[Access], 416, "InvalidRange", Damaged),
    (ANY, 500, "InternalError OperationTimedOut CannotVerifyCopySource", Repeat),
    (ANY, 503, "ServerBusy", Repeat),
];

/// Stores that imitate S3, WebDAV servers, and proxies.
const OTHERS: &[Row] = &[
    (PUTS, 400, "BucketMaxSizeExceeded XMinioAdminBucketQuotaExceeded", Full),
    (PUTS, 403, "BucketMaxSizeExceeded CloudTotalAliveSizeQuotaExceed QuotaExceeded", Full),
    (ANY, 507, "XMinioStorageFull -", Full),
    (&[Access], 500, "XMinioObjectTampered", Damaged),
    // MinIO says this both of a rotten object and while too many of its disks are away.
    (&[Access], 503, "SlowDownRead", Repeat),
    (ANY, 403, "SecurityTokenExpired", NewCredentials),
    (&[Create], 409, "FileAlreadyExists -", Done),
    (&[Create], 409, "ObjectLocked", Refused),
    (&[Create], 412, "-", Done),
    (ANY, 410, "ConnectionClosed", Repeat),
    (&[Access], 410, "-", Done),
    (PUTS, 404, "-", Repeat),
    (ANY, 423, "-", Repeat),
    (ANY, 302, "-", Wait),
    (ANY, 400, "-", Wait),
    (ANY, 403, "-", Wait),
    (ANY, 501, "-", Wait),
];

#[test]
fn each_error_of_a_store_has_its_outcome() {
    for (intents, status, codes, outcome) in [S3, GOOGLE, AZURE, OTHERS].concat() {
        for code in codes.split(' ') {
            for intent in intents {
                let cause = classify(*intent, status, (code != "-").then_some(code));
                assert_eq!(cause.outcome(), outcome, "{intent:?} {status} {code}: {cause:?}");
            }
        }
    }
}

#[test]
fn no_status_alone_proves_that_a_stored_object_is_corrupt() {
    for status in 200..600 {
        assert_ne!(classify(Access, status, None), Cause::Corrupt, "{status}");
        assert_ne!(classify(Access, status, Some("InternalError")).outcome(), Damaged, "{status}");
    }
}
