//! All settings of a node. `Flags` and `Config` are released types that cannot gain fields, so later settings are here.

use crate::config::{Config, ConfigFile, Flags};
use crate::error::MetadError;
use clap::Parser;
use holdfast_daemon::units;
use std::ops::RangeInclusive;
use std::time::Duration;

const DISK_STALL_MAX_S: u64 = 20;
const DISK_STALL_MAX_S_RANGE: RangeInclusive<u64> = 1..=86_400;

/// One node of a Holdfast metadata cluster.
#[derive(Parser, Debug, Default)]
#[command(name = "metad", version, about)]
#[non_exhaustive]
pub struct AllFlags {
    #[command(flatten)]
    pub released: Flags,
    /// Seconds after which a node whose disk hangs or fails exits, provided that the other nodes work without it
    /// (default: 20)
    #[arg(long, env = "HOLDFAST_METAD_DISK_STALL_MAX_S", value_parser = units::whole_seconds)]
    pub disk_stall_max_s: Option<u64>,
    /// A cluster of one keeps its second node a learner until a third has joined
    #[arg(long)]
    pub grow_in_pairs: bool,
    /// Read the settings, the certificates and the keys, and exit. It is safe beside a running node
    #[arg(long)]
    pub check_config: bool,
}

#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Settings {
    pub config: Config,
    pub disk_stall_max: Duration,
    pub grow_in_pairs: bool,
}

impl Settings {
    /// # Errors
    /// One line that names the wrong setting.
    pub fn load(flags: AllFlags) -> Result<Settings, MetadError> {
        let file = ConfigFile::named_by(&flags.released)?;
        let seconds = flags.disk_stall_max_s.or(file.disk_stall_max_s).unwrap_or(DISK_STALL_MAX_S);
        if !DISK_STALL_MAX_S_RANGE.contains(&seconds) {
            let (least, most) = DISK_STALL_MAX_S_RANGE.into_inner();
            return Err(MetadError::Config(format!("disk-stall-max-s must be {least} to {most}, and is {seconds}")));
        }
        let grow_in_pairs = flags.grow_in_pairs || file.grow_in_pairs.unwrap_or(false);
        Ok(Settings {
            config: Config::merge(flags.released, file)?,
            disk_stall_max: Duration::from_secs(seconds),
            grow_in_pairs,
        })
    }

    pub(crate) fn with_defaults(config: Config) -> Settings {
        Settings { config, disk_stall_max: Duration::from_secs(DISK_STALL_MAX_S), grow_in_pairs: false }
    }
}
