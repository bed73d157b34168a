//! The flags with which mounts and gateways read from nearer places: a cache group, and a replica.

use holdfast_blocks::group::GroupConfig;
use holdfast_proto::limits;
use holdfast_volume::layers::Setup;

#[derive(Clone, Debug, Default, clap::Args)]
pub struct GroupFlags {
    /// Read through the caches of this group of machines (`holdfast cache serve`), so the store sends each block once
    #[arg(long, value_name = "NAME", value_parser = name)]
    cache_group: Option<String>,
    /// Also give the group the blocks that are written here, so that their readers never wait for the store
    #[arg(long)]
    fill_group_cache: bool,
    /// Also keep what the group gives in --cache-dir
    #[arg(long)]
    copy_group_cache: bool,
    /// Read objects from this replica first (`holdfast replica`), and from the volume's bucket what it lacks
    #[arg(long, value_name = "NAME")]
    replica: Option<String>,
}

impl GroupFlags {
    pub fn apply(&self, setup: &mut Setup) {
        setup.replica.clone_from(&self.replica);
        let (fills, keeps_copies) = (self.fill_group_cache, self.copy_group_cache);
        setup.group = self.cache_group.clone().map(|name| GroupConfig { name, fills, keeps_copies });
        if setup.group.is_none() && (fills || keeps_copies) {
            tracing::warn!("--fill-group-cache and --copy-group-cache have no effect without --cache-group");
        }
    }
}

/// # Errors
/// Says what the name of a group is.
pub fn name(text: &str) -> Result<String, String> {
    limits::volume_name_ok(text).then(|| text.to_owned()).ok_or_else(|| limits::GROUP_NAME_RULE.to_owned())
}
