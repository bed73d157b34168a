//! The `holdfast` command. mount(8) calls the same program as `mount.holdfast`.

use std::process::ExitCode;

#[cfg(feature = "jemalloc")]
#[global_allocator]
static ALLOCATOR: tikv_jemallocator::Jemalloc = tikv_jemallocator::Jemalloc;

pub fn main() -> ExitCode {
    let args: Vec<_> = std::env::args_os().collect();
    holdfast_csi::stand_in::run(&args).unwrap_or_else(|| holdfast::cli::main(args))
}
