//! Tests with clusters of real processes, one folder for each topic.

mod caches;
mod coherence;
mod commands;
mod data;
mod export;
mod gateways;
mod history;
mod import;
mod library;
mod locking;
mod migration;
mod monitoring;
mod mounts;
mod nodes;
mod pods;
mod remount;
mod scale;
mod security;
mod snapshots;
