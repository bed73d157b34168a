//! `--copy`: moves the bytes of imported files into the volume's own bucket, while programs use the files. Then the
//! cluster forgets each source that no file shows any more, with its credentials.

use super::{in_session, of_directory, query, sources, status, walk};
use crate::Operator;
use crate::storage::BucketOptions;
use crate::tree::Tree;
use futures::stream::{self, LocalBoxStream};
use futures::{StreamExt, TryStreamExt};
use holdfast_common::error::ClientError;
use holdfast_meta::config::MetaConfig;
use holdfast_proto::limits::PACK_PIECES_MAX;
use holdfast_proto::{FsErrno, ROOT_INO, pb};
use std::cell::{Cell, RefCell};
use std::collections::BTreeSet;

const PAGE_PIECES: u32 = 4096;
/// Files whose pieces are asked for at once.
const FILES_MAX: usize = 32;
/// Slices that are written at once.
const COPIES_MAX: usize = 8;
/// A pass misses pieces that are cut or cloned meanwhile. So passes are repeated until one finds nothing.
const PASSES_MAX: usize = 8;
/// With so many pieces that a store has failed at, the store is taken to be away.
const STORE_FAILURES_MAX: u32 = 16;
/// Pieces that cannot be copied are remembered, so that each is tried once.
const LEFT_MAX: usize = 1 << 20;

#[derive(Clone, Debug, Default)]
pub struct Options {
    /// In the volume. Its root stands for all files, also those in the trash.
    pub directory: String,
    /// Only the bytes in this source. None: those in all.
    pub bucket: Option<BucketOptions>,
    /// Only count.
    pub dry_run: bool,
}

#[derive(Clone, Debug, Default)]
pub struct Report {
    pub copied_bytes: u64,
    /// They could not be copied. The operator has heard why.
    pub left_bytes: u64,
    /// The URLs of the sources that were forgotten.
    pub forgotten: Vec<String>,
    /// Those that the volume still has.
    pub sources: Vec<pb::Source>,
}

struct Copying<'a> {
    tree: &'a Tree,
    source: Option<u64>,
    operator: &'a dyn Operator,
    report: RefCell<Report>,
    /// Slices that could not be copied.
    left: RefCell<BTreeSet<u64>>,
    store_failures: Cell<u32>,
    copied_from: RefCell<BTreeSet<u64>>,
}

/// # Errors
/// One line that names what to do. What was copied until then stays so.
pub async fn copy(
    config: MetaConfig,
    name: &str,
    options: &Options,
    operator: &dyn Operator,
    interruption: impl Future<Output = ClientError>,
) -> Result<Report, ClientError> {
    in_session(config, name, interruption, async |tree| {
        let top = tree.find(&options.directory).await.map_err(|error| of_directory(&options.directory, error))?;
        let (source, known) = (options.bucket.as_ref().map(sources::id_at).transpose()?, status(tree).await?.sources);
        if let Some(bucket) = options.bucket.as_ref().filter(|_| known.iter().all(|known| Some(known.id) != source)) {
            return Err(sources::unknown(&bucket.url));
        }
        let (report, left, store_failures, copied_from) = Default::default();
        let copying = Copying { tree, source, operator, report, left, store_failures, copied_from };
        if options.dry_run {
            let sum = async |sum, piece: pb::FilePiece| Ok(sum + u64::from(piece.slice.map_or(0, |slice| slice.len)));
            let copied_bytes = copying.pieces(top).try_fold(0, sum).await?;
            return Ok(Report { copied_bytes, ..Default::default() });
        }
        tree.volume.layers().stores.blocks.bucket.cipher()?;
        copying.passes(top).await?;
        copying.forget_sources(top).await?;
        Ok(copying.report.take())
    })
    .await
}

/// The pieces of a file. 0: of all files.
fn pieces_of(tree: &Tree, ino: u64) -> LocalBoxStream<'_, Result<pb::FilePiece, ClientError>> {
    let pages = stream::try_unfold(Some(None), move |next| async move {
        let Some(after) = next else { return Ok::<_, ClientError>(None) };
        let page = query(tree, pb::ScanSlicesQuery { after, count_max: PAGE_PIECES, ino, count_pieces: false }).await?;
        let next = page.slices.last().filter(|_| !page.is_end).map(|last| last.key);
        Ok(Some((stream::iter(page.slices).map(Ok), next)))
    });
    pages.try_flatten().boxed_local()
}

fn len_of(piece: &pb::FilePiece) -> u32 {
    piece.slice.as_ref().map_or(0, |slice| slice.len)
}

/// Small pieces share an object, up to a block.
fn groups(pieces: Vec<pb::FilePiece>, block_bytes: u32) -> Vec<Vec<pb::FilePiece>> {
    let (mut groups, mut bytes) = (Vec::<Vec<_>>::new(), 0);
    for piece in pieces {
        bytes += len_of(&piece);
        match groups.last_mut().filter(|_| bytes <= block_bytes) {
            Some(group) => group.push(piece),
            None => {
                bytes = len_of(&piece);
                groups.push(vec![piece]);
            }
        }
    }
    groups
}

impl Copying<'_> {
    /// The imported pieces below a directory that are still to be copied.
    fn pieces(&self, top: u64) -> LocalBoxStream<'_, Result<pb::FilePiece, ClientError>> {
        let all = match top {
            ROOT_INO => pieces_of(self.tree, 0),
            _ => {
                let files = walk::files(self.tree, top).map_ok(|page| stream::iter(page).map(Ok::<_, ClientError>));
                let pieces = files.try_flatten().map_ok(|(ino, _)| pieces_of(self.tree, ino));
                pieces.try_flatten_unordered(FILES_MAX).boxed_local()
            }
        };
        let is_due = |slice: &pb::Piece| {
            let is_chosen = |origin: &pb::Origin| self.source.is_none_or(|source| source == origin.source);
            slice.origin.as_deref().is_some_and(is_chosen) && !self.left.borrow().contains(&slice.slice_id)
        };
        all.try_filter(move |piece| std::future::ready(piece.slice.as_ref().is_some_and(is_due))).boxed_local()
    }

    async fn passes(&self, top: u64) -> Result<(), ClientError> {
        let (progress, block_bytes) = (self.operator.stage("copying MiB", None), self.tree.settings.block_size);
        let shown_mib = Cell::new(0);
        for _ in 0..PASSES_MAX {
            let has_found = Cell::new(false);
            let pages = self.pieces(top).try_chunks(PACK_PIECES_MAX).map_err(|failed| failed.1);
            let groups = pages.map_ok(|page| stream::iter(groups(page, block_bytes)).map(Ok)).try_flatten();
            let copy = async |group| {
                has_found.set(true);
                self.group(group).await?;
                let mib = self.report.borrow().copied_bytes >> 20;
                progress.advance(mib - shown_mib.replace(mib));
                Ok::<_, ClientError>(())
            };
            groups.try_for_each_concurrent(COPIES_MAX, copy).await?;
            if !has_found.get() {
                return Ok(());
            }
        }
        Err(ClientError::Failed("imported files are cut or cloned faster than they are copied: run this again".into()))
    }

    /// If a group fails, its pieces are tried alone, so that one changed object does not keep the others.
    async fn group(&self, group: Vec<pb::FilePiece>) -> Result<(), ClientError> {
        if group.len() > 1 && self.copy_in(group.clone()).await.is_ok() {
            return Ok(());
        }
        let alone = async |piece: pb::FilePiece| {
            let error = match self.copy_in(vec![piece.clone()]).await {
                Err(error @ (ClientError::Damaged(_) | ClientError::Object(_))) => error,
                done => return done,
            };
            self.store_failures.update(|count| count + u32::from(matches!(error, ClientError::Object(_))));
            if self.store_failures.get() >= STORE_FAILURES_MAX || self.left.borrow().len() >= LEFT_MAX {
                return Err(error);
            }
            self.report.borrow_mut().left_bytes += u64::from(len_of(&piece));
            self.left.borrow_mut().extend(piece.slice.map(|slice| slice.slice_id));
            self.operator.tell(&format!("not copied, inode {}: {error}", piece.key.unwrap_or_default().ino));
            Ok(())
        };
        stream::iter(group).map(Ok).try_for_each_concurrent(COPIES_MAX, alone).await
    }

    async fn copy_in(&self, pieces: Vec<pb::FilePiece>) -> Result<(), ClientError> {
        let bytes: u32 = pieces.iter().map(len_of).sum();
        let origins = pieces.iter().filter_map(|piece| piece.slice.as_ref()?.origin.as_ref());
        self.copied_from.borrow_mut().extend(origins.map(|origin| origin.source));
        self.tree.volume.layers().vfs.data.copy_in(pieces).await?;
        self.report.borrow_mut().copied_bytes += u64::from(bytes);
        Ok(())
    }

    async fn forget_sources(&self, top: u64) -> Result<(), ClientError> {
        let is_meant = |id| match self.source {
            Some(source) => source == id,
            None => top == ROOT_INO || self.copied_from.borrow().contains(&id),
        };
        for source in status(self.tree).await?.sources.into_iter().filter(|source| is_meant(source.id)) {
            let volume = self.tree.settings.name.clone();
            let op = pb::SetSourceOp { volume, source: Some(source.clone()), credentials: None, removes: true };
            match self.tree.meta.mutate_unbound(op).await {
                Ok(_) => self.report.borrow_mut().forgotten.push(source.url),
                Err(ClientError::Refused(FsErrno::Busy)) => self.report.borrow_mut().sources.push(source),
                Err(error) => return Err(error),
            }
        }
        Ok(())
    }
}
