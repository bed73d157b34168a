//! Released functions that the product does not use.
#![allow(deprecated)]

use crate::apply::context::Context;
use holdfast_proto::version::Feature;

impl Context<'_> {
    /// Whether the cluster's level has a feature.
    pub fn has(&self, feature: Feature) -> bool {
        feature.is_at(self.level)
    }
}
