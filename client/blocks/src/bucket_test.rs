//! Tests of the formats of blocks, and of the trial of conditional puts.

use super::*;
use crate::codec::frames::Codec;
use crate::codec::sums;
use crate::object::fault::FaultStore;
use crate::object::{LocalStore, MemoryStore};

const LEN: u32 = 300_000;

async fn inner(dir: &tempfile::TempDir) -> Store {
    let local = Store::without_retries(Arc::new(LocalStore::new(dir.path().to_path_buf(), false)));
    local.prepare().await.expect("prepares");
    local
}

async fn check(store: &Bucket, name: BlockName, whole: &[u8]) {
    assert!(store.get(name).await.expect("reads") == whole);
    for range in [0..65_536, 70_000..140_000, 299_999..300_020, 299_999..400_000, 299_990..300_020] {
        let found = store.get_range(name, range.clone(), Priority::Demand).await.expect("reads");
        assert!(found == whole[range.start as usize..whole.len().min(range.end as usize)], "{range:?}");
    }
    let size = store.size(name).await.expect("is there");
    assert!(sums::is_size(LEN, size));
    assert!(store.list().await.expect("lists").contains(&Listed::Block(name, size)));
}

#[tokio::test]
async fn readers_do_not_notice_that_blocks_are_compressed() {
    let dir = tempfile::tempdir().expect("a directory");
    let inner = inner(&dir).await;
    let formats = Formats { codec: Some(Codec::Zstd(1)), ..Formats::default() };
    let store = Bucket::new(inner.clone(), formats, Ok(None));
    let bytes: Bytes = (0..LEN).map(|at| (at / 100) as u8).collect();
    let (body, _) = sums::seal(bytes.clone());
    let whole = [&body.bytes[..], &body.tail].concat();
    for id in [slice_id::new(7, 1), slice_id::new(7, 1 | slice_id::ENCODED)] {
        let name = BlockName { slice_id: id, index: 0, len: LEN };
        store.put(name, body.clone(), None).await.expect("stores");
        check(&store, name, &whole).await;
        assert_eq!(inner.head(&name.key()).await.expect("is there") < 60_000, slice_id::is_encoded(id));
        let later = Bucket::new(inner.clone(), Formats::default(), Ok(None));
        check(&later, name, &whole).await;
    }
}

#[tokio::test]
async fn without_its_key_an_encrypted_block_is_noise_that_can_be_deleted() {
    let dir = tempfile::tempdir().expect("a directory");
    let inner = inner(&dir).await;
    let cipher = |key| Ok(Some(Arc::new(Cipher::new(&[key; 32]).expect("a cipher"))));
    let store = Bucket::new(inner.clone(), Formats::default(), cipher(1));
    let bytes: Bytes = b"a secret, ".iter().copied().cycle().take(LEN as usize).collect();
    let (body, _) = sums::seal(bytes);
    let whole = [&body.bytes[..], &body.tail].concat();
    let name = BlockName { slice_id: slice_id::new(7, 1 | slice_id::ENCODED), index: 0, len: LEN };
    store.put(name, body, None).await.expect("stores");
    check(&store, name, &whole).await;
    let stored = inner.get(&name.key()).await.expect("is there");
    assert!(!stored.windows(6).any(|part| part == b"secret"));
    let wrong = Bucket::new(inner.clone(), Formats::default(), cipher(2));
    assert_eq!(wrong.get(name).await, Err(BlockError::Flawed(name, Flaw::Undecodable)));
    let none = Bucket::new(inner.clone(), Formats::default(), Err(KeyError::Missing));
    assert!(matches!(none.get(name).await, Err(BlockError::Store(ObjectError::Refused(_)))));
    none.delete(name).await.expect("deletes");
    assert!(inner.get(&name.key()).await.is_err());
}

#[tokio::test]
async fn blocks_of_juicefs_are_found_under_their_names_and_unpacked() {
    let dir = tempfile::tempdir().expect("a directory");
    let inner = inner(&dir).await;
    for (juicefs_codec, juicefs_hashed) in [(Some(Codec::Lz4), true), (Some(Codec::Zstd(1)), false), (None, true)] {
        let store =
            Bucket::new(inner.clone(), Formats { juicefs_codec, juicefs_hashed, ..Formats::default() }, Ok(None));
        let bytes: Bytes = (0..LEN).map(|at| (at / 100) as u8).collect();
        let name = BlockName { slice_id: 1_234_567, index: 0, len: LEN };
        store.put(name, bytes.clone().into(), None).await.expect("stores");
        check(&store, name, &bytes).await;
        let there = if juicefs_hashed { "chunks/87/1/1234567_0_300000" } else { &name.key() };
        assert_eq!(inner.head(there).await.expect("its name") == u64::from(LEN), juicefs_codec.is_none());
        store.delete_all(&[name]).await.expect("deletes");
        assert!(inner.list("").await.expect("lists").is_empty());
    }
}

#[tokio::test]
async fn a_short_denial_is_no_lack_of_conditional_puts() {
    let fault = Arc::new(FaultStore::new(Arc::new(MemoryStore::default())));
    fault.set(|faults| faults.puts_refused_next = 1);
    assert_eq!(Bucket::from(fault.store()).keeps_conditions(7).await, Ok(true));
}
