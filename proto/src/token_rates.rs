//! Pure: what a token may do in an hour. Each amount is a leaky bucket: it holds one hour's worth, and drains evenly.

use crate::limits::TOKEN_UPLOAD_FACTOR;
use crate::pb;

const HOUR_S: u128 = 3600;
/// Removals leave records for a while, so even a token with little metadata needs this much.
const GROWTH_BYTES_MIN: u64 = 16 << 20;

/// Bytes of objects through one proxy, and growth of files that count in no quota.
pub fn data_bytes(capacity_bytes: u64) -> u64 {
    capacity_bytes.saturating_mul(TOKEN_UPLOAD_FACTOR)
}

/// Bytes of records, with inline data. Each of them goes into the backups.
pub fn written_bytes(token: &pb::Token) -> u64 {
    data_bytes(token.capacity_bytes).saturating_add(token.metadata_bytes_max)
}

/// Growth of the nodes' state, with the trash and the pieces of files.
pub fn growth_bytes(token: &pb::Token) -> u64 {
    token.metadata_bytes_max.saturating_mul(2).max(GROWTH_BYTES_MIN)
}

/// What is left of an amount after some seconds.
pub fn drained(amount: u64, per_hour: u64, seconds: u64) -> u64 {
    let gone = u128::from(per_hour) * u128::from(seconds) / HOUR_S;
    amount.saturating_sub(gone.try_into().unwrap_or(u64::MAX))
}

/// Brings the amounts of a token to a later time.
pub fn drain(token: &mut pb::Token, now: i64) {
    let seconds = now.saturating_sub(token.drained.max(token.created)).max(0).unsigned_abs();
    token.written_bytes = drained(token.written_bytes, written_bytes(token), seconds);
    token.growth_bytes = drained(token.growth_bytes, growth_bytes(token), seconds);
    token.bytes_outside_quotas = drained(token.bytes_outside_quotas, data_bytes(token.capacity_bytes), seconds);
    token.drained = now;
}

/// A limit in the cluster that refuses operations.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Limit {
    Metadata,
    /// One of the rates.
    Changes,
}

/// The limit of which the token has used nine tenths.
pub fn reached_limit(token: &pb::Token) -> Option<Limit> {
    let is_near = |amount: u64, max: u64| amount > max - max / 10;
    if is_near(token.metadata_bytes, token.metadata_bytes_max) {
        return Some(Limit::Metadata);
    }
    let is_fast = is_near(token.written_bytes, written_bytes(token))
        || is_near(token.growth_bytes, growth_bytes(token))
        || is_near(token.bytes_outside_quotas, data_bytes(token.capacity_bytes));
    is_fast.then_some(Limit::Changes)
}
