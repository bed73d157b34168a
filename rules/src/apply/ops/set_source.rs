//! Set source: tells a volume how to reach a bucket from which it imports, or makes it forget one. All values are
//! absolute, so a retry changes nothing.

use crate::apply::context::{Context, Ruling};
use crate::apply::data::imported;
use crate::store::keys::{self, kind};
use crate::store::source_record::{self, SourceSecrets};
use crate::store::{read, txn::Txn};
use holdfast_proto::features::Feature;
use holdfast_proto::limits::SOURCES_MAX;
use holdfast_proto::{FsErrno, pb};
use prost::Message;

/// All sources are in the status of their volume, which is one message.
const SOURCE_BYTES_MAX: usize = 4096;

pub fn apply(txn: &mut Txn<'_>, cx: &mut Context<'_>, op: &pb::SetSourceOp) -> Ruling<pb::Empty> {
    let is_sound = |source: &&pb::Source| source.id != 0 && source.encoded_len() <= SOURCE_BYTES_MAX;
    let source = op.source.as_ref().filter(is_sound).ok_or(FsErrno::Inval)?;
    let volume = read::volume_named(txn, &op.volume)?.ok_or(FsErrno::NoEnt)?;
    cx.volume = volume;
    let known = source_record::source(txn, volume, source.id)?;
    let secrets_key = keys::numbered(volume, kind::SOURCE_SECRETS, source.id);
    if op.removes {
        // Pieces of this log entry are not counted yet. A clone may bring back pieces that are gone.
        let is_shown =
            known.is_some_and(|known| known.shown_bytes > 0) || imported::growth(txn, volume)?.contains_key(&source.id);
        if is_shown || !read::clones(txn, volume)?.is_empty() {
            return Err(FsErrno::Busy.into());
        }
        txn.delete(&keys::numbered(volume, kind::SOURCE, source.id));
        txn.delete(&secrets_key);
        return Ok(pb::Empty {});
    }
    let moves = op.moves && cx.supports(Feature::MovedSources);
    match known {
        Some(known) if !moves && !known.url.is_empty() && (&known.kind, &known.url) != (&source.kind, &source.url) => {
            return Err(FsErrno::Exist.into());
        }
        None if source_record::sources(txn, volume, SOURCES_MAX)?.len() == SOURCES_MAX => {
            return Err(FsErrno::NoSpc.into());
        }
        _ => {}
    }
    imported::put_source(txn, volume, source)?;
    match op.credentials.clone() {
        Some(pb::Storage { secrets, sealed, .. }) => {
            txn.put(&secrets_key, &SourceSecrets(pb::Storage { secrets, sealed, ..Default::default() }));
        }
        None => txn.delete(&secrets_key),
    }
    Ok(pb::Empty {})
}
