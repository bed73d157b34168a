//! The process that serves a mount: it joins a volume to the kernel, and hands both over to the next process
//! (client/fuse/src/keeper/hand-over.md). It knows no command line. Its caller describes the mount with a `Config`.

pub mod config;
mod crash;
mod ending;
mod grace;
mod hand_over;
mod inputs;
pub mod metrics_port;
mod reload;
pub mod server;
pub mod stop;

pub use ending::STOP_TIMEOUT;
