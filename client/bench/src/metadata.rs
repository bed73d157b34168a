//! Measures the metadata cluster without FUSE: create, stat, readdir, rename and unlink, at several depths (operations
//! in flight). Works in its own directory of the volume, and removes it.

use crate::Progress;
use hdrhistogram::Histogram;
use holdfast_common::error::{ClientError, Context, Failed};
use holdfast_common::random;
use holdfast_daemon::process::task;
use holdfast_meta::MetaClient;
use holdfast_meta::admin::cluster_status;
use holdfast_meta::client::explain_volume;
use holdfast_meta::config::{MetaConfig, host};
use holdfast_proto::{ROOT_INO, pb};
use std::future::Future;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::{Duration, Instant};

/// Number of entries in the directory that readdir lists.
pub const LISTED_COUNT: u64 = 100;
const READDIR_BYTES: u32 = 64 << 10;
const DEPTH_MAX: usize = 1024;

#[derive(Clone, Debug)]
pub struct Options {
    /// Seconds to measure each operation. Unlink runs until all files are removed.
    pub secs: u64,
    /// Numbers of operations in flight.
    pub depths: Vec<usize>,
}

impl Options {
    /// Number of rows of a run.
    pub fn steps(&self) -> usize {
        self.depths.len() * 5
    }
}

/// Measures all operations at all depths. SIGINT ends the run.
///
/// # Errors
/// One line that names what to do.
pub async fn measure(
    config: MetaConfig,
    volume: &str,
    options: &Options,
    progress: &dyn Progress,
) -> Result<(Vec<Row>, Replicas), ClientError> {
    if let Some(depth) = options.depths.iter().find(|depth| !(1..=DEPTH_MAX).contains(depth)) {
        return Err(ClientError::Usage(format!("--depths {depth}: each must be from 1 to {DEPTH_MAX}")));
    }
    let views = cluster_status(&config).await;
    let replicas = Replicas { answering: views.iter().filter(|v| v.status.is_ok()).count(), known: views.len() };
    let meta = Arc::new(MetaClient::connect(config).await?);
    let opened = meta.open_session(volume, &host(), "bench-meta").await;
    opened.map_err(|error| explain_volume(error, volume))?;
    task::spawn(holdfast_admin::tree::answer_questions(meta.clone(), |_| {}));
    let rows = Bench { meta: &meta, options, progress, rows: Vec::new(), interrupted: Arc::default() }.run().await;
    let closed = meta.close_session().await;
    let rows = rows?;
    closed?;
    Ok((rows, replicas))
}

/// Numbers of metadata nodes.
#[derive(Debug)]
pub struct Replicas {
    pub answering: usize,
    pub known: usize,
}

/// One operation at one depth.
#[derive(Debug)]
pub struct Row {
    pub op: &'static str,
    pub depth: usize,
    pub count: u64,
    pub secs: f64,
    pub p50_us: u64,
    pub p99_us: u64,
    pub max_us: u64,
}

impl Row {
    pub fn per_sec(&self) -> f64 {
        self.count as f64 / self.secs.max(f64::MIN_POSITIVE)
    }
}

/// What the operations of one phase share.
#[derive(Debug)]
struct Phase {
    next: AtomicU64,
    /// The phase ends when this many operations have begun ...
    count_max: u64,
    /// ... or at this time.
    until: Option<Instant>,
    interrupted: Arc<AtomicBool>,
}

impl Phase {
    /// Number of the next operation. None at the end of the phase.
    fn take(&self) -> Option<u64> {
        let over = self.until.is_some_and(|until| self.interrupted.load(Ordering::Relaxed) || Instant::now() >= until);
        if over {
            return None;
        }
        let number = self.next.fetch_add(1, Ordering::Relaxed);
        (number < self.count_max).then_some(number)
    }

    fn begun(&self) -> u64 {
        self.next.load(Ordering::Relaxed).min(self.count_max)
    }
}

struct Bench<'a> {
    meta: &'a Arc<MetaClient>,
    options: &'a Options,
    progress: &'a dyn Progress,
    rows: Vec<Row>,
    interrupted: Arc<AtomicBool>,
}

type Ino = u64;

impl Bench<'_> {
    async fn run(mut self) -> Result<Vec<Row>, ClientError> {
        let interrupted = self.interrupted.clone();
        task::spawn(async move {
            if tokio::signal::ctrl_c().await.is_ok() {
                interrupted.store(true, Ordering::Relaxed);
            }
        });
        let name = format!(".bench-meta-{}-{:08x}", std::process::id(), random::number() as u32);
        let root = mkdir(self.meta, ROOT_INO, &name).await?;
        let measured = self.measure_all(root).await;
        self.progress.begin("removing what is left");
        let removed = remove_tree(self.meta, ROOT_INO, root, &name).await;
        measured?;
        removed
            .map_err(|error| ClientError::Failed(format!("{error}; remove /{name}, which is left in the volume")))?;
        match self.interrupted.load(Ordering::Relaxed) {
            true => Err(ClientError::Failed("interrupted; its directory was removed".to_owned())),
            false => Ok(self.rows),
        }
    }

    async fn measure_all(&mut self, root: Ino) -> Result<(), ClientError> {
        let listed = mkdir(self.meta, root, "listed").await?;
        for number in 0..LISTED_COUNT {
            create(self.meta.clone(), listed, file(number)).await?;
        }
        for &depth in &self.options.depths {
            self.measure(root, listed, depth).await?;
        }
        Ok(())
    }

    async fn measure(&mut self, root: Ino, listed: Ino, depth: usize) -> Result<(), ClientError> {
        let dir_name = format!("d{depth}");
        let dir = mkdir(self.meta, root, &dir_name).await?;
        let made = self.phase("create", depth, u64::MAX, true, move |meta, n| create(meta, dir, file(n))).await?;
        self.phase("stat", depth, u64::MAX, true, move |meta, n| stat(meta, dir, file(n % made.max(1)))).await?;
        self.phase("readdir", depth, u64::MAX, true, move |meta, _| readdir(meta, listed)).await?;
        let moved = self.phase("rename", depth, made, true, move |meta, n| rename(meta, dir, n)).await?;
        let last_name = move |n| if n < moved { renamed(n) } else { file(n) };
        self.phase("unlink", depth, made, false, move |meta, n| unlink(meta, dir, last_name(n))).await?;
        rmdir(self.meta, root, &dir_name).await
    }

    /// Keeps `depth` operations in flight until the time is up or `count_max` have begun. Returns how many have begun.
    async fn phase<F, Fut>(
        &mut self,
        op: &'static str,
        depth: usize,
        count_max: u64,
        timed: bool,
        call: F,
    ) -> Result<u64, ClientError>
    where
        F: Fn(Arc<MetaClient>, u64) -> Fut + Clone + Send + 'static,
        Fut: Future<Output = Result<(), ClientError>> + Send + 'static,
    {
        self.progress.begin(&format!("{op}, {depth} in flight"));
        let began = Instant::now();
        let until = timed.then(|| began + Duration::from_secs(self.options.secs));
        let interrupted = self.interrupted.clone();
        let phase = Arc::new(Phase { next: AtomicU64::new(0), count_max, until, interrupted });
        let workers: Vec<_> =
            (0..depth).map(|_| task::spawn(work(self.meta.clone(), phase.clone(), call.clone()))).collect();
        let mut latencies = new_histogram()?;
        for worker in workers {
            let done = worker.await.context("a worker failed")??;
            latencies.add(done).context("cannot count latencies")?;
        }
        self.rows.push(Row {
            op,
            depth,
            count: latencies.len(),
            secs: began.elapsed().as_secs_f64(),
            p50_us: latencies.value_at_quantile(0.50),
            p99_us: latencies.value_at_quantile(0.99),
            max_us: latencies.max(),
        });
        self.progress.measured();
        Ok(phase.begun())
    }
}

async fn work<F, Fut>(meta: Arc<MetaClient>, phase: Arc<Phase>, call: F) -> Result<Histogram<u64>, ClientError>
where
    F: Fn(Arc<MetaClient>, u64) -> Fut,
    Fut: Future<Output = Result<(), ClientError>>,
{
    let mut latencies = new_histogram()?;
    while let Some(number) = phase.take() {
        let began = Instant::now();
        call(meta.clone(), number).await?;
        latencies.saturating_record(began.elapsed().as_micros() as u64);
    }
    Ok(latencies)
}

/// Microseconds up to one minute, accurate to one percent.
fn new_histogram() -> Result<Histogram<u64>, Failed> {
    Histogram::new_with_max(60_000_000, 2).context("cannot count latencies")
}

fn file(number: u64) -> String {
    format!("f{number}")
}

fn renamed(number: u64) -> String {
    format!("r{number}")
}

async fn mkdir(meta: &MetaClient, parent: Ino, name: &str) -> Result<Ino, ClientError> {
    let op = pb::MkdirOp { parent, name: name.to_owned().into(), mode: 0o700, umask: 0 };
    let answer = meta.mutate(&pb::Creds::default(), op).await?;
    Ok(answer.reply.attr.map_or(0, |attr| attr.ino))
}

async fn rmdir(meta: &MetaClient, parent: Ino, name: &str) -> Result<(), ClientError> {
    let op = pb::RmdirOp { parent, name: name.to_owned().into(), remover: None };
    meta.mutate(&pb::Creds::default(), op).await.map(drop)
}

/// Removes a test directory with everything in it.
async fn remove_tree(meta: &Arc<MetaClient>, parent: Ino, ino: Ino, name: &str) -> Result<(), ClientError> {
    loop {
        let ask = pb::ReaddirQuery { ino, after: 0, bytes_max: READDIR_BYTES, with_attrs: false };
        let entries = meta.query(&pb::Creds::default(), ask).await?.reply.entries;
        if entries.is_empty() {
            return rmdir(meta, parent, name).await;
        }
        for entry in entries {
            let entry_name = String::from_utf8_lossy(&entry.name).into_owned();
            if entry.kind() == pb::FileKind::Directory {
                Box::pin(remove_tree(meta, ino, entry.ino, &entry_name)).await?;
            } else {
                unlink(meta.clone(), ino, entry_name).await?;
            }
        }
    }
}

async fn create(meta: Arc<MetaClient>, parent: Ino, name: String) -> Result<(), ClientError> {
    let op = pb::CreateOp { parent, name: name.into(), mode: 0o600, exclusive: true, umask: 0 };
    meta.mutate(&pb::Creds::default(), op).await.map(drop)
}

async fn stat(meta: Arc<MetaClient>, parent: Ino, name: String) -> Result<(), ClientError> {
    meta.query(&pb::Creds::default(), pb::LookupQuery { parent, name: name.into() }).await.map(drop)
}

async fn readdir(meta: Arc<MetaClient>, ino: Ino) -> Result<(), ClientError> {
    let ask = pb::ReaddirQuery { ino, after: 0, bytes_max: READDIR_BYTES, with_attrs: true };
    let answer = meta.query(&pb::Creds::default(), ask).await?;
    if answer.reply.entries.len() as u64 != LISTED_COUNT {
        let count = answer.reply.entries.len();
        return Err(ClientError::Protocol(format!("readdir gave {count} of {LISTED_COUNT} entries")));
    }
    Ok(())
}

async fn rename(meta: Arc<MetaClient>, parent: Ino, number: u64) -> Result<(), ClientError> {
    let (name, new_name) = (file(number).into(), renamed(number).into());
    let op = pb::RenameOp { parent, name, new_parent: parent, new_name, flags: 0, condition: None };
    meta.mutate(&pb::Creds::default(), op).await.map(drop)
}

async fn unlink(meta: Arc<MetaClient>, parent: Ino, name: String) -> Result<(), ClientError> {
    let op = pb::UnlinkOp { parent, name: name.into(), ..Default::default() };
    meta.mutate(&pb::Creds::default(), op).await.map(drop)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn phase(count_max: u64, until: Option<Instant>) -> Phase {
        Phase { next: AtomicU64::new(0), count_max, until, interrupted: Arc::default() }
    }

    #[test]
    fn a_phase_hands_out_each_number_once_up_to_its_bound() {
        let phase = phase(3, None);
        let taken: Vec<u64> = std::iter::from_fn(|| phase.take()).collect();
        assert_eq!(taken, [0, 1, 2]);
        assert_eq!(phase.take(), None);
        assert_eq!(phase.begun(), 3);
    }

    #[test]
    fn an_interrupt_ends_what_is_timed_and_lets_the_removal_finish() {
        let timed = phase(9, Some(Instant::now() + Duration::from_secs(3600)));
        timed.interrupted.store(true, Ordering::Relaxed);
        assert_eq!(timed.take(), None);
        let removal = phase(9, None);
        removal.interrupted.store(true, Ordering::Relaxed);
        assert_eq!(removal.take(), Some(0));
    }
}
