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

/// The log index of a TOKEN_ROOT key.
struct Since(u64);

impl Record for Since {
    const KIND: u8 = kind::TOKEN_ROOT;
    const SIZE_HINT: usize = 16;
    fn write(&self, out: &mut Writer) {
        out.rest(&self.0.encode_to_vec());
    }
    fn read(input: &mut Reader<'_>) -> Result<Self, StoreError> {
        u64::decode(input.rest()).map(Since).map_err(|error| input.damaged(&error.to_string()))
    }
}

/// Ties a new token to its directory. One key serves all tokens of the directory, so its removal ends them at once.
pub(crate) fn tie_to_root(txn: &mut Txn<'_>, token: &pb::Token) -> Result<(), StoreError> {
    let key = keys::token_root(token.volume, token.root);
    if txn.get(&key)?.is_none() {
        txn.put(&key, &Since(token.created_index));
    }
    Ok(())
}

/// Ends the tokens of a directory for good, also if it comes back from the trash.
pub(crate) fn untie_root(txn: &mut Txn<'_>, volume: u32, ino: u64) -> Result<(), StoreError> {
    let key = keys::token_root(volume, ino);
    if txn.get(&key)?.is_some() {
        txn.delete(&key);
    }
    Ok(())
}

fn has_lost_root(view: &dyn KvRead, token: &pb::Token) -> Result<bool, StoreError> {
    // A token from below feature level 8 is not tied.
    if token.created_index == 0 {
        return Ok(false);
    }
    let since = read::record::<Since>(view, &keys::token_root(token.volume, token.root))?;
    let is_tied = since.is_some_and(|Since(index)| index <= token.created_index);
    Ok(!is_tied || view.get(&keys::inode(token.volume, token.root))?.is_none())
}

/// A token ends by the state's clock and with its directory, also before the leader has tended it.
pub(crate) fn current(view: &dyn KvRead, mut token: pb::Token) -> Result<pb::Token, StoreError> {
    if is_live(&token) && token.expires <= read::clock(view)?.sec {
        token.set_end(TokenEnd::Expired);
    }
    if is_live(&token) && has_lost_root(view, &token)? {
        token.set_end(TokenEnd::Removed);
    }
    Ok(token)
}

/// A token as it counts now.
pub fn find(view: &dyn KvRead, id: &str) -> Result<Option<pb::Token>, StoreError> {
    stored(view, id)?.map(|token| current(view, token)).transpose()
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
