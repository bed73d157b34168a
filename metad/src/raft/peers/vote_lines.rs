//! One connection to each member for votes, which stays open between elections. A pre-vote has too little time for the
//! handshakes of TCP and TLS.

use super::line::Line;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::sync::Arc;

#[derive(Default)]
pub(in crate::raft) struct VoteLines(Mutex<BTreeMap<u64, Arc<Line>>>);

impl VoteLines {
    /// The kept line to the same member and address as `new`. Without one, a copy of `new` is kept.
    pub(super) fn like(&self, new: &Line) -> Arc<Line> {
        let mut lines = self.0.lock();
        let kept = lines.get(&new.peer).filter(|kept| kept.recorded == new.recorded).cloned();
        kept.unwrap_or_else(|| {
            let line = Arc::new(new.unopened_copy());
            lines.insert(new.peer, line.clone());
            line
        })
    }

    /// Closes a line whose member was silent. After a partition, TCP may wait for seconds before it sends again.
    pub fn close(&self, id: u64) {
        self.0.lock().remove(&id);
    }

    pub(crate) fn keep_only(&self, is_kept: impl Fn(u64) -> bool) {
        self.0.lock().retain(|id, _| is_kept(*id));
    }
}
