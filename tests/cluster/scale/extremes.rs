//! Extreme but valid requests: the deepest trees, longest names, and largest ranges and batches that the limits allow.
//! No node may stop. The test reports the longest step of the state machine, memory use, and elections.
//!
//! HOLDFAST_EXTREMES=3600 runs for an hour instead of seconds. HOLDFAST_EXTREMES_SEED repeats a run.

use futures::StreamExt;
use holdfast_common::error::ClientError;
use holdfast_meta::config::MetaConfig;
use holdfast_meta::url::MetaUrl;
use holdfast_meta::{MetaApi, MetaClient};
use holdfast_proto::limits::{
    CHUNK_BYTES, COMMIT_SLICES_MAX, COPY_BYTES_MAX, FILE_BYTES_MAX, READDIR_BYTES_MAX, XATTR_VALUE_BYTES_MAX,
};
use holdfast_proto::{ROOT_INO, pb};
use holdfast_tests::cluster::Cluster;
use holdfast_tests::{admin, process};
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use std::collections::BTreeMap;
use std::time::{Duration, Instant};

/// Greatest length of a slice, bytes.
const BLOCK: u32 = 64 << 10;
const CLIENTS: u64 = 4;
/// Clients that run at once.
const IN_FLIGHT: usize = 32;

/// A client that makes extreme requests. Its lists of inodes may be out of date, because other clients change the
/// volume too.
struct ExtremeClient {
    client: MetaClient,
    random: StdRng,
    dirs: Vec<u64>,
    files: Vec<u64>,
    slices: u64,
    outcomes: BTreeMap<String, u64>,
}

type Made = Result<Option<pb::Attr>, ClientError>;

impl ExtremeClient {
    async fn new(meta: &str, seed: u64) -> ExtremeClient {
        let url = MetaUrl::from_arg_or_env(Some(meta)).expect("META");
        let client = MetaClient::connect(MetaConfig::new(&url, None)).await.expect("connects");
        client.open_session(url.volume().expect("volume"), "extremes", "none").await.expect("opens");
        let random = StdRng::seed_from_u64(seed);
        ExtremeClient { client, random, dirs: vec![ROOT_INO], files: Vec::new(), slices: 0, outcomes: BTreeMap::new() }
    }

    /// One of a few names, of the shortest or greatest length, so that names collide.
    fn name(&mut self) -> bytes::Bytes {
        let (letter, len) = (self.random.random_range(b'a'..b'i'), [1, 1, 1, 255][self.random.random_range(0..4)]);
        vec![letter; len].into()
    }

    fn one(&mut self, of: &[u64]) -> u64 {
        of.get(self.random.random_range(0..of.len().max(1))).copied().unwrap_or(ROOT_INO)
    }

    /// Mostly the newest directory, so that trees grow deep.
    fn dir(&mut self) -> u64 {
        let newest = self.dirs.last().copied().unwrap_or(ROOT_INO);
        let dirs = self.dirs.clone();
        if self.random.random_bool(0.7) { newest } else { self.one(&dirs) }
    }

    fn file(&mut self) -> u64 {
        let files = self.files.clone();
        self.one(&files)
    }

    /// As many slices as one commit may have, spread over a chunk or all in one place.
    fn commit(&mut self) -> pb::CommitWriteOp {
        let ino = self.file();
        let session = self.client.session();
        let (chunk, spread) = (self.random.random_range(0..3), self.random.random_range(1..=CHUNK_BYTES / BLOCK));
        let slices = (0..COMMIT_SLICES_MAX as u32).map(|at| {
            self.slices += 1;
            let len = self.random.random_range(1..=BLOCK);
            let chunk_offset = (at * 7 % spread) * BLOCK;
            let slice_id = session << 32 | self.slices;
            let block_crc32c = vec![at];
            let of = pb::Piece { chunk, chunk_offset, len, slice_id, ..Default::default() };
            pb::Piece { slice_len: len, block_crc32c, ..of }
        });
        pb::CommitWriteOp { ino, slices: slices.collect(), ..Default::default() }
    }

    async fn names(&mut self, creds: &pb::Creds) -> Made {
        let (parent, name) = (self.dir(), self.name());
        let attr = |reply: pb::EntryReply| reply.attr;
        match self.random.random_range(0..6) {
            0 | 1 => {
                let op = pb::MkdirOp { parent, name, mode: 0o755, umask: 0 };
                let made = self.client.mutate(creds, op).await.map(|answer| attr(answer.reply));
                self.dirs.extend(made.as_ref().ok().and_then(|attr| attr.as_ref()).map(|attr| attr.ino));
                made
            }
            2 => {
                let op = pb::CreateOp { parent, name, mode: 0o644, exclusive: false, umask: 0 };
                let made = self.client.mutate(creds, op).await.map(|answer| attr(answer.reply));
                self.files.extend(made.as_ref().ok().and_then(|attr| attr.as_ref()).map(|attr| attr.ino));
                made
            }
            3 => {
                let op = pb::LinkOp { ino: self.file(), new_parent: parent, new_name: name, from_trash: false };
                self.client.mutate(creds, op).await.map(|answer| attr(answer.reply))
            }
            4 => {
                // Moves whole trees into others.
                let (from, new_name) = (self.dirs.clone(), self.name());
                let new_parent = self.one(&from);
                let op = pb::RenameOp { parent, name, new_parent, new_name, flags: 0, condition: None };
                self.client.mutate(creds, op).await.map(|_| None)
            }
            _ => self.client.mutate(creds, pb::UnlinkOp { parent, name, ..Default::default() }).await.map(|_| None),
        }
    }

    async fn data(&mut self, creds: &pb::Creds) -> Made {
        let (ino, far) = (self.file(), self.random.random_range(0..FILE_BYTES_MAX));
        let near = self.random.random_range(0..3 * u64::from(CHUNK_BYTES));
        match self.random.random_range(0..6) {
            0 | 1 => {
                let op = self.commit();
                self.client.mutate(creds, op).await.map(|answer| answer.reply.attr)
            }
            2 => {
                let size = Some(if self.random.random() { far } else { near });
                let op = pb::SetattrOp { ino, size, ..Default::default() };
                self.client.mutate(creds, op).await.map(|answer| answer.reply.attr)
            }
            3 => {
                // FALLOC_FL_KEEP_SIZE | FALLOC_FL_PUNCH_HOLE, up to the greatest offset.
                let op = pb::FallocateOp { ino, offset: near, len: FILE_BYTES_MAX - near, mode: 3 };
                self.client.mutate(creds, op).await.map(|answer| answer.reply.attr)
            }
            _ => {
                let (ino_out, offset_out) = (self.file(), near);
                let op = pb::CopyFileRangeOp {
                    ino_in: ino,
                    offset_in: 0,
                    ino_out,
                    offset_out,
                    len: COPY_BYTES_MAX,
                    expected_version: None,
                };
                self.client.mutate(creds, op).await.map(|answer| answer.reply.attr)
            }
        }
    }

    async fn other_calls(&mut self, creds: &pb::Creds) -> Made {
        let (ino, dir) = (self.file(), self.dir());
        match self.random.random_range(0..5) {
            0 => {
                let (letter, value) = (self.random.random_range(b'a'..=b'z'), vec![7; XATTR_VALUE_BYTES_MAX]);
                let name = [b"user.".as_slice(), &vec![letter; 250]].concat().into();
                let op = pb::SetXattrOp { ino, name, value: value.into(), flags: 0 };
                self.client.mutate(creds, op).await.map(|answer| answer.reply.attr)
            }
            1 => {
                let first = self.random.random_range(0..1000) * 10;
                let range = Some(pb::LockRange { first, last: first + self.random.random_range(0..5) });
                let (kind, mode) = (pb::LockKind::Range.into(), pb::LockMode::Exclusive.into());
                let owner = self.random.random_range(1..5);
                let op = pb::SetLockOp { ino, owner, kind, mode, range, ..Default::default() };
                self.client.mutate(creds, op).await.map(|answer| answer.reply.attr)
            }
            2 => {
                let ask = pb::ReaddirQuery { ino: dir, after: 0, bytes_max: READDIR_BYTES_MAX, with_attrs: true };
                self.client.query(creds, ask).await.map(|_| None)
            }
            3 => {
                let ask = pb::ReadSlicesQuery { ino, from: 0, to: FILE_BYTES_MAX, ahead: FILE_BYTES_MAX };
                self.client.query(creds, ask).await.map(|_| None)
            }
            _ => {
                let from = self.random.random_range(0..FILE_BYTES_MAX);
                let ask = pb::ReadSlicesQuery { ino, from, to: FILE_BYTES_MAX, ahead: FILE_BYTES_MAX };
                self.client.query(creds, ask).await.map(|_| None)
            }
        }
    }

    async fn run(mut self, until: Instant) -> BTreeMap<String, u64> {
        let creds = pb::Creds::default();
        while Instant::now() < until {
            let (what, done) = match self.random.random_range(0..3) {
                0 => ("names", self.names(&creds).await),
                1 => ("data", self.data(&creds).await),
                _ => ("others", self.other_calls(&creds).await),
            };
            let how = match done {
                Ok(_) => "done".to_owned(),
                Err(ClientError::Refused(errno)) => format!("{errno:?}"),
                Err(other) => panic!("{what}: {other}"),
            };
            *self.outcomes.entry(format!("{what}: {how}")).or_default() += 1;
        }
        // Ending the session also drops all its locks.
        drop(self.client.close_session().await);
        self.outcomes
    }
}

/// The value of a node's metric. 0 if it is missing.
fn metric(cluster: &Cluster, id: u64, name: &str) -> f64 {
    let text = admin::http_get(cluster.node(id).admin_port, "/metrics");
    let line = text.lines().find(|line| line.split([' ', '{']).next() == Some(name));
    line.and_then(|line| line.rsplit(' ').next()?.parse().ok()).unwrap_or(0.0)
}

#[test]
fn the_most_that_may_be_asked_for_stops_no_node() {
    let cluster = Cluster::start();
    let meta = cluster.format("v");
    let seed = process::env_number("HOLDFAST_EXTREMES_SEED", u64::from(std::process::id()));
    let lasts = Duration::from_secs(process::env_number("HOLDFAST_EXTREMES", 10));
    let term = |cluster: &Cluster| cluster.status(cluster.leader()).expect("answers").term;
    let before = term(&cluster);
    let until = Instant::now() + lasts;
    let outcomes = admin::runtime().block_on(async {
        let clients = futures::stream::iter(0..CLIENTS).then(|number| ExtremeClient::new(&meta, seed << 8 | number));
        let clients: Vec<ExtremeClient> = clients.collect().await;
        let runs = futures::stream::iter(clients).map(|client| client.run(until)).buffer_unordered(IN_FLIGHT);
        runs.collect::<Vec<_>>().await
    });
    assert_eq!(cluster.running().len(), 3, "a node stopped; repeat with HOLDFAST_EXTREMES_SEED={seed}");
    let mut all: BTreeMap<String, u64> = BTreeMap::new();
    outcomes.into_iter().flatten().for_each(|(how, count)| *all.entry(how).or_default() += count);
    assert!(["names", "data", "others"].iter().all(|kind| all.contains_key(&format!("{kind}: done"))), "{all:?}");
    let longest = cluster.ids().into_iter().map(|id| metric(&cluster, id, "holdfast_metad_apply_longest_seconds"));
    let (longest, elections) = (longest.fold(0.0, f64::max), term(&cluster) - before);
    let pids = cluster.ids().into_iter().filter_map(|id| cluster.pid(id));
    let memory: Vec<_> = pids.map(|pid| process::status_kib(pid, "VmRSS:") >> 10).collect();
    process::report(&format!(
        "seed {seed}: {} operations; longest step {:.1} ms, nodes {memory:?} MiB, {elections} elections; {all:?}",
        all.values().sum::<u64>(),
        longest * 1000.0
    ));
}
