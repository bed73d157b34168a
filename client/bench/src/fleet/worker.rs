//! A process that holds many clients of the fleet, and the way to it: one line of text for each order and each report.
//! It ends with its standard input, so it does not outlive the benchmark.

use futures::{StreamExt, stream};
use holdfast_common::error::ClientError;
use holdfast_common::random;
use holdfast_daemon::process::task;
use holdfast_meta::MetaApi;
use holdfast_vfs::Jobs;
use holdfast_volume::Volume;
use holdfast_volume::layers::Setup;
use std::ffi::OsString;
use std::process::Stdio;
use std::time::{Duration, Instant};
use tokio::io::{AsyncBufReadExt, AsyncRead, AsyncWrite, AsyncWriteExt, BufReader, Lines};
use tokio::process::{Child, ChildStdin, ChildStdout, Command};

/// Clients that start at a time. This process does all their handshakes, and with more it would answer the nodes later
/// than any machine does.
const STARTING_MAX: usize = 256;
const OPEN_DEADLINE: Duration = Duration::from_secs(120);
/// Longer than any order may take beside its own duration.
const REPORT_DEADLINE: Duration = Duration::from_secs(300);
/// Files in the directory that each client reads at its start.
pub const FILES: [&str; 4] = ["a", "b", "c", "d"];

pub enum Order {
    /// So many clients open the volume below this directory, and read its files.
    Open(usize, String),
    /// So many clients list their directory, once in each period, for some time.
    List {
        count: usize,
        every: Duration,
        lasts: Duration,
    },
    /// Counts a failure for each client whose session is another one than at first.
    CheckSessions,
    Close,
}

impl Order {
    fn line(&self) -> String {
        match self {
            Order::Open(count, dir) => format!("open {count} {dir}\n"),
            Order::List { count, every, lasts } => {
                format!("list {count} {} {}\n", every.as_millis(), lasts.as_millis())
            }
            Order::CheckSessions => "check\n".to_owned(),
            Order::Close => "close\n".to_owned(),
        }
    }

    fn parse(line: &str) -> Option<Order> {
        let ms = |word: &str| word.parse().ok().map(Duration::from_millis);
        Some(match line.split(' ').collect::<Vec<_>>()[..] {
            ["open", count, dir] => Order::Open(count.parse().ok()?, dir.to_owned()),
            ["list", count, every, lasts] => {
                Order::List { count: count.parse().ok()?, every: ms(every)?, lasts: ms(lasts)? }
            }
            ["check"] => Order::CheckSessions,
            ["close"] => Order::Close,
            _ => return None,
        })
    }
}

/// How long operations took, and which failed.
#[derive(Default)]
pub struct Report {
    times_us: Vec<u64>,
    pub failures_count: u64,
    pub first_failure: String,
}

impl Report {
    pub async fn time<T, E: std::fmt::Display>(&mut self, work: impl Future<Output = Result<T, E>>) -> Option<T> {
        let began = Instant::now();
        let done = work.await;
        self.times_us.push(began.elapsed().as_micros() as u64);
        done.map_err(|error| self.fail(&error.to_string())).ok()
    }

    pub fn fail(&mut self, why: &str) {
        if self.failures_count == 0 {
            self.first_failure = why.replace(char::is_control, " ");
        }
        self.failures_count += 1;
    }

    pub fn sum(reports: impl IntoIterator<Item = Report>) -> Report {
        let mut all = Report::default();
        for report in reports {
            if all.failures_count == 0 {
                all.first_failure = report.first_failure;
            }
            all.failures_count += report.failures_count;
            all.times_us.extend(report.times_us);
        }
        all.times_us.sort_unstable();
        all
    }

    /// Of a sum. `percent`: 100 is the longest.
    pub fn ms(&self, percent: usize) -> f64 {
        let at = self.times_us.len().saturating_sub(1) * percent / 100;
        self.times_us.get(at).map_or(0.0, |us| *us as f64 / 1000.0)
    }

    fn line(&self) -> String {
        let times: Vec<_> = self.times_us.iter().map(u64::to_string).collect();
        format!("{}\t{}\t{}\n", self.failures_count, self.first_failure, times.join(" "))
    }

    fn parse(line: &str) -> Option<Report> {
        let [count, first_failure, times] = line.split('\t').collect::<Vec<_>>()[..] else { return None };
        let times_us = times.split_whitespace().map(|us| us.parse().ok()).collect::<Option<_>>()?;
        Some(Report { times_us, failures_count: count.parse().ok()?, first_failure: first_failure.to_owned() })
    }
}

/// Dropping it kills the process.
pub struct Worker {
    pub clients: usize,
    _process: Child,
    orders: ChildStdin,
    reports: Lines<BufReader<ChildStdout>>,
}

fn broken(why: impl std::fmt::Display) -> ClientError {
    ClientError::Failed(format!("a process of the fleet: {why}; has this machine enough memory for so many clients?"))
}

impl Worker {
    pub fn start(arguments: &[OsString], clients: usize) -> Result<Worker, ClientError> {
        let mut command = Command::new(std::env::current_exe().map_err(broken)?);
        // Each client would log each change of the leader.
        command.args(arguments).env("HOLDFAST_LOG", "error").kill_on_drop(true).process_group(0);
        let mut process = command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().map_err(broken)?;
        let (orders, reports) = process.stdin.take().zip(process.stdout.take()).ok_or_else(|| broken("no pipes"))?;
        Ok(Worker { clients, _process: process, orders, reports: BufReader::new(reports).lines() })
    }

    pub async fn does(&mut self, order: Order) -> Result<Report, ClientError> {
        self.orders.write_all(order.line().as_bytes()).await.map_err(broken)?;
        let lasts = if let Order::List { lasts, .. } = order { lasts } else { Duration::ZERO };
        let line = tokio::time::timeout(lasts + REPORT_DEADLINE, self.reports.next_line()).await.map_err(broken)?;
        line.map_err(broken)?.as_deref().and_then(Report::parse).ok_or_else(|| broken("it has ended"))
    }
}

/// Is a worker, which reads orders from `from` and writes reports to `out`.
///
/// # Errors
/// The benchmark has gone, or is of another version.
pub async fn work(
    mut setup: Setup,
    from: impl AsyncRead + Unpin,
    mut out: impl AsyncWrite + Unpin,
) -> Result<(), ClientError> {
    (setup.vfs.jobs, setup.meta.call_deadline) = (Jobs::None, OPEN_DEADLINE);
    let mut orders = BufReader::new(from).lines();
    // Each with its first session.
    let mut clients: Vec<(Volume, u64)> = Vec::new();
    while let Some(line) = orders.next_line().await.map_err(broken)? {
        let mut tasks = tokio::task::JoinSet::new();
        match Order::parse(&line).ok_or_else(|| broken("an unknown order"))? {
            Order::Open(count, dir) => {
                setup.subdir = Some(dir);
                let opening = stream::iter(0..count).map(|_| task::spawn(open(setup.clone())));
                for (volume, report) in
                    opening.buffer_unordered(STARTING_MAX).collect::<Vec<_>>().await.into_iter().flatten()
                {
                    clients.extend(volume.map(|volume| (volume.clone(), volume.layers().meta.session())));
                    tasks.spawn(async { report });
                }
            }
            Order::List { count, every, lasts } => {
                let listers = clients.iter().take(count);
                listers.for_each(|(volume, _)| _ = tasks.spawn(list(volume.clone(), every, lasts)));
            }
            Order::CheckSessions => clients.iter().for_each(|client| _ = tasks.spawn(check(client.clone()))),
            Order::Close => clients.drain(..).for_each(|(volume, _)| _ = tasks.spawn(close(volume))),
        }
        out.write_all(Report::sum(tasks.join_all().await).line().as_bytes()).await.map_err(broken)?;
        out.flush().await.map_err(broken)?;
    }
    Ok(())
}

async fn open(setup: Setup) -> (Option<Volume>, Report) {
    let mut report = Report::default();
    let start = async {
        let volume = Volume::open(setup.into()).await?;
        for name in FILES {
            volume.read(name).await?;
        }
        Ok::<_, holdfast_volume::Error>(volume)
    };
    (report.time(start).await, report)
}

async fn list(volume: Volume, every: Duration, lasts: Duration) -> Report {
    let (mut report, began) = (Report::default(), tokio::time::Instant::now());
    let mut turns = tokio::time::interval_at(began + every * (random::number() % 1000) as u32 / 1000, every);
    turns.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Skip);
    while turns.tick().await < began + lasts {
        report.time(async { volume.read_dir("/").await?.sorted().await }).await;
    }
    report
}

async fn check((volume, session): (Volume, u64)) -> Report {
    let mut report = Report::default();
    // A client learns of a loss with its next request.
    if report.time(volume.metadata(FILES[0])).await.is_some() && volume.layers().meta.session() != session {
        report.fail("a session was lost");
    }
    report
}

async fn close(volume: Volume) -> Report {
    let mut report = Report::default();
    report.time(volume.close()).await;
    report
}
