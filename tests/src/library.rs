//! Runs the examples in the documentation of the crate holdfast-volume, each on a cluster of its own.

use crate::cluster::{Cluster, Shape};
use holdfast_volume::{Options, Volume};

pub type Outcome = Result<(), Box<dyn std::error::Error>>;

/// Gives the example the URL of an empty volume.
pub fn example(run: impl AsyncFnOnce(&str) -> Outcome) {
    let cluster = Cluster::start_as(Shape { node_count: 1, ..Shape::without_sync() });
    let url = cluster.format("data");
    tokio::runtime::Runtime::new().expect("a runtime").block_on(run(&url)).expect("the example works");
}

/// Gives it that volume, open.
pub fn with_volume(run: impl AsyncFnOnce(Volume) -> Outcome) {
    example(async |url| {
        let volume = Volume::open(Options::new(url)?).await?;
        run(volume.clone()).await?;
        Ok(volume.close().await?)
    });
}
