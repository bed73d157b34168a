//! Tells whoever has made a volume that nothing will back it up.

use crate::cli::{block_on, now};
use holdfast_daemon::logging::journal;
use holdfast_meta::MetaClient;
use holdfast_meta::config::MetaConfig;
use holdfast_proto::pb;

/// Silent while upkeep runs, which finds new volumes by itself. The volume exists by now, so this cannot fail.
pub fn warn(config: MetaConfig, name: &str) {
    let upkeep = block_on(async {
        let meta = MetaClient::connect(config).await?;
        let status = meta.query_unbound(pb::VolumeQuery { name: name.to_owned(), without_sessions: true }).await?;
        Ok(status.reply.upkeep)
    });
    if upkeep.is_ok_and(|upkeep| upkeep.is_none_or(|upkeep| upkeep.leased_until <= now())) {
        journal::print_remark(&format!(
            "holdfast: nothing backs up volume \"{name}\", so its files are lost if the metadata nodes are: keep \
             `holdfast upkeep` running"
        ));
    }
}
