//! The lane of export.

use crate::Work;

pub const LANE: &[Work] = &[];
