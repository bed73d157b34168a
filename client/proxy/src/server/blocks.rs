//! Reads and puts blocks for a token. It reads only bytes that a file of its directory shows, and the blocks of its own
//! live sessions. It puts only those blocks, and never replaces an object.
//!
//! The holder repeats a failed request, and the proxy does not. So nobody holds memory while waiting for the store.

use super::holder::{ANSWER_LASTS, Holder};
use super::memory::Loan;
use super::{Proxy, count_refusal, unavailable};
use crate::PART_BYTES;
use bytes::Bytes;
use futures::{FutureExt, stream};
use holdfast_blocks::buffer::AlignedBuf;
use holdfast_blocks::codec::sums;
use holdfast_blocks::keys::BlockName;
use holdfast_blocks::object::{ObjectError, Priority, Put};
use holdfast_blocks::{BlockError, Flaw, Retries};
use holdfast_common::Ino;
use holdfast_common::error::ClientError;
use holdfast_common::lru::Lru;
use holdfast_common::metrics::PROXY_BYTES;
use holdfast_daemon::process::task;
use holdfast_meta::MetaApi;
use holdfast_proto::limits::CHUNK_BYTES;
use holdfast_proto::mask::Placement;
use holdfast_proto::pb;
use holdfast_proto::pb::proxy_blocks_server::ProxyBlocks;
use holdfast_proto::slice_id;
use parking_lot::Mutex;
use prost::Message;
use std::ops::Range;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::sync::oneshot;
use tokio_util::sync::CancellationToken;
use tonic::{Code, Request, Response, Status, Streaming};

/// For each part of a block. A client that stalls must not keep the proxy's memory.
const PART_TIMEOUT: Duration = Duration::from_secs(30);
/// A smaller block counts as so much, which also bounds the number of objects and of requests.
const BLOCK_BYTES_CHARGED_MIN: u32 = 16 << 10;
/// The answer about a file may go on for so many bytes, if that adds few pieces.
const AHEAD_BYTES: u64 = 16 * CHUNK_BYTES as u64;
const SHOWN_BYTES_MAX: usize = 32 << 20;

/// A token, its session, and an inode.
type OpenFile = (String, u64, u64);

/// The cluster's last answer about each file, and when it was asked.
pub struct Shown(Mutex<Lru<OpenFile, (Instant, Vec<pb::Piece>)>>);

impl Shown {
    pub fn new() -> Shown {
        Shown(Mutex::new(Lru::new(SHOWN_BYTES_MAX)))
    }

    /// The pieces that show a placement in a range of its file. None: the session may not read that.
    async fn pieces(
        &self,
        holder: &Holder,
        session: u64,
        placement: Placement,
        range: &Range<u64>,
    ) -> Result<Option<Vec<pb::Piece>>, Status> {
        let key = (holder.id.clone(), session, placement.ino);
        if let Some((asked, pieces)) = self.0.lock().get(&key)
            && asked.elapsed() < ANSWER_LASTS
            && let Some(found) = placement.shown_by(pieces, range)
        {
            return Ok(Some(found));
        }
        let asked = Instant::now();
        let ahead = range.end.saturating_add(AHEAD_BYTES);
        let ino = placement.ino;
        let query = pb::ProxyQuery { session, ino, from: range.start, to: range.end, ahead, ..Default::default() };
        let Some(reply) = holder.ask(query).await? else { return Ok(None) };
        let found = placement.shown_by(&reply.pieces, range);
        let weight = reply.encoded_len() + size_of_val(&reply.pieces[..]);
        self.0.lock().insert_weighed(key, (asked, reply.pieces), weight);
        Ok(found)
    }
}

/// Waits until the token and the proxy have memory for a block.
async fn room(proxy: &Proxy, holder: &Holder, len: u32) -> Loan {
    proxy.memory.borrow(&holder.id, len.max(BLOCK_BYTES_CHARGED_MIN) as usize).await
}

/// The bytes of a block in the bucket. None: it is missing or damaged.
async fn stored(proxy: &Proxy, name: BlockName) -> Result<Option<Bytes>, ObjectError> {
    match proxy.bucket.get(name).await {
        Ok(object) => Ok(Flaw::check(name, None, &object).ok()),
        Err(BlockError::Flawed(..)) => Ok(None),
        Err(BlockError::Store(error)) => Err(error),
    }
}

/// The checksum of a block of the token's own session. None: the bucket lacks it.
pub async fn checksum(proxy: &Proxy, holder: &Holder, name: BlockName) -> Result<Option<u32>, Status> {
    if let Some(known) = proxy.checksums.lock().get(&name) {
        return Ok(Some(*known));
    }
    let _room = room(proxy, holder, name.len).await;
    // Any failure ends the holder's stream, so this read keeps its retries. A refusal does not show that the block is
    // missing, and must not cost the commit.
    let block = stored(proxy, name).await.map_err(|error| unavailable("read a block back", &error))?;
    let found = block.map(|block| sums::crc32c(&block));
    Ok(found.inspect(|crc32c| proxy.checksums.lock().insert(name, *crc32c)))
}

/// Whether the store refuses a conditional put of an object that exists. It is tried until it has answered once.
pub(crate) async fn takes_writers(proxy: Arc<Proxy>) -> Result<bool, ObjectError> {
    let try_store = || async {
        let keeps = proxy.bucket.keeps_conditions(proxy.meta.session()).await?;
        if !keeps {
            tracing::warn!("tokens that write are refused, because the object store has no conditional PUT");
        }
        Ok(keeps)
    };
    proxy.takes_writers.get_or_try_init(try_store).await.copied()
}

#[derive(Clone)]
pub struct Blocks {
    pub proxy: Arc<Proxy>,
    pub holder: Arc<Holder>,
    /// Closes the connection of the call.
    pub connection: CancellationToken,
}

/// Tells the holder what to do about a failure of the store: wait, repeat the request for one round, or fail.
fn store_error(action: &'static str, error: &ObjectError) -> Status {
    if error.is_full() {
        return Status::resource_exhausted("the object store has no room");
    }
    let code = if error.is_outage() {
        Code::Aborted
    } else if error.is_retryable() {
        Code::FailedPrecondition
    } else {
        Code::PermissionDenied
    };
    Status::new(code, unavailable(action, error).message())
}

/// The bucket takes each refusal of a conditional put for final. But keys or a policy may be changing, and expired
/// credentials or a wrong clock are an outage.
fn put_error(error: ObjectError) -> Status {
    let is_from_store = error.cause().is_some();
    let error = match error {
        ObjectError::Refused(reason) if is_from_store => ObjectError::Unavailable(reason),
        error => error,
    };
    store_error("store a block", &error)
}

/// The same answer for all causes, so that it tells nothing about what the token may not see.
fn not_shown() -> Status {
    count_refusal("read");
    Status::not_found("the token's directory has no file that shows these bytes")
}

fn refuse_put(status: Status) -> Status {
    count_refusal("put");
    status
}

async fn next_part(parts: &mut Streaming<pb::BlockPart>) -> Result<Option<pb::BlockPart>, Status> {
    let part = tokio::time::timeout(PART_TIMEOUT, parts.message()).await;
    part.map_err(|_| Status::deadline_exceeded("the block comes too slowly"))?
}

impl Blocks {
    async fn is_own(&self, name: BlockName) -> Result<bool, Status> {
        let block_bytes = self.proxy.block_bytes;
        let is_possible = (1..=block_bytes).contains(&name.len) && name.index < CHUNK_BYTES / block_bytes;
        Ok(is_possible && self.holder.has_session(slice_id::session(name.slice_id)).await?)
    }

    async fn read_shown(&self, session: u64, placement: Placement, range: Range<u64>) -> Result<Vec<Bytes>, Status> {
        let range = placement.in_file(&range).ok_or_else(not_shown)?;
        let pieces = self.proxy.shown.pieces(&self.holder, session, placement, &range).await?.ok_or_else(not_shown)?;
        match self.proxy.data.read_pieces(Ino::new(placement.ino), pieces, range).await {
            Ok(bytes) => Ok(bytes),
            // The file may have changed since. The client asks for its pieces again.
            Err(error @ ClientError::Damaged(_)) => {
                tracing::warn!(token = self.holder.id, ino = placement.ino, %error, "a block is damaged or gone");
                Err(not_shown())
            }
            Err(ClientError::Object(error)) => Err(store_error("read a block", &error)),
            Err(error) => Err(unavailable("read a block", &error)),
        }
    }

    /// The client has the checksum of such a block, and verifies it.
    async fn read_own(&self, name: BlockName, range: Range<u64>) -> Result<Vec<Bytes>, Status> {
        if range.start >= name.len.into() || !self.is_own(name).await? {
            return Err(not_shown());
        }
        match self.proxy.bucket.get_range(name, range, Priority::Demand).await {
            Ok(bytes) => Ok(vec![bytes]),
            Err(BlockError::Flawed(..)) => Err(not_shown()),
            Err(BlockError::Store(error)) => Err(store_error("read a block", &error)),
        }
    }

    async fn fetch(self, request: pb::ReadBlockRequest) -> Result<Vec<Bytes>, Status> {
        let pb::ReadBlockRequest { session, key, from, to } = request;
        match (Placement::parse(&key), BlockName::parse(&key)) {
            (Some(placement), _) => self.read_shown(session, placement, from..to).await,
            (None, Some(name)) => self.read_own(name, from..to).await,
            (None, None) => Err(not_shown()),
        }
    }

    async fn check_store(&self) -> Result<(), Status> {
        if !takes_writers(self.proxy.clone()).await.map_err(put_error)? {
            return Err(refuse_put(Status::permission_denied("the object store has no conditional PUT")));
        }
        Ok(())
    }

    async fn store(&self, name: BlockName, block: Bytes) -> Result<(), Status> {
        let charged = name.len.max(BLOCK_BYTES_CHARGED_MIN).into();
        if !self.holder.uploads.lock().begin_put(name, charged, Instant::now()) {
            self.holder.report_refused_upload().await;
            let why = "the token may upload ten times its capacity in an hour: `holdfast token extend --capacity` allows more";
            return Err(refuse_put(Status::resource_exhausted(why)));
        }
        let (body, crc32c) = sums::seal(block.clone());
        let put = self.proxy.bucket.put_new(name, body).await;
        if put.as_ref().is_err_and(ObjectError::is_refusal) {
            self.holder.uploads.lock().refund(name);
        }
        if put.map_err(put_error)? == Put::Exists {
            self.compare(name, &block).await?;
        }
        self.holder.uploads.lock().end_put(name);
        self.proxy.checksums.lock().insert(name, crc32c);
        metrics::counter!(PROXY_BYTES, "op" => "put").increment(name.len.into());
        Ok(())
    }

    /// A put that has found an object succeeds if the bytes are equal.
    async fn compare(&self, name: BlockName, block: &Bytes) -> Result<(), Status> {
        match stored(&self.proxy, name).await.map_err(|error| store_error("read a block back", &error))? {
            Some(old) if old == block => Ok(()),
            Some(_) => Err(refuse_put(Status::already_exists("the block exists, with other bytes"))),
            None => Err(Status::aborted("another put of this block is under way")),
        }
    }
}

/// Each part but the last must be full, so that a trickle cannot keep the memory.
async fn receive(first: pb::BlockPart, mut parts: Streaming<pb::BlockPart>, len: usize) -> Result<Bytes, Status> {
    let mut block = AlignedBuf::with_capacity(len);
    let mut next = Some(first);
    while let Some(part) =
        next.take_if(|part| part.data.len() == PART_BYTES.min(len - block.len()) && block.len() < len)
    {
        block.extend(&part.data, len);
        next = next_part(&mut parts).await?;
    }
    if next.is_some() || block.len() != len {
        return Err(refuse_put(Status::invalid_argument("the parts do not add up to the length in the key")));
    }
    Ok(block.freeze())
}

#[tonic::async_trait]
impl ProxyBlocks for Blocks {
    type ReadStream = stream::Iter<std::vec::IntoIter<Result<pb::BlockPart, Status>>>;

    /// The response has its `Arc<Loan>` as an extension. The caller keeps that until the bytes are sent.
    async fn read(&self, request: Request<pb::ReadBlockRequest>) -> Result<Response<Self::ReadStream>, Status> {
        let request = request.into_inner();
        let len = u32::try_from(request.to.saturating_sub(request.from)).unwrap_or(0);
        if !(1..=self.proxy.block_bytes).contains(&len) {
            return Err(Status::invalid_argument("a read has at least a byte, and at most a block"));
        }
        // A whole block may be fetched for a part of it.
        let loan = room(&self.proxy, &self.holder, len.max(self.proxy.block_bytes / 4)).await;
        // A task keeps the loan during the fetch, also if the client resets its call.
        let (done, fetched) = oneshot::channel();
        let fetch = Retries::ByCaller.scope(self.clone().fetch(request).boxed());
        task::spawn(async move { drop(done.send((fetch.await, loan))) });
        let (runs, loan) = fetched.await.map_err(|error| unavailable("read a block", &error))?;
        let mut parts = Vec::new();
        for mut run in runs? {
            metrics::counter!(PROXY_BYTES, "op" => "read").increment(run.len() as u64);
            while !run.is_empty() {
                parts.push(Ok(pb::BlockPart { key: String::new(), data: run.split_to(run.len().min(PART_BYTES)) }));
            }
        }
        // Only the end of the connection frees bytes that HTTP/2 has queued.
        loan.await_client(self.connection.clone());
        let mut response = Response::new(stream::iter(parts));
        response.extensions_mut().insert(Arc::new(loan));
        Ok(response)
    }

    async fn put(&self, request: Request<Streaming<pb::BlockPart>>) -> Result<Response<pb::PutBlockReply>, Status> {
        let denied = || refuse_put(Status::permission_denied("a token puts only the blocks of its live sessions"));
        if !self.holder.writes() {
            return Err(denied());
        }
        let _place = self.holder.puts.try_acquire().map_err(|_| Status::aborted("has too many puts of this token"))?;
        let mut parts = request.into_inner();
        let first = next_part(&mut parts).await?.unwrap_or_default();
        let name = match BlockName::parse(&first.key) {
            Some(name) if self.is_own(name).await? => name,
            _ => return Err(denied()),
        };
        Retries::ByCaller.scope(self.check_store().boxed()).await?;
        let loan = room(&self.proxy, &self.holder, name.len).await;
        let taken_back = CancellationToken::new();
        loan.await_client(taken_back.clone());
        let block = taken_back.run_until_cancelled(receive(first, parts, name.len as usize)).await;
        let block = block.ok_or_else(|| Status::aborted("the block comes too slowly for a busy proxy"))??;
        loan.await_store();
        Retries::ByCaller.scope(self.store(name, block).boxed()).await?;
        Ok(Response::new(pb::PutBlockReply {}))
    }
}
