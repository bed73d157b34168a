//! Frames between clients and nodes, and log entries: protobuf, and the checks of `metad::rpc::requests::shape`.

use crate::hostile;
use holdfast_proto::pb;
use holdfast_tests::fuzz::{Decoder, Law};
use metad::rpc::requests::shape;
use prost::Message;
use rand::RngExt;
use rand::rngs::StdRng;

fn check<M: Message + Default + PartialEq>(name: &'static str, make: impl Fn(&mut StdRng) -> M, look: impl Fn(&M)) {
    let valid = |random: &mut StdRng| {
        let message = make(random);
        let bytes = message.encode_to_vec();
        assert!(M::decode(&bytes[..]).expect("its own encoding") == message);
        bytes
    };
    let read = |bytes: &[u8]| {
        let message = M::decode(bytes).map_err(|error| error.to_string())?;
        look(&message);
        Ok(message.encode_to_vec())
    };
    Decoder { name, law: Law::Normal, cases: 3000, valid: &valid, read: &read }.run();
}

fn mutation(random: &mut StdRng) -> pb::Mutation {
    let (session, slot) = (random.random_range(0..4), random.random_range(0..3));
    let (creds, op) = (Some(hostile::creds(random)), Some(hostile::op(random, session)));
    pb::Mutation {
        lacks_blocks: false,
        session,
        slot,
        seq: random.random_range(0..4),
        creds,
        key: random.random(),
        fingerprint: random.random(),
        op,
    }
}

fn request(random: &mut StdRng) -> pb::Request {
    use pb::request::Body;
    let body = if random.random() {
        Body::Mutation(mutation(random))
    } else {
        let (creds, ask) = (Some(hostile::creds(random)), Some(hostile::ask(random)));
        Body::Query(pb::Query { session: 1, key: random.random(), creds, ask, identity: String::new() })
    };
    pb::Request { id: random.random(), body: Some(body) }
}

#[test]
fn what_clients_send() {
    let frame = |random: &mut StdRng| pb::ClientFrame {
        hello: random.random::<bool>().then(|| pb::Hello {
            protocol: 1,
            quiet: true,
            relay: random.random(),
            identity: "client/a".into(),
            key_id: "0".repeat(32),
            leases: random.random(),
            reads: random.random(),
            newest_level: random.random(),
            jobs: random.random_range(0..5),
            no_orphans_through: random.random(),
            has_page_bases: random.random(),
            file_use: Some(Box::new(pb::FileUse { inquiry: random.random(), ..Default::default() })),
            unneeded: random.random::<bool>().then(|| pb::SliceIds { ids: vec![random.random()] }),
            returned: (0..random.random_range(0..3)).map(|_| random.random()).collect(),
            interest: Some(pb::Interest { bounds: (0..random.random_range(0..5)).map(|_| random.random()).collect() }),
        }),
        requests: (0..random.random_range(0..4)).map(|_| request(random)).collect(),
        keep_alive: random.random_range(0..3),
        keep_alive_key: random.random(),
        moment_us: random.random(),
        recalled: random.random(),
        unsaved: random.random::<bool>().then(|| pb::Unsaved {
            staged_bytes: random.random(),
            operations: random.random(),
            age_ms: random.random(),
            stage: vec!["/var/cache/holdfast".into()],
            fenced: vec![pb::FencedProgram { pid: random.random(), program: "java".into(), ..Default::default() }],
        }),
    };
    check("client-frame", frame, |frame| {
        for body in frame.requests.iter().filter_map(|request| request.body.as_ref()) {
            let wrong = match body {
                pb::request::Body::Mutation(mutation) => shape::check_mutation(mutation),
                pb::request::Body::Query(query) => shape::check_query(query),
            };
            assert!(wrong.is_ok() || wrong.is_err_and(|(_, why)| !why.is_empty()));
        }
    });
}

#[test]
fn what_nodes_answer() {
    use pb::response::Result::{Errno, Failure, Reply};
    let response = |random: &mut StdRng| {
        let code = random.random_range(0..9);
        let failure = pb::Failure { code, leader: "a:1".into(), message: "why".into(), is_undone: code == 4 };
        let results = [Reply(crate::records::some_bytes(random)), Errno(random.random()), Failure(failure)];
        let result = results[random.random_range(0..3)].clone();
        pb::Response {
            id: random.random(),
            log_index: random.random(),
            result: Some(result),
            lease: random.random(),
            tight: random.random(),
        }
    };
    let frame = |random: &mut StdRng| pb::ServerFrame {
        responses: (0..random.random_range(0..4)).map(|_| response(random)).collect(),
        ..Default::default()
    };
    check("server-frame", frame, |_| {});
}

#[test]
fn log_entries() {
    let entry = |random: &mut StdRng| pb::LogEntry {
        time: Some(pb::TimeSpec { sec: random.random(), nsec: random.random() }),
        mutations: (0..random.random_range(0..4)).map(|_| mutation(random)).collect(),
        tight: random.random(),
        sets_clock: random.random(),
    };
    check("log-entry", entry, |_| {});
}
