//! What one mount sees of the changes that another mount makes.

pub mod agent;
pub mod appends;
pub mod bytes;
pub mod delays;
pub mod file_times;
pub mod followed;
pub mod followers;
pub mod growing;
pub mod leases;
pub mod lock_files;
pub mod mapped_rows;
pub mod readers;
pub mod shrinking;
pub mod turns;
pub mod two_mounts;
pub mod unlinked;
pub mod whole_appends;
