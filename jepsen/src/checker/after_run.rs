//! After the run: results that were determined once at the end, and noted in the history's metadata. `states` says
//! whether the replicas are equal and sound, `fsck` whether `holdfast fsck --deep` found nothing.

use super::{Checker, Findings, Verdict};
use crate::history::History;

/// The noted value if nothing was wrong.
pub(crate) const SOUND: &str = "sound";
/// Keys in the metadata.
pub(crate) const ALL: [&str; 2] = ["states", "fsck"];

pub struct AfterRun(pub &'static str);

impl Checker for AfterRun {
    fn name(&self) -> &str {
        self.0
    }

    fn check(&self, history: &History) -> Verdict {
        let mut findings = Findings::default();
        match history.about(self.0) {
            None => findings.unknown("this was not checked after the run"),
            Some(SOUND) => findings.count(self.0, SOUND),
            Some(wrong) => findings.anomaly("unsound", wrong, []),
        }
        findings.verdict(self.0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::checker::Outcome;

    #[test]
    fn what_was_noted_is_the_verdict() {
        let mut history = History::default();
        assert!(matches!(AfterRun("fsck").check(&history).outcome, Outcome::Unknown(_)));
        history.meta.insert("fsck".into(), SOUND.into());
        assert!(AfterRun("fsck").check(&history).is_valid());
        history.meta.insert("fsck".into(), "an object is missing".into());
        let verdict = AfterRun("fsck").check(&history);
        assert!(!verdict.is_valid() && verdict.anomalies()[0].text.contains("missing"));
    }
}
