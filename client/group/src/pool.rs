//! Pool: the connections of one reader, and one exchange with a member. An exchange ends soon after its member has
//! fallen silent, or has become much slower than a store.

use crate::tls::{Stream, Tls};
use crate::wire::{Head, Status};
use bytes::Bytes;
use holdfast_blocks::buffer::AlignedBuf;
use holdfast_blocks::codec::sums::crc32c;
use holdfast_blocks::group::Verb;
use holdfast_proto::pb;
use parking_lot::Mutex;
use std::collections::VecDeque;
use std::io::{self, ErrorKind};
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::time::{Instant, timeout};

/// Connections that wait for a request, to all members together. Members close theirs later than this.
const IDLE_MAX: usize = 256;
const IDLE_FOR: Duration = Duration::from_secs(20);
/// Bytes a second, of all exchanges together: one that shares the reader's line with others is not slow.
const RATE_MIN: f64 = 4e6;
/// No member is waited for longer, whatever it says.
const EXCHANGE_MAX: Duration = Duration::from_secs(60);
const TICK: Duration = Duration::from_millis(20);
const CLOSED: [ErrorKind; 3] = [ErrorKind::UnexpectedEof, ErrorKind::BrokenPipe, ErrorKind::ConnectionReset];
const PIECE_BYTES: usize = 64 << 10;

struct Idle {
    address: String,
    stream: Stream,
    since: Instant,
}

pub struct Pool {
    tls: Tls,
    /// The oldest is first.
    idle: Mutex<VecDeque<Idle>>,
    moved_bytes: AtomicU64,
}

fn late(why: &str) -> io::Error {
    io::Error::new(ErrorKind::TimedOut, why)
}

async fn within<T>(patience: Duration, step: impl Future<Output = io::Result<T>>) -> io::Result<T> {
    watch(patience, step).await.ok_or_else(|| late("it does not answer"))?
}

/// As `timeout`, but counts ticks. So the time in which this process has stood still is not held against a member.
async fn watch<T>(patience: Duration, work: impl Future<Output = T>) -> Option<T> {
    let mut work = std::pin::pin!(work);
    for _ in 0..patience.as_millis() / TICK.as_millis() {
        if let Ok(done) = timeout(TICK, &mut work).await {
            return Some(done);
        }
    }
    None
}

impl Pool {
    pub fn new(tls: Tls) -> Pool {
        Pool { tls, idle: Mutex::default(), moved_bytes: AtomicU64::new(0) }
    }

    /// None: the member says no. `patience`: for how long it may be silent.
    pub async fn ask(&self, member: &pb::GroupMember, head: &Head, patience: Duration) -> io::Result<Option<Bytes>> {
        let ask = async |idle: Option<Stream>| {
            let stream = match idle {
                Some(stream) => stream,
                None => within(patience, self.tls.connect(&member.address, &member.identity)).await?,
            };
            self.exchange(stream, &member.address, head, patience).await
        };
        match ask(self.take(&member.address)).await {
            // A member closes connections that are idle, and those of a reader that has stood still.
            Err(error) if CLOSED.contains(&error.kind()) => ask(None).await,
            result => result,
        }
    }

    fn take(&self, address: &str) -> Option<Stream> {
        let mut idle = self.idle.lock();
        while idle.pop_front_if(|oldest| oldest.since.elapsed() > IDLE_FOR).is_some() {}
        let at = idle.iter().rposition(|idle| idle.address == address)?;
        idle.remove(at).map(|idle| idle.stream)
    }

    async fn exchange(
        &self,
        mut stream: Stream,
        address: &str,
        head: &Head,
        patience: Duration,
    ) -> io::Result<Option<Bytes>> {
        let answer = timeout(EXCHANGE_MAX, self.talk(&mut stream, head, patience)).await;
        let answer = answer.map_err(|_| late("it does not answer"))??;
        let mut idle = self.idle.lock();
        idle.push_back(Idle { address: address.to_owned(), stream, since: Instant::now() });
        if idle.len() > IDLE_MAX {
            idle.pop_front();
        }
        Ok(answer)
    }

    async fn talk(&self, stream: &mut Stream, head: &Head, patience: Duration) -> io::Result<Option<Bytes>> {
        self.at_pace(patience, self.send(stream, head, patience)).await?;
        loop {
            match Status::of(within(patience, stream.read_u8()).await?) {
                Some(Status::Wait) => {}
                Some(Status::Yes) => {
                    return self.at_pace(patience, self.receive(stream, head, patience)).await.map(Some);
                }
                Some(Status::No) => return Ok(None),
                Some(Status::Unable) => return Err(io::Error::other("it is overloaded, or cannot reach the store")),
                Some(Status::Denied) => {
                    return Err(io::Error::other("it refuses this client's grant or, without TLS, its user"));
                }
                None => return Err(io::Error::other("it speaks another protocol")),
            }
        }
    }

    async fn at_pace<T>(&self, patience: Duration, transfer: impl Future<Output = io::Result<T>>) -> io::Result<T> {
        let mut transfer = std::pin::pin!(transfer);
        loop {
            let before = self.moved_bytes.load(Relaxed);
            if let Some(done) = watch(patience, &mut transfer).await {
                return done;
            }
            if ((self.moved_bytes.load(Relaxed) - before) as f64) < RATE_MIN * patience.as_secs_f64() {
                return Err(late("it is too slow"));
            }
        }
    }

    async fn send(&self, stream: &mut Stream, head: &Head, patience: Duration) -> io::Result<()> {
        stream.write_all(&head.encode()).await?;
        if let Verb::Put(body) = &head.request.verb {
            for piece in body.bytes.chunks(PIECE_BYTES).chain([&body.tail[..]]) {
                within(patience, stream.write_all(piece)).await?;
                self.moved_bytes.fetch_add(piece.len() as u64, Relaxed);
            }
        }
        stream.flush().await
    }

    async fn receive(&self, stream: &mut Stream, head: &Head, patience: Duration) -> io::Result<Bytes> {
        let (len, sum) = (stream.read_u32_le().await?, stream.read_u32_le().await?);
        if !head.is_answer(len) {
            return Err(io::Error::other("its answer has a wrong length"));
        }
        let mut bytes = AlignedBuf::for_reading(len as usize);
        for piece in bytes.as_mut_slice().chunks_mut(PIECE_BYTES) {
            let len = within(patience, stream.read_exact(piece)).await?;
            self.moved_bytes.fetch_add(len as u64, Relaxed);
        }
        let is_whole = crc32c(bytes.as_slice()) == sum;
        is_whole.then(|| bytes.freeze()).ok_or_else(|| io::Error::other("its answer came damaged"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::wire::{self, HEAD_BYTES};
    use holdfast_blocks::group::Request;
    use holdfast_blocks::keys::BlockName;

    const PATIENCE: Duration = Duration::from_millis(600);
    const LEN: usize = 1 << 20;

    /// What a reader makes of a member that sends these pieces with a pause before each, and after how long.
    async fn hear(pieces: Vec<Vec<u8>>, pause_ms: u64) -> (Result<Option<usize>, String>, Duration) {
        let (ours, mut theirs) = tokio::io::duplex(2 * LEN);
        tokio::spawn(async move {
            theirs.read_exact(&mut [0; HEAD_BYTES]).await?;
            for piece in pieces {
                tokio::time::sleep(Duration::from_millis(pause_ms)).await;
                theirs.write_all(&piece).await?;
            }
            std::future::pending::<io::Result<()>>().await
        });
        let request =
            Request { verb: Verb::Get, name: BlockName { slice_id: 1, index: 0, len: LEN as u32 }, shown: None };
        let (pool, began) = (Pool::new(Tls::new(|| None)), Instant::now());
        let heard = pool.exchange(Box::new(ours), "m:1", &Head { volume: 1, request, body: (0, 0) }, PATIENCE).await;
        assert_eq!(pool.take("m:1").is_some(), heard.is_ok());
        (heard.map(|bytes| bytes.map(|bytes| bytes.len())).map_err(|error| error.to_string()), began.elapsed())
    }

    #[tokio::test(start_paused = true)]
    async fn a_member_is_waited_for_while_it_works_and_left_when_it_is_silent_slow_or_wrong() {
        let (block, waits) = (vec![7; LEN], |count| vec![vec![Status::Wait as u8]; count]);
        let whole = [wire::yes(&block), block.clone()].concat();
        assert_eq!(hear([waits(50), vec![whole.clone()]].concat(), 100).await.0, Ok(Some(LEN)));
        assert_eq!(hear(vec![vec![Status::No as u8]], 0).await.0, Ok(None));
        assert_eq!(hear(Vec::new(), 0).await, (Err("it does not answer".into()), PATIENCE));
        assert_eq!(hear(waits(1000), 100).await, (Err("it does not answer".into()), EXCHANGE_MAX));
        let (slow, took) = hear(whole.chunks(PIECE_BYTES).map(<[u8]>::to_vec).collect(), 100).await;
        assert!(slow == Err("it is too slow".into()) && took < Duration::from_secs(1));
        let (damaged, short) = ([wire::yes(&block), vec![8; LEN]], [wire::yes(&block[1..]), block]);
        assert_eq!(hear(damaged.into(), 0).await.0, Err("its answer came damaged".into()));
        assert_eq!(hear(short.into(), 0).await.0, Err("its answer has a wrong length".into()));
    }
}
