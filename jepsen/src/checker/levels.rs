//! Levels: nothing grows from round to round of a soak. Caches fill, and memtables rise and fall. So the lowest
//! level of the last quarter is compared with the highest of the first half.

use std::collections::BTreeMap;

/// Fewer rounds show no trend.
pub(crate) const ROUNDS_MIN: usize = 8;
/// A log may take hours to reach its first purge (metad/src/raft/log.md).
const LOG_MIB_MAX: u64 = 576;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Resource {
    MemoryMib,
    Descriptors,
    Threads,
    LogMib,
    Objects,
}

/// After one round, by who uses the resource.
pub(crate) type Levels = BTreeMap<(&'static str, Resource), u64>;

/// A table in Markdown, and whether all stays level. Needs `ROUNDS_MIN` rounds.
pub(crate) fn judge(rounds: &[Levels]) -> (String, bool) {
    let mut table = "| | most in each quarter of the run | |\n|---|---|---|\n".to_owned();
    let mut is_level = true;
    for key @ (user, resource) in rounds[0].keys() {
        let quarter = |number: usize| {
            let part = &rounds[rounds.len() * number / 4..rounds.len() * (number + 1) / 4];
            part.iter().map(|levels| levels.get(key).copied().unwrap_or(0))
        };
        let most = [0, 1, 2, 3].map(|number| quarter(number).max().unwrap_or(0));
        let before = most[0].max(most[1]);
        let bound = if *resource == Resource::LogMib { LOG_MIB_MAX } else { before + before / 10 + 4 };
        let grows = quarter(3).all(|level| level > bound);
        is_level &= !grows;
        table += &format!("| {user}: {resource:?} | {most:?} | {} |\n", if grows { "GROWS" } else { "level" });
    }
    (table, is_level)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_leak_grows_and_neither_a_cache_nor_a_memtable_does() {
        let is_level = |level: fn(u64) -> u64| {
            judge(&Vec::from_iter((0..24).map(|round| [(("node", Resource::MemoryMib), level(round))].into()))).1
        };
        assert!(!is_level(|round| 20 + 5 * round));
        assert!(!is_level(|round| 27 + (2200 * round).isqrt()), "growth that slows down");
        assert!(!is_level(|round| 28 + 2 * round), "two descriptors in each round");
        assert!(is_level(|round| (60 * round).min(500)) && is_level(|round| round % 9 * 64));
    }
}
