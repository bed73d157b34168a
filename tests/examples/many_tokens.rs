//! `many_tokens COUNT` adds tokens that read the root of `$HOLDFAST_META`, for tests/bench/tokens.py.

use futures::stream::{self, StreamExt, TryStreamExt};
use holdfast_daemon::credentials::token::id_of;
use holdfast_flags::tls::TlsFlags;
use holdfast_meta::MetaClient;
use holdfast_meta::config::MetaConfig;
use holdfast_meta::url::MetaUrl;
use holdfast_proto::{ROOT_INO, pb};
use std::env;

const CALLS_MAX: usize = 64;

#[tokio::main]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    let count: u64 = env::args().nth(1).ok_or("usage: many_tokens COUNT")?.parse()?;
    let url = MetaUrl::from_arg_or_env(None)?;
    let [ca, cert, key] = ["CA", "CERT", "KEY"].map(|kind| env::var_os(format!("HOLDFAST_TLS_{kind}")).map(Into::into));
    let meta = MetaClient::connect(MetaConfig::new(&url, TlsFlags { ca, cert, key }.load()?)).await?;
    meta.open_session(url.volume()?, "many_tokens", "none").await?;
    let create = async |number: u64| {
        let id = id_of(&number.to_le_bytes());
        let op = pb::CreateTokenOp { id, root: ROOT_INO, lifetime_s: 3600, ..Default::default() };
        meta.mutate(&pb::Creds::default(), op).await.map(drop)
    };
    stream::iter(0..count).map(create).buffer_unordered(CALLS_MAX).try_collect::<()>().await?;
    meta.close_session().await?;
    Ok(())
}
