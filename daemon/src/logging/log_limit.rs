//! Limits repeated lines in the log of a service, so that no other code needs a throttle.
//!
//! Invariant: audit lines and the levels `debug` and `trace` always pass. So does each line of a command that ends.

use crate::logging::journal;
use crate::logging::log_queue::LineKind;
use parking_lot::Mutex;
use std::collections::HashMap;
use std::fmt::Debug;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::time::{Duration, Instant};
use tracing::callsite::Identifier;
use tracing::field::Field;
use tracing::{Event, Level, Subscriber};
use tracing_subscriber::layer::{Context, Layer};

/// For the lines of one statement with equal values.
const SAME_TEXT: Rate = Rate { burst: 10, interval: Duration::from_secs(10) };
/// For all warnings or errors of one statement. They may name a different file or peer each.
const SAME_STATEMENT: Rate = Rate { burst: 200, interval: Duration::from_secs(2) };
/// A statement with more different lines forgets them.
const TEXTS_MAX: usize = 256;

/// After `burst` lines, one line passes in each `interval`.
#[derive(Clone, Copy)]
struct Rate {
    burst: u32,
    interval: Duration,
}

/// A token bucket.
#[derive(Clone, Copy, Default)]
struct Bucket {
    full_at: Option<Instant>,
}

impl Bucket {
    /// The bucket after one more line. None: it is empty.
    fn take(self, rate: Rate, now: Instant) -> Option<Bucket> {
        let full_at = self.full_at.map_or(now, |at| at.max(now)) + rate.interval;
        (full_at <= now + rate.interval * rate.burst).then_some(Bucket { full_at: Some(full_at) })
    }
}

/// The recent lines of one logging statement.
#[derive(Default)]
struct Statement {
    all: Bucket,
    /// By the hash of a line's values.
    texts: HashMap<u64, Bucket>,
    suppressed_count: u64,
}

impl Statement {
    /// Gives the number of lines that were suppressed since the last one passed. None: this line is suppressed too.
    fn admit(&mut self, text: u64, level: Level, now: Instant) -> Option<u64> {
        let all = if level == Level::INFO { Some(self.all) } else { self.all.take(SAME_STATEMENT, now) };
        let same = self.texts.get(&text).copied().unwrap_or_default().take(SAME_TEXT, now);
        let Some((all, same)) = all.zip(same) else {
            self.suppressed_count += 1;
            return None;
        };
        if self.texts.len() >= TEXTS_MAX {
            self.texts.clear();
        }
        self.all = all;
        self.texts.insert(text, same);
        Some(std::mem::take(&mut self.suppressed_count))
    }
}

/// A layer for the subscriber of `tracing`.
#[derive(Default)]
pub struct LogLimit {
    statements: Mutex<HashMap<Identifier, Statement>>,
}

impl<S: Subscriber> Layer<S> for LogLimit {
    fn event_enabled(&self, event: &Event<'_>, _: Context<'_, S>) -> bool {
        let metadata = event.metadata();
        let is_limited = matches!(journal::kind_of(metadata), LineKind::Message | LineKind::Error);
        if !is_limited || !journal::is_service() || metadata.target() == module_path!() {
            return true;
        }
        let level = *metadata.level();
        let text = hash_of(event);
        let admitted =
            self.statements.lock().entry(metadata.callsite()).or_default().admit(text, level, Instant::now());
        match admitted {
            None | Some(0) => {}
            Some(count) if level == Level::INFO => tracing::info!(count, "lines like the next one were suppressed"),
            Some(count) => tracing::warn!(count, "lines like the next one were suppressed"),
        }
        admitted.is_some()
    }
}

fn hash_of(event: &Event<'_>) -> u64 {
    let mut hasher = DefaultHasher::new();
    event.record(&mut |_: &Field, value: &dyn Debug| format!("{value:?}").hash(&mut hasher));
    hasher.finish()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn passed_count(statement: &mut Statement, texts: impl Iterator<Item = u64>, level: Level, now: Instant) -> u32 {
        texts.filter_map(|text| statement.admit(text, level, now)).count() as u32
    }

    #[test]
    fn a_repeated_line_passes_once_in_an_interval_and_hides_no_other_line() {
        let mut statement = Statement::default();
        let start = Instant::now();
        assert_eq!(passed_count(&mut statement, std::iter::repeat_n(7, 1000), Level::WARN, start), SAME_TEXT.burst);
        assert_eq!(statement.admit(8, Level::WARN, start), Some(1000 - u64::from(SAME_TEXT.burst)));
        let later = start + SAME_TEXT.interval;
        assert_eq!(passed_count(&mut statement, std::iter::repeat_n(7, 1000), Level::WARN, later), 1);
    }

    #[test]
    fn different_warnings_are_limited_too_but_different_events_are_not() {
        for (level, expected) in [(Level::WARN, SAME_STATEMENT.burst), (Level::INFO, 1000)] {
            let mut statement = Statement::default();
            assert_eq!(passed_count(&mut statement, 0..1000, level, Instant::now()), expected);
            assert!(statement.texts.len() <= TEXTS_MAX);
        }
    }
}
