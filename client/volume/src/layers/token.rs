//! The layers of a client that has a token: its blocks come from proxies, and its access ends at a known time.

use crate::error::Error;
use holdfast_blocks::BlockStore;
use holdfast_blocks::object::rates::Rates;
use holdfast_blocks::object::{Policy, Store};
use holdfast_common::error::ClientError;
use holdfast_meta::{MetaApi, MetaClient};
use holdfast_proto::limits::TOKEN_SESSIONS_MAX;
use holdfast_proto::{FsErrno, pb};
use holdfast_proxy::store::ProxyStore;
use holdfast_vfs::Vfs;
use holdfast_vfs::writer::Closing;
use std::sync::Arc;
use std::time::{Duration, Instant};

/// Unsaved data has so many seconds to reach the cluster. A short-lived token gets a quarter of its life.
const MARGIN_S: i64 = 10;
/// The expiry may be changed at any time.
const ASK_EVERY_S: i64 = 10;

pub fn blocks(meta: &Arc<MetaClient>, rates: Arc<Rates>) -> BlockStore {
    let objects = Store::new(Arc::new(ProxyStore::new(meta)), Policy { rates, ..Policy::default() });
    let blocks = BlockStore::from(objects.clone());
    blocks.imports.read_from_proxy(objects);
    blocks
}

/// Why a volume or a session was refused, to any client.
pub fn explain(meta: &MetaClient, error: ClientError, volume: &str) -> Error {
    Error::Failed(match error {
        _ if meta.token().is_none() => return Error::of_volume(error, volume),
        ClientError::Refused(FsErrno::Access) => format!("the token is not for volume \"{volume}\", or has just ended"),
        ClientError::Refused(FsErrno::Busy) => format!(
            "the token has {TOKEN_SESSIONS_MAX} sessions already: close one, or ask for another token; the session of \
             a killed client ends after a minute"
        ),
        ClientError::Refused(FsErrno::OpNotSupp) => "tokens cannot open an encrypted volume".to_owned(),
        other => return meta.dead_end().unwrap_or(other).into(),
    })
}

/// Seconds until the end of the token's life, less its margin; and that margin.
fn time_left(token: &pb::Token, now: i64) -> (i64, i64) {
    let margin_s = MARGIN_S.min((token.expires - token.created) / 4);
    (token.expires - margin_s - now, margin_s)
}

/// Shortly before the token expires, refuses new work and saves all data. An extension allows work again.
pub async fn save_before_expiry(vfs: Arc<Vfs>, meta: Arc<MetaClient>, volume: String) {
    let mut token = None;
    while meta.dead_end().is_none() {
        let ask = pb::VolumeQuery { name: volume.clone(), without_sessions: true };
        token = meta.query_unbound(ask).await.ok().and_then(|answer| answer.reply.token).or(token);
        let now = meta.time_at(Instant::now()).sec;
        let (left_s, margin_s) = token.as_ref().map_or((ASK_EVERY_S, 0), |token| time_left(token, now));
        let closing = match left_s {
            1.. => Closing::No,
            _ if -left_s < margin_s / 2 => Closing::RefusesOpens,
            _ => Closing::RefusesWrites,
        };
        let is_closing = closing != Closing::No;
        let was_closing = vfs.set_closing(closing) != Closing::No;
        if is_closing != was_closing {
            meta.pause_writeback(is_closing);
            match is_closing {
                true => tracing::warn!("the token expires in a few seconds: saving all data, and refusing writes"),
                false => tracing::info!("the token was extended: taking writes again"),
            }
        }
        if is_closing && let Err(error) = vfs.save_with_mappings().await {
            tracing::error!(%error, "cannot save all data before the token expires");
        }
        tokio::time::sleep(Duration::from_secs(left_s.clamp(1, ASK_EVERY_S).unsigned_abs())).await;
    }
}
