//! Limits and usage: of a volume and its directories (`quota`), and of users and groups (`account`).

pub mod account;
pub(super) mod quota;
