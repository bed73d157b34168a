//! One test for each way that led beyond a grant. Each attack still works in an old log, which must apply as before.

use super::oracle;
use super::scope::{self, Scope};
use super::world::{self, Guard, VOLUME, World};
use crate::apply::ahead::Rehearsal;
use crate::apply::sessions::screen;
use crate::apply::tree::trash;
use crate::apply::{Verdict, apply_entry};
use crate::query::cut_off;
use crate::store::keys::{self, kind};
use crate::store::read;
use holdfast_proto::account::Account;
use holdfast_proto::pb::{self, mutation::Op};
use holdfast_proto::{Ask, FsErrno, Op as _, ROOT_INO, limits};
use prost::Message;

/// A furnished world, and a client with a grant for /a, which owns /a/x/y.
struct Scene {
    world: World,
    admin: u64,
    client: u64,
}

impl Scene {
    fn new(guard: Guard) -> Scene {
        let mut world = World::new(guard);
        let admin = world.furnish();
        world.grant("one", "/a", false);
        let client = world.open("client/one").expect("opens");
        let mut scene = Scene { world, admin, client };
        scene.does(pb::OwnOp { ino: scene.ino("a/x/y") }).expect("owns");
        scene
    }

    fn ino(&self, path: &str) -> u64 {
        let step = |dir, name: &str| read::dentry(&self.world.state, VOLUME, dir, name.as_bytes()).expect("reads");
        path.split('/').fold(ROOT_INO, |dir, name| step(dir, name).expect(path).ino)
    }

    fn does<O: holdfast_proto::Op>(&mut self, op: O) -> Result<O::Reply, FsErrno> {
        self.world.does(self.client, op)
    }

    /// The operations as steps with the right results.
    fn steps(&self, ops: Vec<Op>) -> pb::AheadOp {
        self.steps_at(self.world.now(), ops)
    }

    fn steps_at(&self, time: pb::TimeSpec, ops: Vec<Op>) -> pb::AheadOp {
        let mut state = self.world.state.clone();
        let owner = read::owner(&state, self.client).expect("reads").expect("an owner");
        let mut rehearsal =
            Rehearsal { volume: VOLUME, session: self.client, level: 4, owner, order: self.world.index };
        let step = |op| {
            let done = rehearsal.run(&state, &pb::Creds::default(), time.into(), &op).expect("reads");
            assert!(matches!(done.verdict, Verdict::Reply(_)), "{op:?}");
            world::commit(&mut state, done.batch);
            let mutation = Some(pb::Mutation { op: Some(op), ..Default::default() });
            pb::Step { mutation, time: Some(time), result: done.result, level: done.level }
        };
        pb::AheadOp { owner: owner.id, steps: ops.into_iter().map(step).collect(), ..Default::default() }
    }

    /// Sends steps, and returns how many were done.
    fn ahead(&mut self, ops: Vec<Op>) -> u32 {
        self.does(self.steps(ops)).expect("owns").done
    }

    fn rename(&self, from: &str, name: &'static str, to: &str) -> pb::RenameOp {
        pb::RenameOp {
            parent: self.ino(from),
            name: name.into(),
            new_parent: self.ino(to),
            new_name: "z".into(),
            flags: 0,
            condition: None,
        }
    }

    /// The administrator moves a name, which is then "z".
    fn moves(&mut self, from: &str, name: &'static str, to: &str) {
        self.world.does(self.admin, self.rename(from, name, to)).expect("moves");
    }

    /// Asks, and fails if the answer depends on something outside the grant.
    fn asks<Q: Ask>(&self, ask: Q) -> Result<Q::Reply, FsErrno> {
        let scope = Scope::of(&self.world.state, self.client);
        match oracle::judge_ask(&self.world, &scope, &ask.into_wire()).expect("shows nothing outside") {
            Verdict::Reply(reply) => Ok(Q::Reply::decode(reply).expect("decodes")),
            Verdict::Refused(errno) => Err(errno),
            Verdict::Failed(code) => panic!("{code:?}"),
        }
    }

    fn mutation(&self, session: u64, op: Op) -> pb::Mutation {
        let key = read::session(&self.world.state, session).expect("reads").map_or(1, |session| session.key);
        pb::Mutation {
            session,
            seq: 1,
            slot: 1,
            key,
            creds: Some(pb::Creds::default()),
            op: Some(op),
            fingerprint: 7,
            lacks_blocks: false,
        }
    }
}

/// `attack` returns whether it has worked.
fn works_only_in_old_logs(attack: impl Fn(&mut Scene) -> bool) {
    let works = [Guard::None, Guard::Screen, Guard::Apply].map(|guard| attack(&mut Scene::new(guard)));
    assert_eq!(works, [true, false, false]);
}

fn mkdir(parent: u64) -> Op {
    pb::MkdirOp { parent, name: "d".into(), mode: 0o755, umask: 0 }.into_wire()
}

#[test]
fn a_step_copies_from_no_file_outside() {
    works_only_in_old_logs(|scene| {
        let copy = pb::CopyFileRangeOp {
            ino_in: scene.ino("b/f"),
            ino_out: scene.ino("a/x/y/f"),
            len: 9,
            ..Default::default()
        };
        let done = scene.ahead(vec![mkdir(scene.ino("a/x/y")), copy.into_wire()]);
        assert!(done >= 1, "the steps before a refused one are done");
        done == 2
    });
}

#[test]
fn a_step_takes_nothing_out_of_the_trash() {
    works_only_in_old_logs(|scene| {
        let prefix = format!("{}-", scene.ino("b"));
        let mut entries = scope::entries(&scene.world.state).into_iter();
        let entry = entries.find(|entry| trash::is_hour(entry.parent) && entry.name.starts_with(prefix.as_bytes()));
        let scope::Entry { parent, name, .. } = entry.expect("the removed file of /b");
        let steal = pb::RenameOp {
            parent,
            name,
            new_parent: scene.ino("a/x/y"),
            new_name: "stolen".into(),
            flags: 0,
            condition: None,
        };
        scene.ahead(vec![steal.into_wire()]) == 1
    });
}

#[test]
fn a_step_from_the_future_leaves_nothing_in_the_trash_for_ever() {
    let stays = [Guard::None, Guard::Apply].map(|guard| {
        let mut scene = Scene::new(guard);
        let in_two_days = trash::hour_ino(scene.world.now().sec + 2 * 86_400);
        let unlink = pb::UnlinkOp { parent: scene.ino("a/x/y"), name: "f".into(), ..Default::default() };
        let steps = scene.steps_at(pb::TimeSpec { sec: 1 << 33, nsec: 0 }, vec![unlink.into_wire()]);
        assert_eq!(scene.does(steps).expect("owns").done, 1);
        let entries = scope::entries(&scene.world.state);
        entries.iter().any(|entry| trash::is_hour(entry.parent) && entry.parent > in_two_days)
    });
    assert_eq!(stays, [true, false]);
}

#[test]
fn an_owner_does_nothing_in_a_directory_that_has_left_its_grant() {
    works_only_in_old_logs(|scene| {
        scene.moves("a", "x", "b");
        scene.ahead(vec![mkdir(scene.ino("b/z/y"))]) == 1
    });
}

#[test]
fn an_allowance_has_no_quota_of_a_directory_outside() {
    works_only_in_old_logs(|scene| {
        let limits = Some(pb::QuotaLimits { capacity_bytes: 1 << 40, inodes_max: 0 });
        let own = [scene.ino("a"), scene.ino("a/x"), Account::User(5).number()];
        for ino in own {
            scene.world.does(scene.admin, pb::SetQuotaOp { ino, limits }).expect("sets");
        }
        let quotas = own.into_iter().chain([scene.ino("b/quota")]).collect();
        let told =
            scene.does(pb::AheadOp { quotas, ..scene.steps(Vec::new()) }).expect("owns").allowance.expect("some");
        assert!(told.quotas.len() >= own.len());
        told.quotas.len() > own.len()
    });
}

#[test]
fn a_limited_session_packs_no_snapshot_and_no_immutable_file() {
    for path in ["a/snapshot/f", "a/immutable"] {
        works_only_in_old_logs(|scene| {
            let ino = scene.ino(path);
            let stored = read::chunk_slices(&scene.world.state, VOLUME, ino, 0).expect("reads").remove(0);
            let key = Some(pb::PieceKey { ino, chunk: 0, order: stored.order });
            let pieces = vec![pb::FilePiece { key, slice: Some(stored.piece.into_wire(0)) }];
            let scan = scene.asks(pb::ScanSlicesQuery { ino, count_max: 9, ..Default::default() }).expect("scans");
            assert!(scan.is_end && scan.slices.is_empty(), "so an honest client does not try");
            let by = |session| Some(world::piece(scene.world.new_slice_id(session, 0)));
            let of_admin = pb::PackOp { slice: by(scene.admin), pieces: pieces.clone() };
            let of_client = pb::PackOp { slice: by(scene.client), pieces };
            assert!(scene.world.clone().does(scene.admin, of_admin).is_ok(), "inline data must move from all files");
            scene.does(of_client).is_ok()
        });
    }
}

/// Commits the slice of a file again, to a new file, and empties that. True: the slice's objects are now deleted.
fn frees_by_reuse(scene: &mut Scene, file: u64) -> bool {
    let slice_id = read::chunk_slices(&scene.world.state, VOLUME, file, 0).expect("reads")[0].piece.slice_id;
    let a = scene.ino("a");
    let ino = scene.world.file(scene.client, a, "again");
    for _ in 0..2 {
        let _ = scene.does(pb::CommitWriteOp { ino, slices: vec![world::piece(slice_id)], ..Default::default() });
        scene.does(pb::SetattrOp { ino, size: Some(0), ..Default::default() }).expect("truncates");
    }
    scene.world.state.contains_key(&keys::deleted(VOLUME, slice_id)[..])
}

#[test]
fn a_second_commit_of_a_slice_frees_no_objects_of_a_snapshot_outside() {
    works_only_in_old_logs(|scene| {
        let x = scene.ino("a/x");
        let file = scene.world.file(scene.client, x, "shared");
        let outside = scene.ino("b/x");
        scene.world.snapshot(scene.admin, x, outside);
        frees_by_reuse(scene, file)
    });
}

/// Only `apply` can know this: a slice with one piece has no record below level 5.
#[test]
fn a_second_commit_of_a_slice_frees_no_objects_of_a_file_that_has_left_the_grant() {
    for guard in [Guard::None, Guard::Apply] {
        let mut scene = Scene::new(guard);
        let a = scene.ino("a");
        let file = scene.world.file(scene.client, a, "handed in");
        scene.moves("a", "handed in", "b");
        assert_eq!(frees_by_reuse(&mut scene, file), guard == Guard::None);
    }
}

#[test]
fn a_step_uses_no_slice_id_again() {
    works_only_in_old_logs(|scene| {
        let y = scene.ino("a/x/y");
        let ino = scene.world.file(scene.client, y, "shared");
        let outside = scene.ino("b/x");
        scene.world.snapshot(scene.admin, y, outside);
        scene.does(pb::OwnOp { ino: y }).expect("owns");
        let slice_id = read::chunk_slices(&scene.world.state, VOLUME, ino, 0).expect("reads")[0].piece.slice_id;
        let again = pb::CommitWriteOp { ino, slices: vec![world::piece(slice_id)], ..Default::default() };
        scene.ahead(vec![again.into_wire()]) == 1
    });
}

#[test]
fn the_record_of_a_used_slice_id_goes_with_the_objects() {
    let mut scene = Scene::new(Guard::Apply);
    let used = |scene: &Scene| {
        Vec::from_iter(scope::pairs(&scene.world.state, kind::USED_SLICE).map(|(key, _)| scope::number(key)))
    };
    assert!(used(&scene).is_empty(), "sessions of the whole volume need none");
    let a = scene.ino("a");
    let ino = scene.world.file(scene.client, a, "new");
    let slice_ids = used(&scene);
    assert_eq!(slice_ids.len(), 1);
    scene.does(pb::SetattrOp { ino, size: Some(0), ..Default::default() }).expect("truncates");
    scene.world.does(scene.admin, pb::PurgeSlicesOp { slice_ids }).expect("purges");
    assert!(used(&scene).is_empty());
}

#[test]
fn a_clone_copies_no_source_that_has_left_the_grant_during_the_survey() {
    works_only_in_old_logs(|scene| {
        // Another owner makes the clone begin with a survey.
        let elsewhere = scene.ino("b/x/y");
        scene.world.does(scene.admin, pb::OwnOp { ino: elsewhere }).expect("owns");
        let begin =
            pb::BeginCloneOp { ino: scene.ino("a/x"), parent: scene.ino("a"), name: "c".into(), read_only: false };
        let id = scene.does(begin).expect("begins").id;
        scene.moves("a", "x", "b");
        scene.does(pb::ContinueCloneOp { id }).is_ok()
    });
}

#[test]
fn the_change_log_hides_the_past_of_a_directory_that_came_from_outside() {
    let mut scene = Scene::new(Guard::Apply);
    scene.moves("b", "x", "a");
    let z = scene.ino("a/z");
    scene.world.mkdir(scene.admin, z, "new");
    let seen = scene.asks(pb::ChangesQuery { from_oldest: true, root: z, ..Default::default() }).expect("reads");
    let paths: Vec<_> = seen.changes.into_iter().filter_map(|change| change.at).map(|at| at.path).collect();
    assert_eq!(paths, ["new"]);
}

#[test]
fn a_removed_directory_shows_no_former_parent_outside() {
    let mut scene = Scene::new(Guard::Apply);
    scene.world.by_leader(pb::ConfigVolumeOp { name: "vol".into(), trash_days: Some(0), ..Default::default() });
    let removed = scene.ino("a/x/y/empty");
    scene.does(pb::RmdirOp { parent: scene.ino("a/x/y"), name: "empty".into(), remover: None }).expect("removes");
    scene.does(pb::HoldOp { through_index: scene.world.index, inos: vec![removed] }).expect("holds");
    let up = || pb::LookupQuery { parent: removed, name: "..".into() };
    assert!(scene.asks(up()).is_ok());
    scene.moves("a", "x", "b");
    assert_eq!(scene.asks(up()), Err(FsErrno::Access));
}

#[test]
fn the_status_has_only_the_numbers_of_the_sessions_of_others() {
    let scene = Scene::new(Guard::Apply);
    let sessions = scene.asks(pb::VolumeQuery { name: "vol".into(), without_sessions: false }).expect("reads").sessions;
    let seen: Vec<_> = sessions.iter().map(|info| (info.session, info.host.as_str())).collect();
    assert_eq!(seen, [(scene.admin, ""), (scene.client, "host of client/one")]);
}

#[test]
fn honest_steps_are_done_deeper_than_a_grant_is_looked_for() {
    for guard in [Guard::Screen, Guard::Apply] {
        let mut scene = Scene::new(guard);
        scene.world.by_leader(pb::ConfigVolumeOp { name: "vol".into(), keep_changes_s: Some(0), ..Default::default() });
        let mut parent = scene.ino("a/x/y");
        for _ in 0..limits::MOVE_DEPTH_MAX / limits::STEPS_MAX + 2 {
            let first = read::owner(&scene.world.state, scene.client).expect("reads").expect("an owner").inos[0].first;
            let made = first..first + limits::STEPS_MAX as u64;
            let ops = made.map(|ino| mkdir(std::mem::replace(&mut parent, ino))).collect();
            assert_eq!(scene.ahead(ops) as usize, limits::STEPS_MAX);
        }
    }
}

#[test]
fn screening_refuses_a_session_that_is_not_open_yet_and_leaves_a_retry_its_answer() {
    let mut scene = Scene::new(Guard::Screen);
    let ino = scene.ino("a/f");
    let slices = vec![world::piece(scene.world.new_slice_id(scene.client, 0))];
    let commit = pb::CommitWriteOp { ino, slices, ..Default::default() }.into_wire();
    let mut early = scene.mutation(scene.client + 1, commit.clone());
    screen::screen(&scene.world.state, &mut early).expect("reads");
    assert_ne!(early.op.as_ref(), Some(&commit));

    let mut verdicts = Vec::new();
    for _ in 0..2 {
        let mut mutation = scene.mutation(scene.client, commit.clone());
        screen::screen(&scene.world.state, &mut mutation).expect("reads");
        let entry = pb::LogEntry { mutations: vec![mutation], ..Default::default() };
        scene.world.index += 1;
        let mut applied = apply_entry(&scene.world.state, scene.world.index, &entry).expect("applies");
        world::commit(&mut scene.world.state, applied.batch);
        verdicts.push(applied.outcomes.remove(0).verdict);
        // Now the slice is deleted, so the retry looks like a second use.
        scene.does(pb::SetattrOp { ino, size: Some(0), ..Default::default() }).expect("truncates");
    }
    assert!(matches!(verdicts[0], Verdict::Reply(_)) && verdicts[0] == verdicts[1], "{verdicts:?}");
}

#[test]
fn only_a_permitted_move_of_a_directory_out_of_a_grant_waits_for_its_owner() {
    let mut scene = Scene::new(Guard::Apply);
    scene.world.grant("two", "/b", false);
    let stranger = scene.world.open("client/two").expect("opens");
    let waits_for = |session, op: pb::RenameOp| {
        cut_off::owners(&scene.world.state, &scene.mutation(session, op.into_wire())).expect("reads")
    };
    assert_eq!(waits_for(scene.admin, scene.rename("a", "x", "b")), [scene.client]);
    assert_eq!(waits_for(scene.admin, scene.rename("a/x/y", "unsent", "b")), [scene.client]);
    let exchange = pb::RenameOp { new_name: "x".into(), flags: libc::RENAME_EXCHANGE, ..scene.rename("b", "f", "a") };
    assert_eq!(waits_for(scene.admin, exchange), [scene.client]);
    for harmless in [scene.rename("a", "f", "b"), scene.rename("a/x", "y", "a"), scene.rename("b", "x", "a")] {
        assert!(waits_for(scene.admin, harmless).is_empty());
    }
    assert!(waits_for(stranger, scene.rename("a", "x", "b")).is_empty());
}

/// A member needs both its kind of certificate and the whole volume. The drawn clients never have the first.
#[test]
fn only_a_member_of_a_cache_group_learns_the_grants_of_others() {
    let clients = [("cache@a", "", true), ("cache@b", "/a", false), ("plain", "", false)];
    let mut world = Scene::new(Guard::Apply).world;
    for (name, path, is_told) in clients {
        world.grant(name, path, true);
        let session = world.open(&format!("client/{name}")).expect("opens");
        let key = read::session(&world.state, session).expect("reads").expect("a session").key;
        let about = Some(pb::group_query::About::Reader("client/one".into()));
        let ask = Some(pb::GroupQuery { group: "g".into(), about, ..Default::default() }.into_wire());
        let verdict = crate::query::answer(&world.state, &pb::Query { session, key, ask, ..Default::default() });
        assert_eq!(matches!(verdict, Ok(Verdict::Reply(_))), is_told, "{name}");
    }
}

#[test]
fn an_own_file_in_the_trash_opens_no_way_to_its_neighbours() {
    works_only_in_old_logs(|scene| {
        let entries = scope::entries(&scene.world.state);
        let copy_removed_of = |dir| {
            let prefix = format!("{}-", scene.ino(dir));
            let mut removed = entries.iter().filter(|entry| trash::is_hour(entry.parent));
            let ino_in = removed.find(|entry| entry.name.starts_with(prefix.as_bytes())).expect("a file").ino;
            pb::CopyFileRangeOp { ino_in, ino_out: scene.ino("a/x/y/f"), len: 9, ..Default::default() }.into_wire()
        };
        let done = scene.ahead(vec![copy_removed_of("a"), copy_removed_of("b")]);
        assert!(done >= 1);
        done == 2
    });
}

#[test]
fn screening_refuses_a_step_on_an_inode_that_another_session_is_about_to_make() {
    let scene = Scene::new(Guard::Screen);
    let ino_in = scene.world.clone().file(scene.admin, scene.ino("b"), "next");
    let copy = pb::CopyFileRangeOp { ino_in, ino_out: scene.ino("a/x/y/f"), len: 9, ..Default::default() };
    let mut ahead = scene.steps(vec![mkdir(scene.ino("a/x/y"))]);
    ahead.steps[0].mutation.get_or_insert_default().op = Some(copy.into_wire());
    let mut mutation = scene.mutation(scene.client, ahead.clone().into_wire());
    screen::screen(&scene.world.state, &mut mutation).expect("reads");
    assert_eq!(mutation.op, Some(pb::AheadOp { steps: vec![pb::Step::default()], ..ahead }.into_wire()));
}

#[test]
fn only_an_imported_file_inside_gives_the_credentials_of_its_source() {
    let mut scene = Scene::new(Guard::Apply);
    for (dir, is_told) in [("a", true), ("b", false)] {
        let object = pb::ImportedObject {
            key: "imported".into(),
            version: "1".into(),
            size: 100,
            modified: Some(pb::TimeSpec::default()),
            slice_id: scene.world.new_slice_id(scene.admin, 0),
            ..Default::default()
        };
        let source = world::SOURCE;
        let import = pb::ImportOp { top: scene.ino(dir), source, objects: vec![object], ..Default::default() };
        scene.world.does(scene.admin, import).expect("imports");
        let ino = scene.ino(&format!("{dir}/imported"));
        assert_eq!(scene.asks(pb::SourceQuery { source, ino, chunk: 0 }).is_ok(), is_told);
    }
}

/// Later checks would leave these without effect, so no seed notices if the first one is missing.
#[test]
fn questions_about_changes_and_locks_outside_are_refused() {
    let mut scene = Scene::new(Guard::Apply);
    let changes = pb::ChangesQuery { from_oldest: true, root: scene.ino("b"), ..Default::default() };
    assert_eq!(scene.asks(changes), Err(FsErrno::Access));
    assert_eq!(scene.does(pb::DropLocksOp { ino: scene.ino("b/f"), owners: Vec::new() }), Err(FsErrno::Access));
}
