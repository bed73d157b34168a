//! The gateways for S3 and WebDAV.

pub mod access;
pub mod anonymous;
pub mod browsers;
pub mod cache;
pub mod checksums;
pub mod faults;
pub mod prefixes;
pub mod rename;
pub mod requests;
pub mod responses;
pub mod rights;
pub mod s3;
pub mod signatures;
pub mod versions;
pub mod webdav;
