//! The long-running commands as boxed futures, for the command line. An optimised build compiles the body of an
//! `async fn` again in each crate that awaits it. Behind these functions, the bodies are compiled only in this crate.

use crate::Operator;
use crate::access_keys::{self, Replacement};
use crate::history::backup::copier::Copier;
use crate::history::backup::{Backup, Job};
use crate::history::check::{fsck, gc, usage};
use crate::history::restore;
use crate::history::schedule::Runner;
use crate::lifecycle::destroy::{Destroyed, Destruction};
use crate::transfer::dump::Dump;
use crate::transfer::import::{copy, moved};
use crate::transfer::{export, import, load};
use crate::volume::inspection::Inspection;
use futures::future::LocalBoxFuture;
use holdfast_common::error::ClientError;
use holdfast_meta::config::MetaConfig;
use std::io::Write;
use std::path::Path;
use std::sync::Arc;

type Work<'a, T = ()> = LocalBoxFuture<'a, Result<T, ClientError>>;
/// Ends when the operator cancels a command, with the error to report.
type Interruption<'a> = LocalBoxFuture<'a, ClientError>;
/// Ends when a service must stop, with the name of the signal.
type Stop<'a> = LocalBoxFuture<'a, &'static str>;

pub fn back_up(job: Job) -> Work<'static, (Backup, Vec<Backup>)> {
    Box::pin(job.once())
}

pub fn back_up_continuously(job: Job, stop: Stop<'_>) -> LocalBoxFuture<'_, ()> {
    Box::pin(job.follow(stop))
}

pub fn replicate(copier: Copier) -> Work<'static, (Backup, Vec<Backup>)> {
    Box::pin(copier.once())
}

pub fn replicate_continuously(copier: Copier, stop: Stop<'_>) -> Work<'_> {
    Box::pin(copier.follow(stop))
}

pub fn upkeep<'a>(runner: &'a Runner<'_>, stop: Stop<'a>) -> Work<'a> {
    Box::pin(runner.once(stop))
}

pub fn upkeep_continuously<'a>(runner: &'a Runner<'_>, stop: Stop<'a>) -> Work<'a> {
    Box::pin(runner.run(stop))
}

pub fn fsck<'a>(
    volume: &'a Inspection<'_>,
    options: fsck::Options,
    of_history: &'a fsck::HistoryOptions,
) -> Work<'a, fsck::Examination> {
    Box::pin(fsck::examine(volume, options, of_history))
}

pub fn gc<'a>(volume: &'a Inspection<'_>, delete: bool) -> Work<'a, gc::Report> {
    Box::pin(gc::collect(volume, delete))
}

pub fn usage<'a>(volume: &'a Inspection<'_>, count: u32, lists_bucket: bool) -> Work<'a, usage::Usage> {
    Box::pin(usage::measure(volume, count, lists_bucket))
}

pub fn destroy<'a>(
    destruction: Destruction,
    operator: &'a dyn Operator,
    interruption: Interruption<'a>,
) -> Work<'a, Destroyed> {
    Box::pin(destruction.run(operator, interruption))
}

pub fn save_dump<'a>(dump: &'a Dump, path: &'a Path, gzip: bool, operator: &'a dyn Operator) -> Work<'a> {
    Box::pin(dump.save(path, gzip, operator))
}

pub fn write_dump<'a>(dump: &'a Dump, output: &'a mut dyn Write) -> Work<'a> {
    Box::pin(dump.write(output))
}

pub fn load<'a>(
    config: MetaConfig,
    name: &'a str,
    options: &'a load::Options,
    typed_url: &'a str,
    operator: &'a dyn Operator,
) -> Work<'a> {
    Box::pin(load::load(config, name, options, typed_url, operator))
}

pub fn restore<'a>(
    config: MetaConfig,
    name: &'a str,
    request: &'a restore::Request,
    operator: &'a dyn Operator,
    interruption: Interruption<'a>,
) -> Work<'a> {
    Box::pin(restore::run(config, name, request, operator, interruption))
}

pub fn export<'a>(
    config: MetaConfig,
    name: &'a str,
    request: export::Request,
    run: &'a Arc<export::Run>,
    operator: &'a dyn Operator,
) -> Work<'a> {
    Box::pin(export::run(config, name, request, run, operator))
}

pub fn import<'a>(
    config: MetaConfig,
    name: &'a str,
    options: &'a import::Options,
    operator: &'a dyn Operator,
    interruption: Interruption<'a>,
) -> Work<'a, import::Report> {
    Box::pin(import::import(config, name, options, operator, interruption))
}

pub fn copy_imported<'a>(
    config: MetaConfig,
    name: &'a str,
    options: &'a copy::Options,
    operator: &'a dyn Operator,
    interruption: Interruption<'a>,
) -> Work<'a, copy::Report> {
    Box::pin(copy::copy(config, name, options, operator, interruption))
}

pub fn move_source<'a>(
    config: MetaConfig,
    name: &'a str,
    options: &'a moved::Options,
    operator: &'a dyn Operator,
    interruption: Interruption<'a>,
) -> Work<'a, String> {
    Box::pin(moved::move_source(config, name, options, operator, interruption))
}

pub fn replace_key<'a>(
    config: MetaConfig,
    replacement: &'a Replacement,
    operator: &'a dyn Operator,
) -> Work<'a, Vec<String>> {
    Box::pin(access_keys::replace(config, replacement, operator))
}
