//! ProxyStore: reads and puts blocks through the proxies of a token. It prefers the proxy that has the client's stream,
//! because that one then forwards commits without reading their blocks back. The caller repeats failed requests.

use crate::PART_BYTES;
use async_trait::async_trait;
use bytes::Bytes;
use futures::stream;
use holdfast_blocks::buffer::AlignedBuf;
use holdfast_blocks::keys::block_len;
use holdfast_blocks::object::{
    Attempt, Backend, Body, Cause, NotDeleted, ObjectError, Page, PageToken, Put, PutMode, pieces,
};
use holdfast_meta::transport::channel::describe;
use holdfast_meta::transport::proxy::{self, DialError};
use holdfast_meta::{MetaApi, MetaClient};
use holdfast_proto::pb::{self, proxy_blocks_client::ProxyBlocksClient};
use parking_lot::Mutex;
use std::ops::Range;
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};
use tonic::transport::Channel;
use tonic::{Code, Status};

const BUSY_PAUSE: Duration = Duration::from_millis(100);
/// A proxy that has served nothing for so long may be cut off from the store, so the next one is tried.
const FAILING_MAX: Duration = Duration::from_secs(15);

#[derive(Debug)]
struct Connection {
    addr: String,
    /// The proxy of the stream when this connection was made.
    preferred: Option<String>,
    client: ProxyBlocksClient<Channel>,
    /// The first request that the proxy could not serve since the last one that it has served.
    failing_since: Mutex<Option<Instant>>,
}

#[derive(Debug, Default)]
struct State {
    connection: Option<Arc<Connection>>,
    /// The proxy that has failed last.
    failed: Option<String>,
}

#[derive(Debug)]
pub struct ProxyStore {
    meta: Weak<MetaClient>,
    state: Mutex<State>,
    /// One request connects, and the others wait for it.
    dialing: tokio::sync::Mutex<()>,
}

fn unsupported<T>(what: &str) -> Result<T, ObjectError> {
    Err(ObjectError::refused(format!("a token cannot {what}")))
}

impl ProxyStore {
    pub fn new(meta: &Arc<MetaClient>) -> ProxyStore {
        ProxyStore { meta: Arc::downgrade(meta), state: Mutex::default(), dialing: tokio::sync::Mutex::default() }
    }

    fn meta(&self) -> Result<Arc<MetaClient>, ObjectError> {
        self.meta.upgrade().ok_or_else(|| ObjectError::refused("the volume is closed"))
    }

    async fn connection(&self) -> Result<Arc<Connection>, ObjectError> {
        let meta = self.meta()?;
        let Some((token, proxies)) = meta.token() else { return unsupported("be missing") };
        let _turn = self.dialing.lock().await;
        let preferred = meta.leader().borrow().clone();
        let addr = {
            let state = self.state.lock();
            let is_current = |old: &&Arc<Connection>| preferred.is_none() || old.preferred == preferred;
            if let Some(connection) = state.connection.as_ref().filter(is_current) {
                return Ok(connection.clone());
            }
            choose(proxies, preferred.as_ref(), state.failed.as_ref())
        };
        match proxy::connect(&addr, token).await {
            Ok(channel) => {
                let client = ProxyBlocksClient::new(channel);
                let connection = Arc::new(Connection { addr, preferred, client, failing_since: Mutex::default() });
                *self.state.lock() = State { connection: Some(connection.clone()), failed: None };
                Ok(connection)
            }
            Err(DialError::Refused(refusal)) if refusal.is_final() => Err(ObjectError::refused(refusal)),
            Err(error) => {
                let why = format!("proxy {addr} {error}");
                self.state.lock().failed = Some(addr);
                Err(ObjectError::unavailable(why))
            }
        }
    }

    /// The next request goes to another proxy.
    fn leave(&self, connection: &Arc<Connection>) {
        let mut state = self.state.lock();
        if state.connection.take_if(|current| Arc::ptr_eq(current, connection)).is_some() {
            state.failed = Some(connection.addr.clone());
        }
    }

    fn outcome<T>(&self, connection: &Arc<Connection>, key: &str, reply: Result<T, Status>) -> Result<T, ObjectError> {
        if reply.is_ok() {
            *connection.failing_since.lock() = None;
        }
        reply.map_err(|status| self.error(connection, key, &status))
    }

    /// After a failure of the proxy or of its connection, the next request goes to another one.
    fn error(&self, connection: &Arc<Connection>, key: &str, status: &Status) -> ObjectError {
        let why = format!("proxy {}: {}", connection.addr, describe(status));
        // With a source, the error is not the proxy's answer, but that of the transport.
        match std::error::Error::source(status).is_none().then_some(status.code()) {
            Some(Code::NotFound) => ObjectError::NotFound(key.to_owned()),
            Some(Code::ResourceExhausted) => ObjectError::new(Cause::Full, why),
            // The proxy is busy, or its store is away.
            Some(Code::Aborted) => {
                let failing_for = connection.failing_since.lock().get_or_insert_with(Instant::now).elapsed();
                if failing_for >= FAILING_MAX {
                    self.leave(connection);
                }
                ObjectError::busy(why, BUSY_PAUSE)
            }
            // The store has refused the request, as it may for a moment while keys or a policy change.
            Some(Code::FailedPrecondition) => match ObjectError::new(Cause::Denied, why) {
                ObjectError::Refused(reason) => ObjectError::Unavailable(reason),
                error => error,
            },
            Some(Code::AlreadyExists | Code::InvalidArgument | Code::PermissionDenied) => ObjectError::refused(why),
            _ => {
                self.leave(connection);
                ObjectError::unavailable(why)
            }
        }
    }
}

/// The preferred proxy, or after a failure the one that follows the failed one.
fn choose(proxies: &[String], preferred: Option<&String>, failed: Option<&String>) -> String {
    let next = proxies.iter().position(|addr| Some(addr) == failed).map(|at| &proxies[(at + 1) % proxies.len()]);
    next.or(preferred).or(proxies.first()).cloned().unwrap_or_default()
}

async fn receive(connection: &Connection, request: pb::ReadBlockRequest) -> Result<Bytes, Status> {
    let len = request.to.saturating_sub(request.from) as usize;
    let attempt = Attempt::current();
    let mut parts = connection.client.clone().read(request).await?.into_inner();
    let mut bytes = AlignedBuf::with_capacity(len);
    while let Some(part) = parts.message().await? {
        if bytes.len() + part.data.len() > len {
            return Err(Status::internal("it sends more bytes than were asked for"));
        }
        attempt.progress.received(part.data.len());
        bytes.extend(&part.data, len);
    }
    Ok(bytes.freeze())
}

#[async_trait]
impl Backend for ProxyStore {
    /// The proxy computes the checksums behind the block itself. In any mode, it refuses to replace other bytes.
    async fn put(&self, key: &str, body: Body, _mode: PutMode) -> Result<Put, ObjectError> {
        let connection = self.connection().await?;
        let mut name = key.to_owned();
        let part = move |data| pb::BlockPart { key: std::mem::take(&mut name), data };
        let parts = stream::iter(pieces(vec![body.bytes], PART_BYTES, Attempt::current().progress.clone()).map(part));
        let put = connection.client.clone().put(parts).await;
        self.outcome(&connection, key, put).map(|_| Put::Stored)
    }

    async fn get(&self, key: &str, range: Option<Range<u64>>) -> Result<Bytes, ObjectError> {
        let range = range.unwrap_or_else(|| 0..block_len(key));
        let connection = self.connection().await?;
        let session = self.meta()?.session();
        let request = pb::ReadBlockRequest { session, key: key.to_owned(), from: range.start, to: range.end };
        self.outcome(&connection, key, receive(&connection, request).await)
    }

    async fn head(&self, _key: &str) -> Result<u64, ObjectError> {
        unsupported("ask for the size of an object")
    }

    /// A block that no commit names is garbage, and left to `gc`.
    async fn delete(&self, _keys: &[String]) -> Result<Option<NotDeleted>, ObjectError> {
        Ok(None)
    }

    async fn list_page(&self, _folder: &str, _token: Option<&PageToken>) -> Result<Page, ObjectError> {
        unsupported("list objects")
    }

    async fn copy(&self, _from: &str, _to: &str) -> Result<(), ObjectError> {
        unsupported("copy objects")
    }

    async fn prepare(&self) -> Result<(), ObjectError> {
        unsupported("create a volume")
    }
}
