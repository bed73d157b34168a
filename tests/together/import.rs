//! The lane of import.

use crate::Work;

pub const LANE: &[Work] = &[];
