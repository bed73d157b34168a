//! The benchmarks as boxed futures, so that they are compiled and optimised in this crate, and not again in the command
//! line's.

use crate::metadata::{self, Replicas, Row};
use crate::{Progress, fleet};
use futures::future::LocalBoxFuture;
use holdfast_common::error::ClientError;
use holdfast_meta::config::MetaConfig;
use holdfast_volume::layers::Setup;
use tokio::io::{Stdin, Stdout};

type Work<'a, T> = LocalBoxFuture<'a, Result<T, ClientError>>;

pub fn measure_metadata<'a>(
    config: MetaConfig,
    volume: &'a str,
    options: &'a metadata::Options,
    progress: &'a dyn Progress,
) -> Work<'a, (Vec<Row>, Replicas)> {
    Box::pin(metadata::measure(config, volume, options, progress))
}

pub fn measure_fleet<'a>(
    setup: Setup,
    options: &'a fleet::Options,
    progress: &'a dyn Progress,
) -> Work<'a, Vec<fleet::Scene>> {
    Box::pin(fleet::measure(setup, options, progress))
}

pub fn work_in_fleet(setup: Setup, orders: Stdin, reports: Stdout) -> Work<'static, ()> {
    Box::pin(fleet::work(setup, orders, reports))
}
