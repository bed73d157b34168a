//! The programs that clients have fenced after a lost lock, for `holdfast status`. Clients repeat their report with
//! each keep-alive, so a new leader needs no copy.

use holdfast_proto::pb;
use parking_lot::Mutex;
use std::collections::BTreeMap;

const PER_SESSION_MAX: usize = 16;
/// Entries in one reply.
const LISTED_MAX: usize = 256;
/// Of a longer name or path, the end is kept.
const TEXT_BYTES_MAX: usize = 256;

/// The last report of each live session that has fenced programs.
#[derive(Default)]
pub(crate) struct Fenced(Mutex<BTreeMap<u64, Vec<pb::FencedProgram>>>);

fn end_of(text: &str) -> String {
    let mut starts = text.len().saturating_sub(TEXT_BYTES_MAX)..text.len();
    starts.find_map(|start| text.get(start..)).unwrap_or_default().to_owned()
}

impl Fenced {
    pub fn note(&self, session: u64, reported: &[pb::FencedProgram]) {
        if reported.is_empty() {
            return self.forget(session);
        }
        let bounded = reported.iter().take(PER_SESSION_MAX).map(|fenced| pb::FencedProgram {
            session,
            program: end_of(&fenced.program),
            file: end_of(&fenced.file),
            ..*fenced
        });
        self.0.lock().insert(session, bounded.collect());
    }

    pub fn forget(&self, session: u64) {
        self.0.lock().remove(&session);
    }

    pub fn of(&self, sessions: &[pb::SessionInfo]) -> Vec<pb::FencedProgram> {
        let all = self.0.lock();
        sessions.iter().filter_map(|info| all.get(&info.session)).flatten().take(LISTED_MAX).cloned().collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_report_is_bounded_and_cannot_name_another_session() {
        let table = Fenced::default();
        let listed = |session| table.of(&[pb::SessionInfo { session, ..Default::default() }]);
        table.note(1, &vec![pb::FencedProgram { session: 2, file: "€".repeat(999), ..Default::default() }; 99]);
        let kept = pb::FencedProgram { session: 1, file: "€".repeat(TEXT_BYTES_MAX / 3), ..Default::default() };
        assert_eq!(listed(1), vec![kept; PER_SESSION_MAX]);
        assert_eq!(listed(2), []);
    }
}
