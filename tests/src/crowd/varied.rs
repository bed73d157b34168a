//! A tree whose files have names, sizes and times as varied as real ones, made by real operations in random
//! directories. Everything about a file follows from its number. Only `put_objects` makes the objects of the files.

use super::{IN_FLIGHT, with_client};
use bytes::Bytes;
use futures::StreamExt;
use holdfast_blocks::keys::slice_blocks;
use holdfast_meta::{MetaApi, MetaClient};
use holdfast_proto::{Op, ROOT_INO, pb};
use rand::rngs::StdRng;
use rand::seq::IndexedRandom;
use rand::{RngExt, SeedableRng};
use std::fs::{self, File};
use std::ops::Range;
use std::path::{Path, PathBuf};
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

/// Makes the objects of a slice in the directory of a volume. They are holes, so their checksums are wrong.
pub fn put_slice(place: &Path, slice_id: u64, len: u32) {
    for block in slice_blocks(slice_id, len, BLOCK_BYTES) {
        let path = place.join(block.key());
        let made = File::create(&path).or_else(|_| {
            fs::create_dir_all(path.parent().expect("a directory"))?;
            File::create(&path)
        });
        made.and_then(|object| object.set_len(block.len.into())).expect("makes an object");
    }
}

/// The directory of the volume "v" in a bucket.
pub fn place_in(bucket: &Path) -> PathBuf {
    let mut entries = fs::read_dir(bucket).expect("lists").flatten();
    entries.find(|entry| entry.file_name().as_encoded_bytes().starts_with(b"v-")).expect("the volume").path()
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

async fn look_up(client: &MetaClient, parent: u64, name: Bytes) -> pb::EntryReply {
    client.query(&pb::Creds::default(), pb::LookupQuery { parent, name }).await.expect("is there").reply
}

/// The inodes of a tree's directories. `entry` makes or finds one.
fn directories(
    meta: &str,
    top: &str,
    files_count: usize,
    entry: impl AsyncFn(&MetaClient, u64, Bytes) -> pb::EntryReply,
) -> Vec<u64> {
    with_client(meta, |client| async move {
        let dir = async |parent, name: String| ino_of(entry(&client, parent, name.into()).await);
        let (mut dirs, count) = (vec![dir(ROOT_INO, top.to_owned()).await], files_count / FILES_IN_A_DIRECTORY);
        while dirs.len() < count {
            let level = dirs.len()..count.min(dirs.len() * SUBDIRECTORIES);
            let level = level.map(|number| dir(dirs[number / SUBDIRECTORIES], format!("folder-{number}")));
            let level: Vec<u64> = futures::stream::iter(level).buffered(IN_FLIGHT).collect().await;
            dirs.extend(level);
        }
        client.close_session().await.expect("closes");
        dirs
    })
}

impl Tree {
    /// Makes the directories for this many files, below /`top`.
    pub fn new(meta: &str, top: &str, files_count: usize) -> Tree {
        let mkdir = async |client: &MetaClient, parent, name| {
            send(client, pb::MkdirOp { parent, name, mode: 0o755, umask: 0 }).await
        };
        Tree { meta: meta.to_owned(), dirs: directories(meta, top, files_count, mkdir) }
    }

    /// The directories of several trees that `new` has made, or of their clones.
    pub fn open(meta: &str, tops: &[&str], files_count: usize) -> Tree {
        let dirs = tops.iter().flat_map(|top| directories(meta, top, files_count, look_up));
        Tree { meta: meta.to_owned(), dirs: dirs.collect() }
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

    /// Makes one file after the other, from this number on, until `is_done`. Returns how long each creation took.
    pub fn make_until(&self, first: usize, is_done: impl Fn() -> bool) -> Vec<Duration> {
        with_client(&self.meta, |client| async move {
            let mut took = Vec::new();
            while !is_done() {
                took.push(self.make_one(&client, first + took.len()).await);
            }
            client.close_session().await.expect("closes");
            took
        })
    }

    /// Makes the objects of all files that are newer than the top, as `put_slice` does. Returns the session that has
    /// written the last file.
    pub fn put_objects(&self, place: &Path) -> u64 {
        with_client(&self.meta, |client| async move {
            let (mut after, mut session) = (Some(pb::PieceKey { ino: self.dirs[0], ..Default::default() }), 0);
            loop {
                let ask = pb::ScanSlicesQuery { after, count_max: 4096, ..Default::default() };
                let page = client.query(&pb::Creds::default(), ask).await.expect("scans").reply;
                for slice in page.slices.iter().filter_map(|piece| piece.slice.as_ref()) {
                    put_slice(place, slice.slice_id, slice.slice_len);
                    session = slice.slice_id >> 32;
                }
                after = page.slices.last().and_then(|piece| piece.key);
                if page.is_end {
                    client.close_session().await.expect("closes");
                    return session;
                }
            }
        })
    }

    /// Looks these files up, one after the other. Returns how long each lookup took.
    pub fn stat(&self, numbers: impl Iterator<Item = usize>) -> Vec<Duration> {
        with_client(&self.meta, |client| async move {
            let mut took = Vec::new();
            for number in numbers {
                let ((parent, name, _), since) = (self.place(number), Instant::now());
                assert!(look_up(&client, parent, name.into()).await.attr.is_some_and(|attr| attr.size > 0));
                took.push(since.elapsed());
            }
            client.close_session().await.expect("closes");
            took
        })
    }

    /// Clones the whole tree to /`name`. The result is good for further clones only.
    pub fn clone_to(&self, name: &str) -> Tree {
        let (parent, name) = (ROOT_INO, Bytes::from(name.to_owned()));
        let top = with_client(&self.meta, |client| async move {
            let begin = pb::BeginCloneOp { ino: self.dirs[0], parent, name: name.clone(), ..Default::default() };
            let mut clone = send(&client, begin).await;
            while !clone.is_whole {
                clone = send(&client, pb::ContinueCloneOp { id: clone.id }).await;
            }
            let top = ino_of(send(&client, pb::FinishCloneOp { id: clone.id, parent, name }).await);
            client.close_session().await.expect("closes");
            top
        });
        Tree { meta: self.meta.clone(), dirs: vec![top] }
    }
}
