//! The command line. Within the judging half, only this module reads and writes files.

use crate::workload::mapped::worker;
use clap::{Parser, Subcommand};
use std::process::ExitCode;

pub mod check;
pub mod convert;
pub(crate) mod matrix;
pub(crate) mod plant;
pub(crate) mod results;
pub mod run;
mod soak;

#[derive(Debug, Parser)]
#[command(name = "jepsen", about = "Injects faults into a Holdfast cluster, and checks that it keeps its promises")]
struct Args {
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, Subcommand)]
enum Command {
    /// Run clients and faults on a real cluster, and check what the clients saw; exit codes as for check
    Run(run::Run),
    /// Repeat a run on one cluster for hours, and check that memory, descriptors, threads, logs and objects stay level
    Soak(soak::Soak),
    /// Run all workloads under all faults
    Matrix(matrix::Matrix),
    /// Run with known bugs planted in the product, to test the checkers: each bug must be caught
    Plant(plant::Plant),
    /// Summarise many runs in tables, from their histories
    Results(results::Results),
    /// List workloads, faults, setups and bugs to plant
    List,
    /// Check a recorded history; exit code 0: valid, 1: invalid, 2: unknown, 64: not a history
    Check(check::Check),
    /// Write a history in the other format
    Convert(convert::Convert),
    /// One process of the workloads of mappings
    #[command(name = worker::COMMAND, hide = true)]
    MapWorker,
}

/// Not a history, or wrong arguments (sysexits.h).
pub(crate) const BAD_INPUT: u8 = 64;

pub fn main() -> ExitCode {
    let args = match Args::try_parse() {
        Ok(args) => args,
        Err(error) => {
            let code = if error.use_stderr() { BAD_INPUT } else { 0 };
            // If the terminal is gone, nobody reads the usage anyway.
            drop(error.print());
            return ExitCode::from(code);
        }
    };
    if !matches!(args.command, Command::Run(_) | Command::Soak(_) | Command::Matrix(_) | Command::Plant(_)) {
        // `jepsen results | head` should end quietly. Commands that must take down a cluster keep ignoring SIGPIPE.
        // SAFETY: there are no other threads yet.
        unsafe { libc::signal(libc::SIGPIPE, libc::SIG_DFL) };
    }
    let done = match args.command {
        Command::Run(run) => run.run(),
        Command::Soak(soak) => soak.run(),
        Command::Matrix(matrix) => matrix.run(),
        Command::Plant(plant) => plant.run(),
        Command::Results(results) => results.run(),
        Command::List => Ok(run::list()),
        Command::Check(check) => check.run(),
        Command::Convert(convert) => convert.run(),
        Command::MapWorker => worker::serve().map(|()| 0).map_err(|error| format!("serve a mapping: {error}")),
    };
    ExitCode::from(done.unwrap_or_else(|error| {
        eprintln!("jepsen: {error}");
        BAD_INPUT
    }))
}
