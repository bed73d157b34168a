//! A directory is loaded while the mount loses others, or returns this one.

use super::*;
use holdfast_rules::store::read;

/// A mount that owns nothing yet, and two directories.
fn start() -> (Mount, [u64; 2]) {
    let mut mount = Mount::new(&Cluster::new(0, 0), 1);
    let dirs = ["a", "b"].map(|name| {
        let made = mount.send(pb::MkdirOp { parent: ROOT_INO, name: name.into(), mode: 0o755, umask: 0 }.into_wire());
        pb::EntryReply::decode(made.expect("makes")).expect("decodes").attr.expect("attributes").ino
    });
    (mount, dirs)
}

#[test]
fn a_new_directory_does_not_hide_that_the_others_were_taken() {
    let (mut mount, [a, b]) = start();
    mount.own(a);
    let seize = pb::SeizeOp { owner: mount.engine.batch().op.owner };
    mount.cluster.borrow_mut().send(&mut Sender::default(), seize.into_wire());
    mount.own(b);
    assert_eq!(mount.send(mount.engine.batch().op.into_wire()), Err(FsErrno::Stale));
    assert!(mount.engine.has_work(), "it asks by itself");
}

#[test]
fn a_directory_is_not_loaded_until_its_return_is_done() {
    let (mut mount, [a, _]) = start();
    mount.own(a);
    mount.engine.recalled(&[a], mount.now);
    // As for an rmdir.
    mount.own(a);
    mount.engine.forgotten(&[a]);
    mount.flush();
    assert!(!mount.engine.owns(a));
    mount.own(a);
    assert!(mount.engine.owns(a));
}

#[test]
fn a_directory_that_is_given_up_as_idle_while_it_is_loaded_is_not_kept() {
    let (mut mount, [a, _]) = start();
    mount.own(a);
    mount.engine.known.forget_dir(a);
    mount.own_while(a, |mount| {
        let idle = mount.engine.tidy(mount.now + Duration::from_secs(60));
        mount.engine.forgotten(&idle);
    });
    assert_eq!((mount.engine.batch().op.returned, mount.engine.owns(a)), (vec![a], false));
}

#[test]
fn no_work_begins_while_the_leader_waits_for_a_directory_that_cannot_be_returned() {
    let (mut mount, [a, b]) = start();
    mount.own(a);
    mount.engine.lose();
    mount.engine.recalled(&[a], mount.now);
    mount.own(b);
    assert!(!mount.engine.owns(b));
    mount.now += Duration::from_secs(5);
    mount.own(b);
    assert!(mount.engine.owns(b));
}

#[test]
fn an_answer_does_not_hide_the_room_that_waiting_steps_take() {
    let (mut mount, [a, _]) = start();
    mount.own(a);
    let used = |mount: &Mount| read::usage(&mount.engine.known, mount.engine.volume).expect("is known").used_inodes;
    let batch = mount.engine.batch().op;
    let reply = pb::AheadReply::decode(mount.send(batch.clone().into_wire()).expect("owns")).expect("decodes");
    let before = used(&mount);
    mount.mutate(pb::MkdirOp { parent: a, name: "c".into(), mode: 0o755, umask: 0 }.into_wire()).expect("makes");
    mount.engine.confirmed(&batch, reply, mount.now);
    assert_eq!(used(&mount), before + 1);
}

#[test]
fn an_answer_from_an_ended_session_confirms_nothing() {
    let (mut mount, [a, _]) = start();
    mount.own(a);
    mount.mutate(pb::MkdirOp { parent: a, name: "c".into(), mode: 0o755, umask: 0 }.into_wire()).expect("makes");
    let batch = mount.engine.batch().op;
    let reply = pb::AheadReply::decode(mount.send(batch.clone().into_wire()).expect("owns")).expect("decodes");
    mount.engine.begin(0);
    assert!(mount.engine.confirmed(&batch, reply, mount.now));
    assert_eq!(mount.engine.queue.count(), 1);
}
