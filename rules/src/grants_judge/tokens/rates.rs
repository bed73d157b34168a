//! What a token is charged and refunded, and what the removal of files means for it.

use super::{CAPACITY_BYTES, Scene};
use crate::apply::Verdict;
use crate::store::token_record;
use holdfast_proto::pb::{self, TokenEnd};
use holdfast_proto::{Ask, FsErrno, ROOT_INO};

impl Scene {
    fn limit(&mut self, capacity_bytes: u64, metadata_bytes_max: u64) {
        let (capacity_bytes, metadata_bytes_max) = (Some(capacity_bytes), Some(metadata_bytes_max));
        self.change(pb::ChangeTokenOp { capacity_bytes, metadata_bytes_max, ..Default::default() }).expect("changes");
    }

    fn set(&mut self, ino: u64, name: &str, value: Vec<u8>) -> Result<(), FsErrno> {
        let op = pb::SetXattrOp { ino, name: name.to_owned().into(), value: value.into(), flags: 0 };
        self.world.does(self.session, op).map(drop)
    }

    fn unlink(&mut self, session: u64, name: &'static str) {
        let op = pb::UnlinkOp { parent: self.ino("a"), name: name.into(), ..Default::default() };
        self.world.does(session, op).expect("removes");
    }

    fn is_live(&self) -> bool {
        self.token().is_some_and(|token| token_record::is_live(&token))
    }
}

#[test]
fn all_that_a_removed_file_has_cost_is_refunded_and_the_token_stays_live_at_its_limit() {
    let mut scene = Scene::new();
    scene.limit(CAPACITY_BYTES, 10_000);
    let (dir, session) = (scene.ino("a"), scene.session);
    for _ in 0..50 {
        let ino = scene.world.file(session, dir, "new");
        let link = pb::SymlinkOp { parent: dir, name: "link".into(), target: "target".into() };
        scene.world.does(session, link).expect("links");
        let results: Vec<_> = (0..4).map(|number| scene.set(ino, &format!("user.{number}"), vec![1; 3000])).collect();
        assert_eq!(results, [Ok(()), Ok(()), Ok(()), Err(FsErrno::NoSpc)]);
        assert_eq!(scene.world.does(session, pb::OwnOp { ino: dir }).err(), Some(FsErrno::NoSpc));
        scene.unlink(session, "link");
        scene.unlink(session, "new");
        assert_eq!(scene.token().expect("is there").metadata_bytes, 0);
    }
    assert!(scene.is_live());
}

#[test]
fn rewriting_has_a_rate() {
    let mut scene = Scene::new();
    scene.limit(10_000, 50_000);
    let ino = scene.ino("a/f");
    let rewrite =
        |scene: &mut Scene| (0..100).take_while(|round| scene.set(ino, "user.b", vec![*round; 10_000]).is_ok()).count();
    assert_eq!(rewrite(&mut scene), 14);
    scene.unlink(scene.session, "f");
    scene.pass(1800);
    assert!((7..=8).contains(&rewrite(&mut scene)), "half an hour gives half of it back");
    assert!(scene.is_live());
}

#[test]
fn attributes_of_removed_files_have_a_rate_too() {
    let mut scene = Scene::new();
    scene.limit(1 << 30, 1000);
    let ino = scene.ino("a/f");
    scene.unlink(scene.session, "f");
    let done = (0..1000).take_while(|number| scene.set(ino, &format!("user.{number}"), vec![1; 1 << 16]).is_ok());
    assert!((255..=256).contains(&done.count()), "16 MiB");
}

#[test]
fn a_token_keeps_to_its_capacity_within_a_larger_quota() {
    let mut scene = Scene::new();
    scene.limit(CAPACITY_BYTES / 4, 10_000);
    let (dir, session) = (scene.ino("a"), scene.session);
    let ino = scene.world.file(session, dir, "new");
    let mut resize = |size| scene.world.does(session, pb::SetattrOp { ino, size: Some(size), ..Default::default() });
    assert_eq!(resize(CAPACITY_BYTES / 2).err(), Some(FsErrno::NoSpc));
    for size in [CAPACITY_BYTES / 5, 0, CAPACITY_BYTES / 5] {
        resize(size).expect("fits");
    }
}

#[test]
fn a_token_reaches_only_what_was_removed_after_its_creation() {
    let mut scene = Scene::new();
    let (dir, admin) = (scene.ino("a"), scene.admin);
    let [earlier, later] = ["earlier", "later"].map(|name| scene.world.file(admin, dir, name));
    let unnamed = scene.world.does(admin, pb::TmpfileOp { parent: dir, mode: 0o644, umask: 0 }).expect("makes");
    scene.unlink(admin, "earlier");
    scene.identity = scene.world.token(admin, dir, CAPACITY_BYTES).expect("creates");
    scene.session = scene.world.open(&scene.identity).expect("opens");
    scene.unlink(admin, "later");
    let ino_out = scene.ino("a/f");
    for (ino, is_reached) in [(earlier, false), (unnamed.attr.expect("attr").ino, false), (later, true)] {
        let read = scene.answer(scene.session, pb::ReadSlicesQuery { ino, to: 100, ..Default::default() }.into_wire());
        assert_eq!(matches!(read, Verdict::Reply(_)), is_reached);
        let copy = pb::CopyFileRangeOp { ino_in: ino, ino_out, len: 100, ..Default::default() };
        assert_eq!(scene.world.does(scene.session, copy).is_ok(), is_reached);
    }
}

#[test]
fn a_token_ends_with_its_directory_and_does_not_come_back_with_it() {
    let mut scene = Scene::new();
    let admin = scene.admin;
    let dir = scene.world.mkdir(admin, ROOT_INO, "job");
    scene.identity = scene.world.token(admin, dir, 0).expect("creates");
    scene.world.does(admin, pb::RmdirOp { parent: ROOT_INO, name: "job".into(), remover: None }).expect("removes");
    assert_eq!(scene.token().expect("is kept").end(), TokenEnd::Removed);
    let parent = crate::apply::trash::hour_ino(scene.world.now().sec);
    let name = format!("{ROOT_INO}-{dir}-job").into();
    let back = pb::RenameOp { parent, name, new_parent: ROOT_INO, new_name: "job".into(), ..Default::default() };
    scene.world.does(admin, back).expect("comes back");
    let next = scene.world.token(admin, dir, 0).expect("creates");
    assert!(scene.world.open(&next).is_ok());
    assert!(!scene.is_live() && scene.world.open(&scene.identity).is_err());
}
