//! What the programs metad and holdfast share: log lines, metrics, TLS errors in plain words, certificates, keys,
//! the files of operators, man pages, units, and the status of nodes and volumes as JSON. Knows no rules of metadata.

#[doc(hidden)]
pub mod access_key;
pub mod block_file;
pub mod certificate;
#[doc(hidden)]
pub mod clusters;
pub mod core_dump;
pub mod env_file;
pub mod environment;
#[doc(hidden)]
pub mod findings;
pub mod gateway_name;
pub mod journal;
#[doc(hidden)]
pub mod key_file;
pub mod key_ring;
#[doc(hidden)]
pub mod listen;
#[doc(hidden)]
pub mod local_user;
pub mod log_limit;
#[doc(hidden)]
pub mod log_queue;
#[doc(hidden)]
pub mod machine;
#[cfg(feature = "manual")]
pub mod manual;
#[doc(hidden)]
pub mod memory;
pub mod metrics;
#[doc(hidden)]
pub mod net;
pub mod nodes;
pub mod pem_file;
pub mod pool;
#[doc(hidden)]
pub mod random;
#[doc(hidden)]
pub mod resources;
#[doc(hidden)]
pub mod secret;
pub mod show;
#[doc(hidden)]
pub mod sickness;
pub mod signals;
#[doc(hidden)]
pub mod suspend;
#[doc(hidden)]
pub mod task;
pub mod text_file;
pub mod tls;
#[doc(hidden)]
pub mod token;
pub mod units;
