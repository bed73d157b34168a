//! The local files of a program: how an operator's files are read, and how ours are replaced.

pub mod atomic_file;
pub mod block_file;
pub mod env_file;
pub mod key_file;
pub mod pem_file;
pub mod text_file;
