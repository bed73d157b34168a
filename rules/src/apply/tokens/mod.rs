//! Tokens (docs/internals/tokens.md). The session of a token is confined like that of a grant. `holder` narrows what it
//! may send, and `meter` bounds what it stores.

mod cost;
pub(crate) mod holder;
pub(in crate::apply) mod meter;
mod totals;

use crate::store::token_record;
use holdfast_proto::pb::{self, TokenEnd};

/// The option of a volume's storage that has its encrypted key. Inline data would need that key on the token's machine.
const DATA_KEY: &str = "data_key";

pub(crate) fn can_open(volume: &pb::VolumeSettings) -> bool {
    volume.storage.as_ref().is_none_or(|storage| !storage.options.contains_key(DATA_KEY))
}

/// The leader then ends its sessions. The first reason stays.
pub(in crate::apply) fn end(token: &mut pb::Token, why: TokenEnd, now: i64) {
    if token_record::is_live(token) {
        token.set_end(why);
        token.expires = now;
        token.due = now;
    }
}
