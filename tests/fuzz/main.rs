//! Fuzzes every decoder that reads bytes from outside, with `holdfast_tests::fuzz`. corpus/ has the inputs that once
//! failed.

mod backups;
mod client;
mod config;
mod dumps;
mod files;
mod frames;
mod gateway;
mod group;
mod hand_over;
mod hostile;
mod import;
mod objects;
mod operator_files;
mod raft;
mod records;
mod replies;
mod state;
mod tokens;

#[global_allocator]
static ALLOCATOR: holdfast_tests::fuzz::Watching = holdfast_tests::fuzz::Watching;
