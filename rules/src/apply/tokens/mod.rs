//! Tokens (client/proxy/src/tokens.md). The session of a token is confined like that of a grant. `holder` narrows what
//! it may send, and `meter` bounds what it stores.
//!
//! The cluster stores the hash of the secret, with a directory, a user, limits and an expiry. The identity `token/HASH`
//! gets its access from that record. An identity that a node cannot parse gets nothing.
//! - Mutations must come from the token's user.
//! - The trash, orphans and the pieces that compaction joins have a rate and no total, because others free them later.
//! - A refused step would lose what a mount has answered. So near a limit the reply to a batch recalls all directories,
//!   `Own` is refused, and steps get a margin.
//! - A removed inode is in reach only if it was removed after the token's creation.
//! - A token commits each slice only once. A proxy remembers the blocks that it has stored, and would accept a second
//!   commit after their deletion.
//!
//! A token ends by the clock of the state, so it does not depend on the leader's cleanup. Its record stays for a day,
//! so that its holder learns the reason. All tokens of a directory share one `TOKEN_ROOT` key, which its removal
//! deletes.
//!
//! The leader gives a token four seconds to return a directory, and bars a slow one from owning for a minute. So its
//! mount has no stage: no step waits for an upload. A session that is limited to a directory delays the freeing only of
//! orphans from there.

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
