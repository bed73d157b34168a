//! A directory is loaded while the mount loses others, returns this one, or waits for answers about its files.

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

/// A mount, one of its directories, and a file in it that the mount has made without owning anything.
fn start_with_file() -> (Mount, u64, u64) {
    let (mut mount, [dir, _]) = start();
    let made =
        mount.send(pb::CreateOp { parent: dir, name: "f".into(), mode: 0o644, ..Default::default() }.into_wire());
    (mount, dir, attr_in(made).ino)
}

fn attr_in(answer: Answer) -> pb::Attr {
    pb::EntryReply::decode(answer.expect("works")).expect("decodes").attr.expect("attributes")
}

fn resize(ino: u64, size: u64) -> Op {
    pb::SetattrOp { ino, size: Some(size), ..Default::default() }.into_wire()
}

/// The cluster does an operation of the mount. Returns the attributes for `Engine::ended`.
fn ask_cluster(mount: &mut Mount, op: &Op) -> pb::Attr {
    assert!(mount.engine.begins(op, &[], mount.now));
    attr_in(mount.send(op.clone()))
}

#[test]
fn the_older_of_two_answers_about_a_file_does_not_count_because_it_is_taken_last() {
    let (mut mount, dir, ino) = start_with_file();
    mount.own(dir);
    let changes = [1, 2].map(|size| (resize(ino, size), ask_cluster(&mut mount, &resize(ino, size))));
    for (op, attr) in changes.iter().rev() {
        mount.engine.ended(op, &[], Some(attr), mount.now);
    }
    assert_eq!(attr_in(mount.ask(pb::GetattrQuery { ino }.into_wire())).size, 2);

    let attr = ask_cluster(&mut mount, &resize(ino, 3));
    mount.engine.ended(&resize(ino, 3), &[], Some(&attr), mount.now);
    assert!(mount.engine.knows(ino), "an answer that has no rival counts");
}

#[test]
fn an_answer_from_before_the_load_of_a_directory_does_not_hide_the_change_of_another_mount() {
    let (mut mount, dir, ino) = start_with_file();
    let attr = ask_cluster(&mut mount, &resize(ino, 1));
    Mount::new(&mount.cluster, 2).send(resize(ino, 2)).expect("resizes");
    mount.own(dir);
    mount.engine.ended(&resize(ino, 1), &[], Some(&attr), mount.now);
    assert_eq!(attr_in(mount.ask(pb::GetattrQuery { ino }.into_wire())).size, 2);
}
