//! Tells a bad object from a source that is away. One bad object never stops work on the others, and a source that is
//! away does not cost the deadline of a request for each of its objects.

use holdfast_blocks::object::source::Source;
use holdfast_blocks::object::{ObjectError, Priority};
use holdfast_common::error::ClientError;
use holdfast_proto::pb;
use std::sync::OnceLock;
use std::sync::atomic::{AtomicU32, Ordering::Relaxed};

/// After so many requests in a row without an answer, a source is away even if it can be listed.
const FAILURES_MAX: u32 = 512;
/// Bytes of a read that only shows that reads work.
const SAMPLE_BYTES: u64 = 16;

pub struct Watched {
    pub source: Source,
    failures: AtomicU32,
    /// Why it is taken to be away.
    away: OnceLock<String>,
}

/// The outer error: the source is away. The inner error is the object's own.
pub type Asked<T> = Result<Result<T, ObjectError>, ClientError>;

impl Watched {
    pub fn new(source: Source) -> Watched {
        Watched { source, failures: AtomicU32::new(0), away: OnceLock::new() }
    }

    pub fn url(&self) -> &str {
        self.source.url()
    }

    /// Makes a request about one object, unless the source is away.
    pub async fn ask<T>(&self, request: impl Future<Output = Result<T, ObjectError>>) -> Asked<T> {
        self.is_there()?;
        let answer = request.await;
        let Err(error @ (ObjectError::Unavailable(_) | ObjectError::Busy { .. })) = &answer else {
            self.failures.store(0, Relaxed);
            return Ok(answer);
        };
        self.is_there()?;
        if self.failures.fetch_add(1, Relaxed) >= FAILURES_MAX || self.source.list().page().await.is_err() {
            self.away.get_or_init(|| error.to_string());
        }
        self.is_there().map(|()| answer)
    }

    /// Reads a few bytes of an object that is not empty. A server that ignores ranges gets the first byte wrong.
    pub(crate) async fn sample(&self, origin: &pb::Origin) -> Asked<()> {
        let start = u64::from(origin.size > 1);
        let read = self.source.read(origin, start..origin.size.min(start + SAMPLE_BYTES), Priority::Demand);
        Ok(self.ask(read).await?.map(drop))
    }

    fn is_there(&self) -> Result<(), ClientError> {
        self.away.get().map_or(Ok(()), |why| Err(ClientError::store(format!("{} does not answer: {why}", self.url()))))
    }
}
