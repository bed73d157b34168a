//! Pure: the table of what each S3 operation honours. Whatever else would change the meaning of a request gets 501.
//!
//! A request that changes something may have only the parameters and the headers `x-amz-*` of the table, because S3
//! adds operations that differ from a put or a delete by one of them. A read may have names that S3 does not know.

use crate::asked::{Asked, OF_SIGNATURE, is_among};
use crate::digest::Algorithm;
use s3s::{S3Result, s3_error};

/// Words with spaces between them. `name`: with any value. `name=a|b`: with one of these values. `name*`: each name
/// that begins like this.
type Names = &'static str;

const READ: Names = "versionId=null partNumber response-*";
const LIST: Names = "prefix delimiter encoding-type max-keys";
const CONDITIONS: Names = "if-match if-none-match";
const TIMES: Names = "if-modified-since if-unmodified-since";
const METADATA: Names = "x-amz-meta-* x-amz-tagging";
/// Stands for the checksums of all algorithms in `Algorithm`, as headers and as trailers.
const CHECKSUMS: Names = "x-amz-checksum-ALGORITHM x-amz-trailer";
const COPY: Names = "x-amz-copy-source x-amz-copy-source-if-match x-amz-copy-source-if-none-match \
    x-amz-copy-source-if-modified-since x-amz-copy-source-if-unmodified-since";
const RENAME: Names = "x-amz-rename-source x-amz-rename-source-if-match x-amz-rename-source-if-none-match \
    x-amz-rename-source-if-modified-since x-amz-rename-source-if-unmodified-since x-amz-client-token";
const FORM: Names = "x-amz-algorithm x-amz-credential x-amz-signature acl=private|bucket-owner-read|\
    bucket-owner-full-control";
const CHECKSUM_TYPE: Names = "x-amz-checksum-type=COMPOSITE|FULL_OBJECT";
const NEW_BUCKET: Names = "x-amz-bucket-object-lock-enabled=false x-amz-bucket-namespace=global x-amz-object-ownership";

/// Amazon's name of an operation, its parameters, and its headers or form fields.
const OPERATIONS: &[(&str, &[Names], &[Names])] = &[
    ("ListBuckets", &["prefix max-buckets continuation-token"], &[]),
    ("HeadBucket", &[], &[]),
    ("GetBucketLocation", &["location"], &[]),
    ("GetBucketVersioning", &["versioning"], &[]),
    ("GetBucketAcl", &["acl"], &[]),
    ("CreateBucket", &[], &[NEW_BUCKET]),
    ("DeleteBucket", &[], &[]),
    ("GetBucketCors", &["cors"], &[]),
    ("PutBucketCors", &["cors"], &[CHECKSUMS]),
    ("DeleteBucketCors", &["cors"], &[]),
    ("ListObjects", &[LIST, "marker list-type=1"], &[]),
    ("ListObjectsV2", &[LIST, "list-type=2 continuation-token start-after fetch-owner"], &[]),
    ("ListObjectVersions", &[LIST, "versions key-marker version-id-marker"], &[]),
    ("GetObject", &[READ], &[CONDITIONS, TIMES, "range if-range"]),
    ("HeadObject", &[READ], &[CONDITIONS, TIMES, "range if-range"]),
    ("GetObjectTagging", &["tagging versionId=null"], &[]),
    ("PutObjectTagging", &["tagging versionId=null"], &[CHECKSUMS]),
    ("DeleteObjectTagging", &["tagging versionId=null"], &[]),
    ("GetObjectAcl", &["acl versionId=null"], &[]),
    ("GetObjectAttributes", &["attributes versionId=null"], &[CONDITIONS, "x-amz-object-attributes"]),
    ("PutObject", &[], &[CONDITIONS, METADATA, CHECKSUMS]),
    ("PostObject", &[], &[CONDITIONS, METADATA, CHECKSUMS, FORM]),
    ("CopyObject", &[], &[CONDITIONS, METADATA, COPY]),
    ("RenameObject", &["renameObject"], &[CONDITIONS, TIMES, RENAME]),
    ("DeleteObject", &["versionId=null"], &["if-match x-amz-if-match-size x-amz-if-match-last-modified-time"]),
    ("DeleteObjects", &["delete"], &[CHECKSUMS]),
    ("CreateMultipartUpload", &["uploads"], &[METADATA, CHECKSUM_TYPE]),
    ("UploadPart", &["uploadId partNumber"], &[CHECKSUMS, CHECKSUM_TYPE]),
    ("UploadPartCopy", &["uploadId partNumber"], &[COPY, "x-amz-copy-source-range"]),
    ("ListParts", &["uploadId max-parts part-number-marker"], &[]),
    // Some clients repeat the metadata at the end of an upload. S3 ignores it there.
    (
        "CompleteMultipartUpload",
        &["uploadId"],
        &[CONDITIONS, METADATA, CHECKSUMS, CHECKSUM_TYPE, "x-amz-mp-object-size"],
    ),
    ("AbortMultipartUpload", &["uploadId"], &[]),
    ("ListMultipartUploads", &["uploads prefix delimiter encoding-type max-uploads key-marker upload-id-marker"], &[]),
];

/// Headers of any request. They carry or describe the request, or ask for what is true of every object here: it is
/// private, can be read at once, and has no annotations or locks.
const HARMLESS: Names = "x-amz-date x-amz-content-sha256 x-amz-decoded-content-length x-amz-security-token \
    x-amz-s3session-token x-amz-user-agent x-amz-api-version x-amz-te x-amz-cf-id x-amz-request-payer x-amz-mfa \
    x-amz-bypass-governance-retention x-amz-checksum-mode x-amz-optional-object-attributes x-amz-tagging-directive \
    x-amz-object-annotation-directive x-amz-metadata-directive=COPY|REPLACE \
    x-amz-storage-class=STANDARD|STANDARD_IA|ONEZONE_IA|INTELLIGENT_TIERING|REDUCED_REDUNDANCY|GLACIER_IR \
    x-amz-acl=private|bucket-owner-read|bucket-owner-full-control x-amz-checksum-algorithm x-amz-sdk-checksum-algorithm";
/// Headers and fields that can change the meaning of a write.
const HEADERS_OF_WRITES: Names = "x-amz-* if-* range content-range acl tagging";
/// The same for a read.
const HEADERS_OF_READS: Names = "x-amz-server-side-encryption* x-amz-expected-bucket-owner x-amz-object-lock* \
    x-amz-copy-source* x-amz-rename-source* x-amz-write-offset*";
/// Parameters with which a read asks for something else than an object or a listing.
const PARAMETERS_OF_READS: Names = "abac accelerate acl analytics annotation annotationName attributes bucket-region \
    continuation-token cors delete encryption intelligent-tiering inventory legal-hold lifecycle list-type location \
    logging metadataAnnotationTable metadataConfiguration metadataInventoryTable metadataJournalTable metadataTable \
    metrics notification object-lock ownershipControls partNumber policy policyStatus publicAccessBlock renameObject \
    replication requestPayment restore retention select select-type session start-after tagging torrent uploadId \
    uploads versionId versioning versions website";

fn allows(names: Names, name: &str, value: &str) -> bool {
    names.split_ascii_whitespace().any(|word| match (word.split_once('='), word.strip_suffix('*')) {
        (Some((known, values)), _) => name == known && values.split('|').any(|one| one.eq_ignore_ascii_case(value)),
        (None, Some(beginning)) => name.starts_with(beginning),
        (None, None) if word == "x-amz-checksum-ALGORITHM" => Algorithm::of_header(name).is_some(),
        (None, None) => name == word,
    })
}

/// S3 leaves parameters that begin with "x-" to its users. SDKs send `x-id`.
fn is_ignored(name: &str) -> bool {
    let lower = name.to_ascii_lowercase();
    (lower.starts_with("x-") && !lower.starts_with("x-amz-"))
        || is_among(name, OF_SIGNATURE)
        || is_among(name, "AWSAccessKeyId Expires Signature")
}

/// # Errors
/// NotImplemented: the gateway would do something else than the request says. InvalidArgument: a repeated parameter.
pub fn check(operation: &str, asked: &Asked) -> S3Result<()> {
    let Some((_, parameters, headers)) = OPERATIONS.iter().find(|(name, ..)| *name == operation) else {
        return Err(s3_error!(NotImplemented, "this gateway does not support {operation}"));
    };
    let mut seen = Vec::new();
    for (name, value) in asked.query.0.iter().filter(|(name, _)| !is_ignored(name)) {
        if parameters.iter().any(|names| allows(names, name, value)) {
            // s3s leaves a repeated parameter out of a signature of version 2, and out of its choice of an operation.
            if seen.contains(&name) {
                return Err(s3_error!(InvalidArgument, "the query has {name:?} twice"));
            }
            seen.push(name);
        } else if !asked.only_reads || is_among(name, PARAMETERS_OF_READS) {
            return Err(s3_error!(
                NotImplemented,
                "this gateway does not support {name:?} in the query of {operation}"
            ));
        }
    }
    let meaningful = if asked.only_reads { HEADERS_OF_READS } else { HEADERS_OF_WRITES };
    for (name, value) in asked.headers.iter().filter(|(name, value)| !value.is_empty() && allows(meaningful, name, ""))
    {
        if !headers.iter().chain([&HARMLESS]).any(|names| allows(names, name, value)) {
            // The value may be a key for encryption.
            return Err(s3_error!(
                NotImplemented,
                "this gateway does not support {name:?} or its value in {operation}"
            ));
        }
    }
    let algorithms = ["x-amz-checksum-algorithm", "x-amz-sdk-checksum-algorithm"].map(|name| asked.header(name));
    match algorithms.into_iter().flatten().find(|name| Algorithm::named(name).is_none()) {
        Some(name) => Err(s3_error!(NotImplemented, "this gateway does not support the checksum {name:?}")),
        None => Ok(()),
    }
}

/// For versions that a request names outside its query.
///
/// # Errors
/// NotImplemented: it is not the only version of an object.
pub(crate) fn check_version(version: Option<&str>) -> S3Result<()> {
    match version {
        None | Some("" | "null") => Ok(()),
        Some(other) => Err(s3_error!(NotImplemented, "objects have only the version \"null\" here, and no {other:?}")),
    }
}
