//! Builds the client of each kind of object store, from a volume's storage settings (listed in `open`).

use super::opened::Opened;
use crate::codec::base64;
use crate::object::credentials::machine;
use crate::object::credentials::renewal::patient;
use crate::object::http::CONNECT_MAX;
use crate::object::http::endpoint::{Dialect, Endpoint};
use crate::object::http::proxy_check::ProxyCheck;
use crate::object::http::rules::RulesReader;
use crate::object::http::signer::Signer;
use crate::object::http::wire::{Connector, FORBID_OVERWRITE};
use crate::object::settings::{BucketUrl, MACHINE, Settings, bucket_url};
use holdfast_common::error::ClientError;
use holdfast_daemon::files::text_file;
use object_store::aws::{AmazonS3Builder, AmazonS3ConfigKey, Checksum};
use object_store::azure::AzureConfigKey;
use object_store::gcp::{GcpCredential, GoogleCloudStorageBuilder, GoogleConfigKey};
use object_store::http::HttpBuilder;
use object_store::{BackoffConfig, ClientOptions, HeaderMap, HeaderValue, RetryConfig, StaticCredentialProvider};
use percent_encoding::percent_decode_str;
use std::borrow::Cow;
use std::sync::Arc;
use std::time::Duration;
use url::Url;

fn plain_http(endpoint: Option<&str>) -> bool {
    endpoint.is_some_and(|url| url.starts_with("http://"))
}

/// One attempt per call. `Store` does the retries, because it knows the deadline.
fn no_retry() -> RetryConfig {
    RetryConfig { backoff: BackoffConfig::default(), max_retries: 0, retry_timeout: Duration::from_secs(30) }
}

fn client_options() -> ClientOptions {
    // `Store` also limits the time of a request.
    ClientOptions::new().with_connect_timeout(CONNECT_MAX).with_timeout_disabled()
}

/// Whether a flag of a builder is set. It may have any spelling of the environment.
fn is_on(value: Option<String>) -> bool {
    value.is_some_and(|value| matches!(value.to_ascii_lowercase().as_str(), "true" | "1" | "on" | "yes" | "y"))
}

/// The client of any kind of store but a directory.
pub fn open(settings: &Settings<'_>) -> Result<Opened, ClientError> {
    let build = match settings.storage.kind.as_str() {
        "s3" => s3,
        "gs" => gs,
        "azure" => azure,
        "webdav" => webdav,
        other => {
            return Err(ClientError::Usage(format!("storage kind {other:?} is none of s3, gs, azure, webdav, file")));
        }
    };
    build(settings, settings.url()?)
}

fn s3(settings: &Settings<'_>, url: &str) -> Result<Opened, ClientError> {
    let place = bucket_url(url, "s3")?;
    let builder =
        if settings.flag(MACHINE)? { machine::s3(settings, place.endpoint.as_deref())? } else { machine::plain_s3() };
    let region = settings.get("region").unwrap_or("us-east-1");
    let bucket_url = s3_bucket_url(&builder, &place, region, settings.flag("virtual_hosted")?);
    let proxy_check = ProxyCheck::of_bucket(&bucket_url);
    let mut connector = settings.connector_to(proxy_check);
    connector.tries_imds_v1 =
        builder.get_config_value(&AmazonS3ConfigKey::ImdsV1Fallback).is_some_and(|value| value != "false");
    let mut builder = builder
        .with_client_options(client_options())
        .with_http_connector(connector.clone())
        .with_retry(no_retry())
        .with_bucket_name(&place.bucket)
        .with_region(region)
        .with_allow_http(plain_http(place.endpoint.as_deref()))
        .with_virtual_hosted_style_request(settings.flag("virtual_hosted")?)
        .with_skip_signature(settings.flag("skip_signature")?)
        .with_request_payer(settings.flag("request_payer")?)
        .with_disable_bulk_delete(true);
    // A signed body costs a SHA-256 of every block. With TLS it adds nothing. Without TLS, the signature shows the
    // store that a body was damaged on the way, which would lose data. `tuning` finds out whether a CRC does that too.
    let tls = !plain_http(place.endpoint.as_deref());
    let signs_payload = !settings.flag_or("unsigned_payload", tls)?;
    builder = builder.with_unsigned_payload(!signs_payload);
    if let Some(checksum) = s3_checksum(settings, &place)? {
        builder = builder.with_checksum_algorithm(checksum);
    }
    if let Some(endpoint) = &place.endpoint {
        builder = builder.with_endpoint(endpoint);
    }
    let builder = with_s3_keys(builder, settings)?;
    let build = |builder: AmazonS3Builder| builder.build().map_err(|error| settings.unusable(&error));
    let creating = place.endpoint.as_deref().filter(|endpoint| is_of_alibaba(endpoint)).map(|endpoint| {
        let mut headers = HeaderMap::new();
        headers.insert(FORBID_OVERWRITE, HeaderValue::from_static("true"));
        let options = client_options().with_allow_http(plain_http(Some(endpoint))).with_default_headers(headers);
        build(builder.clone().with_client_options(options)).map(|bucket| Arc::new(bucket) as _)
    });
    let creating = creating.transpose()?;
    let bucket = build(builder)?;
    let (signer, rules) = if settings.flag("skip_signature")? {
        (Signer::None, None)
    } else {
        let credentials = bucket.credentials().clone();
        let region = region.to_owned();
        let rules = RulesReader { url: bucket_url.clone(), region: region.clone(), credentials: credentials.clone() };
        let requester_pays = settings.flag("request_payer")?;
        (Signer::S3 { credentials, region, signs_payload, requester_pays }, Some(rules))
    };
    let options = client_options().with_allow_http(!tls);
    let endpoint = Endpoint::new(Dialect::S3, &bucket_url, signer, &connector, &options, settings.cleaner());
    let endpoint = endpoint.map_err(|error| settings.unusable(&error))?;
    let deletes_in_batches = !settings.flag("disable_bulk_delete")?;
    Ok(Opened { creating, deletes_in_batches, rules, ..Opened::new(bucket, endpoint, place.path) })
}

/// Adds the credentials, and the key of the store's encryption.
fn with_s3_keys(mut builder: AmazonS3Builder, settings: &Settings<'_>) -> Result<AmazonS3Builder, ClientError> {
    if let Some(key) = settings.get("access_key_id") {
        builder = builder.with_access_key_id(key);
    }
    if let Some(key) = settings.get("secret_access_key") {
        builder = builder.with_secret_access_key(key);
    }
    if let Some(token) = settings.get("session_token") {
        builder = builder.with_token(token);
    }
    for (option, name) in [("encryption", "aws_server_side_encryption"), ("kms", "aws_sse_kms_key_id")] {
        if let Some(value) = settings.get(option) {
            let name: AmazonS3ConfigKey = name.parse().map_err(|error| settings.unusable(&error))?;
            builder = builder.with_config(name, value);
        }
    }
    check_headers(&builder)?;
    if settings.flag(MACHINE)? {
        let fresh = builder.clone();
        let own = patient(&settings.connector, move || Ok(fresh.clone().build()?.credentials().clone()));
        builder = builder.with_credentials(own.map_err(|error| settings.unusable(&error))?);
    }
    Ok(builder)
}

fn is_of_alibaba(endpoint: &str) -> bool {
    Url::parse(endpoint).is_ok_and(|url| url.host_str().is_some_and(|host| host.ends_with(".aliyuncs.com")))
}

/// Where requests about the bucket itself go. `builder` may have an endpoint from the machine's settings.
fn s3_bucket_url(builder: &AmazonS3Builder, place: &BucketUrl, region: &str, is_in_host: bool) -> String {
    let of_machine = builder.get_config_value(&AmazonS3ConfigKey::S3Endpoint);
    let endpoint =
        of_machine.or(place.endpoint.clone()).or_else(|| builder.get_config_value(&AmazonS3ConfigKey::Endpoint));
    let bucket = &place.bucket;
    let is_dualstack = is_on(builder.get_config_value(&AmazonS3ConfigKey::UseDualstackEndpoint));
    let service = if is_dualstack { "s3.dualstack" } else { "s3" };
    match (endpoint.as_deref().map(|endpoint| endpoint.trim_end_matches('/')), is_in_host) {
        (Some(endpoint), true) => endpoint.to_owned(),
        (Some(endpoint), false) => format!("{endpoint}/{bucket}"),
        (None, true) => format!("https://{bucket}.{service}.{region}.amazonaws.com"),
        (None, false) => format!("https://{service}.{region}.amazonaws.com/{bucket}"),
    }
}

/// Crate object_store panics if it cannot put one of these into a header. They may come from the environment.
fn check_headers(builder: &AmazonS3Builder) -> Result<(), ClientError> {
    use AmazonS3ConfigKey::{AccessKeyId, Region, Token};
    for (key, name) in [(AccessKeyId, "access key"), (Token, "session token"), (Region, "region")] {
        if builder.get_config_value(&key).is_some_and(|value| value.contains(char::is_control)) {
            return Err(ClientError::Usage(format!("the {name} of S3 has a line break or a control character in it")));
        }
    }
    Ok(())
}

/// Amazon's S3 checks the body against a CRC64 that we send, which costs almost nothing. Other stores may refuse the
/// header.
fn s3_checksum(settings: &Settings<'_>, place: &BucketUrl) -> Result<Option<Checksum>, ClientError> {
    let amazon = place.endpoint.as_deref().is_none_or(|url| url.ends_with(".amazonaws.com"));
    match settings.get("checksum") {
        None => Ok(amazon.then_some(Checksum::CRC64NVME)),
        Some("none") => Ok(None),
        Some(name) => name.parse().map(Some).map_err(|()| {
            ClientError::Usage(format!("storage option checksum is {name:?}, none of crc64nvme, sha256, none"))
        }),
    }
}

/// The options of a client of Google, with the project that pays for its requests.
fn paid_by(settings: &Settings<'_>) -> Result<ClientOptions, ClientError> {
    let Some(project) = settings.get("user_project") else { return Ok(client_options()) };
    let wrong = |_| ClientError::Usage(format!("storage option user_project is {project:?}, not the id of a project"));
    let mut headers = HeaderMap::new();
    headers.insert("x-goog-user-project", HeaderValue::from_str(project).map_err(wrong)?);
    Ok(client_options().with_default_headers(headers))
}

fn gs(settings: &Settings<'_>, url: &str) -> Result<Opened, ClientError> {
    let place = bucket_url(url, "gs")?;
    let options = paid_by(settings)?.with_allow_http(plain_http(place.endpoint.as_deref()));
    let connector = settings.connector_to(place.proxy_check());
    let mut builder = GoogleCloudStorageBuilder::new()
        .with_disable_bulk_delete(true)
        .with_client_options(options.clone())
        .with_http_connector(connector.clone())
        .with_retry(no_retry())
        .with_bucket_name(&place.bucket);
    if settings.flag("skip_signature")? {
        // With the crate's own flag, puts and deletes still ask for a token of the machine, which may have none.
        let nobody = StaticCredentialProvider::new(GcpCredential { bearer: String::new() });
        builder = builder.with_credentials(Arc::new(nobody));
    }
    if let Some(endpoint) = &place.endpoint {
        builder = builder.with_base_url(endpoint);
    }
    if let Some(key) = settings.any(&["service_account_key", "secret_access_key"]) {
        builder = builder.with_service_account_key(key);
    } else if let Some(path) = settings.get("service_account_path") {
        // If it cannot be read, the builder says why.
        builder = match text_file::read(path.as_ref()) {
            Ok(key) => builder.with_service_account_key(key),
            Err(_) => builder.with_service_account_path(path),
        };
    } else if settings.flag(MACHINE)?
        && let Some((path, text)) = machine::google_file()
    {
        builder = match text.contains(machine::SERVICE_ACCOUNT) {
            true => builder.with_service_account_key(text),
            false => builder.with_application_credentials(path),
        };
    }
    // With the key of a service account, the client signs tokens that expire.
    let has_key = settings.any(&["service_account_key", "secret_access_key", "service_account_path"]).is_some();
    if has_key || settings.flag(MACHINE)? {
        let fresh = builder.clone();
        let own = patient(&settings.connector, move || Ok(fresh.clone().build()?.credentials().clone()));
        builder = builder.with_credentials(own.map_err(|error| settings.unusable(&error))?);
    }
    let url = format!("{}/{}", google_server(&builder, &place), place.bucket);
    let bucket = builder.build().map_err(|error| settings.unusable(&error))?;
    let signer = Signer::Google(bucket.credentials().clone());
    let endpoint = Endpoint::new(Dialect::Google, &url, signer, &connector, &options, settings.cleaner());
    Ok(Opened::new(bucket, endpoint.map_err(|error| settings.unusable(&error))?, place.path))
}

/// The server to which crate object_store sends the requests for objects. The key of an emulator may name it.
fn google_server(builder: &GoogleCloudStorageBuilder, place: &BucketUrl) -> String {
    let of_key = || {
        let key = builder.get_config_value(&GoogleConfigKey::ServiceAccountKey)?;
        Some(serde_json::from_str::<serde_json::Value>(&key).ok()?["gcs_base_url"].as_str()?.to_owned())
    };
    place.endpoint.clone().or_else(of_key).unwrap_or_else(|| "https://storage.googleapis.com".to_owned())
}

fn azure(settings: &Settings<'_>, url: &str) -> Result<Opened, ClientError> {
    let mut place = bucket_url(url, "az")?;
    let account = settings.any(&["account", "account_name", "access_key_id"]).map(str::to_string);
    // Emulators have the account as the first part of the path: http://host:port/account/container.
    if let (Some(endpoint), Some(account)) = (&place.endpoint, &account)
        && place.bucket == *account
    {
        let endpoint = format!("{endpoint}/{account}");
        let (bucket, path) = place.path.split_once('/').unwrap_or((&place.path, ""));
        place = BucketUrl { endpoint: Some(endpoint), bucket: bucket.to_string(), path: path.to_string() };
    }
    let account = account.ok_or_else(|| {
        ClientError::Usage("storage azure needs the account's name (option account, or AZURE_STORAGE_ACCOUNT)".into())
    })?;
    let builder = if settings.flag(MACHINE)? {
        machine::azure(settings, place.endpoint.as_deref())?
    } else {
        machine::plain_azure()
    };
    let options = client_options().with_allow_http(plain_http(place.endpoint.as_deref()));
    let connector = settings.connector_to(place.proxy_check());
    let mut builder = builder
        .with_client_options(options.clone())
        .with_http_connector(connector.clone())
        .with_retry(no_retry())
        .with_account(&account)
        .with_container_name(&place.bucket);
    if let Some(endpoint) = &place.endpoint {
        builder = builder.with_endpoint(endpoint.clone());
    }
    if settings.flag("skip_signature")? {
        builder = builder.with_skip_signature(true);
    }
    if let Some(key) = settings.any(&["account_key", "access_key", "secret_access_key"]) {
        builder = builder.with_access_key(key);
    } else if let Some(token) = settings.get("sas_token") {
        builder = builder.with_config(AzureConfigKey::SasKey, token);
    }
    if settings.flag(MACHINE)? {
        let fresh = builder.clone();
        let own = patient(&settings.connector, move || Ok(fresh.clone().build()?.credentials().clone()));
        builder = builder.with_credentials(own.map_err(|error| settings.unusable(&error))?);
    }
    let server = builder.get_config_value(&AzureConfigKey::Endpoint);
    let server = server.unwrap_or_else(|| format!("https://{account}.blob.core.windows.net"));
    let url = format!("{}/{}", server.trim_end_matches('/'), place.bucket);
    let is_public = is_on(builder.get_config_value(&AzureConfigKey::SkipSignature));
    let bucket = builder.build().map_err(|error| settings.unusable(&error))?;
    let signer = Signer::Azure { credentials: (!is_public).then(|| bucket.credentials().clone()), account };
    let endpoint = Endpoint::new(Dialect::Azure, &url, signer, &connector, &options, settings.cleaner());
    Ok(Opened::new(bucket, endpoint.map_err(|error| settings.unusable(&error))?, place.path))
}

/// The options of a client of WebDAV, with its password.
pub fn webdav_options(settings: &Settings<'_>) -> Result<ClientOptions, ClientError> {
    let mut headers = HeaderMap::new();
    if let Some(user) = settings.any(&["username", "user", "access_key_id"]) {
        let password = settings.any(&["password", "secret_access_key"]).unwrap_or("");
        let mut value =
            HeaderValue::from_str(&format!("Basic {}", base64::encode(format!("{user}:{password}").as_bytes())))
                .map_err(|_| {
                    ClientError::Usage("the webdav user or password has characters that a header cannot have".into())
                })?;
        value.set_sensitive(true);
        headers.insert("authorization", value);
    }
    Ok(client_options().with_allow_http(plain_http(Some(settings.url()?))).with_default_headers(headers))
}

fn webdav(settings: &Settings<'_>, url: &str) -> Result<Opened, ClientError> {
    if !url.starts_with("http://") && !url.starts_with("https://") {
        return Err(ClientError::Usage(format!("bucket URL {url:?}: for webdav, write http(s)://host/path")));
    }
    let options = webdav_options(settings)?;
    let connector = settings.connector_to(ProxyCheck::of_collection(url));
    let build = |only_creates| {
        HttpBuilder::new()
            .with_url(url)
            .with_client_options(options.clone())
            .with_http_connector(Connector { only_creates, ..connector.clone() })
            .with_retry(no_retry())
            .build()
            .map_err(|error| settings.unusable(&error))
    };
    let bucket = build(false)?;
    let creating = Some(Arc::new(build(true)?) as _);
    // The crate's requests are relative to the URL, but its listings are relative to the server.
    let below = Url::parse(url).map_err(|error| ClientError::Usage(format!("bucket URL {url:?}: {error}")))?;
    let listed_below = percent_decoded(below.path()).into_owned();
    let endpoint = Endpoint::new(Dialect::Webdav, url, Signer::None, &connector, &options, settings.cleaner());
    let endpoint = endpoint.map_err(|error| settings.unusable(&error))?;
    Ok(Opened { listed_below: Some(listed_below), creating, ..Opened::new(bucket, endpoint, String::new()) })
}

/// Decodes %XX in a URL's path. Returns the path itself if the result is not UTF-8.
pub fn percent_decoded(path: &str) -> Cow<'_, str> {
    percent_decode_str(path).decode_utf8().unwrap_or(Cow::Borrowed(path))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_path_is_decoded_where_it_is_coded() {
        for (path, text) in [("/a%20b/c", "/a b/c"), ("/100%", "/100%"), ("/%zz%2", "/%zz%2"), ("/%ff", "/%ff")] {
            assert_eq!(percent_decoded(path), text);
        }
    }
}
