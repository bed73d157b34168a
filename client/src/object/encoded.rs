//! EncodedStore: hides from everybody above how blocks are stored. Those of some slices are compressed, and have a
//! header (frames.rs): the id of the slice says so. JuiceFS has compressed and encrypted whole blocks, and may
//! have named them differently.

use super::cipher::{Cipher, fresh_salt};
use super::formats::Formats;
use super::frames::{self, Header};
use super::keys::BlockName;
use super::sums::PART_BYTES;
use super::{Body, ObjectError, ObjectStore, aside, cut};
use async_trait::async_trait;
use bytes::Bytes;
use holdfast_proto::slice_id;
use parking_lot::Mutex;
use std::borrow::Cow;
use std::collections::HashMap;
use std::ops::Range;
use std::sync::Arc;

/// Headers that are remembered for random reads. Each takes about 600 bytes.
const HEADERS_MAX: usize = 1 << 14;

#[derive(Debug)]
pub struct EncodedStore {
    store: Arc<dyn ObjectStore>,
    formats: Formats,
    /// None: the volume is not encrypted. An error says what is wrong with the key. Objects can be listed and deleted
    /// without one.
    cipher: Result<Option<Arc<Cipher>>, String>,
    headers: Mutex<HashMap<BlockName, Arc<Header>>>,
}

/// How an object is stored.
#[derive(Clone, Copy, Debug)]
enum Kind {
    Plain,
    Framed(BlockName),
    /// JuiceFS has compressed or encrypted it.
    Juicefs(BlockName),
}

impl EncodedStore {
    pub fn new(
        store: Arc<dyn ObjectStore>,
        formats: Formats,
        cipher: Result<Option<Arc<Cipher>>, String>,
    ) -> EncodedStore {
        EncodedStore { store, formats, cipher, headers: Mutex::default() }
    }

    /// # Errors
    /// Refused: the key is missing.
    fn cipher(&self) -> Result<Option<Arc<Cipher>>, ObjectError> {
        self.cipher.clone().map_err(ObjectError::Refused)
    }

    fn header_len(&self, name: BlockName) -> usize {
        let is_sealed = !matches!(self.cipher, Ok(None));
        frames::header_len(name.len, is_sealed)
    }

    fn kind(&self, key: &str) -> Kind {
        match BlockName::parse(key) {
            Some(name) if slice_id::is_encoded(name.slice_id) => Kind::Framed(name),
            Some(name) if slice_id::is_foreign(name.slice_id) && self.formats.juicefs_encodes() => Kind::Juicefs(name),
            _ => Kind::Plain,
        }
    }

    /// The name of an object in the store.
    fn there<'a>(&self, key: &'a str) -> Cow<'a, str> {
        let name = BlockName::parse(key).filter(|_| self.formats.juicefs_hashed);
        name.map_or(Cow::Borrowed(key), |name| self.formats.key_in_store(name).into())
    }

    /// The name of a listed object here.
    fn here(&self, key: String) -> String {
        let ours = || {
            let name = BlockName::of_last_part(key.rsplit('/').next()?)?;
            (self.formats.key_in_store(name) == key).then(|| name.key())
        };
        if self.formats.juicefs_hashed { ours().unwrap_or(key) } else { key }
    }

    /// The size that an object would have if it were plain.
    fn plain_size(&self, key: &str, size: u64) -> u64 {
        match self.kind(key) {
            Kind::Framed(name) if size > self.header_len(name) as u64 => name.len.into(),
            Kind::Juicefs(name) if size > 0 => name.len.into(),
            _ => size,
        }
    }

    async fn header(&self, key: &str, name: BlockName) -> Result<Option<Arc<Header>>, ObjectError> {
        if let Some(known) = self.headers.lock().get(&name) {
            return Ok(Some(known.clone()));
        }
        let cipher = self.cipher()?;
        let bytes = self.store.get_range(key, 0..self.header_len(name) as u64).await?;
        let header = Header::parse(&bytes, name.len, cipher.as_deref().map(|cipher| (cipher, name)));
        let Some(header) = header.map(Arc::new) else { return Ok(None) };
        let mut headers = self.headers.lock();
        if headers.len() >= HEADERS_MAX {
            headers.clear();
        }
        headers.insert(name, header.clone());
        Ok(Some(header))
    }

    async fn get_frames(&self, key: &str, name: BlockName, range: Range<u64>) -> Result<Bytes, ObjectError> {
        let Some(header) = self.header(key, name).await? else { return Ok(Bytes::new()) };
        let (start, end, len) = (range.start as usize, range.end as usize, name.len as usize);
        if end > len {
            // What is behind the block, with its last byte.
            return match start + 1 >= len {
                true => Ok(cut(&Bytes::copy_from_slice(&header.end), start + 1 - len..end + 1 - len)),
                false => Ok(cut(&self.get(key).await?, start..end)),
            };
        }
        let part = PART_BYTES as usize;
        let frames = start / part..end.div_ceil(part);
        let stored = self.store.get_range(key, header.place(frames.clone())).await?;
        let skip = frames.start * part;
        let decoded = header.decode(frames, &stored).map(Bytes::from);
        Ok(cut(&decoded.unwrap_or_default(), start - skip..end - skip))
    }
}

#[async_trait]
impl ObjectStore for EncodedStore {
    async fn put_body(&self, key: &str, body: Body) -> Result<(), ObjectError> {
        let (kind, formats) = (self.kind(key), self.formats);
        let object = match kind {
            _ if body.is_empty() => return self.store.put_body(key, body).await,
            Kind::Plain => return self.store.put_body(&self.there(key), body).await,
            Kind::Framed(name) => {
                let cipher = self.cipher()?;
                aside(move || {
                    let seal = cipher.as_deref().map(|cipher| (cipher, name));
                    frames::encode(&body, formats.codec, seal, fresh_salt())
                })
                .await?
            }
            Kind::Juicefs(_) if formats.juicefs_sealed => Err(format!("only JuiceFS can encrypt {key}")),
            Kind::Juicefs(_) => aside(move || frames::pack_whole(formats.juicefs_codec, &body.bytes)).await?,
        };
        self.store.put(&self.there(key), object.map_err(ObjectError::Refused)?.into()).await
    }

    /// An object that does not decode is returned empty, so its length tells the reader that it is damaged. Its own
    /// bytes must not pass: a checksum is no protection against a forger.
    async fn get(&self, key: &str) -> Result<Bytes, ObjectError> {
        let (kind, formats, object) = (self.kind(key), self.formats, self.store.get(&self.there(key)).await?);
        match kind {
            Kind::Plain => Ok(object),
            Kind::Framed(name) => {
                frames::check_version(&object).map_err(|why| ObjectError::Refused(format!("{key}: {why}")))?;
                let cipher = self.cipher()?;
                aside(move || {
                    let seal = cipher.as_deref().map(|cipher| (cipher, name));
                    frames::decode(&object, name.len, seal).unwrap_or_default()
                })
                .await
            }
            Kind::Juicefs(name) => {
                let cipher = self.cipher()?;
                let decode = move || {
                    let packed = if formats.juicefs_sealed { cipher?.open_juicefs(&object)?.into() } else { object };
                    match formats.juicefs_codec {
                        None => Some(packed),
                        codec => frames::unpack_whole(codec, &packed, name.len),
                    }
                };
                Ok(aside(decode).await?.unwrap_or_default())
            }
        }
    }

    async fn get_range(&self, key: &str, range: Range<u64>) -> Result<Bytes, ObjectError> {
        match self.kind(key) {
            Kind::Plain => self.store.get_range(&self.there(key), range).await,
            Kind::Framed(name) => self.get_frames(key, name, range).await,
            Kind::Juicefs(_) => Ok(cut(&self.get(key).await?, range.start as usize..range.end as usize)),
        }
    }

    async fn copy(&self, from: &str, to: &str) -> Result<(), ObjectError> {
        self.store.copy(&self.there(from), &self.there(to)).await
    }

    async fn head(&self, key: &str) -> Result<u64, ObjectError> {
        let size = self.store.head(&self.there(key)).await?;
        Ok(self.plain_size(key, size))
    }

    async fn delete(&self, key: &str) -> Result<(), ObjectError> {
        self.store.delete(&self.there(key)).await
    }

    async fn delete_all(&self, keys: &[String]) -> Result<(), ObjectError> {
        if !self.formats.juicefs_hashed {
            return self.store.delete_all(keys).await;
        }
        let keys: Vec<String> = keys.iter().map(|key| self.there(key).into_owned()).collect();
        self.store.delete_all(&keys).await
    }

    /// Names and sizes as `head` takes and tells them.
    async fn list(&self, prefix: &str) -> Result<Vec<(String, u64)>, ObjectError> {
        let mut listed = self.store.list(prefix).await?;
        for (key, size) in &mut listed {
            *key = self.here(std::mem::take(key));
            *size = self.plain_size(key, *size);
        }
        Ok(listed)
    }

    fn lists_patiently(&self) -> bool {
        self.store.lists_patiently()
    }

    fn is_uploading(&self) -> bool {
        self.store.is_uploading()
    }

    fn warnings(&self) -> Vec<String> {
        self.store.warnings()
    }

    async fn prepare(&self) -> Result<(), ObjectError> {
        self.store.prepare().await
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::object::frames::Codec;
    use crate::object::{LocalStore, keys, sums};

    const LEN: u32 = 300_000;

    async fn inner(dir: &tempfile::TempDir) -> Arc<dyn ObjectStore> {
        let local = LocalStore::new(dir.path().to_path_buf(), false);
        local.prepare().await.expect("prepares");
        Arc::new(local)
    }

    async fn check(store: &EncodedStore, key: &str, whole: &[u8]) {
        assert!(store.get(key).await.expect("reads") == whole);
        for range in [0..65_536, 70_000..140_000, 299_999..300_020, 299_999..400_000, 299_990..300_020] {
            let found = store.get_range(key, range.clone()).await.expect("reads");
            assert!(found == whole[range.start as usize..whole.len().min(range.end as usize)], "{range:?}");
        }
        let size = store.list("").await.expect("lists").iter().find(|(found, _)| found == key).map(|found| found.1);
        assert!(sums::is_size(LEN, size.expect("is listed")));
        assert_eq!(store.head(key).await.ok(), size);
    }

    #[tokio::test]
    async fn readers_do_not_notice_that_blocks_are_compressed() {
        let dir = tempfile::tempdir().expect("a directory");
        let inner = inner(&dir).await;
        let formats = Formats { codec: Some(Codec::Zstd(1)), ..Formats::default() };
        let store = EncodedStore::new(inner.clone(), formats, Ok(None));
        let bytes: Bytes = (0..LEN).map(|at| (at / 100) as u8).collect();
        let (body, _) = sums::seal(bytes.clone());
        let whole = [&body.bytes[..], &body.tail].concat();
        for id in [slice_id::new(7, 1), slice_id::new(7, 1 | slice_id::ENCODED)] {
            let key = keys::block_key(id, 0, LEN);
            store.put_body(&key, body.clone()).await.expect("stores");
            check(&store, &key, &whole).await;
            assert_eq!(inner.head(&key).await.expect("is there") < 60_000, slice_id::is_encoded(id));
            let later = EncodedStore::new(inner.clone(), Formats::default(), Ok(None));
            check(&later, &key, &whole).await;
        }
    }

    #[tokio::test]
    async fn without_its_key_an_encrypted_block_is_noise_that_can_be_deleted() {
        let dir = tempfile::tempdir().expect("a directory");
        let inner = inner(&dir).await;
        let cipher = |key| Ok(Some(Arc::new(Cipher::new(&[key; 32]).expect("a cipher"))));
        let store = EncodedStore::new(inner.clone(), Formats::default(), cipher(1));
        let bytes: Bytes = b"a secret, ".iter().copied().cycle().take(LEN as usize).collect();
        let (body, _) = sums::seal(bytes);
        let whole = [&body.bytes[..], &body.tail].concat();
        let key = keys::block_key(slice_id::new(7, 1 | slice_id::ENCODED), 0, LEN);
        store.put_body(&key, body).await.expect("stores");
        check(&store, &key, &whole).await;
        let stored = inner.get(&key).await.expect("is there");
        assert!(!stored.windows(6).any(|part| part == b"secret"));
        let wrong = EncodedStore::new(inner.clone(), Formats::default(), cipher(2));
        assert!(wrong.get(&key).await.expect("reads").is_empty(), "its length tells that it is damaged");
        let none = EncodedStore::new(inner.clone(), Formats::default(), Err("no key".to_owned()));
        assert_eq!(none.get(&key).await, Err(ObjectError::Refused("no key".to_owned())));
        none.delete(&key).await.expect("deletes");
        assert!(inner.get(&key).await.is_err());
    }

    #[tokio::test]
    async fn blocks_of_juicefs_are_found_under_their_names_and_unpacked() {
        let dir = tempfile::tempdir().expect("a directory");
        let inner = inner(&dir).await;
        for (juicefs_codec, juicefs_hashed) in [(Some(Codec::Lz4), true), (Some(Codec::Zstd(1)), false), (None, true)] {
            let store = EncodedStore::new(
                inner.clone(),
                Formats { juicefs_codec, juicefs_hashed, ..Formats::default() },
                Ok(None),
            );
            let bytes: Bytes = (0..LEN).map(|at| (at / 100) as u8).collect();
            let key = keys::block_key(1_234_567, 0, LEN);
            store.put(&key, bytes.clone()).await.expect("stores");
            check(&store, &key, &bytes).await;
            let there = if juicefs_hashed { "chunks/87/1/1234567_0_300000" } else { &key };
            assert_eq!(inner.head(there).await.expect("its name") == u64::from(LEN), juicefs_codec.is_none());
            store.delete_all(std::slice::from_ref(&key)).await.expect("deletes");
            assert!(inner.list("").await.expect("lists").is_empty());
        }
    }
}
