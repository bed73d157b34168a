//! Creates, reconfigures and destroys a volume.

pub mod create;
pub mod destroy;
pub mod existing;
pub mod reconfigure;
