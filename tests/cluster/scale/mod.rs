//! Many files, many clients, extreme requests and long distances, in bounded memory.

pub mod distant;
pub mod extremes;
pub mod fleet;
pub mod frozen;
pub mod large_directory;
pub mod many_files;
pub mod memory_limit;
pub mod walks;
