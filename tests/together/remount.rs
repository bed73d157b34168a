//! The lane of remount.

use crate::Work;

pub const LANE: &[Work] = &[];
