//! Lets the kernel look up a directory that other clients keep changing, without a query.
//!
//! Invariant: the stale times of a path lease reach no program. They go only into replies without a lifetime, and only
//! for a lookup. stat(2) then sends a request of its own, which the cluster answers.

use super::Attributes;
use crate::Caller;
use bytes::Bytes;
use holdfast_common::Ino;
use holdfast_proto::pb;

impl Attributes {
    /// As `Meta::attr_for_path`. A squashed caller takes the usual way, which checks its permissions.
    pub(crate) fn attr_for_path(&self, caller: &Caller, dir: Ino, name: Option<&Bytes>) -> Option<pb::Attr> {
        if self.options.kernel_caches || caller.squashed {
            return None;
        }
        self.meta.attr_for_path(dir.get(), name)
    }
}
