//! Attributes and times, as the package takes them.

use holdfast_volume::Metadata;
use std::time::{Duration, SystemTime};

/// The fields of `holdfast.Stat`, the times apart.
pub type Stat = (&'static str, u64, u32, u32, u32, u32, u64, u64, bool, [i128; 4]);

pub fn nanos(time: SystemTime) -> i128 {
    let since = time.duration_since(SystemTime::UNIX_EPOCH);
    since.map_or_else(|before| -(before.duration().as_nanos() as i128), |since| since.as_nanos() as i128)
}

pub fn time(nanos: i64) -> SystemTime {
    let (zero, apart) = (SystemTime::UNIX_EPOCH, Duration::from_nanos(nanos.unsigned_abs()));
    if nanos < 0 { zero - apart } else { zero + apart }
}

pub fn stat(of: Metadata) -> Stat {
    let times = [of.accessed, of.modified, of.changed, of.created].map(nanos);
    (of.file_type.name(), of.len, of.mode, of.uid, of.gid, of.links, of.ino, of.version, of.in_snapshot, times)
}
