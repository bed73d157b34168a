//! The lane of snapshots.

use crate::Work;

pub const LANE: &[Work] = &[];
