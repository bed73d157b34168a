//! A tree whose files have names, sizes and times as varied as real ones, made by real operations in random
//! directories. Everything about a file follows from its number. The objects that the files name do not exist.

use super::{IN_FLIGHT, with_client};
use futures::StreamExt;
use holdfast::meta::{MetaApi, MetaClient};
use holdfast_proto::{Op, ROOT_INO, pb};
use rand::rngs::StdRng;
use rand::seq::IndexedRandom;
use rand::{Rng, SeedableRng};
use std::ops::Range;
use std::time::{Duration, Instant};

const FILES_IN_A_DIRECTORY: usize = 50;
const SUBDIRECTORIES: usize = 20;
const BLOCK_BYTES: u32 = 4 << 20;
const WORDS: [&str; 12] =
    ["index", "IMG", "report", "part", "test", "main", "frame", "sample", "config", "train", "Invoice", "backup"];
const ENDINGS: [&str; 8] = ["jpg", "json", "parquet", "txt", "py", "tar.gz", "pdf", "o"];

/// The directories, by number. The first one is the top.
pub struct Tree {
    meta: String,
    dirs: Vec<u64>,
}

async fn send<O: Op>(client: &MetaClient, op: O) -> O::Reply {
    client.mutate(&pb::Creds::default(), op).await.expect("the operation succeeds").reply
}

fn ino_of(entry: pb::EntryReply) -> u64 {
    entry.attr.expect("attributes").ino
}

/// A quarter of the names are hashes. The others have a word and a number.
fn name(number: usize, random: &mut StdRng) -> String {
    let (word, ending) = (WORDS.choose(random).expect("words"), ENDINGS.choose(random).expect("endings"));
    match random.random_range(0..4) {
        0 => format!("{:016x}{:08x}", random.random::<u64>(), random.random::<u32>()),
        1 => format!("{word}_{}-{number:x}.{ending}", random.random_range(2015..2027)),
        _ => format!("{word}{number}.{ending}"),
    }
}

impl Tree {
    /// Makes the directories for this many files, below /`top`.
    pub fn new(meta: &str, top: &str, files_count: usize) -> Tree {
        let dirs = with_client(meta, |client| async move {
            let mkdir = async |parent, name: String| {
                ino_of(send(&client, pb::MkdirOp { parent, name: name.into(), mode: 0o755, umask: 0 }).await)
            };
            let (mut dirs, count) = (vec![mkdir(ROOT_INO, top.to_owned()).await], files_count / FILES_IN_A_DIRECTORY);
            while dirs.len() < count {
                let level = dirs.len()..count.min(dirs.len() * SUBDIRECTORIES);
                let level = level.map(|number| mkdir(dirs[number / SUBDIRECTORIES], format!("folder-{number}")));
                let level: Vec<u64> = futures::stream::iter(level).buffered(IN_FLIGHT).collect().await;
                dirs.extend(level);
            }
            client.close_session().await.expect("closes");
            dirs
        });
        Tree { meta: meta.to_owned(), dirs }
    }

    /// Directory and name of a file, and the source of everything else about it.
    fn place(&self, number: usize) -> (u64, String, StdRng) {
        let mut random = StdRng::seed_from_u64(number as u64);
        (*self.dirs.choose(&mut random).expect("directories"), name(number, &mut random), random)
    }

    /// Creates a file and writes 1 byte to 8 MiB. Half of the files then get an older time, as after `cp -p`. Returns
    /// how long the creation took.
    async fn make_one(&self, client: &MetaClient, number: usize) -> Duration {
        let ((parent, name, mut random), since) = (self.place(number), Instant::now());
        let create = pb::CreateOp { parent, name: name.into(), mode: 0o644, exclusive: true, umask: 0 };
        let (ino, took) = (ino_of(send(client, create).await), since.elapsed());
        let len = 2_f64.powf(random.random_range(0.0..23.0)) as u32;
        let piece = pb::Piece {
            len,
            slice_id: client.session() << 32 | (number as u64 + 1),
            slice_len: len,
            block_crc32c: (0..len.div_ceil(BLOCK_BYTES)).map(|_| random.random()).collect(),
            ..Default::default()
        };
        send(client, pb::CommitWriteOp { ino, slices: vec![piece], ..Default::default() }).await;
        if random.random() {
            let (sec, nsec) =
                (random.random_range(1_400_000_000..1_790_000_000), random.random_range(0..1_000_000_000));
            let mtime = Some(pb::SetTime { now: false, time: Some(pb::TimeSpec { sec, nsec }) });
            send(client, pb::SetattrOp { ino, mtime, ..Default::default() }).await;
        }
        took
    }

    /// Makes the files with these numbers. Returns how long each creation took.
    pub fn make(&self, numbers: Range<usize>) -> Vec<Duration> {
        with_client(&self.meta, |client| async move {
            let made = futures::stream::iter(numbers).map(|number| self.make_one(&client, number));
            let took = made.buffer_unordered(IN_FLIGHT).collect().await;
            client.close_session().await.expect("closes");
            took
        })
    }

    /// Looks these files up, one after the other. Returns how long each lookup took.
    pub fn stat(&self, numbers: impl Iterator<Item = usize>) -> Vec<Duration> {
        with_client(&self.meta, |client| async move {
            let mut took = Vec::new();
            for number in numbers {
                let ((parent, name, _), since) = (self.place(number), Instant::now());
                let found = client.query(&pb::Creds::default(), pb::LookupQuery { parent, name: name.into() }).await;
                assert!(found.expect("the file is there").reply.attr.is_some_and(|attr| attr.size > 0));
                took.push(since.elapsed());
            }
            client.close_session().await.expect("closes");
            took
        })
    }

    /// Clones the whole tree to /`name`.
    pub fn clone_to(&self, name: &str) {
        let (parent, name) = (ROOT_INO, bytes::Bytes::from(name.to_owned()));
        with_client(&self.meta, |client| async move {
            let begin = pb::BeginCloneOp { ino: self.dirs[0], parent, name: name.clone(), ..Default::default() };
            let mut clone = send(&client, begin).await;
            while !clone.is_whole {
                clone = send(&client, pb::ContinueCloneOp { id: clone.id }).await;
            }
            send(&client, pb::FinishCloneOp { id: clone.id, parent, name }).await;
            client.close_session().await.expect("closes");
        });
    }
}
