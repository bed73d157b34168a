//! A modified client: it has a token, and sends whatever it likes.

use super::{BLOCK_BYTES, Issued, Scene, USER, WRITES, pattern};
use bytes::Bytes;
use holdfast_blocks::codec::sums::crc32c;
use holdfast_blocks::keys::BlockName;
use holdfast_common::error::ClientError;
use holdfast_meta::config::MetaConfig;
use holdfast_meta::transport::channel;
use holdfast_meta::transport::codec::OutFrame;
use holdfast_meta::transport::proxy::{self, DialError};
use holdfast_meta::{MetaApi, MetaClient};
use holdfast_proto::mask::Placement;
use holdfast_proto::pb::{self, proxy_blocks_client::ProxyBlocksClient};
use holdfast_proto::version;
use holdfast_proto::{FsErrno, slice_id};
use holdfast_tests::admin;
use holdfast_tests::files::{copy_range, files_below, new_file};
use holdfast_tests::process::{self, wait_for};
use prost::Message;
use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, File};
use std::ops::Range;
use std::os::unix::fs::{FileExt, MetadataExt};
use std::path::PathBuf;
use tonic::Code;
use tonic::transport::Channel;

/// All bytes of the other tenant, and all that the token's files no longer show.
const SECRET: u8 = 0xee;
const OWN: u8 = 0x11;

pub(super) fn wait<T>(work: impl Future<Output = T>) -> T {
    admin::runtime().block_on(work)
}

pub(super) struct Intruder {
    pub meta: MetaClient,
    pub root: u64,
    /// One for each proxy.
    pub blocks: [ProxyBlocksClient<Channel>; 2],
}

impl Intruder {
    pub fn new(scene: &Scene, issued: &Issued) -> Intruder {
        let token = &issued.token;
        let meta =
            wait(MetaClient::connect(MetaConfig::new(token.url(), Some(token.credentials())))).expect("connects");
        let root = wait(meta.open_session("jobs", "intruder", "none")).expect("opens").root;
        let connect = |addr| ProxyBlocksClient::new(wait(proxy::connect(addr, token)).expect("is admitted"));
        Intruder { meta, root, blocks: scene.proxies.each_ref().map(|proxy| connect(&proxy.addr)) }
    }

    fn read(&self, session: u64, key: String, range: Range<u64>) -> Result<Vec<u8>, Code> {
        let request = pb::ReadBlockRequest { session, key, from: range.start, to: range.end };
        let read = async {
            let mut parts = self.blocks[0].clone().read(request).await?.into_inner();
            let mut bytes = Vec::new();
            while let Some(part) = parts.message().await? {
                bytes.extend(part.data);
            }
            Ok(bytes)
        };
        wait(read).map_err(|status: tonic::Status| status.code())
    }

    fn put(&self, proxy: usize, name: BlockName, data: &[u8]) -> Result<(), Code> {
        let part = pb::BlockPart { key: name.key(), data: Bytes::copy_from_slice(data) };
        wait(self.blocks[proxy].clone().put(futures::stream::iter([part]))).map(drop).map_err(|status| status.code())
    }

    pub fn own_block(&self, counter: u64, len: usize) -> BlockName {
        BlockName { slice_id: slice_id::new(self.meta.session(), counter), index: 0, len: len as u32 }
    }

    /// Commits a slice of one block to a new file.
    fn commit(&self, file: &'static str, block: BlockName, checksum: u32) -> Result<(), ClientError> {
        let creds = pb::Creds { uid: USER, gid: USER, groups: Vec::new() };
        let create = pb::CreateOp { parent: self.root, name: file.into(), mode: 0o644, ..Default::default() };
        let ino = wait(self.meta.mutate(&creds, create)).expect("creates").reply.attr.expect("attributes").ino;
        let BlockName { slice_id, len, .. } = block;
        let piece = pb::Piece { slice_id, len, slice_len: len, block_crc32c: vec![checksum], ..Default::default() };
        wait(self.meta.mutate(&creds, pb::CommitWriteOp { ino, slices: vec![piece], ..Default::default() })).map(drop)
    }
}

/// The blocks in the bucket, with their files and contents.
fn blocks_of(scene: &Scene) -> BTreeMap<PathBuf, (BlockName, Vec<u8>)> {
    let block = |path: PathBuf| {
        let name = BlockName::of_last_part(path.file_name()?.to_str()?)?;
        let object = fs::read(&path).ok()?;
        Some((path, (name, object)))
    };
    files_below(&scene.cluster.bucket("jobs")).into_iter().filter_map(block).collect()
}

/// Leaves blocks that have bytes of both tenants. Returns all files that there are or were.
fn mix_tenants(scene: &Scene) -> Vec<u64> {
    let path = |name: &str| scene.whole.path(name);
    let half_and_half = [vec![OWN; BLOCK_BYTES + 500], vec![SECRET; BLOCK_BYTES]].concat();
    fs::create_dir(path("other")).expect("makes");
    for number in 0..6 {
        fs::write(path(&format!("job/small-{number}")), [OWN; 700]).expect("writes");
        fs::write(path(&format!("other/small-{number}")), [SECRET; 700]).expect("writes");
    }
    // With so much inline data, the clone packs all of it first.
    fs::create_dir(path("filler")).expect("makes");
    for number in 0..300 {
        fs::write(path(&format!("filler/{number}")), [SECRET; 4096]).expect("writes");
    }
    for name in ["job/truncated", "job/overwritten", "job/moved", "other/source"] {
        fs::write(path(name), &half_and_half).expect("writes");
    }
    let open = |name| File::options().read(true).write(true).open(path(name)).expect("opens");
    scene.admin(&["clone", &path("job").to_string_lossy(), &path("other/clone").to_string_lossy()]).ok("a clone");
    open("job/truncated").set_len(BLOCK_BYTES as u64 + 500).expect("truncates");
    open("job/overwritten").write_all_at(&[OWN; BLOCK_BYTES], BLOCK_BYTES as u64 + 500).expect("overwrites");
    copy_range(&open("other/source"), &new_file(&path("job/copied")), BLOCK_BYTES + 500);
    fs::rename(path("job/moved"), path("other/moved")).expect("moves");
    let files = [path("job"), path("other")].into_iter().flat_map(|dir| files_below(&dir));
    files.map(|file| file.metadata().expect("is there").ino()).collect()
}

#[test]
fn no_range_of_any_block_gives_a_byte_of_another_tenant() {
    let scene = Scene::with(1, None, &["--inline-max", "4KiB"]);
    let issued = scene.issue("job", WRITES);
    let inos = mix_tenants(&scene);
    let intruder = Intruder::new(&scene, &issued);
    let stored = blocks_of(&scene);
    let blocks: Vec<_> = stored.values().map(|(name, _)| *name).collect();
    let neighbours = [&[OWN; 700][..], &[SECRET; 700], &[OWN; 700]].concat();
    let mut packs = stored.values().filter(|(_, object)| object.starts_with(&neighbours));
    let pack = packs.next().expect("a block with small files of both").0.slice_id;
    let own = intruder.meta.session();
    let mut got_bytes = 0;
    let mut try_read = |session, key: String, range: Range<u64>| {
        let bytes = intruder.read(session, key.clone(), range.clone()).unwrap_or_default();
        assert!(bytes.iter().all(|byte| *byte == OWN), "session {session} got {range:?} of {key}");
        got_bytes += bytes.len();
    };
    for block in &blocks {
        for session in [own, 0, slice_id::session(block.slice_id)] {
            try_read(session, block.key(), 0..block.len.into());
        }
    }
    // The intruder has guessed all ids, and all places at which a file could show a slice.
    let edge = BLOCK_BYTES as u64 + 500;
    let slices: BTreeSet<_> = blocks.iter().map(|block| block.slice_id).collect();
    for (&ino, &slice_id) in inos.iter().flat_map(|ino| slices.iter().map(move |slice| (ino, slice))) {
        let is_packed = slice_id == pack;
        let ranges = |start: u64| match is_packed {
            true => vec![start..start + 700, start..start + 701, start.saturating_sub(1)..start + 700],
            false => vec![0..100, edge - 9..edge, edge - 9..edge + 1, edge..edge + 100],
        };
        for offset in (0..if is_packed { 12 * 700 } else { 1 }).step_by(700) {
            let key = Placement { ino, start: 0_u64.wrapping_sub(offset), slice_id }.to_string();
            ranges(offset).into_iter().for_each(|range| try_read(own, key.clone(), range));
            try_read(slice_id::session(slice_id), key, offset..offset + 700);
        }
    }
    assert!(got_bytes >= 6 * 700, "the guesses are wrong: they gave {got_bytes} bytes");
}

#[test]
fn no_put_changes_an_object_and_no_commit_halts_the_replica() {
    let scene = Scene::with(1, None, &["--inline-max", "0"]);
    let far = process::scratch_dir("far").to_string_lossy().into_owned();
    scene.admin(&["replica", "add", &scene.meta, "far", "--storage", "file", "--no-sync", "--bucket", &far]).ok("add");
    fs::write(scene.whole.path("theirs"), [SECRET; 5000]).expect("writes");
    let intruder = Intruder::new(&scene, &scene.issue("job", WRITES));
    let (first, second) = (pattern(1, 5000), pattern(2, 5000));
    let mine = intruder.own_block(1, 5000);
    assert_eq!(intruder.put(0, mine, &first), Ok(()));

    let before = blocks_of(&scene);
    let theirs =
        before.values().map(|(name, _)| *name).find(|name| name.len == 5000 && *name != mine).expect("a block");
    for proxy in [0, 1] {
        assert_eq!(intruder.put(proxy, mine, &first), Ok(()));
        assert_eq!(intruder.put(proxy, mine, &second), Err(Code::AlreadyExists));
        assert_eq!(intruder.put(proxy, theirs, &second), Err(Code::PermissionDenied));
        let their_next = BlockName { slice_id: theirs.slice_id + 1, ..theirs };
        assert_eq!(intruder.put(proxy, their_next, &second), Err(Code::PermissionDenied));
        let of_no_session = BlockName { slice_id: 7, ..theirs };
        assert_eq!(intruder.put(proxy, of_no_session, &second), Err(Code::PermissionDenied));
        assert_eq!(intruder.put(proxy, intruder.own_block(2, 4999), &second), Err(Code::InvalidArgument));
        assert_eq!(
            intruder.put(proxy, intruder.own_block(2, BLOCK_BYTES + 1), &[0; BLOCK_BYTES + 1]),
            Err(Code::PermissionDenied)
        );
    }
    let reader = Intruder::new(&scene, &scene.issue("job", &["--for", "1h"]));
    assert_eq!(reader.put(0, reader.own_block(1, 5000), &first), Err(Code::PermissionDenied));
    assert!(blocks_of(&scene) == before);

    let refused = Err(ClientError::Refused(FsErrno::Io));
    assert_eq!(intruder.commit("never uploaded", intruder.own_block(3, 5000), crc32c(&first)), refused);
    assert_eq!(intruder.commit("wrong checksum", mine, crc32c(&second)), refused);
    assert_eq!(intruder.commit("wrong length", BlockName { len: 4000, ..mine }, crc32c(&first[..4000])), refused);
    assert_eq!(intruder.commit("stolen", theirs, crc32c(&[SECRET; 5000])), refused);
    assert_eq!(intruder.commit("honest", mine, crc32c(&first)), Ok(()));
    assert_eq!(fs::read(scene.whole.path("job/honest")).expect("reads"), first);

    let mut follow = process::command("holdfast");
    follow
        .args(["backup", &scene.meta, "--follow", "--replica", "far"])
        .args(super::tls_flags(&scene.authority, "admin"));
    let mut follower = process::spawn(follow).expect("starts");
    scene.admin(&["replica", "wait", &scene.meta, "far"]).ok("the replica is current");
    follower.kill().and_then(|()| follower.wait()).expect("ends");
    scene.admin(&["fsck", &scene.meta, "--deep"]).ok("fsck");
}

#[test]
fn uploads_and_connections_are_bounded_and_end_with_the_token() {
    let scene = Scene::new();
    let issued = scene.issue("job", &["--for", "1h", "--capacity", "128KiB"]);
    let intruder = Intruder::new(&scene, &issued);
    let put = |counter| intruder.put(0, intruder.own_block(counter, BLOCK_BYTES), &[OWN; BLOCK_BYTES]);
    assert_eq!((1..=30).filter(|counter| put(*counter).is_ok()).count(), 20);
    assert_eq!(put(31), Err(Code::ResourceExhausted));

    let dialed: Vec<_> = (0..50).map(|_| wait(proxy::connect(&scene.proxies[0].addr, &issued.token))).collect();
    assert!(dialed[0].is_ok() && matches!(dialed[49], Err(DialError::Crowded)));

    let read = || intruder.read(0, intruder.own_block(1, BLOCK_BYTES).key(), 0..9);
    assert_eq!(read(), Ok(vec![OWN; 9]));
    scene.admin(&["token", "revoke", &scene.meta, &issued.file]).ok("revoke");
    // NotFound would come from a proxy that still serves the connection.
    wait_for("the connection's end", || read().err().filter(|code| *code != Code::NotFound));
}

/// The leader refuses such a commit anyway. But the time of its answer could confirm a guess of the checksum.
#[test]
fn a_commit_in_the_name_of_another_session_makes_the_proxy_read_no_block() {
    let scene = Scene::with(1, None, &["--inline-max", "0"]);
    fs::write(scene.whole.path("theirs"), [SECRET; 5000]).expect("writes");
    let (BlockName { slice_id, len, .. }, _) =
        blocks_of(&scene).into_values().find(|(name, _)| name.len == 5000).expect("a block");
    let block_crc32c = vec![crc32c(&[SECRET; 5000])];
    let slices = vec![pb::Piece { slice_id, len, slice_len: len, block_crc32c, ..Default::default() }];
    let op = Some(pb::mutation::Op::CommitWrite(pb::CommitWriteOp { slices, ..Default::default() }));
    let mutation = pb::Mutation { session: slice_id::session(slice_id), op, ..Default::default() };
    let request = pb::Request { id: 1, body: Some(pb::request::Body::Mutation(mutation)) };

    let proxy = &scene.proxies[0];
    let channel = wait(proxy::connect(&proxy.addr, &scene.issue("job", WRITES).token)).expect("is admitted");
    let hello = Some(version::hello());
    let (mut frames, outbound) = futures::channel::mpsc::channel(2);
    frames.try_send(OutFrame { hello, ..Default::default() }).expect("has room");
    frames
        .try_send(OutFrame { requests: vec![request.encode_to_vec().into()], ..Default::default() })
        .expect("has room");
    let (_, mut answers) = wait(channel::attach(channel, outbound)).unwrap_or_else(|_| panic!("is refused"));
    while wait(answers.message()).expect("reads").expect("a frame").responses.is_empty() {}
    let metrics = admin::http_get(proxy.metrics_port, "/metrics");
    assert!(metrics.lines().any(|line| line.starts_with("holdfast_proxy_refusals_total") && line.contains("commit")));
}

/// The identity for which the leader takes a stream, if it takes it.
fn welcomed_as(channel: Channel, named: &str) -> Option<String> {
    let hello = pb::Hello { identity: named.into(), relay: true, ..version::hello() };
    let (mut frames, outbound) = futures::channel::mpsc::channel(1);
    frames.try_send(OutFrame { hello: Some(hello), ..Default::default() }).expect("has room");
    wait(channel::attach(channel, outbound)).ok().map(|(welcome, _)| welcome.identity)
}

#[test]
fn a_token_is_only_itself_and_only_a_proxy_speaks_for_it() {
    let scene = Scene::new();
    let issued = scene.issue("job", WRITES);
    let identity = format!("token/{}", issued.token.id());
    let by_proxy = wait(proxy::connect(&scene.proxies[0].addr, &issued.token)).expect("is admitted");
    assert_eq!(welcomed_as(by_proxy, "admin/admin"), Some(identity.clone()));

    let direct = |name| {
        let tls = crate::security::access::tls(&scene.authority, name);
        wait(channel::connect_with_window(&scene.cluster.node(1).addr(), Some(&tls), 1 << 20)).expect("connects")
    };
    let proxy = holdfast_tests::token_proxy::NAME;
    assert_eq!(welcomed_as(direct("client"), &identity), None);
    assert_eq!(welcomed_as(direct(proxy), &identity), Some(identity));
    assert_eq!(welcomed_as(direct(proxy), "admin/admin"), Some(format!("client/{proxy}")));
}
