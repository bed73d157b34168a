//! Commands that check or change a whole tree or volume, and bad input to any command.

mod ambiguous_values;
pub mod bad_input;
mod control;
pub mod first_day;
pub mod fsck;
pub mod gc;
pub mod init;
mod names;
pub mod operator_files;
mod ordinary_user;
pub mod paths;
pub mod rmr;
pub mod scripts;
pub mod trees;
pub mod upkeep;
