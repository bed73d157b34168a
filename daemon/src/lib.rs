//! What the programs metad and holdfast share. Knows no rules of metadata.

pub mod credentials;
pub mod files;
pub mod logging;
pub mod net;
pub mod process;
pub mod status;
pub mod text;
