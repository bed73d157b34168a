//! The records of tokens, from feature level 7 on. Each TOKEN has one TOKEN_DUE key, and counts in TOKEN_COUNTS.

use super::codec::{Reader, Record, Writer};
use super::keys::{self, kind};
use super::txn::Txn;
use super::{KvRead, StoreError, read, records};
use holdfast_proto::pb::{self, TokenEnd};
use prost::Message;
use std::ops::ControlFlow;

pub(crate) struct Token(pub pb::Token);

impl Record for Token {
    const KIND: u8 = kind::TOKEN;
    const SIZE_HINT: usize = 128;
    fn write(&self, out: &mut Writer) {
        out.rest(&self.0.encode_to_vec());
    }
    fn read(input: &mut Reader<'_>) -> Result<Self, StoreError> {
        pb::Token::decode(input.rest()).map(Token).map_err(|error| input.damaged(&error.to_string()))
    }
}

struct Counts(pb::TokenCounts);

impl Record for Counts {
    const KIND: u8 = kind::TOKEN_COUNTS;
    const SIZE_HINT: usize = 16;
    fn write(&self, out: &mut Writer) {
        out.rest(&self.0.encode_to_vec());
    }
    fn read(input: &mut Reader<'_>) -> Result<Self, StoreError> {
        pb::TokenCounts::decode(input.rest()).map(Counts).map_err(|error| input.damaged(&error.to_string()))
    }
}

pub(crate) fn stored(view: &dyn KvRead, id: &str) -> Result<Option<pb::Token>, StoreError> {
    Ok(read::record::<Token>(view, &keys::token(id))?.map(|found| found.0))
}

/// A token expires by the state's clock, also before the leader has tended it.
pub(crate) fn at(now: i64, mut token: pb::Token) -> pb::Token {
    if is_live(&token) && token.expires <= now {
        token.set_end(TokenEnd::Expired);
    }
    token
}

/// A token as it counts now.
pub fn find(view: &dyn KvRead, id: &str) -> Result<Option<pb::Token>, StoreError> {
    let now = read::clock(view)?.sec;
    Ok(stored(view, id)?.map(|token| at(now, token)))
}

pub fn is_live(token: &pb::Token) -> bool {
    token.end == i32::from(TokenEnd::None)
}

pub(crate) fn counts(view: &dyn KvRead, volume: u32) -> Result<pb::TokenCounts, StoreError> {
    Ok(read::record::<Counts>(view, &keys::token_counts(volume))?.map(|found| found.0).unwrap_or_default())
}

/// The ids of at most `max` tokens that are due, the earliest first.
pub(crate) fn due(view: &dyn KvRead, now: i64, max: usize) -> Result<Vec<String>, StoreError> {
    let mut ids = Vec::new();
    read::scan(view, &keys::token_due(0, ""), &due_key(now.saturating_add(1), ""), |key, _| {
        ids.push(keys::parse_token_due(key)?);
        Ok(if ids.len() < max { ControlFlow::Continue(()) } else { ControlFlow::Break(()) })
    })?;
    Ok(ids)
}

fn due_key(time: i64, id: &str) -> keys::Key {
    keys::token_due(time.try_into().unwrap_or(0), id)
}

pub(crate) fn save(txn: &mut Txn<'_>, token: &pb::Token) -> Result<(), StoreError> {
    let old = stored(txn, &token.id)?;
    if old.as_ref().is_none_or(|old| (old.due, old.end) != (token.due, token.end)) {
        if let Some(old) = &old {
            unlist(txn, old)?;
        }
        txn.put_bytes(&due_key(token.due, &token.id), records::marker());
        count(txn, token, 1)?;
    }
    txn.put(&keys::token(&token.id), &Token(token.clone()));
    Ok(())
}

pub(crate) fn remove(txn: &mut Txn<'_>, id: &str) -> Result<(), StoreError> {
    if let Some(old) = stored(txn, id)? {
        unlist(txn, &old)?;
        txn.delete(&keys::token(id));
    }
    Ok(())
}

fn unlist(txn: &mut Txn<'_>, token: &pb::Token) -> Result<(), StoreError> {
    txn.delete(&due_key(token.due, &token.id));
    count(txn, token, -1)
}

fn count(txn: &mut Txn<'_>, token: &pb::Token, change: i64) -> Result<(), StoreError> {
    let mut counts = counts(txn, token.volume)?;
    counts.all = counts.all.saturating_add_signed(change);
    if is_live(token) {
        counts.live = counts.live.saturating_add_signed(change);
    }
    match counts.all {
        0 => txn.delete(&keys::token_counts(token.volume)),
        _ => txn.put(&keys::token_counts(token.volume), &Counts(counts)),
    }
    Ok(())
}
