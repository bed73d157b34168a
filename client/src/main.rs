//! The `holdfast` command. mount(8) calls the same program as `mount.holdfast`.

use std::process::ExitCode;

#[cfg(feature = "jemalloc")]
#[global_allocator]
static ALLOCATOR: tikv_jemallocator::Jemalloc = tikv_jemallocator::Jemalloc;

pub fn main() -> ExitCode {
    holdfast::cli::main(std::env::args_os().collect())
}
