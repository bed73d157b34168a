//! The protocols of servers: connections, signatures, replies and their meaning. This file builds all HTTP clients, so
//! that they verify certificates by the same rules.

pub mod answers;
pub mod batch;
pub mod bucket_warnings;
pub mod classify;
pub mod cleaner;
pub mod endpoint;
pub mod listing;
pub mod pool;
pub mod proxy_check;
pub mod receipt;
pub mod reply;
pub mod rules;
pub mod signer;
pub mod tls;
pub mod transport;
pub mod uploads;
pub mod wire;
pub mod xml;

use holdfast_common::error::with_causes;
use object_store::{ClientConfigKey, ClientOptions};
use pool::Pool;
use reqwest::{Client, ClientBuilder};
use std::time::Duration;

const USER_AGENT: &str = concat!("holdfast/", env!("CARGO_PKG_VERSION"));
/// Maximum time to connect.
pub const CONNECT_MAX: Duration = Duration::from_secs(5);

/// Takes from `options` whether plain HTTP is allowed, the default headers, and the time to connect.
pub fn builder(options: &ClientOptions) -> Result<ClientBuilder, String> {
    let may_be_plain = options.get_config_value(&ClientConfigKey::AllowHttp).is_some_and(|value| value == "true");
    // Crate object_store allows a cloud's metadata service only "1s".
    let connect_text = options.get_config_value(&ClientConfigKey::ConnectTimeout);
    let connect_s = connect_text.and_then(|text| text.strip_suffix('s')?.parse().ok());
    let builder = Client::builder()
        .tls_backend_preconfigured(tls::config().map_err(|error| error.to_string())?)
        .user_agent(USER_AGENT)
        .default_headers(options.get_default_headers().cloned().unwrap_or_default())
        .connect_timeout(connect_s.map_or(CONNECT_MAX, Duration::from_secs))
        .https_only(!may_be_plain)
        .http1_only();
    // A program that uses the library may have enabled these features of reqwest.
    Ok(builder.no_gzip().no_brotli().no_zstd().no_deflate())
}

/// A pool of such clients. `adjust` adds further settings.
pub fn pool(
    options: ClientOptions,
    adjust: impl Fn(ClientBuilder) -> ClientBuilder + Send + Sync + 'static,
) -> Result<Pool<Client>, String> {
    Pool::new(move |idle_max, resolver| {
        let builder = builder(&options)?.dns_resolver(resolver).pool_max_idle_per_host(idle_max);
        adjust(builder).build().map_err(|error| with_causes(&error))
    })
}
