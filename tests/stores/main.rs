//! Every kind of object store, on real servers, with injected faults. Run tests/stores/install.sh first; it installs
//! the servers.

mod absent_disk;
mod bucket_warnings;
mod clouds;
mod connections;
mod contract;
mod credentials;
mod export;
mod faults;
mod folders;
mod google;
mod import;
mod mounts;
mod objbench;
mod options;
mod outages;
mod partial;
mod quirks;
mod refusals;
mod roles;
mod slow;
mod tuning;
