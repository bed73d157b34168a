//! The meter of feature level 7, for logs that are replayed. It adds up all that a token has ever stored, and ends the
//! token at its limit.

use super::cost::decoded;
use crate::apply::context::Ruling;
use crate::store::keys::{self, kind};
use crate::store::quota_record::Quota;
use crate::store::records::Usage;
use crate::store::txn::{Txn, Written};
use crate::store::{StoreError, read, token_record};
use bytes::Bytes;
use holdfast_proto::FsErrno;
use holdfast_proto::account::Account;
use holdfast_proto::limits::{INLINE_VOLUME_BYTES_MAX, TOKEN_UPLOAD_FACTOR};
use holdfast_proto::pb::{self, TokenEnd};

/// What one operation has added. Bytes.
#[derive(Default)]
struct Growth {
    /// Keys and values, with inline data.
    state: i64,
    inline: i64,
    is_inline_over_limit: bool,
    /// Sizes of files: of all, and of those that count in the quota of a directory.
    files: u64,
    files_in_quotas: u64,
    is_far_over_quota: bool,
}

impl Growth {
    fn add(&mut self, token: &pb::Token, Written { key, before, after }: &Written) -> Result<(), StoreError> {
        let (before, after) = (before.as_ref(), after.as_ref());
        let size = |value: Option<&Bytes>| value.map_or(0, |value| (key.len() + value.len()) as i64);
        self.state += size(after) - size(before);
        match keys::volume_and_kind(key) {
            Some((_, kind::USAGE)) => {
                let Some((old, new)) = decoded::<Usage>(before)?.zip(decoded::<Usage>(after)?) else { return Ok(()) };
                self.files = new.used_bytes.saturating_sub(old.used_bytes);
                self.inline = new.inline_bytes.wrapping_sub(old.inline_bytes).cast_signed();
                self.is_inline_over_limit = new.inline_bytes > INLINE_VOLUME_BYTES_MAX;
            }
            Some((_, kind::QUOTA)) if Account::of(keys::parse_number(key)?).is_none() => {
                let old = decoded::<Quota>(before)?.unwrap_or_default();
                let new = decoded::<Quota>(after)?.unwrap_or_default();
                let growth = new.used_bytes.saturating_sub(old.used_bytes);
                let capacity = if new.capacity_bytes == 0 { token.capacity_bytes } else { new.capacity_bytes };
                self.files_in_quotas = self.files_in_quotas.saturating_add(growth);
                self.is_far_over_quota |= growth > 0 && new.used_bytes > capacity.saturating_mul(2);
            }
            _ => {}
        }
        Ok(())
    }

    /// Inline data leaves the state when it is packed. So it is free, up to what the token could upload instead.
    fn of_metadata(&self, token: &pb::Token) -> i64 {
        let has_written_much = token.inline_bytes > token.capacity_bytes.saturating_mul(TOKEN_UPLOAD_FACTOR);
        let counts_inline = self.inline > 0 && (self.is_inline_over_limit || has_written_much);
        if counts_inline { self.state } else { self.state - self.inline }
    }
}

/// Charges the token for all that was written since `Txn::begin`, and ends it at its limit.
/// ENOSPC: files have grown to more than twice their quota, or too much outside of all quotas. The caller rolls back.
pub fn charge(txn: &mut Txn<'_>, mut token: pb::Token) -> Ruling<()> {
    let mut growth = Growth::default();
    for written in txn.written()? {
        growth.add(&token, &written)?;
    }
    // Files in the trash count in no quota, but fill the volume's capacity, even if they are sparse.
    let outside_quotas = growth.files.saturating_sub(growth.files_in_quotas);
    token.bytes_outside_quotas = token.bytes_outside_quotas.saturating_add(outside_quotas);
    let is_far_outside = token.bytes_outside_quotas > token.capacity_bytes.saturating_mul(TOKEN_UPLOAD_FACTOR);
    if growth.is_far_over_quota || (outside_quotas > 0 && is_far_outside) {
        return Err(FsErrno::NoSpc.into());
    }
    if growth.state == 0 && growth.inline == 0 && outside_quotas == 0 {
        return Ok(());
    }
    token.inline_bytes = token.inline_bytes.saturating_add_signed(growth.inline.max(0));
    token.metadata_bytes = token.metadata_bytes.saturating_add_signed(growth.of_metadata(&token));
    if token.metadata_bytes > token.metadata_bytes_max {
        super::end(&mut token, TokenEnd::Exhausted, read::clock(txn)?.sec);
    }
    Ok(token_record::save(txn, &token)?)
}
