//! Store: the objects of a volume, with the one policy for all backends: retries, rates, new credentials, the check
//! after a put, and the guard of a replica. A missing object is an answer, and `refusals` says which refusals are.
//!
//! A put or a delete that happens twice does no harm, so any request can be repeated. `tests/stores/faults.rs` injects
//! each fault through a proxy.
//!
//! | fault | the client |
//! |---|---|
//! | Retry-After | pauses at least that long, but at most half of `retry_deadline_ms` |
//! | no reply to a put | waits a second more per MiB after the last byte. The next attempt gets a minute more. |
//! | a listing fails | repeats only that page. WebDAV is listed by directory, because many servers refuse more. |
//! | an object is larger than any block | returns EIO, without reading it into memory |
//! | objects are listed late | is not affected. Only `format` depends on a listing, and waits five seconds for it. |

mod access;
mod conditions;
mod pages;
mod refusing;

pub use pages::Pages;
pub use refusing::refusing;

use super::http::bucket_warnings::BucketWarnings;
use super::policy::deletions::{Deletions, Pending};
use super::policy::pace::Direction;
use super::policy::rates::Flow;
use super::policy::refusals::{Refusals, Request};
use super::policy::requests::Requests;
use super::policy::scheduler::{Priority, Transfer};
use super::policy::transfers::Transfers;
use super::rotation::Rotation;
use super::sizes::PAGE_BYTES;
use super::{BLOCKS_FOLDER, Backend, Body, Extent, ObjectError, Page, PageToken, Policy, Put, PutMode};
use access::Access;
use bytes::Bytes;
use conditions::{Attempts, Conditions};
use futures::future::BoxFuture;
use holdfast_common::metrics;
use holdfast_common::wait::{Awaited, Wait};
use holdfast_proto::limits::BLOCK_BYTES_MAX;
use std::fmt::Debug;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

/// Each further object in a batch of deletions gets as much time as this many bytes. Some stores delete them one after
/// the other.
const DELETION_BYTES: u64 = 16 << 10;

/// The future of a call. It is boxed, so that other crates do not compile the call again.
pub type Answer<'a, T> = BoxFuture<'a, Result<T, ObjectError>>;

/// Is asked before each change of a store.
pub trait Guard: Debug + Send + Sync {
    /// Waits until a change may happen that uploads `len` bytes, or refuses it.
    fn admit(&self, len: u64) -> Answer<'_, ()>;
}

/// Keys are relative to the volume's prefix. After a put has returned, the object is durable. An object never changes:
/// two puts of one key have the same bytes. Its clones are the same store.
#[derive(Clone, Debug)]
pub struct Store {
    shared: Arc<Shared>,
    guard: Option<Arc<dyn Guard>>,
}

#[derive(Debug)]
struct Shared {
    access: Access,
    requests: Requests,
    puts: Transfers,
    conditions: Conditions,
    deletions: Deletions,
    refusals: Arc<Refusals>,
    bucket_warnings: Arc<BucketWarnings>,
    has_atomic_puts: bool,
    has_folder: bool,
}

/// What a store behind HTTP shares with its connections.
#[derive(Default)]
pub(super) struct Server {
    pub bucket_warnings: Arc<BucketWarnings>,
    pub refusals: Arc<Refusals>,
    pub rotation: Option<Arc<Rotation>>,
}

impl Store {
    pub fn new(backend: Arc<dyn Backend>, policy: Policy) -> Store {
        Store::of_server(backend, policy, Server::default())
    }

    /// Each call is one attempt, without a limit of time.
    pub fn without_retries(backend: Arc<dyn Backend>) -> Store {
        Store::new(backend, Policy { retries: None, ..Policy::default() })
    }

    pub(super) fn of_server(backend: Arc<dyn Backend>, policy: Policy, server: Server) -> Store {
        let shared = Shared {
            access: Access { first: backend, rotation: server.rotation, verifies_puts: policy.verifies_puts },
            requests: Requests::new(policy.retries, policy.requests_max, policy.rates),
            puts: Transfers::default(),
            conditions: Conditions::default(),
            deletions: Deletions::new(policy.batch_max),
            refusals: server.refusals,
            bucket_warnings: server.bucket_warnings,
            has_atomic_puts: policy.has_atomic_puts,
            has_folder: policy.has_folder,
        };
        Store { shared: Arc::new(shared), guard: None }
    }

    /// The same objects, whose changes must pass this guard.
    pub fn guarded_by(&self, guard: Arc<dyn Guard>) -> Store {
        Store { shared: self.shared.clone(), guard: Some(guard) }
    }

    async fn pass_guard(&self, len: usize) -> Result<(), ObjectError> {
        match &self.guard {
            Some(guard) => guard.admit(len as u64).await,
            None => Ok(()),
        }
    }

    /// Puts an object without a condition.
    pub fn put<'a>(&'a self, key: &'a str, bytes: Bytes) -> Answer<'a, ()> {
        self.put_body(key, bytes.into())
    }

    /// The same for bytes in two parts.
    pub fn put_body<'a>(&'a self, key: &'a str, body: Body) -> Answer<'a, ()> {
        Box::pin(async move { self.upload(key, body, None, None).await.map(drop) })
    }

    /// A conditional put where the store has conditions, and otherwise a plain one. It costs no more than a plain put.
    /// Under a limit of the rate, it takes turns with the other puts of its `flow`.
    pub fn put_block<'a>(&'a self, key: &'a str, body: Body, flow: Option<&'a Flow>) -> Answer<'a, Put> {
        Box::pin(async move { self.upload(key, body, Some(&Attempts::default()), flow).await })
    }

    /// A conditional put, for writers that cannot be trusted to repeat the same bytes. Some stores ignore the
    /// condition, so try it before you rely on it. Each refusal is final, so a store without conditional puts is
    /// recognised at once.
    pub fn put_new<'a>(&'a self, key: &'a str, body: Body) -> Answer<'a, Put> {
        Box::pin(async move {
            let Shared { access, requests, .. } = &*self.shared;
            let len = body.len();
            self.pass_guard(len).await?;
            requests.rates.uploads.wait(len as u64).await;
            let put = requests.run("put", key, len as u64, || access.put(key, &body, PutMode::Create)).await?;
            metrics::moved("put", len);
            Ok(put)
        })
    }

    /// With `attempts`, the put is conditional.
    async fn upload(
        &self,
        key: &str,
        body: Body,
        attempts: Option<&Attempts>,
        flow: Option<&Flow>,
    ) -> Result<Put, ObjectError> {
        let Shared { requests, puts, .. } = &*self.shared;
        let len = body.len();
        self.pass_guard(len).await?;
        let retried = async {
            requests.rates.uploads.wait_in(flow, len as u64).await;
            requests.run("put", key, len as u64, || puts.attempt(self.upload_once(key, &body, attempts))).await
        };
        let put = puts.whole(retried).await?;
        metrics::moved("put", len);
        Ok(put)
    }

    /// Only blocks are hedged. The slower copy may arrive after a delete, and only a block is harmless garbage then.
    async fn upload_once(&self, key: &str, body: &Body, attempts: Option<&Attempts>) -> Result<Put, ObjectError> {
        let Shared { access, requests, conditions, refusals, has_atomic_puts, .. } = &*self.shared;
        if let Some(attempts) = attempts.filter(|_| *has_atomic_puts)
            && attempts.find_object(access, key).await
        {
            return Ok(Put::Exists);
        }
        let request = || async move {
            match attempts {
                Some(attempts) => conditions.put(access, key, body, attempts).await,
                None => access.put(key, body, PutMode::Replace).await,
            }
        };
        let result = if *has_atomic_puts && key.starts_with(BLOCKS_FOLDER) {
            let locks_name = attempts.is_some_and(|attempts| conditions.applies_to(attempts));
            let len = body.len() as u64;
            let transfer = Transfer { direction: Direction::Put, len, priority: Priority::Demand, locks_name };
            requests.hedged(transfer, request).await
        } else {
            request().await
        };
        refusals.of(Request::Put, result)
    }

    pub fn get<'a>(&'a self, key: &'a str) -> Answer<'a, Bytes> {
        self.read(key, Extent::Whole { len: 0 }, Priority::Demand)
    }

    /// `range` begins inside the object. What is behind the object's end is left out, as HTTP does.
    pub fn get_range<'a>(&'a self, key: &'a str, range: Range<u64>) -> Answer<'a, Bytes> {
        self.read(key, Extent::Range(range), Priority::Demand)
    }

    /// `get` or `get_range`, with what deadlines, rates and the order of requests need to know.
    pub fn read<'a>(&'a self, key: &'a str, extent: Extent, priority: Priority<'a>) -> Answer<'a, Bytes> {
        let (len, range) = match extent {
            Extent::Whole { len } => (len, None),
            Extent::Range(range) => (range.end.saturating_sub(range.start), Some(range)),
        };
        Box::pin(async move {
            let Shared { access, requests, refusals, .. } = &*self.shared;
            let request = || async { refusals.of(Request::Read, access.get(key, &range).await) };
            let body = requests.read(key, len, priority, request).await?;
            if range.is_none() {
                // A compressed object is shorter than its block.
                requests.rates.downloads.give_back(len.saturating_sub(body.len() as u64));
            }
            Ok(body)
        })
    }

    /// Runs a request that neither puts nor reads an object. It gets as much time as `len` bytes.
    async fn run<T, Fut>(
        &self,
        what: &'static str,
        key: &str,
        len: u64,
        attempt_once: impl Fn() -> Fut + Send + Sync,
    ) -> Result<T, ObjectError>
    where
        Fut: Future<Output = Result<T, ObjectError>> + Send,
    {
        let judged = || async { self.shared.refusals.of(Request::Other, attempt_once().await) };
        self.shared.requests.run(what, key, len, judged).await
    }

    /// Copies an object to another name, without the way through this machine if the store can do that.
    pub fn copy<'a>(&'a self, from: &'a str, to: &'a str) -> Answer<'a, ()> {
        Box::pin(async move {
            self.pass_guard(0).await?;
            self.run("copy", from, BLOCK_BYTES_MAX.into(), || self.shared.access.copy(from, to)).await
        })
    }

    /// The size of an object, in bytes.
    pub fn head<'a>(&'a self, key: &'a str) -> Answer<'a, u64> {
        Box::pin(self.run("head", key, 0, || self.shared.access.head(key)))
    }

    /// Idempotent: a missing object is no error.
    pub fn delete<'a>(&'a self, key: &'a str) -> Answer<'a, ()> {
        Box::pin(async move { self.delete_all(&[key.to_owned()]).await })
    }

    /// Deletes some hundred objects. After an error, some of them may be left.
    pub fn delete_all<'a>(&'a self, keys: &'a [String]) -> Answer<'a, ()> {
        Box::pin(async move {
            let Shared { access, deletions, .. } = &*self.shared;
            let Some((first, others)) = keys.split_first() else { return Ok(()) };
            self.pass_guard(0).await?;
            let len = others.len() as u64 * DELETION_BYTES;
            let pending = &Pending::new(keys);
            let attempt_once = || access.run(|backend| async move { deletions.attempt(&*backend, pending).await });
            loop {
                let count = pending.count();
                match self.run("delete", first, len, attempt_once).await {
                    // A store that throttles gets more time for as long as it deletes.
                    Err(ObjectError::Unavailable(_)) if pending.count() < count => {}
                    outcome => return outcome,
                }
            }
        })
    }

    /// Lists the objects below a folder page by page; "" is the top.
    pub fn pages<'a>(&'a self, folder: &'a str) -> Pages<'a> {
        Pages::new(self, folder)
    }

    /// The keys and sizes of all pages, sorted.
    pub fn list<'a>(&'a self, folder: &'a str) -> Answer<'a, Vec<(String, u64)>> {
        Box::pin(async move {
            let mut pages = self.pages(folder);
            let mut all = Vec::new();
            while let Some(objects) = pages.page().await? {
                all.extend(objects.into_iter().map(|object| (object.key, object.size)));
            }
            all.sort();
            Ok(all)
        })
    }

    /// The connection judges the refusal of a listing, as it does for a source.
    async fn list_page(&self, folder: &str, token: Option<&PageToken>) -> Result<Page, ObjectError> {
        let attempt_once = || self.shared.access.run(|backend| async move { backend.list_page(folder, token).await });
        self.shared.requests.run("list", folder, PAGE_BYTES, attempt_once).await
    }

    /// Creates the place for the volume's objects, if the store needs one. Only for new volumes and backups: if the
    /// place of an existing volume is missing, that is an error, and must not be repaired silently.
    pub fn prepare(&self) -> Answer<'_, ()> {
        Box::pin(async move {
            self.pass_guard(0).await?;
            let attempt_once = || self.shared.access.run(|backend| async move { backend.prepare().await });
            self.shared.requests.run("put", "", 0, attempt_once).await
        })
    }

    /// Fails with `Cause::NoDirectory` if that place is missing, as any other request does until `prepare`.
    pub fn check_folder(&self) -> Answer<'_, ()> {
        Box::pin(async move {
            if self.shared.has_folder {
                self.list_page("", None).await?;
            }
            Ok(())
        })
    }

    /// Whether an object that can be read is whole and durable.
    pub(crate) fn has_atomic_puts(&self) -> bool {
        self.shared.has_atomic_puts
    }

    /// As `Deletions::has_refused_batch`.
    pub(super) fn has_refused_batch(&self) -> bool {
        self.shared.deletions.has_refused_batch()
    }

    /// Whether puts are under way, and the last attempt has not failed. Then the store is only slow.
    pub fn is_uploading(&self) -> bool {
        self.shared.puts.are_moving()
    }

    /// For how long puts or reads have waited without progress. None: they do not wait.
    pub fn stall(&self) -> Option<Wait> {
        let both = [&self.shared.puts, &self.shared.requests.reads];
        let longest = both.into_iter().max_by_key(|transfers| transfers.stall())?;
        let time = longest.stall();
        (!time.is_zero()).then(|| Wait { on: Awaited::Store, time, why: longest.trouble() })
    }

    /// How long a read of `len` bytes takes on a free line, as far as it was measured.
    pub fn read_time(&self, len: u64) -> Option<Duration> {
        self.shared.requests.scheduler.read_time(len)
    }

    /// What this store does with objects that costs money or loses data, as far as its replies have told. One sentence
    /// for each.
    pub fn warnings(&self) -> Vec<String> {
        self.shared.bucket_warnings.warnings()
    }

    /// Reads the bucket's lifecycle rules and versioning for `warnings`, where the store and the keys allow that.
    pub fn read_bucket_settings(&self) -> BoxFuture<'_, ()> {
        Box::pin(self.shared.bucket_warnings.read_settings())
    }

    /// The same for the rules of a folder with backups, which lies directly below the bucket's URL.
    pub fn read_backup_rules<'a>(&'a self, folder: &'a str) -> BoxFuture<'a, ()> {
        Box::pin(self.shared.bucket_warnings.read_backup_rules(folder))
    }

    /// Retries refusals from the first request on, as if the store had served one, and those of reads as those of puts.
    /// A program on a mount fails if a request is given up.
    pub fn trust_settings(&self) {
        self.shared.refusals.trust_settings();
    }
}

#[cfg(any(test, feature = "testing"))]
impl super::fault::FaultStore {
    /// Its objects. Each call is one attempt.
    pub fn store(self: &Arc<Self>) -> Store {
        Store::without_retries(self.clone())
    }
}

#[cfg(test)]
mod store_test;
