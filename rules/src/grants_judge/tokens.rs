//! One test for each check of a token that goes beyond those of a grant (rules/src/apply/tokens/mod.rs).

mod rates;

use super::requests::{blank_asks, blank_ops};
use super::world::{self, Guard, State, VOLUME, World};
use crate::apply::ahead::Rehearsal;
use crate::apply::sessions::access;
use crate::apply::{Verdict, apply_entry};
use crate::query;
use crate::store::codec::Record;
use crate::store::keys::{self, kind};
use crate::store::level_record::Level;
use crate::store::records::Settings;
use crate::store::{read, token_record};
use holdfast_daemon::credentials::certificate::Identity;
use holdfast_daemon::credentials::token;
use holdfast_proto::limits::{TOKEN_SESSIONS_MAX, TOKEN_UPLOAD_FACTOR};
use holdfast_proto::op::{ask_name, op_name};
use holdfast_proto::pb::{self, FailureCode, TokenEnd, mutation::Op};
use holdfast_proto::{Ask, FsErrno, Op as _, ROOT_INO};
use prost::Message;

const CAPACITY_BYTES: u64 = 1 << 20;
/// The world's clock advances by a second in so many entries.
const ENTRIES_PER_S: u64 = 100;

/// A furnished world without enforced grants, and the session of a token that writes to /a.
struct Scene {
    world: World,
    admin: u64,
    identity: String,
    session: u64,
}

impl Scene {
    fn new() -> Scene {
        let mut world = World::new(Guard::Apply);
        let admin = world.furnish();
        world.by_leader(pb::EnforceAccessOp { enforced: false });
        let mut scene = Scene { world, admin, identity: String::new(), session: 0 };
        scene.identity = scene.world.token(admin, scene.ino("a"), CAPACITY_BYTES).expect("creates");
        scene.session = scene.world.open(&scene.identity).expect("opens");
        scene
    }

    /// Its log entries are still replayed.
    fn at_level_7() -> Scene {
        let mut scene = Scene::new();
        scene.world.state.insert(keys::level().to_bytes(), Level(7).encode());
        scene
    }

    fn ino(&self, path: &str) -> u64 {
        let step = |dir, name: &str| read::dentry(&self.world.state, VOLUME, dir, name.as_bytes()).expect("reads");
        path.split('/').fold(ROOT_INO, |dir, name| step(dir, name).expect(path).ino)
    }

    fn id(&self) -> String {
        token::id_in(&self.identity).expect("a token").to_owned()
    }

    fn token(&self) -> Option<pb::Token> {
        token_record::find(&self.world.state, &self.id()).expect("reads")
    }

    fn change(&mut self, op: pb::ChangeTokenOp) -> Result<pb::Token, FsErrno> {
        self.world.does(self.admin, pb::ChangeTokenOp { id: self.id(), ..op })
    }

    fn pass(&mut self, seconds: u64) {
        self.world.index += seconds * ENTRIES_PER_S;
        self.world.by_leader(pb::ExpireSessionsOp::default());
    }

    fn answer(&self, session: u64, ask: pb::query::Ask) -> Verdict {
        let state = &self.world.state;
        let key = read::session(state, session).expect("reads").map_or(0, |session| session.key);
        let identity = if session == self.admin { "admin/root" } else { &self.identity }.to_owned();
        let query = pb::Query { session, key, identity, ask: Some(ask), creds: Some(pb::Creds::default()) };
        query::answer(state, &query).expect("answers")
    }

    fn proxy_asks(&self, session: u64, ino: u64) -> Verdict {
        let query = pb::ProxyQuery { token: self.id(), session, ino, to: 100, ..Default::default() };
        self.answer(self.admin, query.into_wire())
    }

    fn open_with(&mut self, identity: &str, volume: &str, host: String) -> Result<u64, FsErrno> {
        let uuid = u128::from(self.world.index).to_le_bytes().to_vec().into();
        let op =
            pb::OpenSessionOp { uuid, volume: volume.into(), host, identity: identity.into(), ..Default::default() };
        self.world.does(0, op).map(|reply| reply.session)
    }

    fn add_storage_option(&mut self, name: &str) {
        let mut settings = read::settings(&self.world.state, VOLUME).expect("reads");
        settings.storage.get_or_insert_default().options.insert(name.into(), "value".into());
        self.world.state.insert(keys::settings(VOLUME).to_bytes(), Settings(settings).encode());
    }

    /// Applies a mutation of the token's session, after `change`. The state stays as it is.
    fn tries(&self, op: Op, change: impl FnOnce(&mut pb::Mutation)) -> Verdict {
        let key = read::session(&self.world.state, self.session).expect("reads").expect("a session").key;
        let creds = Some(pb::Creds::default());
        let op = Some(op);
        let mut mutation =
            pb::Mutation { session: self.session, slot: 1, seq: 1, key, creds, op, ..Default::default() };
        change(&mut mutation);
        let entry = pb::LogEntry { time: Some(self.world.now()), mutations: vec![mutation], ..Default::default() };
        apply_entry(&self.world.state, self.world.index + 1, &entry).expect("applies").outcomes.remove(0).verdict
    }

    /// Whether an operation in /a/x/y is done as a step of this user.
    fn does_ahead(&mut self, uid: u32, op: Op) -> bool {
        let session = self.session;
        self.world.does(session, pb::OwnOp { ino: self.ino("a/x/y") }).expect("owns");
        // A modified client ignores its quota.
        let mut boundless = self.world.clone();
        let limits = Some(pb::QuotaLimits { capacity_bytes: 1 << 40, inodes_max: 0 });
        boundless.does(self.admin, pb::SetQuotaOp { ino: self.ino("a"), limits }).expect("sets");
        let state = &boundless.state;
        let owner = read::owner(state, session).expect("reads").expect("an owner");
        let level = read::level(state).expect("reads");
        let mut rehearsal = Rehearsal { volume: VOLUME, session, level, owner, order: self.world.index };
        let creds = pb::Creds { uid, ..Default::default() };
        let time = self.world.now();
        let done = rehearsal.run(state, &creds, time.into(), &op).expect("reads");
        assert!(matches!(done.verdict, Verdict::Reply(_)), "{op:?}");
        let mutation = Some(pb::Mutation { creds: Some(creds), op: Some(op), ..Default::default() });
        let steps = vec![pb::Step { mutation, time: Some(time), result: done.result, level: done.level }];
        self.world.does(session, pb::AheadOp { owner: owner.id, steps, ..Default::default() }).expect("owns").done == 1
    }
}

fn mkdir(parent: u64) -> Op {
    pb::MkdirOp { parent, name: "d".into(), mode: 0o755, umask: 0 }.into_wire()
}

fn has_keys_of_tokens(state: &State) -> bool {
    let kinds = [kind::TOKEN, kind::TOKEN_DUE, kind::TOKEN_SLICE, kind::TOKEN_COUNTS];
    state.keys().any(|key| keys::volume_and_kind(key).is_some_and(|(_, kind)| kinds.contains(&kind)))
}

#[test]
fn a_token_and_an_unknown_identity_are_no_administrators_of_an_open_cluster() {
    let scene = Scene::new();
    let state = &scene.world.state;
    assert!(access::may_administer(state, "client/any").expect("reads"));
    for identity in [&scene.identity, &token::identity(&world::token_id(0)), "robot/a", "token/short"] {
        assert!(!access::may_administer(state, identity).expect("reads"), "{identity}");
        assert_eq!(access::of(state, identity, "other").expect("reads"), None, "{identity}");
        assert_eq!(access::of(state, identity, "vol").expect("reads").is_some(), identity == scene.identity);
    }
}

#[test]
fn only_a_proxy_that_may_write_to_the_whole_volume_speaks_for_a_live_token() {
    let mut scene = Scene::new();
    let speaks = |scene: &Scene, name: &str| {
        let client = Identity::parse(&format!("client/{name}")).expect("parses");
        access::may_speak_for(&scene.world.state, &client, &scene.id()).expect("reads")
    };
    scene.world.by_leader(pb::EnforceAccessOp { enforced: true });
    let clients = [
        ("proxy@a", "", false, true),
        ("proxy@b", "/a", false, false),
        ("proxy@c", "", true, false),
        ("d", "", false, false),
    ];
    for (name, path, read_only, may) in clients {
        scene.world.grant(name, path, read_only);
        assert_eq!(speaks(&scene, name), may, "{name}");
    }
    scene.change(pb::ChangeTokenOp { revokes: true, ..Default::default() }).expect("revokes");
    assert!(!speaks(&scene, "proxy@a"));
}

/// A token of the root passes the confinement of a grant, so only the lists hold it back.
#[test]
fn a_token_sends_only_what_its_lists_name() {
    let mut scene = Scene::new();
    let refused = Verdict::Refused(FsErrno::Access);
    let begin = pb::BeginCloneOp { ino: scene.ino("a/x"), parent: scene.ino("a"), name: "c".into(), read_only: false };
    assert_eq!(scene.tries(begin.into_wire(), |_| {}), refused);
    for op in blank_ops().into_iter().filter(|op| ["pack", "cancel_clone"].contains(&op_name(op))) {
        assert_eq!(scene.tries(op, |_| {}), refused);
    }
    scene.identity = scene.world.token(scene.admin, ROOT_INO, 0).expect("creates");
    let reader = scene.world.open(&scene.identity).expect("opens");
    let names = ["source", "group", "scan_slices", "inline", "deleted_slices", "listings", "quotas", "tokens", "proxy"];
    let asks: Vec<_> = blank_asks().into_iter().filter(|ask| names.contains(&ask_name(ask))).collect();
    assert_eq!(asks.len(), names.len());
    for ask in asks.into_iter().chain([pb::ListVolumesQuery::default().into_wire()]) {
        assert_eq!(scene.answer(reader, ask.clone()), refused, "{ask:?}");
    }
}

#[test]
fn a_token_acts_only_as_its_user() {
    let mut scene = Scene::new();
    let y = scene.ino("a/x/y");
    scene.world.does(scene.admin, pb::SetattrOp { ino: y, mode: Some(0o777), ..Default::default() }).expect("sets");
    assert!(matches!(scene.tries(mkdir(y), |_| {}), Verdict::Reply(_)));
    for (uid, gid, groups) in [(5, 0, vec![]), (0, 5, vec![]), (0, 0, vec![5])] {
        let as_other = |mutation: &mut pb::Mutation| mutation.creds = Some(pb::Creds { uid, gid, groups });
        assert_eq!(scene.tries(mkdir(y), as_other), Verdict::Refused(FsErrno::Access));
    }
    assert!(!scene.does_ahead(5, mkdir(y)));
    assert!(scene.does_ahead(0, mkdir(y)));
}

#[test]
fn a_commit_needs_its_blocks_and_a_new_slice() {
    let mut scene = Scene::new();
    let ino = scene.ino("a/f");
    let slice_id = scene.world.new_slice_id(scene.session, 0);
    let commit = pb::CommitWriteOp { ino, slices: vec![world::piece(slice_id)], ..Default::default() };
    let lacking = scene.tries(commit.clone().into_wire(), |mutation| mutation.lacks_blocks = true);
    assert_eq!(lacking, Verdict::Refused(FsErrno::Io));

    scene.world.does(scene.session, commit.clone()).expect("commits");
    scene.world.does(scene.session, pb::SetattrOp { ino, size: Some(0), ..Default::default() }).expect("truncates");
    scene.world.does(scene.admin, pb::PurgeSlicesOp { slice_ids: vec![slice_id] }).expect("purges");
    assert_eq!(scene.world.does(scene.session, commit).err(), Some(FsErrno::Access));
}

#[test]
fn steps_pass_the_quota_but_not_twice_over() {
    let mut scene = Scene::new();
    let ino = scene.ino("a/x/y/f");
    let inos = vec![scene.ino("a/x"), scene.ino("a/x/y"), ino];
    scene.world.does(scene.admin, pb::JoinQuotaOp { inos }).expect("counts");
    let grow = |size| pb::SetattrOp { ino, size: Some(size), ..Default::default() }.into_wire();
    assert!(scene.does_ahead(0, grow(CAPACITY_BYTES * 3 / 2)));
    assert!(!scene.does_ahead(0, grow(CAPACITY_BYTES * 5 / 2)));
}

#[test]
fn files_outside_of_all_quotas_do_not_grow_for_ever() {
    let mut scene = Scene::new();
    // It has not joined the quota.
    let ino = scene.ino("a/x/y/f");
    let mut grows = |times: &u64| {
        let grow = pb::SetattrOp { ino, size: Some(times * CAPACITY_BYTES), ..Default::default() };
        scene.world.does(scene.session, grow).is_ok()
    };
    assert_eq!((1..=20).filter(|times| grows(times)).count() as u64, TOKEN_UPLOAD_FACTOR);
    assert!(grows(&0), "it can still shrink");
}

#[test]
fn at_level_7_inline_data_counts_as_metadata_once_the_token_has_written_much() {
    let mut scene = Scene::at_level_7();
    let limits = pb::ChangeTokenOp { capacity_bytes: Some(1000), metadata_bytes_max: Some(5000), ..Default::default() };
    scene.change(limits).expect("changes");
    let ino = scene.ino("a/f");
    scene.world.does(scene.admin, pb::SetattrOp { ino, size: Some(100_000), ..Default::default() }).expect("grows");
    let mut is_done = |number: u32| {
        let data = vec![1; 1000].into();
        let slice_id = scene.world.new_slice_id(scene.session, 0);
        let piece = pb::Piece { slice_id, chunk_offset: number * 1000, len: 1000, data, ..Default::default() };
        let commit = pb::CommitWriteOp { ino, slices: vec![piece], ..Default::default() };
        matches!(scene.world.send(scene.session, commit.into_wire()).verdict, Verdict::Reply(_))
    };
    let done_count = (0..30).filter(|number| is_done(*number)).count();
    assert!((11..20).contains(&done_count), "{done_count}");
    assert_eq!(scene.token().expect("is kept").end(), TokenEnd::Exhausted);
}

#[test]
fn at_level_7_a_token_ends_when_it_has_added_too_much_metadata() {
    let mut scene = Scene::at_level_7();
    scene.change(pb::ChangeTokenOp { metadata_bytes_max: Some(10_000), ..Default::default() }).expect("changes");
    let ino = scene.ino("a/f");
    let set = |name: String| pb::SetXattrOp { ino, name: name.into(), value: vec![1; 3000].into(), flags: 0 };
    for _ in 0..10 {
        scene.world.does(scene.session, set("user.same".into())).expect("replacing adds nothing");
    }
    let mut is_done = |number| {
        matches!(scene.world.send(scene.session, set(format!("user.{number}")).into_wire()).verdict, Verdict::Reply(_))
    };
    assert_eq!((0..10).filter(|number| is_done(*number)).count(), 3);
    assert_eq!(scene.token().expect("is kept").end(), TokenEnd::Exhausted);
}

#[test]
fn a_token_has_few_sessions() {
    let mut scene = Scene::new();
    let opened = (0..2 * TOKEN_SESSIONS_MAX).filter(|_| scene.world.open(&scene.identity).is_ok()).count();
    assert_eq!(opened + 1, TOKEN_SESSIONS_MAX);
    scene.world.does(scene.session, pb::CloseSessionOp::default()).expect("closes");
    assert!(scene.world.open(&scene.identity).is_ok());
}

#[test]
fn a_session_of_a_token_has_short_texts() {
    let mut scene = Scene::new();
    let identity = scene.identity.clone();
    assert_eq!(scene.open_with(&identity, "vol", "h".repeat(9000)), Err(FsErrno::NameTooLong));
}

#[test]
fn the_clients_of_another_volume_do_not_find_a_token() {
    let mut scene = Scene::new();
    scene.admin = scene.open_with("admin/root", "other", String::new()).expect("opens");
    assert_eq!(scene.proxy_asks(0, 0), Verdict::Refused(FsErrno::NoEnt));
    assert_eq!(scene.change(pb::ChangeTokenOp { revokes: true, ..Default::default() }).err(), Some(FsErrno::NoEnt));
}

#[test]
fn a_token_learns_only_named_options_and_opens_no_encrypted_volume() {
    let mut scene = Scene::new();
    let status =
        |scene: &Scene| scene.answer(0, pb::VolumeQuery { name: "vol".into(), without_sessions: true }.into_wire());
    scene.add_storage_option("compress");
    scene.add_storage_option("endpoint");
    let Verdict::Reply(reply) = status(&scene) else { panic!("is refused") };
    let settings = pb::VolumeStatusReply::decode(reply).expect("decodes").settings.expect("settings");
    assert_eq!(settings.storage.expect("a storage").options.into_keys().collect::<Vec<_>>(), ["compress"]);

    scene.add_storage_option("data_key");
    assert_eq!(status(&scene), Verdict::Refused(FsErrno::OpNotSupp));
    assert_eq!(scene.world.token(scene.admin, ROOT_INO, 0), Err(FsErrno::OpNotSupp));
}

#[test]
fn a_proxy_gets_pieces_only_for_a_session_of_the_token_that_reaches_the_file() {
    let mut scene = Scene::new();
    let refused = Verdict::Refused(FsErrno::Access);
    let Verdict::Reply(reply) = scene.proxy_asks(scene.session, scene.ino("a/f")) else { panic!("is refused") };
    assert_eq!(pb::ProxyReply::decode(reply).expect("decodes").pieces[0].block_crc32c, [1]);
    assert_eq!(scene.proxy_asks(scene.session, scene.ino("b/f")), refused);
    assert_eq!(scene.proxy_asks(scene.admin, scene.ino("a/f")), refused);
    scene.change(pb::ChangeTokenOp { revokes: true, ..Default::default() }).expect("revokes");
    assert_eq!(scene.proxy_asks(scene.session, scene.ino("a/f")), refused);
}

#[test]
fn an_ended_token_does_nothing_never_comes_back_and_leaves_nothing_behind() {
    for end in [TokenEnd::Expired, TokenEnd::Revoked] {
        let mut scene = Scene::new();
        let a = scene.ino("a");
        scene.world.file(scene.session, a, "with a slice");
        let extension = pb::ChangeTokenOp { lifetime_s: Some(7200), ..Default::default() };
        scene.change(extension.clone()).expect("extends");
        scene.pass(7000);
        assert!(matches!(scene.tries(mkdir(a), |_| {}), Verdict::Reply(_)));
        match end {
            TokenEnd::Expired => scene.pass(200),
            _ => drop(scene.change(pb::ChangeTokenOp { revokes: true, ..Default::default() })),
        }
        // The leader has not tended it yet.
        let lost = Verdict::Failed(FailureCode::SessionLost);
        assert_eq!(scene.tries(mkdir(a), |_| {}), lost);
        assert_eq!(scene.answer(scene.session, pb::GetattrQuery { ino: a }.into_wire()), lost);
        assert_eq!(scene.world.open(&scene.identity), Err(FsErrno::Access));
        assert_eq!(scene.change(extension).err(), Some(FsErrno::Stale));

        for seconds in [0, 2, 2] {
            scene.pass(seconds);
            scene.world.do_chores();
        }
        assert!(read::session(&scene.world.state, scene.session).expect("reads").is_none());
        assert_eq!(scene.token().map(|token| token.end()), Some(end));
        scene.pass(86_400);
        scene.world.do_chores();
        assert!(!has_keys_of_tokens(&scene.world.state));
    }
}

#[test]
fn a_token_that_writes_needs_a_quota_and_a_reader_never_becomes_one() {
    let mut scene = Scene::new();
    let root = scene.ino("b");
    let op = pb::CreateTokenOp { id: world::token_id(0), root, capacity_bytes: 1, lifetime_s: 9, ..Default::default() };
    assert_eq!(scene.world.does(scene.admin, op).err(), Some(FsErrno::Inval));
    scene.identity = scene.world.token(scene.admin, root, 0).expect("creates");
    let more = pb::ChangeTokenOp { capacity_bytes: Some(1), ..Default::default() };
    assert_eq!(scene.change(more).err(), Some(FsErrno::Inval));
    let reader = scene.world.open(&scene.identity).expect("opens");
    assert_eq!(scene.world.send(reader, mkdir(root)).verdict, Verdict::Refused(FsErrno::ROFs));
}
