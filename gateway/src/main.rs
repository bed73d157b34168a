//! The program `holdfast-gateway`. Its code is in the library, so that no async body is compiled twice.

use std::process::ExitCode;

#[cfg(feature = "jemalloc")]
#[global_allocator]
static ALLOCATOR: tikv_jemallocator::Jemalloc = tikv_jemallocator::Jemalloc;

pub fn main() -> ExitCode {
    holdfast_gateway::program::main()
}
