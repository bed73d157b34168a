//! Unit tests of `Inodes`: what each event does to the record of an inode.

use super::*;
use holdfast_common::Ino;
use holdfast_proto::xattr::marks_of;

const INO: Ino = Ino::new(7);

fn inodes() -> Inodes {
    Inodes::new(Duration::ZERO)
}

fn time(sec: i64, nsec: u32) -> Option<pb::TimeSpec> {
    Some(pb::TimeSpec { sec, nsec })
}

/// Attributes of a file, inode 7, as they are shown.
fn shown(inodes: &Inodes, atime: Option<pb::TimeSpec>, ctime: Option<pb::TimeSpec>) -> Option<pb::TimeSpec> {
    let mut attr = pb::Attr { ino: 7, atime, ctime, ..pb::Attr::default() };
    inodes.received(&mut attr, Instant::now());
    attr.atime
}

#[test]
fn an_open_on_its_way_is_held_and_its_end_releases_it() {
    let inodes = inodes();
    inodes.opening(INO);
    assert_eq!(inodes.hold(&[Ino::new(6), INO, Ino::new(8)]), [INO]);
    inodes.opening(INO);
    assert_eq!(inodes.closed(INO), Closed::Plain);
    assert_eq!(inodes.closed(INO), Closed::LastOfHeld);
    assert!(!inodes.is_open(INO));
}

#[test]
fn a_close_that_nobody_asked_about_is_plain() {
    let inodes = inodes();
    inodes.opening(INO);
    assert_eq!(inodes.closed(INO), Closed::Plain);
    assert_eq!(inodes.closed(INO), Closed::Plain, "one close too many");
}

#[test]
fn the_end_of_the_session_drops_holds_and_versions_but_not_opens() {
    let inodes = inodes();
    inodes.opening(INO);
    inodes.hold(&[INO]);
    inodes.changed_here(&mut pb::Attr { ino: 7, data_version: 9, ..pb::Attr::default() }, Instant::now());
    assert!(inodes.is_stale(INO, 8));
    assert_eq!(inodes.session_is_lost(), [INO]);
    assert!(!inodes.is_stale(INO, 1));
    assert_eq!(inodes.closed(INO), Closed::Plain);
}

#[test]
fn a_read_is_shown_until_it_was_told_and_no_newer_one_came() {
    let (inodes, now) = (inodes(), Instant::now());
    inodes.read(INO, now, pb::TimeSpec { sec: 50, nsec: 0 });
    assert_eq!(shown(&inodes, time(10, 0), None), time(50, 0));
    let told = inodes.untold_reads(9);
    assert_eq!(told, [(INO, now)]);
    let later = now + Duration::from_secs(3);
    inodes.read(INO, later, pb::TimeSpec { sec: 53, nsec: 0 });
    inodes.reads_are_told(&told);
    assert_eq!(inodes.untold_reads(9), [(INO, later)]);
    inodes.reads_are_told(&[(INO, later)]);
    assert!(inodes.untold_reads(9).is_empty());
    assert_eq!(shown(&inodes, time(10, 0), None), time(10, 0), "somebody has set it since");
}

#[test]
fn a_read_is_shown_as_before_when_the_server_knows_it() {
    let (inodes, now) = (inodes(), Instant::now());
    inodes.read(INO, now, pb::TimeSpec { sec: 50, nsec: 100 });
    inodes.reads_are_told(&[(INO, now)]);
    assert_eq!(shown(&inodes, time(50, 50_000_000), time(50, 7)), time(50, 100), "the news took 50 ms");
    assert_eq!(shown(&inodes, time(50, 50_000_000), time(50, 50_000_000)), time(50, 50_000_000), "touch(1) set it");
    assert_eq!(shown(&inodes, time(52, 0), time(50, 7)), time(52, 0), "another mount read it");
    inodes.atime_is_set(INO);
    assert_eq!(shown(&inodes, time(50, 50_000_000), time(50, 7)), time(50, 50_000_000));
}

#[test]
fn an_extended_attribute_is_lacking_for_the_call_whose_attributes_said_so() {
    let (inodes, now) = (inodes(), Instant::now());
    assert!(!inodes.lacks_xattr(INO, ACL_ACCESS, now), "nothing is known");
    inodes.received(&mut pb::Attr { ino: 7, xattrs: marks_of(CAPABILITY), ..pb::Attr::default() }, now);
    assert!(inodes.lacks_xattr(INO, ACL_ACCESS, now) && inodes.lacks_xattr(INO, ACL_DEFAULT, now));
    assert!(!inodes.lacks_xattr(INO, CAPABILITY, now), "it is there");
    assert!(!inodes.lacks_xattr(INO, b"user.a", now), "the kernel does not ask for it by itself");
    assert!(!inodes.lacks_xattr(INO, ACL_ACCESS, now + SAME_CALL), "a later call");
}

#[test]
fn the_answer_to_an_open_serves_others_for_a_while_and_until_the_file_changes() {
    let (inodes, now) = (Inodes::new(Duration::from_secs(5)), Instant::now());
    let attr = pb::Attr { ino: 7, size: 3, ..pb::Attr::default() };
    inodes.opened(&attr, now);
    assert_eq!(inodes.last_opened(INO, now + Duration::from_secs(4)), Some(attr));
    assert_eq!(inodes.last_opened(INO, now + Duration::from_secs(5)), None);
    inodes.changed_elsewhere(INO);
    assert_eq!(inodes.last_opened(INO, now), None);
    let off = Inodes::new(Duration::ZERO);
    off.opened(&attr, now);
    assert_eq!(off.last_opened(INO, now), None);
}

#[test]
fn what_was_removed_here_is_told_once() {
    let inodes = inodes();
    inodes.removed_here(INO);
    assert_eq!(inodes.take_removed_here(&[Ino::new(6), INO]), HashSet::from([INO]));
    assert!(inodes.take_removed_here(&[Ino::new(6), INO]).is_empty());
}
