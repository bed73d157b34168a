//! Each client gets the keys of its role, and no reply or backup has any others.

use super::world::{Guard, VOLUME, World};
use crate::apply::Verdict;
use crate::query::{self, backup_settings};
use holdfast_proto::role_keys::WITHHELD;
use holdfast_proto::{Ask, FsErrno, pb};
use prost::Message;

const FULL: &str = "full-secret";
const WRITER: &str = "writer-secret";
const READER: &str = "reader-secret";
const COPIER: &str = "copier-secret";

fn keys(secret: &str) -> Option<pb::Storage> {
    Some(pb::Storage { secrets: [("key".into(), secret.into())].into(), ..Default::default() })
}

/// A volume with full keys and a replica, a writer and a reader.
fn world(guard: Guard) -> World {
    let mut world = World::new(guard);
    world.grant("writer", "", false);
    world.grant("reader", "", true);
    world.by_leader(pb::ConfigVolumeOp { name: "vol".into(), storage: keys(FULL), ..Default::default() });
    let replica =
        pb::Replica { volume: VOLUME, name: "far".into(), id: 1, storage: keys(COPIER), ..Default::default() };
    world.by_leader(pb::SetReplicaOp { replica: Some(replica.into()), replaces: 0 });
    world
}

fn set(world: &mut World, roles: pb::RoleKeys) {
    world.by_leader(pb::ConfigVolumeOp { name: "vol".into(), role_keys: Some(roles.into()), ..Default::default() });
}

fn secrets_in(bytes: &[u8]) -> Vec<&'static str> {
    let text = String::from_utf8_lossy(bytes);
    [FULL, WRITER, READER, COPIER, WITHHELD].into_iter().filter(|secret| text.contains(secret)).collect()
}

fn shown(world: &World, identity: &str, ask: impl Ask) -> Vec<&'static str> {
    let query = pb::Query { identity: identity.into(), ask: Some(ask.into_wire()), ..Default::default() };
    let Verdict::Reply(reply) = query::answer(&world.state, &query).expect("reads") else { panic!("refused") };
    secrets_in(&reply)
}

fn gets(world: &World, identity: &str) -> Vec<&'static str> {
    shown(world, identity, pb::VolumeQuery { name: "vol".into(), without_sessions: false })
}

#[test]
fn a_client_gets_the_weakest_keys_that_serve_its_grant() {
    let mut world = world(Guard::Apply);
    set(&mut world, pb::RoleKeys { reader: None, writer: keys(WRITER) });
    assert_eq!(gets(&world, "client/reader"), [WRITER, WITHHELD]);
    set(&mut world, pb::RoleKeys { reader: keys(READER), writer: None });
    assert_eq!(gets(&world, "client/reader"), [READER, WITHHELD]);
    assert_eq!(gets(&world, "client/writer"), [WRITER, WITHHELD]);
    assert_eq!(gets(&world, "admin/root"), [FULL, WRITER, READER, COPIER]);
    set(&mut world, pb::RoleKeys::default());
    assert_eq!(gets(&world, "client/reader"), [FULL, WITHHELD]);
    set(&mut world, pb::RoleKeys { reader: keys(READER), writer: None });
    assert_eq!(gets(&world, "client/writer"), [FULL, WITHHELD]);
}

#[test]
fn lists_and_backups_have_the_roles_without_their_keys() {
    let mut world = world(Guard::Apply);
    set(&mut world, pb::RoleKeys { reader: keys(READER), writer: keys(WRITER) });
    assert!(shown(&world, "client/reader", pb::ListVolumesQuery {}).is_empty());
    let saved = backup_settings::of(&world.state, VOLUME).expect("reads").expect("a volume");
    assert!(secrets_in(&saved.encode_to_vec()).is_empty());
    set(&mut world, *saved.volume.and_then(|volume| volume.role_keys).expect("roles"));
    assert_eq!(gets(&world, "client/writer"), [WITHHELD]);
}

#[test]
fn a_writer_that_cannot_delete_purges_nothing_from_the_new_level_on() {
    for (guard, wanted) in [(Guard::None, Ok(())), (Guard::Apply, Err(FsErrno::Access))] {
        let mut world = world(guard);
        let writer = world.open("client/writer").expect("opens");
        let admin = world.open("admin/root").expect("opens");
        world.does(writer, pb::PurgeSlicesOp::default()).expect("has the full keys");
        set(&mut world, pb::RoleKeys { reader: None, writer: keys(WRITER) });
        assert_eq!(world.does(writer, pb::PurgeSlicesOp::default()).map(drop), wanted);
        world.does(admin, pb::PurgeSlicesOp::default()).expect("purges");
    }
}
