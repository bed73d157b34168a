//! `metad --recover`: makes the last remaining node the only member of a new cluster, after most nodes were lost for
//! good. Empty nodes can then join it. The new cluster gets a new id, so that old nodes and their clients cannot mix
//! with it if they come back.

use crate::config::Config;
use crate::error::MetadError;
use crate::identity::{ClusterId, Identity};
use crate::raft::node::recovery::Remains;
use holdfast_proto::date::rfc3339;

/// Prints what would be lost. Changes something only if `confirmed`.
///
/// # Errors
/// This node cannot be recovered from, or the disk failed.
pub async fn run(config: &Config, confirmed: bool) -> Result<(), MetadError> {
    let dir = config.data_dir.display();
    let mut identity = Identity::open(&config.data_dir, config.id)?;
    if identity.cluster().is_none() {
        return Err(MetadError::Config(format!(
            "{dir} has nothing of a cluster: run --recover on a node that was a member"
        )));
    }
    if identity.admission_pending() {
        let why = "this node had joined shortly before, and may lack data that the others had";
        return Err(MetadError::Config(format!(
            "{why}: recover another node, or use `holdfast restore` with a backup"
        )));
    }
    let mut remains = Remains::open(&config.data_dir)?;
    let newest = remains.last_change()?.map_or_else(|| "an unknown time".to_owned(), rfc3339);
    println!("The last change on node {} was made at {newest}.", config.id);
    println!("If another remaining node has a newer one, recover that node. What only the lost nodes had is lost.");
    if !confirmed {
        println!("Nothing was changed. The same command with --yes makes node {} the only member.", config.id);
        return Ok(());
    }
    // The new id comes first. With the old id, a node that is alone could mix with old nodes that come back.
    let cluster = ClusterId::random();
    identity.set_cluster(cluster, false)?;
    remains.make_alone(config.id, &config.advertise).await?;
    println!("Node {} is the only member of the new cluster {cluster}. Next:", config.id);
    println!("  1. Start it, and wait until `holdfast cluster status` shows that it leads.");
    println!("  2. Start all other nodes with empty data directories: they join by themselves.");
    println!("  3. Restart all mounts, and run `holdfast fsck` on each volume.");
    Ok(())
}
