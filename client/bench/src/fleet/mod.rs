//! A fleet of clients on one cluster: what they cost the leader, and each other. Workers hold the clients. This process
//! has one more, the writer. Each scene ends in a bounded time.

mod worker;

pub use worker::work;

use crate::Progress;
use futures::future::try_join_all;
use holdfast_common::error::{ClientError, Failed};
use holdfast_common::random;
use holdfast_meta::admin::{self, cluster_status, leader_of};
use holdfast_meta::config::MetaConfig;
use holdfast_proto::pb::{TopReply, TopRequest};
use holdfast_volume::Volume;
use holdfast_volume::layers::Setup;
use std::ffi::OsString;
use std::pin::pin;
use std::time::{Duration, Instant};
use worker::{FILES, Order, Report, Worker};

const WORKER_CLIENTS_MAX: usize = 2_500;
const READERS_MAX: usize = 1_000;
/// Clients that work during a failover, and how often each asks.
const BUSY_MAX: usize = 100;
const BUSY_EVERY: Duration = Duration::from_millis(100);
const SECOND: Duration = Duration::from_secs(1);
/// Longer than a session lasts without its client, by default.
const WAIT_MAX: Duration = Duration::from_secs(90);
const POLL: Duration = Duration::from_millis(250);

pub struct Options {
    pub clients: usize,
    pub secs: u64,
    /// A shell command.
    pub kill_leader: Option<String>,
    /// Arguments with which this program calls `work`.
    pub worker: Vec<OsString>,
}

impl Options {
    pub fn steps(&self) -> usize {
        5 + usize::from(self.kill_leader.is_some())
    }
}

pub struct Scene {
    pub name: &'static str,
    pub figures: Vec<(&'static str, f64)>,
    /// What should not have happened.
    pub trouble: Option<String>,
}

/// What a scene has measured by itself, and all its operations.
type Played = Result<(Vec<(&'static str, f64)>, Report), ClientError>;

struct Fleet<'a> {
    config: MetaConfig,
    options: &'a Options,
    writer: Volume,
    dir: String,
    /// The last one has the clients that die.
    workers: Vec<Worker>,
    /// The leader before the fleet came.
    at_first: TopReply,
}

/// # Errors
/// The volume cannot be used, the cluster has no leader for long, a worker has died, or the user has interrupted.
pub async fn measure(setup: Setup, options: &Options, progress: &dyn Progress) -> Result<Vec<Scene>, ClientError> {
    let config = setup.meta.clone();
    let writer = Volume::open(setup.into()).await?;
    let dir = format!("bench-fleet-{:08x}", random::number() as u32);
    let mut fleet =
        Fleet { config, options, writer: writer.clone(), dir, workers: Vec::new(), at_first: TopReply::default() };
    let scenes = tokio::select! {
        scenes = fleet.play_all(progress) => scenes,
        _ = tokio::signal::ctrl_c() => Err(ClientError::Failed("interrupted; the sessions end within a minute".to_owned())),
    };
    fleet.workers.clear();
    let (removed, closed) = (writer.remove_dir_all(&fleet.dir).await, writer.close().await);
    let scenes = scenes?;
    removed.and(closed)?;
    Ok(scenes)
}

impl Fleet<'_> {
    async fn play_all(&mut self, progress: &dyn Progress) -> Result<Vec<Scene>, ClientError> {
        self.at_first = self.leader().await?;
        self.writer.create_dir_all(format!("{}/shared", self.dir)).await?;
        self.writer.create_dir(format!("{}/own", self.dir)).await?;
        for name in FILES {
            self.writer.write(format!("{}/shared/{name}", self.dir), vec![7; 1000]).await?;
        }
        let mut scenes = Vec::new();
        for name in ["start", "rest", "writer", "readers", "failover", "deaths"] {
            if name == "failover" && self.options.kill_leader.is_none() {
                continue;
            }
            progress.begin(name);
            scenes.push(self.play(name).await?);
            progress.measured();
        }
        progress.begin("closing");
        // A session that is not closed in time ends by its timeout.
        self.all_do(|_| Order::Close).await?;
        Ok(scenes)
    }

    async fn play(&mut self, name: &'static str) -> Result<Scene, ClientError> {
        let (before, began) = (self.leader().await?, Instant::now());
        let (mut figures, report) = match name {
            "start" => self.start().await,
            "rest" => self.rest().await,
            "writer" => self.write().await,
            "readers" => self.read().await,
            "failover" => self.fail_over(&before).await,
            _ => self.die(&before).await,
        }?;
        let (after, took) = (self.leader().await?, began.elapsed());
        let elections = after.term.saturating_sub(before.term);
        if after.node == before.node {
            let used = Duration::from_micros(after.cpu_us.saturating_sub(before.cpu_us));
            figures.extend([("leader_cpu_s", used.as_secs_f64()), ("leader_cores", used.div_duration_f64(took))]);
        }
        figures.extend([("errors", report.failures_count as f64), ("elections", elections as f64)]);
        let trouble = match (report.failures_count, elections) {
            (0, 1..) if name != "failover" => Some("the nodes held an election".to_owned()),
            (0, _) => None,
            (count, _) => Some(format!("{count} failed, the first with: {}", report.first_failure)),
        };
        Ok(Scene { name, figures, trouble })
    }

    async fn leader(&self) -> Result<TopReply, ClientError> {
        admin::top(&MetaConfig { call_deadline: WAIT_MAX, ..self.config.clone() }, TopRequest::default()).await
    }

    fn lasts(&self) -> Duration {
        Duration::from_secs(self.options.secs)
    }

    async fn all_do(&mut self, mut order: impl FnMut(usize) -> Order) -> Result<Report, ClientError> {
        let reports = self.workers.iter_mut().map(|worker| worker.does(order(worker.clients)));
        try_join_all(reports).await.map(Report::sum)
    }

    /// Up to `count` clients list the shared directory. Each worker has its share of them.
    async fn list(&mut self, count: usize, every: Duration, lasts: Duration) -> Result<Report, ClientError> {
        let all = self.options.clients;
        self.all_do(|clients| Order::List { count: (clients * count).div_ceil(all), every, lasts }).await
    }

    async fn start(&mut self) -> Played {
        let doomed = self.options.clients.div_ceil(10);
        let others = self.options.clients - doomed;
        let count = others.div_ceil(WORKER_CLIENTS_MAX);
        for clients in (0..count).map(|at| (others + at) / count).chain([doomed]) {
            self.workers.push(Worker::start(&self.options.worker, clients)?);
        }
        let (changes, dir) = (self.changes("own", BUSY_EVERY), format!("{}/shared", self.dir));
        let began = Instant::now();
        let (opened, other) = changes.beside(self.all_do(|clients| Order::Open(clients, dir.clone()))).await;
        let opened = opened?;
        let figures = vec![("all_started_s", began.elapsed().as_secs_f64()), ("other_client_max_ms", other.ms(100))];
        Ok((figures, Report::sum([opened, other])))
    }

    async fn rest(&self) -> Played {
        tokio::time::sleep(self.lasts()).await;
        let grown = self.leader().await?.resident_bytes.saturating_sub(self.at_first.resident_bytes);
        Ok((vec![("leader_kib_a_client", grown as f64 / 1024.0 / self.options.clients as f64)], Report::default()))
    }

    async fn write(&self) -> Played {
        let (mut creates, mut removals, began) = (Report::default(), Report::default(), Instant::now());
        while began.elapsed() < self.lasts() {
            let path = format!("{}/own/{}", self.dir, began.elapsed().as_nanos());
            creates.time(self.writer.write(&path, Vec::new())).await;
            removals.time(self.writer.remove_file(&path)).await;
        }
        let [creates, removals] = [creates, removals].map(|report| Report::sum([report]));
        let figures = vec![("create_p50_ms", creates.ms(50)), ("remove_p50_ms", removals.ms(50))];
        Ok((figures, Report::sum([creates, removals])))
    }

    async fn read(&mut self) -> Played {
        let (changes, lasts) = (self.changes("shared", SECOND), self.lasts());
        let (listed, changed) = changes.beside(self.list(READERS_MAX, SECOND, lasts)).await;
        let listed = listed?;
        let figures =
            vec![("list_p50_ms", listed.ms(50)), ("list_p99_ms", listed.ms(99)), ("change_max_ms", changed.ms(100))];
        Ok((figures, Report::sum([listed, changed])))
    }

    async fn fail_over(&mut self, before: &TopReply) -> Played {
        let (config, command, lasts) = (self.config.clone(), self.options.kill_leader.clone(), self.lasts());
        let killing = async {
            tokio::time::sleep(SECOND).await;
            kill_leader(&config, &command.unwrap_or_default()).await?;
            let killed = Instant::now();
            let has_all =
                wait_for_leader(&config, |term, sessions| term > before.term && sessions >= before.attached).await;
            Ok((killed.elapsed(), has_all))
        };
        let (listed, (took, has_all)) = tokio::try_join!(self.list(BUSY_MAX, BUSY_EVERY, lasts + 2 * SECOND), killing)?;
        let mut sessions = self.all_do(|_| Order::CheckSessions).await?;
        if !has_all {
            sessions.fail("no new leader has all clients; does --kill-leader kill the leader?");
        }
        let figures = vec![("busy_pause_s", listed.ms(100) / 1000.0), ("all_attached_s", took.as_secs_f64())];
        Ok((figures, Report::sum([listed, sessions])))
    }

    /// The end of their sessions is the greater work, and a removed file that they have read is freed only then.
    async fn die(&mut self, before: &TopReply) -> Played {
        let dead = self.workers.pop().map_or(0, |worker| worker.clients);
        let ended = async {
            self.writer.remove_file(format!("{}/shared/{}", self.dir, FILES[1])).await?;
            let (meta, name, began) = (&self.writer.layers().meta, self.writer.name(), Instant::now());
            let left = (meta.volume(name).await?.sessions.len()).saturating_sub(dead);
            while began.elapsed() < WAIT_MAX && meta.volume(name).await?.sessions.len() > left {
                tokio::time::sleep(2 * SECOND).await;
            }
            Ok::<_, ClientError>(began.elapsed())
        };
        let (took, other) = self.changes("own", BUSY_EVERY).beside(ended).await;
        let lost = before.attached.saturating_sub(self.leader().await?.attached);
        let figures = vec![
            ("died", lost as f64),
            ("sessions_ended_s", took?.as_secs_f64()),
            ("other_client_max_ms", other.ms(100)),
        ];
        Ok((figures, Report::sum([other, self.all_do(|_| Order::CheckSessions).await?])))
    }

    fn changes(&self, dir: &str, every: Duration) -> Changes {
        Changes { writer: self.writer.clone(), path: format!("{}/{dir}/changing", self.dir), every }
    }
}

/// The writer makes a file and removes it, in turn.
struct Changes {
    writer: Volume,
    path: String,
    every: Duration,
}

impl Changes {
    async fn beside<T>(self, work: impl Future<Output = T>) -> (T, Report) {
        let (stop, stopped) = tokio::sync::oneshot::channel::<()>();
        let change = async {
            let (mut report, mut stopped, mut exists) = (Report::default(), pin!(stopped), false);
            while tokio::time::timeout(self.every, &mut stopped).await.is_err() {
                match std::mem::replace(&mut exists, true) {
                    false => _ = report.time(self.writer.write(&self.path, Vec::new())).await,
                    true => exists = report.time(self.writer.remove_file(&self.path)).await.is_none(),
                }
            }
            Report::sum([report])
        };
        let work = async {
            let _stop = stop;
            work.await
        };
        tokio::join!(work, change)
    }
}

async fn kill_leader(config: &MetaConfig, command: &str) -> Result<(), ClientError> {
    let views = cluster_status(config).await;
    let leader = leader_of(&views).ok_or_else(|| ClientError::Unavailable(admin::no_leader(&views)))?;
    let mut shell = tokio::process::Command::new("sh");
    // Standard output is for the figures.
    shell.args(["-c", &format!("exec >&2; {command}")]).env("LEADER", &leader.addr).kill_on_drop(true);
    match tokio::time::timeout(WAIT_MAX, shell.status()).await {
        Ok(Ok(status)) if status.success() => Ok(()),
        Ok(Ok(status)) => Err(ClientError::Failed(format!("--kill-leader {command:?} failed: {status}"))),
        Ok(Err(error)) => Err(Failed::new("cannot start sh for --kill-leader", error).into()),
        Err(_) => Err(ClientError::Failed(format!("--kill-leader {command:?} does not end"))),
    }
}

/// False: it did not happen in time. `is_done` gets the term, and the number of attached sessions.
async fn wait_for_leader(config: &MetaConfig, is_done: impl Fn(u64, u64) -> bool) -> bool {
    let began = Instant::now();
    while began.elapsed() < WAIT_MAX {
        if leader_of(&cluster_status(config).await).is_some_and(|leader| is_done(leader.term, leader.sessions)) {
            return true;
        }
        tokio::time::sleep(POLL).await;
    }
    false
}
