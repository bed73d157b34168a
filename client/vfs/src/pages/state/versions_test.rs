//! Unit tests of the data version of the kernel's pages: which opens keep them.

use super::{Known, Next, Pages, RefreshGoal, Step};
use std::time::Instant;

/// A file whose last commit is another client's.
fn at(version: u64) -> Known {
    Known { version, own_since: version, size: 0 }
}

/// Runs a refresh to its end. Returns whether it has dropped the pages.
fn refresh_drops(pages: &mut Pages, known: Known) -> bool {
    let now = Instant::now();
    let mut goal = RefreshGoal::default();
    let mut has_dropped = false;
    loop {
        pages.advance(known, now);
        match pages.refresh(&mut goal, known, now) {
            Next::Done(_) => return has_dropped,
            Next::Take(Step::Attach) => {
                pages.end_attach(Ok(()), now);
                pages.observe(Ok(known.size), now);
            }
            Next::Take(step) => has_dropped |= step == Step::Drop,
            Next::Wait(_) => panic!("no other request is running"),
        }
        pages.end_step(now);
    }
}

fn open_keeps(pages: &mut Pages, known: Known) -> bool {
    let keep_cache = pages.open(known, true);
    !refresh_drops(pages, known) && keep_cache
}

/// Closes the only handle, and opens the file again.
fn reopen_keeps(pages: &mut Pages, known: Known) -> bool {
    assert!(matches!(pages.release(), Next::Done(())));
    *pages = Pages::new(pages.kept.clone());
    open_keeps(pages, known)
}

fn opened(known: Known) -> Pages {
    let mut pages = Pages::default();
    assert!(!open_keeps(&mut pages, known), "nothing is known of the pages");
    pages
}

#[test]
fn pages_are_kept_only_for_their_version() {
    let mut pages = opened(at(3));
    assert!(reopen_keeps(&mut pages, at(3)));
    assert!(!reopen_keeps(&mut pages, at(4)));
    pages.invalidate();
    assert!(!reopen_keeps(&mut pages, at(4)));
}

#[test]
fn pages_stay_valid_while_only_this_mount_writes() {
    let own = Known { own_since: 3, ..at(5) };
    assert!(!open_keeps(&mut Pages::default(), own), "nothing is known of them");
    let mut pages = opened(at(3));
    pages.advance(own, Instant::now());
    assert!(reopen_keeps(&mut pages, at(5)));
    pages.advance(Known { own_since: 6, ..at(8) }, Instant::now());
    assert!(!reopen_keeps(&mut pages, at(8)), "somebody else wrote version 6");
}

#[test]
fn pages_that_an_open_announced_do_not_count_after_data_was_lost() {
    for is_lost in [false, true] {
        let now = Instant::now();
        let mut pages = Pages::default();
        pages.open(at(3), true);
        assert!(matches!(pages.refresh(&mut RefreshGoal::default(), at(3), now), Next::Take(Step::Drop)));
        if is_lost {
            pages.invalidate();
        }
        pages.end_step(now);
        assert_eq!(reopen_keeps(&mut pages, at(3)), !is_lost);
    }
}

#[test]
fn an_early_open_does_not_make_newer_pages_count_as_old() {
    let mut pages = opened(at(5));
    assert!(open_keeps(&mut pages, at(3)));
    assert!(!refresh_drops(&mut pages, at(5)));
}
