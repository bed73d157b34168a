//! Bad neighbours. A seed draws what several tokens do to one proxy and its cluster. Beside them, an honest token and
//! the owner of the volume work, and snapshots and backups run.

use super::hostile::{Intruder, wait};
use super::{Issued, Scene, WRITES, pattern};
use crate::security::access::tls_flags;
use bytes::Bytes;
use futures::channel::mpsc;
use futures::future::{LocalBoxFuture, join_all, pending};
use futures::{FutureExt, StreamExt, stream};
use holdfast_meta::transport::codec::OutFrame;
use holdfast_meta::transport::{channel, proxy};
use holdfast_proto::version;
use holdfast_proto::{Op, pb};
use holdfast_tests::files::{files_below, object_count};
use holdfast_tests::process::{self, env_number, wait_for};
use http_body_util::StreamBody;
use prost::Message;
use rand::rngs::StdRng;
use rand::seq::SliceRandom;
use rand::{RngExt, SeedableRng};
use std::convert::Infallible;
use std::fs::{self, File};
use std::io::Write;
use std::sync::mpsc::{RecvTimeoutError, channel as progress};
use std::time::{Duration, Instant};
use tokio::time::sleep;
use tonic::codegen::{Service, http};

const BLOCK_BYTES: usize = 4 << 20;
const PART_BYTES: usize = 256 << 10;
const CAPACITY_MIB: u64 = 4;
const METADATA_MIB: u64 = 2;
/// An honest step that takes longer hangs. Each takes a few seconds at most on an idle machine.
const HANG: Duration = Duration::from_secs(20);
/// As tokens.md adds them up: transfers, the cache and the process; and for each token, its calls and frames.
const PROXY_MIB: u64 = 512 + 256 + 64;
const PROXY_MIB_PER_TOKEN: u64 = 128;

struct Neighbour<'a> {
    addr: &'a str,
    issued: Issued,
    intruder: Intruder,
    dice: StdRng,
}

type Habit = for<'a> fn(Neighbour<'a>) -> LocalBoxFuture<'a, ()>;

/// Those that stall come several times, because one token gets only a part of the proxy's memory.
const HABITS: [(Habit, usize); 8] = [
    (|it| it.sends_expensive_requests().boxed_local(), 1),
    (|it| it.keeps_its_directory().boxed_local(), 1),
    (|it| it.answers_no_question().boxed_local(), 1),
    (|it| it.leaves_requests_unfinished().boxed_local(), 1),
    (|it| it.stalls_puts().boxed_local(), 5),
    (|it| it.takes_no_answers().boxed_local(), 1),
    (|it| it.rewrites_attributes().boxed_local(), 1),
    (|it| it.uploads_without_end().boxed_local(), 1),
];

impl Neighbour<'_> {
    /// None: it was refused.
    async fn does<O: Op>(&self, op: O) -> Option<O::Reply> {
        let answer = self.intruder.meta.mutate(&pb::Creds::default(), op).await;
        if answer.is_err() {
            sleep(Duration::from_millis(50)).await;
        }
        answer.ok().map(|answer| answer.reply)
    }

    /// Sends the parts of a block with a pause before each, and falls silent after some.
    async fn put(&self, counter: u64, parts_count: usize, pause: Duration) {
        let mut key = self.intruder.own_block(counter, BLOCK_BYTES).key();
        let data = Bytes::from(vec![1; PART_BYTES]);
        let parts = stream::repeat_with(move || pb::BlockPart { key: std::mem::take(&mut key), data: data.clone() });
        let parts = parts.take(parts_count).then(move |part| sleep(pause).map(|()| part));
        let silence = stream::pending().take(usize::from(parts_count * PART_BYTES < BLOCK_BYTES));
        if self.intruder.blocks[0].clone().put(parts.chain(silence)).await.is_err() {
            sleep(Duration::from_millis(200)).await;
        }
    }

    async fn sends_expensive_requests(mut self) {
        let mut ino = self.intruder.root;
        for _ in 0..self.dice.random_range(700..1000) {
            let made = self.does(pb::MkdirOp { parent: ino, name: "d".into(), mode: 0o755, umask: 0 }).await;
            ino = made.and_then(|made| made.attr).map_or(ino, |attr| attr.ino);
        }
        loop {
            let reads = vec![pb::AtimeRead { ino, ..Default::default() }; [512, 60_000][self.dice.random_range(0..2)]];
            join_all((0..4).map(|_| self.does(pb::TouchAtimesOp { reads: reads.clone() }))).await;
            join_all((0..200).map(|_| self.does(pb::SetattrOp { ino, ..Default::default() }))).await;
        }
    }

    async fn keeps_its_directory(mut self) {
        loop {
            let Some(owned) = self.does(pb::OwnOp { ino: self.intruder.root }).await else { continue };
            while self.does(pb::AheadOp { owner: owned.owner, ..Default::default() }).await.is_some() {
                sleep(Duration::from_millis(self.dice.random_range(50..1000))).await;
            }
        }
    }

    /// Its session does not say which files it may be using.
    async fn answers_no_question(mut self) {
        let uuid = self.dice.random::<[u8; 16]>().to_vec().into();
        let open = pb::OpenSessionOp { uuid, volume: "jobs".into(), ..Default::default() };
        let body = pb::request::Body::Mutation(pb::Mutation { op: Some(open.into_wire()), ..Default::default() });
        let hello = Some(version::hello());
        let requests = vec![pb::Request { id: 1, body: Some(body) }.encode_to_vec().into()];
        let (mut frames, outbound) = mpsc::channel(2);
        frames.try_send(OutFrame { hello, ..Default::default() }).expect("has room");
        frames.try_send(OutFrame { requests, ..Default::default() }).expect("has room");
        let connection = proxy::connect(self.addr, &self.issued.token).await.expect("is admitted");
        let _stream = channel::attach(connection, outbound).await.expect("is welcome");
        pending().await
    }

    /// Each call announces a message, and withholds its last byte.
    async fn leaves_requests_unfinished(mut self) {
        let mut calls = Vec::new();
        for _ in 0..24 {
            let connection = proxy::connect(self.addr, &self.issued.token).await.expect("is admitted");
            let mut methods = ["ProxyBlocks/Read"; 128];
            methods[..8].fill(["ProxyBlocks/Put", "Meta/Attach"][self.dice.random_range(0..2)]);
            for method in methods {
                let mut message = vec![0; 5 + PART_BYTES - 1];
                message[1..5].copy_from_slice(&(PART_BYTES as u32).to_be_bytes());
                let data = Ok::<_, Infallible>(http_body::Frame::data(Bytes::from(message)));
                let body = tonic::body::Body::new(StreamBody::new(stream::iter([data]).chain(stream::pending())));
                let request =
                    http::Request::post(format!("/holdfast.v1.{method}")).header("content-type", "application/grpc");
                let mut connection = connection.clone();
                calls.push(async move {
                    std::future::poll_fn(|cx| connection.poll_ready(cx)).await.ok()?;
                    let response = connection.call(request.body(body).expect("a request")).await.ok();
                    response.filter(|response| !response.headers().contains_key("grpc-status"))
                });
            }
        }
        let _open = join_all(calls).await;
        pending().await
    }

    /// Silent at some point of each block, or on a slow link.
    async fn stalls_puts(mut self) {
        let pause = Duration::from_millis([0, 1500][self.dice.random_range(0..2)]);
        let counts: Vec<usize> = (0..40).map(|_| self.dice.random_range(1..16)).collect();
        let it = &self;
        let stall = |(counter, parts_count)| async move {
            loop {
                it.put(counter, parts_count, pause).await;
            }
        };
        join_all((1..).zip(counts).map(stall)).await;
    }

    async fn takes_no_answers(self) {
        self.put(1, BLOCK_BYTES / PART_BYTES, Duration::ZERO).await;
        let key = self.intruder.own_block(1, BLOCK_BYTES).key();
        let request = pb::ReadBlockRequest { session: 0, key, from: 0, to: BLOCK_BYTES as u64 };
        let read = async |_| self.intruder.blocks[0].clone().read(request.clone()).await;
        let _unread = join_all((0..128).map(read)).await;
        pending().await
    }

    async fn rewrites_attributes(mut self) {
        loop {
            let mut value = vec![0; 60_000];
            self.dice.fill(&mut value[..]);
            let name = format!("user.{}", self.dice.random_range(0..20)).into();
            self.does(pb::SetXattrOp { ino: self.intruder.root, name, value: value.into(), flags: 0 }).await;
        }
    }

    async fn uploads_without_end(self) {
        for round in 1..u64::MAX {
            join_all((0..64).map(|at| self.put(round * 64 + at, BLOCK_BYTES / PART_BYTES, Duration::ZERO))).await;
        }
    }
}

/// Names each step before it takes it.
fn work_honestly(scene: &Scene, honest: &Issued, step: impl Fn(&'static str)) {
    let save = |path, bytes: &[u8]| File::create(path).and_then(|mut file| file.write_all(bytes).and(file.sync_all()));
    let mount = honest.mount(&["--writeback"]);
    let chunks = scene.cluster.bucket("jobs");
    step("the owner's removed file is freed");
    save(scene.whole.path("removed"), &pattern(7, 100_001)).expect("saves");
    let is_stored = || files_below(&chunks).iter().any(|path| path.to_string_lossy().ends_with("_100001"));
    assert!(is_stored());
    fs::remove_file(scene.whole.path("removed")).expect("removes");
    wait_for("the object to be deleted", || (!is_stored()).then_some(()));

    let log = process::scratch_dir("backups").join("log");
    let mut command = process::command("holdfast");
    command.args(["backup", &scene.meta, "--follow"]).args(tls_flags(&scene.authority, "admin"));
    command.stdout(File::create(&log).expect("a log"));
    let mut backups = process::spawn(command).expect("starts");
    for round in 0..env_number("HOLDFAST_ROUNDS", 4) {
        let data = pattern(round as u8, 5 << 20);
        step("the honest token saves a file");
        save(mount.path("result"), &data).expect("saves");
        step("the owner reads it, and lists the jobs");
        assert!(fs::read(scene.whole.path("jobs/honest/result")).expect("reads") == data);
        let jobs = fs::read_dir(scene.whole.path("jobs")).expect("lists");
        jobs.map(|job| job?.path().metadata()).try_for_each(|job| job.map(drop)).expect("has attributes");
        step("the honest token reads the owner's file");
        save(scene.whole.path("jobs/honest/input"), &data).expect("saves");
        assert!(fs::read(mount.path("input")).expect("reads") == data);
        step("a snapshot");
        scene.admin(&["snapshot", &scene.whole.path("jobs").to_string_lossy()]).ok("snapshot");
        step("a pause");
        std::thread::sleep(Duration::from_secs(1));
    }
    step("the backups follow");
    wait_for("a backup", || fs::read_to_string(&log).ok().filter(|log| log.contains("following")));
    backups.kill().and_then(|()| backups.wait()).expect("ends");
}

#[test]
fn honest_work_goes_on_and_all_bounds_hold() {
    let seed = env_number("HOLDFAST_SEED", 1);
    println!("HOLDFAST_SEED={seed}");
    let mut dice = StdRng::seed_from_u64(seed);
    let scene = Scene::with(1, None, &["--block-size", "4MiB"]);
    let addr = &scene.proxies[0].addr;
    let limits = [CAPACITY_MIB, METADATA_MIB].map(|mib| format!("{mib}MiB"));
    let flags = ["--for", "1h", "--proxy", addr, "--capacity", &limits[0], "--metadata", &limits[1]];
    let mut habits: Vec<_> = HABITS.iter().flat_map(|(habit, count)| std::iter::repeat_n(*habit, *count)).collect();
    habits.shuffle(&mut dice);
    let count = habits.len() as u64;
    let neighbours = habits.into_iter().enumerate().map(|(number, habit)| {
        let issued = scene.issue(&format!("jobs/{number}"), &flags);
        let intruder = Intruder::new(&scene, &issued);
        habit(Neighbour { addr, issued, intruder, dice: StdRng::from_rng(&mut dice) })
    });
    let neighbours: Vec<_> = neighbours.collect();
    let honest = scene.issue("jobs/honest", &[WRITES, &["--proxy", addr]].concat());

    let (steps, taken) = progress();
    let (done, is_done) = tokio::sync::oneshot::channel();
    let hung = std::thread::scope(|threads| {
        threads.spawn(|| work_honestly(&scene, &honest, move |name| _ = steps.send(name)));
        let watch = threads.spawn(move || {
            let mut step = "the honest token mounts";
            let hung = loop {
                let began = Instant::now();
                let next = taken.recv_timeout(HANG);
                println!("{:.1?}: {step}", began.elapsed());
                match next {
                    Ok(next) => step = next,
                    Err(end) => break (end == RecvTimeoutError::Timeout).then_some(step),
                }
            };
            done.send(()).expect("is awaited");
            hung
        });
        // The end of the neighbours also ends a hang.
        wait(async { drop(futures::future::select(join_all(neighbours), is_done).await) });
        watch.join().expect("ends")
    });
    assert_eq!(hung, None);

    let peak_mib = process::status_kib(scene.proxies[0].server.pid(), "VmHWM:") >> 10;
    println!(
        "the proxy has taken {peak_mib} MiB; the bucket has {} objects",
        object_count(&scene.cluster.bucket("jobs"))
    );
    // Only two of the tokens fill all their calls.
    assert!(peak_mib <= PROXY_MIB + 2 * PROXY_MIB_PER_TOKEN, "{peak_mib} MiB");
    // One token uploads, one rewrites, and the others store little. The rest is honest work and its backups.
    let honest_mib = 12 * env_number("HOLDFAST_ROUNDS", 4);
    let bucket_mib = scene.bucket_bytes() >> 20;
    assert!(bucket_mib <= 2 * (11 * CAPACITY_MIB + METADATA_MIB) + count + honest_mib, "{bucket_mib} MiB");
    let listed = scene.admin(&["token", "list", &scene.meta, "--json"]).ok("list").stdout;
    for token in listed.lines().map(|line| serde_json::from_str::<serde_json::Value>(line).expect("JSON")) {
        assert!(token["state"] == "live" && token["metadata_bytes"].as_u64() <= token["metadata_bytes_max"].as_u64());
    }
}
