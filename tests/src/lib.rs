//! The test harness: clusters of real processes, real mounts, fault injection, and a reference model. Start with
//! `cluster`, `mount` and `shared`. The rules of POSIX are asserted by the tests, not here.

pub mod admin;
pub mod cluster;
pub mod crowd;
pub mod damage;
pub mod disk;
pub mod faulty_http;
pub mod files;
pub mod fs;
pub mod fuzz;
pub mod gateway;
pub mod gen_ops;
pub mod grpc_raw;
pub mod library;
pub mod locker;
pub mod mapping;
pub mod member;
pub mod model;
pub mod mount;
pub mod net;
pub mod oracle;
pub mod ports;
pub mod process;
pub mod proxy;
pub mod relay;
pub mod replica;
pub mod s3;
pub mod scene;
pub mod shared;
pub mod shim;
pub mod stores;
pub mod tls;
pub mod torn_disk;
pub mod tracer;
pub mod trap;
pub mod verify;
