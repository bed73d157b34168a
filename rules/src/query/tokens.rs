//! Tokens: lists the tokens of a volume by id, also those that have ended in the last day.

use super::View;
use crate::apply::context::Ruling;
use crate::store::codec::Record;
use crate::store::token_record::{self, Token};
use crate::store::{keys, read};
use holdfast_proto::{pb, token_rates};
use std::ops::ControlFlow;

/// One reply looks at so many tokens of all volumes.
const LOOKED_AT_MAX: usize = 2048;

pub fn answer(view: &View<'_>, query: &pb::TokensQuery) -> Ruling<pb::TokensReply> {
    let now = read::clock(view.kv)?.sec;
    let start = if query.after.is_empty() { keys::token("") } else { keys::token(&query.after).end() };
    let mut reply = pb::TokensReply::default();
    let mut found = Vec::new();
    let mut looked_at = 0;
    read::scan(view.kv, &start, &keys::token("").end(), |_, value| {
        let token = Token::decode(value)?.0;
        looked_at += 1;
        if looked_at == LOOKED_AT_MAX {
            reply.reached.clone_from(&token.id);
        }
        if token.volume == view.volume {
            found.push(token);
        }
        Ok(if reply.reached.is_empty() { ControlFlow::Continue(()) } else { ControlFlow::Break(()) })
    })?;
    for mut token in found {
        token_rates::drain(&mut token, now);
        reply.tokens.push(token_record::current(view.kv, token)?);
    }
    Ok(reply)
}
