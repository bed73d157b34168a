//! Member: serves the cache of one machine to a group, and tells the cluster that it does. A reader is told to wait
//! only as long as it would do no better elsewhere, and one that stalls loses its connection.

mod cache;
pub mod id;
mod rights;

use crate::tls::{Caller, Stream, Tls};
use crate::volume_tag;
use crate::wire::{self, HEAD_BYTES, Head, Status};
use bytes::Bytes;
use cache::MemberCache;
use futures::future::BoxFuture;
use holdfast_blocks::BlockStore;
use holdfast_blocks::buffer::AlignedBuf;
use holdfast_blocks::cache::disk::DiskCache;
use holdfast_blocks::codec::sums::crc32c;
use holdfast_blocks::group::{Request, Verb};
use holdfast_common::error::ClientError;
use holdfast_daemon::process::task;
use holdfast_data::Data;
use holdfast_meta::{MetaClient, own_creds};
use holdfast_proto::limits::GROUP_SILENCE;
use holdfast_proto::pb::{self, GroupRight, group_query::About};
use rights::Rights;
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::Semaphore;
use tokio::time::{Instant, sleep, timeout};

const CONNECTIONS_MAX: usize = 8192;
/// With fewer places left, a connection ends after its answer.
const CONNECTIONS_SPARE: usize = CONNECTIONS_MAX / 4;
const IDLE_FOR: Duration = Duration::from_secs(30);
const HANDSHAKE_WITHIN: Duration = Duration::from_secs(10);
/// For each piece of a block, which holds memory meanwhile.
const STEP_WITHIN: Duration = Duration::from_secs(2);
const PIECE_BYTES: usize = 256 << 10;
const WAIT_EVERY: Duration = Duration::from_millis(100);
/// How long this machine may keep a read waiting by itself.
const OWN_DELAY_MAX: Duration = Duration::from_millis(700);
const MEASURE_EVERY: Duration = Duration::from_secs(2);
const MEASURES_PER_RENEWAL: u32 = 30;
/// A smaller change of the capacity is not reported: each moves blocks, and makes all readers fetch the list.
const STEADY_PERCENT: u64 = 5;

/// What a member says of itself.
#[derive(Clone, Debug)]
pub struct Offer {
    pub group: String,
    pub id: u64,
    pub address: String,
    /// It also serves clients whose grant is for one directory.
    pub serves_any_grant: bool,
    /// Otherwise only the user of this process and root, for a member without TLS.
    pub serves_all_users: bool,
}

pub struct Member {
    offer: Offer,
    volume: u64,
    capacity_bytes: AtomicU64,
    disk: Arc<DiskCache>,
    meta: Arc<MetaClient>,
    data: Arc<Data>,
    tls: Tls,
    rights: Rights,
    cache: Arc<MemberCache>,
    places: Arc<Semaphore>,
}

impl Member {
    /// `data` and `store` are layers of one open volume.
    ///
    /// # Errors
    /// The cache on disk has no room.
    pub async fn new(
        offer: Offer,
        (meta, settings): (Arc<MetaClient>, &pb::VolumeSettings),
        (data, store): (Arc<Data>, BlockStore),
    ) -> Result<Arc<Member>, ClientError> {
        let full = || ClientError::Failed("the cache has no room: see --cache-size and --free-space-ratio".to_owned());
        let disk = store.disk_cache.clone().ok_or_else(full)?;
        disk.catch_up().await;
        let capacity_bytes = Some(disk.capacity().await).filter(|bytes| *bytes > 0).ok_or_else(full)?.into();
        let (rights, files) = (Rights::new(meta.clone(), offer.group.clone()), meta.clone());
        let (tls, cache) = (Tls::new(move || files.tls()), MemberCache::new(store, disk.clone()));
        let (volume, places) = (volume_tag(settings), Arc::new(Semaphore::new(CONNECTIONS_MAX)));
        let member = Member { offer, volume, capacity_bytes, disk, meta, data, tls, rights, cache, places };
        member.renew_offer().await;
        Ok(Arc::new(member))
    }

    async fn renew_offer(&self) {
        if let Err(error) = self.disk.offer(&self.offer.group).await {
            tracing::warn!(%error, "cannot write the member's size beside its cache: mounts that share it may evict blocks");
        }
    }

    /// Apart from the reports, which a disk that hangs must not delay.
    async fn follow_disks(&self) -> ! {
        loop {
            for _ in 0..MEASURES_PER_RENEWAL {
                sleep(MEASURE_EVERY).await;
                let (before, bytes) = (self.capacity_bytes.load(Relaxed), self.disk.capacity().await);
                if bytes.abs_diff(before) > before / 100 * STEADY_PERCENT {
                    tracing::info!(before, bytes, "the room on the member's disks has changed");
                    self.capacity_bytes.store(bytes, Relaxed);
                }
            }
            self.renew_offer().await;
        }
    }

    async fn tell(&self, about: fn(pb::GroupMember) -> About) -> Result<(), ClientError> {
        let Offer { group, id, address, .. } = self.offer.clone();
        let (capacity_bytes, counts) = (self.capacity_bytes.load(Relaxed), Some(self.cache.counts()));
        let about = Some(about(pb::GroupMember { id, address, capacity_bytes, counts, ..Default::default() }));
        let answer = self.meta.query(&own_creds(), pb::GroupQuery { group, about, ..Default::default() }).await?;
        self.rights.note_revocations(answer.reply.revocations);
        Ok(())
    }

    /// # Errors
    /// Those of `pb::GroupQuery`.
    pub async fn join(&self) -> Result<(), ClientError> {
        self.tell(About::Serves).await
    }

    /// Readers learn it sooner than from silence.
    pub async fn leave(&self) {
        let _ = timeout(STEP_WITHIN, self.tell(About::Leaves)).await;
    }

    /// Stays in the group. Returns why this process never can again.
    pub async fn stay(&self) -> ClientError {
        tokio::select! {
            why = self.report() => why,
            never = self.follow_disks() => never,
        }
    }

    async fn report(&self) -> ClientError {
        let mut last = Ok(());
        loop {
            sleep(GROUP_SILENCE / 5).await;
            let told = self.join().await;
            match (&told, self.meta.dead_end()) {
                (_, Some(why)) => return why,
                (Err(error), _) if last.is_ok() => {
                    tracing::warn!(%error, "cannot tell the cluster that this member serves")
                }
                _ => {}
            }
            last = told;
        }
    }

    pub async fn serve(self: Arc<Self>, listener: TcpListener) -> ! {
        loop {
            let (socket, from) = match listener.accept().await {
                Ok(accepted) => accepted,
                Err(error) => {
                    tracing::warn!(%error, "cannot accept a connection");
                    sleep(STEP_WITHIN).await;
                    continue;
                }
            };
            let (this, Ok(place)) = (self.clone(), self.places.clone().try_acquire_owned()) else { continue };
            task::spawn(async move {
                if let Err(error) = this.converse(socket).await {
                    tracing::debug!(%from, %error, "a connection has ended");
                }
                drop(place);
            });
        }
    }

    fn converse(&self, socket: TcpStream) -> BoxFuture<'_, io::Result<()>> {
        Box::pin(async move {
            let is_served = self.offer.serves_all_users || holdfast_daemon::net::local_user::is_own_or_root(&socket)?;
            let (mut stream, caller) = timeout(HANDSHAKE_WITHIN, self.tls.accept(socket)).await??;
            loop {
                let mut bytes = [0; HEAD_BYTES];
                timeout(IDLE_FOR, stream.read_exact(&mut bytes)).await??;
                if !is_served {
                    return send(&mut stream, &[Status::Denied as u8], &[]).await;
                }
                let head =
                    Head::decode(&bytes).filter(|head| head.volume == self.volume).ok_or(io::ErrorKind::InvalidData)?;
                let answer = self.answer(&mut stream, &caller, head).await?;
                match &answer {
                    Ok(bytes) => send(&mut stream, &wire::yes(bytes), bytes).await?,
                    Err(status) => send(&mut stream, &[*status as u8], &[]).await?,
                }
                if answer.is_err_and(|status| status != Status::No)
                    || self.places.available_permits() < CONNECTIONS_SPARE
                {
                    return Ok(());
                }
            }
        })
    }

    async fn answer(&self, stream: &mut Stream, caller: &Caller, head: Head) -> io::Result<Result<Bytes, Status>> {
        let Request { verb, name, .. } = &head.request;
        if !matches!(verb, Verb::Put(_)) {
            // Nobody reads what a warmup waits for.
            let is_patient = matches!(verb, Verb::Warm | Verb::Forget);
            return self.while_waiting(stream, is_patient, self.work(caller, &head.request)).await;
        }
        let admitted = async { self.check(caller, GroupRight::Write).await.and(Ok(self.cache.share(head.body.0))) };
        let share = match self.while_waiting(stream, false, async { admitted.await?.await }).await? {
            Ok(share) => share,
            Err(status) => return Ok(Err(status)),
        };
        let mut body = AlignedBuf::for_reading(head.body.0 as usize);
        for piece in body.as_mut_slice().chunks_mut(PIECE_BYTES) {
            timeout(STEP_WITHIN, stream.read_exact(piece)).await??;
        }
        if crc32c(body.as_slice()) != head.body.1 {
            return Ok(Err(Status::No));
        }
        self.cache.put(*name, body.freeze(), share);
        Ok(Ok(Bytes::new()))
    }

    async fn while_waiting<T>(
        &self,
        stream: &mut Stream,
        is_patient: bool,
        work: impl Future<Output = Result<T, Status>>,
    ) -> io::Result<Result<T, Status>> {
        let (mut work, mut excused) = (std::pin::pin!(work), Instant::now());
        loop {
            if let Ok(done) = timeout(WAIT_EVERY, &mut work).await {
                return Ok(done);
            }
            if is_patient || self.cache.waits_for_store() {
                excused = Instant::now();
            } else if excused.elapsed() >= OWN_DELAY_MAX {
                return Ok(Err(Status::Unable));
            }
            send(stream, &[Status::Wait as u8], &[]).await?;
        }
    }

    async fn check(&self, caller: &Caller, needed: GroupRight) -> Result<(), Status> {
        let right = self.rights.of(caller).await.ok_or(Status::Unable)?;
        if right >= needed { Ok(()) } else { Err(Status::Denied) }
    }

    async fn work(&self, caller: &Caller, Request { verb, name, shown }: &Request) -> Result<Bytes, Status> {
        self.check(caller, if self.offer.serves_any_grant { GroupRight::Directory } else { GroupRight::Read }).await?;
        if let (Some(shown), Verb::Get | Verb::GetRange(_) | Verb::Warm) = (shown, verb) {
            self.data.learn_origin(name.slice_id, *shown).await.map_err(|_| Status::No)?;
        }
        let is_done = match verb {
            Verb::Get => return self.cache.get(*name, None).await,
            Verb::GetRange(range) => return self.cache.get(*name, Some(range.clone())).await,
            Verb::Has(range) => self.cache.has(*name, range.clone()).await,
            Verb::Warm => self.cache.warm(*name).await?,
            Verb::Forget => {
                self.cache.forget(*name).await;
                true
            }
            Verb::Put(_) => false,
        };
        if is_done { Ok(Bytes::new()) } else { Err(Status::No) }
    }
}

async fn send(stream: &mut Stream, first: &[u8], bytes: &[u8]) -> io::Result<()> {
    for piece in [first].into_iter().chain(bytes.chunks(PIECE_BYTES)) {
        timeout(STEP_WITHIN, stream.write_all(piece)).await??;
    }
    timeout(STEP_WITHIN, stream.flush()).await?
}
