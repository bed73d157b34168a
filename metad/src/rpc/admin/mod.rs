//! The services for operators: monitoring, status and members, verification, repair, backup and restore.

pub(crate) mod admin_http;
pub(crate) mod admin_service;
pub(crate) mod checks_service;
mod dump;
mod dump_state;
pub(crate) mod echo;
pub(crate) mod floor;
pub(crate) mod local_port;
mod machines_service;
pub(crate) mod top_service;
pub(crate) mod trust_service;
pub mod upkeep;
pub mod usage;
pub mod verify;
mod while_admin;
