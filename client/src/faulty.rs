//! `holdfast` with fault injection (`holdfast_proto::faults`), for tests.

mod cli;

use std::process::ExitCode;

fn main() -> ExitCode {
    cli::main(std::env::args_os().collect())
}
