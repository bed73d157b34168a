//! Totals against a walk of the same tree. `TestFs::check` also compares them with the inodes.

use crate::apply::test_fs::{TestFs, VOLUME};
use crate::apply::{invariants, repair};
use crate::store::codec::Record;
use crate::store::totals_record::{Holes, Totals};
use crate::store::{Batch, KvCommit, keys};
use bytes::Bytes;
use holdfast_proto::limits::HOLES_FILE_BYTES_MIN;
use holdfast_proto::{Op, ROOT_INO, pb};
use std::collections::BTreeSet;

/// Files, directories, bytes and blocks.
type Sum = [u64; 4];

/// None: the cluster does not know. Also returns the number of questions.
fn asked(fs: &TestFs, ino: u64) -> (Option<Sum>, usize) {
    let (mut sum, mut after) = ([0; 4], Vec::new());
    for count in 1.. {
        let part = fs.ask(pb::TotalsQuery { ino, after }).expect("answers");
        sum = [sum[0] + part.files, sum[1] + part.dirs, sum[2] + part.bytes, sum[3] + part.blocks];
        if part.after.is_empty() {
            return ((!part.is_unknown).then_some(sum), count);
        }
        after = part.after;
    }
    unreachable!()
}

fn walked(fs: &TestFs, top: u64) -> Sum {
    let ([mut files, mut dirs, mut bytes, mut blocks], mut left, mut seen) = ([0; 4], vec![top], BTreeSet::new());
    while let Some(ino) = left.pop() {
        dirs += 1;
        let page = fs.ask(pb::ReaddirQuery { ino, after: 0, bytes_max: 1 << 20, with_attrs: true }).expect("lists");
        assert!(page.end);
        for attr in page.entries.into_iter().filter_map(|entry| entry.attr) {
            if attr.kind() == pb::FileKind::Directory {
                left.push(attr.ino);
                continue;
            }
            files += 1;
            if seen.insert(attr.ino) {
                bytes += attr.size;
                blocks += (attr.size - attr.holes).div_ceil(512).max(u64::from(attr.size > 0));
            }
        }
    }
    [files, dirs, bytes, blocks]
}

#[track_caller]
fn agrees(fs: &TestFs, ino: u64) {
    fs.check();
    assert_eq!(asked(fs, ino).0, Some(walked(fs, ino)));
}

fn file(fs: &mut TestFs, dir: u64, name: &str, len: u32) -> u64 {
    let ino = fs.create_at(dir, name, 0o600, true).expect("creates").attr.expect("attr").ino;
    fs.write(ino, 0, len).expect("writes");
    ino
}

fn dir(fs: &mut TestFs, parent: u64, name: &str) -> u64 {
    fs.mkdir_at(parent, name, 0o755).expect("makes").ino
}

fn damage(fs: &TestFs, key: &keys::Key, value: Option<Bytes>) {
    fs.store().commit(fs.log_index(), Batch([(key.to_bytes(), value)].into())).expect("commits");
}

#[test]
fn totals_follow_writes_holes_moves_and_the_trash() {
    let mut fs = TestFs::new();
    fs.keep_removed(1);
    let [a, b] = ["a", "b"].map(|name| dir(&mut fs, ROOT_INO, name));
    let deep = dir(&mut fs, a, "deep");
    let large = file(&mut fs, deep, "large", 1 << 20);
    file(&mut fs, a, "small", 10);
    fs.symlink("link", "a/small").expect("links");
    assert_eq!(asked(&fs, ROOT_INO).0, Some([3, 4, (1 << 20) + 17, 2050]));
    fs.mutate(pb::FallocateOp { ino: large, offset: 4096, len: 8192, mode: 3 }).expect("punches");
    fs.truncate(large, 5 << 30).expect("grows");
    fs.link(large, deep, "again").expect("links");
    agrees(&fs, a);
    fs.rename(a, "deep", b, "deep", 0).expect("moves");
    fs.rename(a, "small", deep, "again", 0).expect("replaces");
    [ROOT_INO, a, b].into_iter().for_each(|ino| agrees(&fs, ino));
    fs.unlink_at(deep, "large").expect("removes");
    fs.rmdir("a").expect("removes");
    assert_eq!(asked(&fs, ROOT_INO).0, Some([2, 3, 17, 2]));
    agrees(&fs, holdfast_proto::TRASH_INO);
}

#[test]
fn a_directory_may_be_filled_moved_and_emptied_in_one_entry() {
    let mut fs = TestFs::new();
    let [a, b] = ["a", "b"].map(|name| dir(&mut fs, ROOT_INO, name));
    file(&mut fs, a, "old", 700);
    let (parent, new_parent) = (ROOT_INO, b);
    fs.send_all(vec![
        pb::CreateOp { parent: a, name: "new".into(), mode: 0o600, exclusive: true, umask: 0 }.into_wire(),
        pb::RenameOp { parent, name: "a".into(), new_parent, new_name: "a".into(), flags: 0, condition: None }
            .into_wire(),
        pb::UnlinkOp { parent: a, name: "old".into(), ..Default::default() }.into_wire(),
    ]);
    assert_eq!(asked(&fs, b).0, Some([1, 2, 0, 0]));
    let (unlink, rmdir) = (
        pb::UnlinkOp { parent: a, name: "new".into(), ..Default::default() },
        pb::RmdirOp { parent: b, name: "a".into(), remover: None },
    );
    fs.send_all(vec![unlink.into_wire(), rmdir.into_wire()]);
    agrees(&fs, ROOT_INO);
}

#[test]
fn what_only_a_walk_can_tell_is_unknown_and_its_neighbours_are_not() {
    let mut fs = TestFs::new();
    let [a, b, plain] = ["a", "b", "plain"].map(|name| dir(&mut fs, ROOT_INO, name));
    let known = |fs: &TestFs| [ROOT_INO, a, b, plain].map(|ino| asked(fs, ino).0.is_some());
    let linked = file(&mut fs, a, "f", 100);
    fs.link(linked, b, "f").expect("links");
    assert_eq!(known(&fs), [false, false, false, true]);
    fs.unlink_at(a, "f").expect("removes");
    agrees(&fs, ROOT_INO);

    // The last write covers more pieces than one entry settles.
    let slices: Vec<_> = (0..3000).map(|n| fs.slice(n * 2, 1)).collect();
    fs.commit_all(linked, &slices);
    fs.truncate(linked, HOLES_FILE_BYTES_MIN).expect("grows");
    agrees(&fs, ROOT_INO);
    fs.write(linked, 0, 5000).expect("writes");
    fs.check();
    assert_eq!(known(&fs), [false, true, false, true]);
    fs.unlink_at(b, "f").expect("removes");

    fs.mutate(pb::OwnOp { ino: a }).expect("owns");
    assert_eq!(known(&fs), [false, false, true, true]);
    fs.expire_session();
    fs.open_session();
    agrees(&fs, ROOT_INO);
}

#[test]
fn a_user_learns_nothing_of_what_he_may_not_list() {
    let mut fs = TestFs::new();
    let secret = fs.mkdir("secret", 0o750).expect("makes").ino;
    let inner = dir(&mut fs, secret, "inner");
    let deepest = dir(&mut fs, inner, "deepest");
    file(&mut fs, deepest, "f", 100);
    fs.chown(secret, 0, 50).expect("changes");
    fs.become_user(7, 7);
    assert_eq!([ROOT_INO, secret].map(|ino| asked(&fs, ino).0), [None; 2]);
    let made_up = |ino, after| fs.ask(pb::TotalsQuery { ino, after }).expect("answers").files;
    assert_eq!([made_up(ROOT_INO, vec![secret, inner]), made_up(secret, vec![inner])], [0; 2]);
    fs.join_group(50);
    agrees(&fs, ROOT_INO);
}

#[test]
fn a_large_tree_takes_several_questions_and_a_very_deep_one_is_left_to_the_walk() {
    let mut fs = TestFs::new();
    for number in 0..400 {
        let above = dir(&mut fs, ROOT_INO, &number.to_string());
        let below = dir(&mut fs, above, "below");
        file(&mut fs, below, "f", number + 1);
    }
    agrees(&fs, ROOT_INO);
    assert!(asked(&fs, ROOT_INO).1 > 1);
    let chain: Vec<u64> = std::iter::successors(Some(ROOT_INO), |at| Some(dir(&mut fs, *at, "d"))).take(300).collect();
    assert_eq!(asked(&fs, ROOT_INO).0, None);
    agrees(&fs, chain[100]);
}

#[test]
fn a_volume_without_totals_is_counted_while_it_changes() {
    let mut fs = TestFs::new();
    let early: Vec<u64> = (0..8).map(|number| file(&mut fs, ROOT_INO, &format!("f{number}"), 200_000)).collect();
    let dirs: Vec<u64> = (0..8).map(|number| dir(&mut fs, ROOT_INO, &format!("d{number}"))).collect();
    fs.link(early[0], dirs[7], "link").expect("links");
    damage(&fs, &keys::counted(VOLUME), None);
    fs.work_little(1, 1);
    let mut steps = 0;
    while fs.chore() {
        fs.check();
        let (number, name) = (steps % 8, format!("f{}", steps % 8));
        let (from, to) = if steps / 8 % 2 == 0 { (ROOT_INO, dirs[7 - number]) } else { (dirs[7 - number], ROOT_INO) };
        fs.rename(from, &name, to, &name, 0).expect("moves");
        fs.truncate(early[(steps * 3) % 8], 200_000 - 100 * steps as u64).expect("resizes");
        let (from, to) = if steps % 2 == 0 { (ROOT_INO, dirs[0]) } else { (dirs[0], ROOT_INO) };
        fs.rename(from, "d7", to, "d7", 0).expect("moves");
        fs.check();
        steps += 1;
    }
    assert!(steps > 16, "{steps} steps");
    fs.unlink_at(dirs[7], "link").expect("removes");
    agrees(&fs, ROOT_INO);
}

#[test]
fn a_file_with_very_many_pieces_does_not_hold_up_the_counting() {
    let mut fs = TestFs::new();
    let [a, b] = ["a", "b"].map(|name| dir(&mut fs, ROOT_INO, name));
    let ino = file(&mut fs, a, "f", 1);
    let slices: Vec<_> = (1..4200).map(|n| fs.slice(n * 64, 1)).collect();
    fs.commit_all(ino, &slices);
    file(&mut fs, b, "f", 1);
    damage(&fs, &keys::counted(VOLUME), None);
    assert_eq!(asked(&fs, b).0, None);
    while fs.chore() {}
    assert_eq!(asked(&fs, a).0, None);
    agrees(&fs, b);
}

#[test]
fn wrong_totals_are_found_and_a_repair_counts_them_anew() {
    let wrong = [
        (keys::totals(VOLUME, ROOT_INO, 2), None),
        (keys::totals(VOLUME, ROOT_INO, 2), Some(Totals { is_public: true, ..Totals::default() }.encode())),
        (keys::totals(VOLUME, 2, 99), Some(Totals::default().encode())),
        (keys::holes(VOLUME, 3), Some(Holes::Bytes(1).encode())),
        (keys::holes(VOLUME, 99), Some(Holes::Unknown.encode())),
    ];
    for (key, value) in wrong {
        let mut fs = TestFs::new();
        let a = dir(&mut fs, ROOT_INO, "a");
        assert_eq!((a, file(&mut fs, a, "f", 100)), (2, 3));
        damage(&fs, &key, value);
        let problems = fs.store().view(invariants::check).expect("reads");
        assert_eq!(problems.iter().map(|found| &found.what).collect::<Vec<_>>(), [&invariants::problem::What::Totals]);
        let plan = fs.store().view(|view| repair::plan(view, VOLUME, fs.log_index(), problems)).expect("plans");
        assert_eq!(fs.unsessioned(plan.op).expect("repairs").done, [true]);
        while fs.chore() {}
        agrees(&fs, ROOT_INO);
    }
}
