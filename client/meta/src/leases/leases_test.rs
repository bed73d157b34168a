//! What a client knows by its leases, and when it forgets it.

use super::*;
use holdfast_proto::pb::{FileKind, mutation};
use holdfast_proto::{Ask, Op};
use prost::Message;

const DIR: u64 = 5;
const FILE: u64 = 7;

fn attr(ino: u64, parent: u64, kind: FileKind) -> pb::Attr {
    pb::Attr { ino, parent, kind: kind.into(), nlink: 1, ..Default::default() }
}

fn answered(attr: pb::Attr, log_index: u64) -> Answered {
    let reply = pb::EntryReply { attr: Some(attr), created: true, ..Default::default() };
    Answered { reply: Ok(reply.encode_to_vec().into()), log_index, lease: 1 }
}

fn lookup(name: &'static str) -> query::Ask {
    pb::LookupQuery { parent: DIR, name: name.into() }.into_wire()
}

fn promise(leases: &Leases, generation: u32) {
    leases.promised(&pb::Promise {
        moment_us: leases.moment_us(),
        lasts_us: 60_000_000,
        generation,
        leases_max: 16_384,
        ..Default::default()
    });
}

/// Knows the file "f" in a directory, since log index 10.
fn holder() -> Leases {
    let leases = Leases::default();
    promise(&leases, 1);
    leases.learn(&lookup("f"), &answered(attr(FILE, DIR, FileKind::Regular), 10));
    leases
}

fn knows(leases: &Leases, name: &'static str) -> Option<Known> {
    leases.answer(&lookup(name)).map(|(known, _)| known)
}

#[test]
fn what_was_learnt_is_known_until_it_is_recalled() {
    let leases = holder();
    let known = Some(Known::Attr(attr(FILE, DIR, FileKind::Regular)));
    assert_eq!(knows(&leases, "f"), known);
    assert_eq!(leases.answer(&pb::GetattrQuery { ino: FILE }.into_wire()).map(|(known, _)| known), known);
    assert_eq!(knows(&leases, "g"), None);
    let absent = Answered { reply: Err(FsErrno::NoEnt), log_index: 10, lease: 1 };
    leases.learn(&lookup("g"), &absent);
    assert_eq!(knows(&leases, "g"), Some(Known::Refused(FsErrno::NoEnt)));
    leases.recalled(&pb::Recall { log_index: 12, dirs: vec![DIR], inos: Vec::new() });
    assert_eq!((knows(&leases, "f"), knows(&leases, "g")), (None, None));
    // An answer from before the change comes late.
    leases.learn(&lookup("f"), &answered(attr(FILE, DIR, FileKind::Regular), 11));
    assert_eq!(knows(&leases, "f"), None);
    leases.learn(&lookup("f"), &answered(attr(FILE, DIR, FileKind::Regular), 12));
    assert_eq!(knows(&leases, "f"), known);
}

#[test]
fn nothing_is_known_without_a_promise() {
    let leases = holder();
    leases.promised(&pb::Promise {
        moment_us: 1,
        lasts_us: 0,
        generation: 1,
        leases_max: 16_384,
        ..Default::default()
    });
    assert_eq!(knows(&leases, "f"), None);
    promise(&leases, 1);
    assert!(knows(&leases, "f").is_some(), "nobody recalled it meanwhile");
    promise(&leases, 2);
    assert_eq!(knows(&leases, "f"), None, "another generation");
    leases.learn(&lookup("f"), &answered(attr(FILE, DIR, FileKind::Regular), 20));
    assert_eq!(knows(&leases, "f"), None, "the lease is of the old generation");
    let leases = holder();
    leases.void();
    promise(&leases, 1);
    assert_eq!(knows(&leases, "f"), None, "another stream");
    leases.learn(&lookup("f"), &answered(attr(FILE, DIR, FileKind::Regular), 20));
    assert_eq!(knows(&leases, "f"), None, "an answer of the old stream");
}

#[test]
fn what_this_client_changes_is_unknown_until_the_answer() {
    let leases = holder();
    let write = pb::CommitWriteOp { ino: FILE, ..Default::default() }.into_wire();
    let changing = leases.changing(&write).expect("it changes the file");
    assert_eq!(knows(&leases, "f"), None);
    leases.learn(&lookup("f"), &answered(attr(FILE, DIR, FileKind::Regular), 11));
    assert_eq!(knows(&leases, "f"), None, "the write may have been done since");
    let written = pb::Attr { size: 9, ..attr(FILE, DIR, FileKind::Regular) };
    leases.changed(changing, &answered(written, 13));
    assert_eq!(knows(&leases, "f"), Some(Known::Attr(written)));
    leases.learn(&lookup("f"), &answered(attr(FILE, DIR, FileKind::Regular), 12));
    assert_eq!(knows(&leases, "f"), Some(Known::Attr(written)), "an old answer");
}

#[test]
fn an_own_change_from_before_the_lease_does_not_count() {
    let leases = holder();
    let write = pb::CommitWriteOp { ino: FILE, ..Default::default() }.into_wire();
    let changing = leases.changing(&write).expect("it changes the file");
    leases.changed(changing, &answered(attr(FILE, DIR, FileKind::Regular), 9));
    assert_eq!(knows(&leases, "f"), None, "another client may have written since");
}

#[test]
fn a_removed_name_that_is_unknown_makes_its_neighbours_unknown() {
    let leases = holder();
    let unlink = |name: &'static str| pb::UnlinkOp { parent: DIR, name: name.into(), ..Default::default() }.into_wire();
    let changing = leases.changing(&unlink("other")).expect("it changes the directory");
    assert_eq!(knows(&leases, "f"), None, "it may be another name of the same file");
    leases.learn(&lookup("f"), &answered(attr(FILE, DIR, FileKind::Regular), 11));
    assert_eq!(knows(&leases, "f"), None);
    let removed = Answered { reply: Ok(Bytes::new()), log_index: 14, lease: 0 };
    leases.changed(changing, &removed);
    leases.learn(&lookup("f"), &answered(attr(FILE, DIR, FileKind::Regular), 14));
    assert!(knows(&leases, "f").is_some());
    leases.changing(&unlink("f")).expect("it changes the directory");
    assert_eq!(knows(&leases, "f"), None);
}

#[test]
fn what_is_made_in_a_leased_directory_is_known() {
    let leases = holder();
    let create =
        |parent, name: &'static str| pb::CreateOp { parent, name: name.into(), ..Default::default() }.into_wire();
    let changing = leases.changing(&create(DIR, "new")).expect("it changes the directory");
    leases.changed(changing, &answered(attr(9, DIR, FileKind::Regular), 15));
    assert_eq!(knows(&leases, "new"), Some(Known::Attr(attr(9, DIR, FileKind::Regular))));
    let changing = leases.changing(&create(77, "new")).expect("it changes the directory");
    leases.changed(changing, &answered(attr(10, 77, FileKind::Regular), 16));
    assert_eq!(leases.answer(&pb::GetattrQuery { ino: 10 }.into_wire()), None, "that directory is not leased");
}

/// Knows that "f" is the only name in the directory.
fn lister() -> Leases {
    let leases = holder();
    list(&leases, 0, &[("f", FILE)], true, 10);
    leases
}

fn list(leases: &Leases, after: u64, names: &[(&'static str, u64)], end: bool, log_index: u64) {
    let entry = |(at, (name, ino)): (usize, &(&'static str, u64))| {
        let attr = Some(attr(*ino, DIR, FileKind::Regular));
        pb::DirEntry { name: (*name).into(), ino: *ino, cookie: after + at as u64 + 1, attr, ..Default::default() }
    };
    let page = pb::ReaddirReply { entries: names.iter().enumerate().map(entry).collect(), end };
    let ask = pb::ReaddirQuery { ino: DIR, after, with_attrs: true, ..Default::default() }.into_wire();
    leases.learn(&ask, &Answered { reply: Ok(page.encode_to_vec().into()), log_index, lease: 1 });
}

fn is_absent(leases: &Leases, name: &'static str) -> bool {
    knows(leases, name) == Some(Known::Refused(FsErrno::NoEnt))
}

fn create(name: &'static str) -> mutation::Op {
    pb::CreateOp { parent: DIR, name: name.into(), ..Default::default() }.into_wire()
}

#[test]
fn a_directory_that_was_listed_whole_has_no_other_names() {
    let leases = holder();
    list(&leases, 0, &[("f", FILE)], false, 10);
    assert!(!is_absent(&leases, "g"));
    list(&leases, 5, &[("h", 8)], true, 10);
    assert!(!is_absent(&leases, "g"), "there is a gap between the two parts");
    list(&leases, 1, &[("h", 8)], true, 10);
    assert!(is_absent(&leases, "g") && knows(&leases, "h").is_some());
    assert!([".", ".."].iter().all(|name| knows(&leases, name).is_none()));
    assert!(is_absent(&leases, ".trash"), "only the root has the trash");
    leases.recalled(&pb::Recall { log_index: 12, dirs: vec![DIR], inos: Vec::new() });
    assert!(!is_absent(&leases, "g"));
}

#[test]
fn a_directory_that_is_known_whole_is_listed_from_the_cache() {
    let leases = lister();
    let creating = leases.changing(&create("new")).expect("it changes the directory");
    let listed = |after| match leases.answer(&pb::ReaddirQuery { ino: DIR, after, ..Default::default() }.into_wire()) {
        Some((Known::Page(page), _)) => Some(page.entries.into_iter().map(|entry| entry.name).collect::<Vec<_>>()),
        _ => None,
    };
    assert_eq!(listed(0), None, "the outcome is unknown");
    leases.changed(creating, &answered(attr(9, DIR, FileKind::Regular), 15));
    let mut names = ["f", "new"];
    names.sort_by_key(|name| cookie(name.as_bytes()));
    assert_eq!(listed(0), Some(names.map(Bytes::from).to_vec()));
    assert_eq!(listed(cookie(names[0].as_bytes())), Some(vec![names[1].into()]));
    leases.changing(&pb::CommitWriteOp { ino: FILE, ..Default::default() }.into_wire()).expect("it changes the file");
    assert_eq!(listed(0), None, "attributes would be missing");
}

#[test]
fn the_root_hides_the_trash_and_not_a_file_of_that_name() {
    let ask = pb::ReaddirQuery { ino: ROOT_INO, ..Default::default() }.into_wire();
    let trash = pb::LookupQuery { parent: ROOT_INO, name: ".trash".into() }.into_wire();
    for (ino, kind, shown) in [(TRASH_INO, FileKind::Directory, 0), (FILE, FileKind::Regular, 1)] {
        let leases = Leases::default();
        promise(&leases, 1);
        let page = pb::ReaddirReply { entries: Vec::new(), end: true };
        leases.learn(&ask, &Answered { reply: Ok(page.encode_to_vec().into()), log_index: 10, lease: 1 });
        assert_eq!(leases.answer(&trash).map(|(known, _)| known), None, "the leader knows whether there is a trash");
        leases.learn(&trash, &answered(attr(ino, ROOT_INO, kind), 11));
        let Some((Known::Page(page), _)) = leases.answer(&ask) else { panic!("it is known whole") };
        assert_eq!(page.entries.len(), shown, "{ino}");
    }
}

#[test]
fn a_large_directory_is_listed_in_parts() {
    let leases = holder();
    let others = (0..3 * PAGE_ENTRIES as u64).map(|number| (&*number.to_string().leak(), 100 + number));
    let names: Vec<_> = others.chain([("f", FILE)]).collect();
    list(&leases, 0, &names, true, 10);
    let (mut after, mut found) = (0, Vec::new());
    loop {
        let ask = pb::ReaddirQuery { ino: DIR, after, ..Default::default() }.into_wire();
        let Some((Known::Page(page), _)) = leases.answer(&ask) else { panic!("it is known whole") };
        assert_eq!(page.entries.len(), PAGE_ENTRIES.min(names.len() - found.len()));
        after = page.entries.last().expect("no part is empty").cookie;
        found.extend(page.entries.into_iter().map(|entry| entry.ino));
        if page.end {
            break;
        }
    }
    found.sort_unstable();
    let mut expected: Vec<_> = names.iter().map(|(_, ino)| *ino).collect();
    expected.sort_unstable();
    assert_eq!(found, expected);
}

#[test]
fn own_changes_keep_a_directory_whole() {
    let leases = lister();
    let creating = leases.changing(&create("new")).expect("it changes the directory");
    assert_eq!((knows(&leases, "new"), knows(&leases, "g")), (None, None), "the outcome is unknown");
    leases.changed(creating, &answered(attr(9, DIR, FileKind::Regular), 15));
    assert!(knows(&leases, "new").is_some() && is_absent(&leases, "g"));
    let unlink = pb::UnlinkOp { parent: DIR, name: "new".into(), ..Default::default() }.into_wire();
    let removing = leases.changing(&unlink).expect("it changes the directory");
    let dir = attr(DIR, DIR, FileKind::Directory);
    let reply = pb::RemovedReply { ino: 9, orphaned: true, attrs: vec![dir] };
    leases.changed(removing, &Answered { reply: Ok(reply.encode_to_vec().into()), log_index: 16, lease: 0 });
    assert!(is_absent(&leases, "new") && is_absent(&leases, "g"));
    assert_eq!(
        leases.answer(&pb::GetattrQuery { ino: DIR }.into_wire()).map(|(known, _)| known),
        Some(Known::Attr(dir))
    );
}

#[test]
fn a_renamed_file_is_known_under_its_new_name() {
    let leases = lister();
    let names = |name: &'static str, new_name: &'static str| pb::RenameOp {
        parent: DIR,
        name: name.into(),
        new_parent: DIR,
        new_name: new_name.into(),
        flags: 0,
        condition: None,
    };
    let renaming = leases.changing(&names("f", "g").into_wire()).expect("it changes the directory");
    assert_eq!((knows(&leases, "f"), knows(&leases, "g")), (None, None), "the outcome is unknown");
    let moved = pb::Attr { mode: 0o600, ..attr(FILE, DIR, FileKind::Regular) };
    let reply = pb::RemovedReply { attrs: vec![moved], ..Default::default() };
    leases.changed(renaming, &Answered { reply: Ok(reply.encode_to_vec().into()), log_index: 15, lease: 0 });
    assert!(is_absent(&leases, "f"));
    assert_eq!(knows(&leases, "g"), Some(Known::Attr(moved)));
}

#[test]
fn a_change_without_a_clear_outcome_teaches_nothing() {
    let leases = lister();
    let creating = leases.changing(&create("new")).expect("it changes the directory");
    leases.changed(creating, &Answered { reply: Err(FsErrno::Exist), log_index: 15, lease: 0 });
    assert_eq!((knows(&leases, "new"), knows(&leases, "g")), (None, None), "refused");

    let leases = lister();
    let mut creating = leases.changing(&create("new")).expect("it changes the directory");
    creating.repeat();
    leases.changed(creating, &answered(attr(9, DIR, FileKind::Regular), 15));
    assert_eq!(knows(&leases, "new"), None, "another client may have removed it between the two answers");

    let leases = lister();
    drop(Unsent::new(Some(&leases), &create("new")));
    assert_eq!((knows(&leases, "new"), knows(&leases, "g")), (None, None), "never sent");
    list(&leases, 0, &[("f", FILE)], true, 16);
    assert!(is_absent(&leases, "new"), "nothing is under way any more");
}

#[test]
fn a_new_session_does_not_wait_for_changes_of_an_old_one() {
    let leases = lister();
    let creating = leases.changing(&create("new")).expect("it changes the directory");
    leases.restart(20);
    list(&leases, 0, &[("f", FILE)], true, 19);
    assert!(!is_absent(&leases, "new"), "from before the new session");
    list(&leases, 0, &[("f", FILE)], true, 20);
    assert!(is_absent(&leases, "new"));
    leases.changed(creating, &answered(attr(9, DIR, FileKind::Regular), 21));
    assert!(is_absent(&leases, "new"), "it belongs to the old session");
}

#[test]
fn names_are_asked_for_at_once_where_several_are_missing_or_the_directory_is_new() {
    let leases = holder();
    let absent = Answered { reply: Err(FsErrno::NoEnt), log_index: 10, lease: 1 };
    for (name, wants) in [("a", false), ("b", true)] {
        leases.learn(&lookup(name), &absent);
        assert_eq!(leases.wants_names(DIR), wants, "{name}");
    }
    assert!(!leases.wants_names(DIR), "once is enough");
    let mkdir = pb::MkdirOp { parent: DIR, name: "d".into(), ..Default::default() }.into_wire();
    let making = leases.changing(&mkdir).expect("it changes the directory");
    leases.changed(making, &answered(attr(9, 9, FileKind::Directory), 15));
    assert!(leases.wants_names(9) && !leases.wants_names(9));
}

#[test]
fn the_tables_are_bounded() {
    let leases = Leases::default();
    promise(&leases, 1);
    for ino in 0..CHANGES_MAX as u64 + 10 {
        leases.recalled(&pb::Recall { log_index: 100 + ino, dirs: vec![1000 + ino], inos: Vec::new() });
    }
    assert!(leases.state.lock().changes.len() <= CHANGES_MAX);
    leases.set_bytes_max(1 << 20);
    for ino in 0..5_000 {
        let ask = pb::LookupQuery { parent: 3, name: ino.to_string().into() }.into_wire();
        leases.learn(&ask, &answered(attr(100 + ino, 3, FileKind::Regular), 1_000_000));
    }
    let state = leases.state.lock();
    assert!(state.bytes <= 1 << 20 && state.attr(100).is_some(), "a huge directory keeps its first files");
    drop(state);
    leases.learn(&lookup("f"), &answered(attr(FILE, DIR, FileKind::Regular), 101));
    assert_eq!(knows(&leases, "f"), None, "older than what is forgotten");
}

fn recall_inodes(leases: &Leases, log_index: u64, inos: &[u64]) {
    leases.recalled(&pb::Recall { log_index, dirs: Vec::new(), inos: inos.to_vec() });
}

fn with_terms(answered: Answered, terms: pb::LeaseTerms) -> Answered {
    let reply = answered.reply.map(|reply| [&reply[..], &terms.encode_to_vec()].concat().into());
    Answered { reply, ..answered }
}

#[test]
fn the_recall_of_a_file_leaves_its_neighbours_and_that_of_a_directory_its_unchanged_names() {
    let leases = holder();
    list(&leases, 0, &[("f", FILE), ("log", 8)], true, 10);
    recall_inodes(&leases, 11, &[8]);
    assert!(knows(&leases, "log").is_none() && knows(&leases, "f").is_some() && is_absent(&leases, "g"));
    // The log is renamed, which this client hears only of the directory. Then a descriptor asks for its attributes.
    recall_inodes(&leases, 12, &[DIR]);
    leases.learn(&pb::GetattrQuery { ino: 8 }.into_wire(), &answered(attr(8, DIR, FileKind::Regular), 12));
    assert!(knows(&leases, "log").is_none() && knows(&leases, "f").is_some() && !is_absent(&leases, "g"));
    list(&leases, 0, &[("f", FILE), ("g", 8)], true, 12);
    assert!(is_absent(&leases, "log"));
}

#[test]
fn a_recalled_file_is_cached_again_neither_from_an_own_change_nor_if_it_is_withheld() {
    let leases = holder();
    let file = attr(FILE, DIR, FileKind::Regular);
    recall_inodes(&leases, 11, &[FILE]);
    let write = pb::CommitWriteOp { ino: FILE, ..Default::default() }.into_wire();
    leases.changed(leases.changing(&write).expect("it changes the file"), &answered(file, 12));
    let terms = pb::LeaseTerms { withheld: vec![FILE], ..Default::default() };
    leases.learn(&lookup("f"), &with_terms(answered(file, 12), terms));
    assert_eq!(knows(&leases, "f"), None);
}

#[test]
fn a_linked_file_is_cached_only_if_the_leader_leases_link_groups() {
    let leases = holder();
    let linked = answered(attr(9, 0, FileKind::Regular), 10);
    leases.learn(&lookup("linked"), &linked);
    assert_eq!(knows(&leases, "linked"), None);
    leases.learn(&lookup("linked"), &with_terms(linked, pb::LeaseTerms { covers_links: true, ..Default::default() }));
    assert!(knows(&leases, "linked").is_some());
    leases.recalled(&pb::Recall { log_index: 11, dirs: vec![holdfast_proto::lease::link_group(9)], inos: vec![] });
    assert!(knows(&leases, "linked").is_none() && knows(&leases, "f").is_some());
}

#[test]
fn a_rename_whose_source_another_client_has_just_replaced_teaches_no_name() {
    let leases = holder();
    let target = pb::LookupQuery { parent: 6, name: "g".into() }.into_wire();
    leases.learn(&target, &Answered { reply: Err(FsErrno::NoEnt), log_index: 10, lease: 1 });
    let rename =
        pb::RenameOp { parent: DIR, name: "f".into(), new_parent: 6, new_name: "g".into(), ..Default::default() };
    let changing = leases.changing(&rename.into_wire()).expect("it changes the directories");
    leases.recalled(&pb::Recall { log_index: 11, dirs: vec![DIR], inos: vec![] });
    leases.changed(changing, &Answered { reply: Ok(Bytes::new()), log_index: 12, lease: 0 });
    leases.learn(&lookup("elsewhere"), &answered(attr(FILE, DIR, FileKind::Regular), 12));
    assert_eq!(leases.answer(&target), None);
}

#[test]
fn a_new_file_that_another_client_changes_in_the_same_log_entry_is_not_cached() {
    for recalled in [&[9][..], &[DIR, 9]] {
        let leases = lister();
        let changing = leases.changing(&create("new")).expect("it changes the directory");
        recall_inodes(&leases, 15, recalled);
        leases.changed(changing, &answered(attr(9, DIR, FileKind::Regular), 15));
        assert_eq!(knows(&leases, "new"), None);
        assert_eq!(leases.answer(&pb::GetattrQuery { ino: 9 }.into_wire()), None);
    }
}

#[test]
fn a_query_does_not_revive_an_own_name_that_the_same_log_entry_has_moved() {
    for is_recall_first in [true, false] {
        let leases = holder();
        let file = answered(attr(9, DIR, FileKind::Regular), 15);
        let changing = leases.changing(&create("new")).expect("it changes the directory");
        if is_recall_first {
            recall_inodes(&leases, 15, &[DIR, 9]);
            leases.changed(changing, &file);
        } else {
            leases.changed(changing, &file);
            recall_inodes(&leases, 15, &[DIR, 9]);
        }
        leases.learn(&lookup("moved"), &file);
        assert!(knows(&leases, "moved").is_some());
        assert_eq!(knows(&leases, "new"), None);
    }
}

#[test]
fn a_new_file_stays_cached_if_the_same_log_entry_changes_only_its_directory() {
    let leases = holder();
    let changing = leases.changing(&create("new")).expect("it changes the directory");
    recall_inodes(&leases, 15, &[DIR]);
    leases.changed(changing, &answered(attr(9, DIR, FileKind::Regular), 15));
    assert_eq!(knows(&leases, "new"), Some(Known::Attr(attr(9, DIR, FileKind::Regular))));
}

#[test]
fn an_evicted_lease_is_returned_only_when_the_kernel_has_forgotten_its_names() {
    const HOUR: Duration = Duration::from_secs(3600);
    let leases = holder();
    leases.learn(&pb::GetattrQuery { ino: 9 }.into_wire(), &answered(attr(9, 6, FileKind::Regular), 10));
    leases.lock().dirs[&DIR].used.set(Some(Instant::now() + HOUR));
    leases.set_bytes_max(0);
    let mut polls = (0..6_000).map(|_| {
        std::thread::sleep(Duration::from_millis(10));
        leases.take_returned()
    });
    assert_eq!(polls.find(|returned| !returned.is_empty()), Some(vec![6]));
}

#[test]
fn half_a_million_files_fit_the_budget_of_a_machine_with_4_gib() {
    let leases = holder();
    let files = 500_000 * (inodes::FILE_BYTES + names::NAME_BYTES + 30);
    let dirs = 100_000 * leases.lock().dirs[&DIR].bytes();
    assert!(files + dirs < 480 << 20, "{files} + {dirs}");
}
