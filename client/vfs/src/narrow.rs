//! Pure: numbers for programs of 32 bits without large-file support, whose libc refuses larger ones with EOVERFLOW.

use holdfast_proto::pb::DirEntry;

const LOST_BITS: u32 = 32;
/// The offset within its group is still behind "..".
const COOKIE_MIN: u64 = 4;
const COUNT_MAX: u64 = i32::MAX as u64;

/// The cluster's cookie after which a listing goes on from a narrow offset.
pub(crate) fn cookie_before(offset: u64) -> u64 {
    if offset < COOKIE_MIN { 0 } else { ((offset.min(COUNT_MAX) + 1) << LOST_BITS) - 1 }
}

/// Names with the same narrow cookie must come together, so the last ones are left to the next page.
pub fn page(entries: &mut Vec<DirEntry>, is_last: bool) {
    entries.iter_mut().for_each(|entry| entry.cookie = (entry.cookie >> LOST_BITS).max(COOKIE_MIN));
    let last = entries.last().map(|entry| entry.cookie);
    let before_last = entries.partition_point(|entry| Some(entry.cookie) < last);
    if !is_last && before_last > 0 {
        entries.truncate(before_last);
    }
}

/// A total of statfs(2), and its free part.
pub fn counts(all: u64, free: u64) -> (u64, u64) {
    ((all - free).min(COUNT_MAX) + free.min(COUNT_MAX), free.min(COUNT_MAX))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_that_share_a_narrow_cookie_are_listed_once_wherever_a_page_ends() {
        let all: Vec<u64> = [3].into_iter().chain((10..40).map(|n| n << 31)).chain([u64::MAX >> 1]).collect();
        for page_len in 3..8 {
            let (mut listed, mut offset, mut is_last) = (Vec::new(), 2, false);
            while !is_last {
                let rest = all.iter().filter(|cookie| **cookie > cookie_before(offset));
                is_last = rest.clone().count() <= page_len;
                let entry = |cookie: &u64| DirEntry { cookie: *cookie, ino: *cookie, ..DirEntry::default() };
                let mut entries = rest.take(page_len).map(entry).collect();
                page(&mut entries, is_last);
                offset = entries[entries.len() - 1].cookie;
                listed.extend(entries.iter().map(|entry| entry.ino));
            }
            assert_eq!((&listed, offset), (&all, COUNT_MAX));
        }
    }
}
