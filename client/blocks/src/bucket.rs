//! Bucket: the blocks of a volume in its object store. It hides from everybody above how they are named and stored.
//! Those of some slices are compressed or encrypted, and have a header (codec/frames.rs): the id of the slice says so.
//! JuiceFS has compressed and encrypted whole blocks, and may have named them differently.

mod exclusive;
mod nearer;

use crate::codec::cipher::{Cipher, fresh_salt};
use crate::codec::formats::Formats;
use crate::codec::frames::{self, Header};
use crate::codec::key::{KeyError, KeyFile};
use crate::codec::sums::PART_BYTES;
use crate::error::{BlockError, Flaw};
use crate::group::Group;
use crate::keys::{BLOCKS_PREFIX, BlockName, volume_prefix};
use crate::object::rates::Rates;
use crate::object::rotation::Rotation;
use crate::object::{self, Body, Extent, ObjectError, Priority, Put, Store, aside, cut};
use bytes::Bytes;
use holdfast_common::error::ClientError;
use holdfast_common::lru::Lru;
use holdfast_proto::{pb, slice_id};
use nearer::Nearer;
use parking_lot::Mutex;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

/// Headers that are remembered for random reads. Each takes about 600 bytes.
const HEADERS_MAX: usize = 1 << 14;
/// More than a mount has unsaved blocks.
const CONTESTED_MAX: usize = 1 << 16;

/// Its clones are the same bucket.
#[derive(Clone, Debug)]
pub struct Bucket {
    objects: Store,
    /// None: each object is its block, whatever the id of its slice says.
    formats: Option<Formats>,
    /// None: the volume is not encrypted. Blocks can be listed and deleted without a key.
    cipher: Result<Option<Arc<Cipher>>, KeyError>,
    headers: Arc<Mutex<Lru<BlockName, Arc<Header>, HEADERS_MAX>>>,
    /// Blocks whose put has found an object.
    contested: Arc<Mutex<Lru<BlockName, exclusive::Owner, CONTESTED_MAX>>>,
    /// Sources of imports keep to them too.
    pub(crate) rates: Arc<Rates>,
    /// Stands before it, and before those sources. Only `BlockStore` asks it.
    pub(crate) group: Option<Arc<dyn Group>>,
    /// Only reads of blocks go there.
    replica: Option<Arc<Nearer>>,
    /// Knows the role of the credentials. None: they never change.
    rotation: Option<Arc<Rotation>>,
    pub(crate) outlasts_outages: bool,
    /// When each transfer began that waits for the store.
    pub(crate) block_waits: Arc<Mutex<std::collections::BTreeSet<std::time::Instant>>>,
}

/// An object of a listing.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Listed {
    /// With its size, as `Bucket::size` tells it.
    Block(BlockName, u64),
    /// Its key is not the name of a block.
    Other(String, u64),
}

/// How a block is stored.
#[derive(Clone, Copy, Debug)]
enum Kind {
    Plain,
    Framed,
    /// JuiceFS has compressed or encrypted it.
    Juicefs,
}

/// A bucket that neither compresses nor encrypts.
impl From<Store> for Bucket {
    fn from(objects: Store) -> Bucket {
        Bucket {
            objects,
            formats: None,
            cipher: Ok(None),
            headers: Arc::default(),
            contested: Arc::default(),
            rates: Arc::default(),
            group: None,
            replica: None,
            rotation: None,
            outlasts_outages: false,
            block_waits: Arc::default(),
        }
    }
}

impl Bucket {
    pub fn new(objects: Store, formats: Formats, cipher: Result<Option<Arc<Cipher>>, KeyError>) -> Bucket {
        Bucket { formats: Some(formats), cipher, ..objects.into() }
    }

    /// Opens the bucket of a volume, without any request. What is wrong with the key shows in `cipher`, and when a
    /// block needs it.
    ///
    /// # Errors
    /// `Usage`, if a setting is wrong. The message says how to write it.
    pub fn open(settings: &pb::VolumeSettings, key: &KeyFile, rates: Arc<Rates>) -> Result<Bucket, ClientError> {
        Bucket::open_rotating(settings, key, rates, None)
    }

    /// The same, with a source of new credentials.
    ///
    /// # Errors
    /// As `open`.
    pub fn open_rotating(
        settings: &pb::VolumeSettings,
        key: &KeyFile,
        rates: Arc<Rates>,
        rotation: Option<&Arc<Rotation>>,
    ) -> Result<Bucket, ClientError> {
        let storage = settings.storage.clone().unwrap_or_default();
        let objects = object::open_rotating(&storage, &volume_prefix(settings), rates.clone(), rotation)?;
        let formats = Formats::of(&storage).map_err(ClientError::Usage)?;
        let rotation = rotation.cloned();
        Ok(Bucket { rates, rotation, ..Bucket::new(objects, formats, Cipher::open(&storage, key)) })
    }

    /// Reads blocks from these objects first.
    pub fn read_first(&mut self, objects: Store) {
        self.replica = Some(Arc::new(Nearer::new(self.in_store(objects))));
    }

    /// The same blocks in another store.
    pub fn in_store(&self, objects: Store) -> Bucket {
        Bucket { formats: self.formats, cipher: self.cipher.clone(), ..objects.into() }
    }

    /// False with the keys of a reader or writer.
    pub(crate) fn may_delete(&self) -> bool {
        self.rotation.as_ref().is_none_or(|rotation| !rotation.is_limited())
    }

    /// For how long a mount should look again for a block that has just been missing. Keys that may not list cannot
    /// tell a missing object from a denial, and a denial gets one round of retries.
    pub fn denial_wait(&self) -> Duration {
        let rotation = self.rotation.as_ref().filter(|_| self.outlasts_outages);
        rotation.map_or(Duration::ZERO, |rotation| rotation.denial_wait())
    }

    /// As `Store::read_time`, of the slower bucket that was read.
    pub(crate) fn read_time(&self, len: u64) -> Option<Duration> {
        self.objects.read_time(len).max(self.replica.as_ref().and_then(|replica| replica.bucket.read_time(len)))
    }

    /// All objects below the volume's prefix, as they are stored.
    pub fn objects(&self) -> &Store {
        &self.objects
    }

    /// None: the volume is not encrypted.
    ///
    /// # Errors
    /// The key is missing or wrong.
    pub fn cipher(&self) -> Result<Option<Arc<Cipher>>, KeyError> {
        self.cipher.clone()
    }

    /// The key of a block's object.
    pub fn key(&self, name: BlockName) -> String {
        self.formats().key_in_store(name)
    }

    /// Puts a block without a condition.
    pub async fn replace(&self, name: BlockName, body: Body) -> Result<(), ObjectError> {
        self.objects.put_body(&self.key(name), self.encode(name, body).await?).await
    }

    /// Whether the store refuses to replace an object if a put says so. Some ignore that, and some lack it.
    ///
    /// # Errors
    /// The store is away or full, or refuses any put.
    pub async fn keeps_conditions(&self, session: u64) -> Result<bool, ObjectError> {
        // No slice has the counter 0. So the block is garbage, which `gc` finds if these keys may not delete.
        let name = BlockName { slice_id: holdfast_proto::slice_id::new(session, 0), index: 0, len: 1 };
        let body = || Body::from(Bytes::from_static(&[0]));
        let is_stored = async || self.put_new(name, body()).await.map(|put| put == Put::Stored);
        let replaces = async { Ok::<_, ObjectError>(is_stored().await? && is_stored().await?) };
        let keeps = match replaces.await {
            Ok(replaces) => !replaces,
            Err(error) if error.is_outage() || error.is_full() => return Err(error),
            // The condition is the reason only if a plain put succeeds between two refusals.
            Err(_) => {
                self.objects.put_body(&self.key(name), body()).await?;
                match self.put_new(name, body()).await {
                    Err(error) if error.is_outage() || error.is_full() => return Err(error),
                    put => put == Ok(Put::Exists),
                }
            }
        };
        let _ = self.delete(name).await;
        Ok(keeps)
    }

    /// As `Store::put_new`.
    pub async fn put_new(&self, name: BlockName, body: Body) -> Result<Put, ObjectError> {
        self.objects.put_new(&self.key(name), self.encode(name, body).await?).await
    }

    async fn encode(&self, name: BlockName, body: Body) -> Result<Body, ObjectError> {
        let formats = self.formats();
        let object = match self.kind(name) {
            Kind::Framed if !body.is_empty() => {
                let cipher = self.needed_cipher()?;
                aside(move || {
                    let seal = cipher.as_deref().map(|cipher| (cipher, name));
                    frames::encode(&body, formats.codec, seal, fresh_salt())
                })
                .await?
            }
            Kind::Juicefs if formats.juicefs_sealed => Err(format!("only JuiceFS can encrypt {name}")),
            Kind::Juicefs => aside(move || frames::pack_whole(formats.juicefs_codec, &body.bytes)).await?,
            Kind::Plain | Kind::Framed => return Ok(body),
        };
        Ok(Bytes::from(object.map_err(ObjectError::refused)?).into())
    }

    /// A block, and the checksums behind it if it has some. They are not checked here.
    pub async fn get(&self, name: BlockName) -> Result<Bytes, BlockError> {
        self.get_as(name, false, Priority::Demand).await
    }

    /// `was_damaged`: an earlier read has given wrong bytes, so a replica is the last choice.
    pub(crate) async fn get_as(
        &self,
        name: BlockName,
        was_damaged: bool,
        priority: Priority<'_>,
    ) -> Result<Bytes, BlockError> {
        let Some(replica) = &self.replica else { return self.get_here(name, priority).await };
        let near = replica.bucket.get_here(name, priority);
        Box::pin(replica.read(name, was_damaged, near, self.get_here(name, priority))).await
    }

    /// The object of a block as it is stored, for another bucket. Without the key, only its form and size are checked.
    pub async fn get_stored(&self, name: BlockName, crc32c: Option<u32>) -> Result<Bytes, BlockError> {
        let object = found(name, self.read_object(name, Priority::Demand).await.map(Some))?;
        let checked = match (self.kind(name), &self.cipher) {
            (Kind::Framed, Err(_)) => frames::may_be_sealed(&object, name.len).then_some(()).ok_or(Flaw::Undecodable),
            (Kind::Juicefs, Err(_)) => Flaw::check_size(name, self.plain_size(name, object.len() as u64)),
            _ => Flaw::check(name, crc32c, &found(name, self.decode(name, object.clone()).await)?).map(drop),
        };
        checked.map(|()| object).map_err(|flaw| BlockError::Flawed(name, flaw))
    }

    /// Whether the name of a block says which size its object has.
    pub fn is_plain(&self, name: BlockName) -> bool {
        matches!(self.kind(name), Kind::Plain)
    }

    async fn read_object(&self, name: BlockName, priority: Priority<'_>) -> Result<Bytes, ObjectError> {
        self.objects.read(&self.key(name), Extent::Whole { len: name.len.into() }, priority).await
    }

    async fn get_here(&self, name: BlockName, priority: Priority<'_>) -> Result<Bytes, BlockError> {
        let decoded = async { self.decode(name, self.read_object(name, priority).await?).await };
        found(name, decoded.await)
    }

    /// A part of what `get` returns. `range` begins inside it, and what is behind its end is left out.
    pub async fn get_range(
        &self,
        name: BlockName,
        range: Range<u64>,
        priority: Priority<'_>,
    ) -> Result<Bytes, BlockError> {
        let Some(replica) = &self.replica else { return self.get_range_here(name, range, priority).await };
        let near = replica.bucket.get_range_here(name, range.clone(), priority);
        Box::pin(replica.read(name, false, near, self.get_range_here(name, range, priority))).await
    }

    async fn get_range_here(
        &self,
        name: BlockName,
        range: Range<u64>,
        priority: Priority<'_>,
    ) -> Result<Bytes, BlockError> {
        let (start, end, len) = (range.start as usize, range.end as usize, name.len as usize);
        match self.kind(name) {
            Kind::Plain => {
                found(name, self.objects.read(&self.key(name), Extent::Range(range), priority).await.map(Some))
            }
            Kind::Framed if end <= len => found(name, self.get_frames(name, start..end, priority).await),
            Kind::Framed if start + 1 >= len => {
                // The header has what is behind the block, with its last byte.
                let header = found(name, self.header(name, priority).await)?;
                Ok(cut(&Bytes::copy_from_slice(&header.end), start + 1 - len..end + 1 - len))
            }
            Kind::Framed | Kind::Juicefs => Ok(cut(&self.get_here(name, priority).await?, start..end)),
        }
    }

    /// The size that a block's object would have if it were plain.
    pub async fn size(&self, name: BlockName) -> Result<u64, BlockError> {
        found(name, self.objects.head(&self.key(name)).await.map(|size| Some(self.plain_size(name, size))))
    }

    /// Idempotent: a missing block is no error.
    pub async fn delete(&self, name: BlockName) -> Result<(), ObjectError> {
        self.objects.delete(&self.key(name)).await
    }

    /// As `Store::delete_all`.
    pub async fn delete_all(&self, names: &[BlockName]) -> Result<(), ObjectError> {
        self.objects.delete_all(&names.iter().map(|name| self.key(*name)).collect::<Vec<_>>()).await
    }

    /// All that lies where blocks do.
    pub async fn list(&self) -> Result<Vec<Listed>, ObjectError> {
        let objects = self.objects.list(BLOCKS_PREFIX).await?;
        Ok(objects.into_iter().map(|(key, size)| self.recognise(key, size)).collect())
    }

    /// What an object of `objects` is.
    pub fn recognise(&self, key: String, size: u64) -> Listed {
        match BlockName::candidates(key.rsplit('/').next().unwrap_or_default()).find(|name| self.key(*name) == key) {
            Some(name) => Listed::Block(name, self.plain_size(name, size)),
            None => Listed::Other(key, size),
        }
    }

    fn formats(&self) -> Formats {
        self.formats.unwrap_or_default()
    }

    fn needed_cipher(&self) -> Result<Option<Arc<Cipher>>, ObjectError> {
        self.cipher().map_err(|error| ObjectError::refused(ClientError::from(error)))
    }

    fn kind(&self, name: BlockName) -> Kind {
        match self.formats {
            Some(_) if slice_id::is_encoded(name.slice_id) => Kind::Framed,
            Some(formats) if slice_id::is_foreign(name.slice_id) && formats.juicefs_encodes() => Kind::Juicefs,
            _ => Kind::Plain,
        }
    }

    fn header_len(&self, name: BlockName) -> usize {
        let is_sealed = !matches!(self.cipher, Ok(None));
        frames::header_len(name.len, is_sealed)
    }

    fn plain_size(&self, name: BlockName, size: u64) -> u64 {
        match self.kind(name) {
            Kind::Framed if size > self.header_len(name) as u64 => name.len.into(),
            Kind::Juicefs if size > 0 => name.len.into(),
            _ => size,
        }
    }

    /// None: the object is damaged.
    async fn decode(&self, name: BlockName, object: Bytes) -> Result<Option<Bytes>, ObjectError> {
        match self.kind(name) {
            Kind::Plain => Ok(Some(object)),
            Kind::Framed => {
                frames::check_version(&object).map_err(|why| ObjectError::refused(format!("{name}: {why}")))?;
                let cipher = self.needed_cipher()?;
                aside(move || frames::decode(&object, name.len, cipher.as_deref().map(|cipher| (cipher, name)))).await
            }
            Kind::Juicefs => {
                let (formats, cipher) = (self.formats(), self.needed_cipher()?);
                aside(move || {
                    let packed = if formats.juicefs_sealed { cipher?.open_juicefs(&object)?.into() } else { object };
                    match formats.juicefs_codec {
                        None => Some(packed),
                        codec => frames::unpack_whole(codec, &packed, name.len),
                    }
                })
                .await
            }
        }
    }

    /// None: it is damaged.
    async fn header(&self, name: BlockName, priority: Priority<'_>) -> Result<Option<Arc<Header>>, ObjectError> {
        if let Some(known) = self.headers.lock().get(&name) {
            return Ok(Some(known.clone()));
        }
        let cipher = self.needed_cipher()?;
        let bytes =
            self.objects.read(&self.key(name), Extent::Range(0..self.header_len(name) as u64), priority).await?;
        let header = Header::parse(&bytes, name.len, cipher.as_deref().map(|cipher| (cipher, name)));
        let Some(header) = header.map(Arc::new) else { return Ok(None) };
        self.headers.lock().insert(name, header.clone());
        Ok(Some(header))
    }

    /// A range within a block that has frames. None: they are damaged.
    async fn get_frames(
        &self,
        name: BlockName,
        range: Range<usize>,
        priority: Priority<'_>,
    ) -> Result<Option<Bytes>, ObjectError> {
        let Some(header) = self.header(name, priority).await? else { return Ok(None) };
        let part = PART_BYTES as usize;
        let frames = range.start / part..range.end.div_ceil(part);
        let stored = self.objects.read(&self.key(name), Extent::Range(header.place(frames.clone())), priority).await?;
        let skip = frames.start * part;
        Ok(header.decode(frames, &stored).map(|decoded| cut(&decoded.into(), range.start - skip..range.end - skip)))
    }
}

/// `read` has None if the object does not decode.
fn found<T>(name: BlockName, read: Result<Option<T>, ObjectError>) -> Result<T, BlockError> {
    read.map_err(|error| BlockError::of(name, error))?.ok_or(BlockError::Flawed(name, Flaw::Undecodable))
}

#[cfg(test)]
#[path = "bucket_test.rs"]
mod tests;
