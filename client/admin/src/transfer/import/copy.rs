//! `--copy`: moves the bytes of imported files into the volume's own bucket, while programs use the files. Then the
//! cluster forgets each source that no file shows any more, with its credentials.
//!
//! Clones and snapshots keep sharing their bytes. For that, the pieces are taken by slice, one window after the other.

use super::{in_session, of_directory, query, sources, status};
use crate::Operator;
use crate::transfer::walk;
use crate::volume::storage::BucketOptions;
use crate::volume::tree::Tree;
use futures::stream::{self, LocalBoxStream};
use futures::{StreamExt, TryStreamExt};
use holdfast_blocks::imports::open_source;
use holdfast_common::error::ClientError;
use holdfast_meta::config::MetaConfig;
use holdfast_proto::limits::PACK_PIECES_MAX;
use holdfast_proto::{FsErrno, ROOT_INO, pb};
use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

const PAGE_PIECES: u32 = 4096;
/// Pieces in memory, about 60 MiB. Each further window costs one more look at all pieces.
const WINDOW_PIECES: usize = 100_000;
/// Files whose pieces are asked for at once.
const FILES_MAX: usize = 32;
/// Slices that are written at once.
const COPIES_MAX: usize = 8;
/// A pass misses pieces that are cut or cloned meanwhile. So passes are repeated until one finds nothing.
const PASSES_MAX: usize = 8;
/// After each so many pieces that a store has failed at, both stores are asked whether they work at all.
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

/// The bytes that a piece shows: slice, offset and length.
type Shown = (u64, u32, u32);

/// Pieces that show the same bytes. Never empty.
type Twins = Vec<pb::FilePiece>;

struct Copying<'a> {
    tree: &'a Tree,
    source: Option<u64>,
    operator: &'a dyn Operator,
    report: RefCell<Report>,
    /// Slices that could not be copied.
    left: RefCell<BTreeSet<u64>>,
    store_failures: Cell<u32>,
    copied_from: RefCell<BTreeSet<u64>>,
    /// Sources that cannot even be listed.
    away: RefCell<BTreeSet<u64>>,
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
        let known = status(tree).await?.sources;
        let source = options.bucket.as_ref().map(|bucket| sources::id_at(bucket, &known)).transpose()?;
        if let Some(bucket) = options.bucket.as_ref().filter(|_| known.iter().all(|known| Some(known.id) != source)) {
            return Err(sources::unknown(&bucket.url));
        }
        let copying = Copying {
            tree,
            source,
            operator,
            report: Default::default(),
            left: Default::default(),
            store_failures: Default::default(),
            copied_from: Default::default(),
            away: Default::default(),
        };
        if options.dry_run {
            let count = async |group: Vec<Twins>| {
                copying.report.borrow_mut().copied_bytes += bytes_of(&group);
                Ok(())
            };
            copying.pass(top, count).await?;
        } else {
            tree.volume.layers().stores.blocks.bucket.cipher()?;
            copying.passes(top).await?;
            copying.forget_sources(top).await?;
        }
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

fn shown(piece: &pb::FilePiece) -> Shown {
    piece.slice.as_ref().map_or((0, 0, 0), |slice| (slice.slice_id, slice.slice_offset, slice.len))
}

fn source_of(piece: &pb::FilePiece) -> u64 {
    piece.slice.as_ref().and_then(|slice| slice.origin.as_ref()).map_or(0, |origin| origin.source)
}

/// A decoded key is a part of its whole page, which would stay in memory.
fn detached(mut piece: pb::FilePiece) -> pb::FilePiece {
    if let Some(origin) = piece.slice.as_mut().and_then(|slice| slice.origin.as_mut()) {
        origin.key = origin.key.to_vec().into();
    }
    piece
}

fn bytes_of(group: &[Twins]) -> u64 {
    group.iter().map(|twins| u64::from(shown(&twins[0]).2)).sum()
}

/// What becomes one slice each. Small pieces share an object, up to a block.
fn groups(window: BTreeMap<Shown, Twins>, block_bytes: u32) -> Vec<Vec<Twins>> {
    let (mut groups, mut bytes, mut count) = (Vec::<Vec<Twins>>::new(), 0, 0);
    for ((.., len), all) in window {
        for twins in all.chunks(PACK_PIECES_MAX) {
            (bytes, count) = (bytes + len, count + twins.len());
            match groups.last_mut().filter(|_| bytes <= block_bytes && count <= PACK_PIECES_MAX) {
                Some(group) => group.push(twins.to_vec()),
                None => {
                    (bytes, count) = (len, twins.len());
                    groups.push(vec![twins.to_vec()]);
                }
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
            let is_chosen = |origin: &pb::Origin| {
                self.source.is_none_or(|source| source == origin.source) && !self.away.borrow().contains(&origin.source)
            };
            slice.origin.as_deref().is_some_and(is_chosen) && !self.left.borrow().contains(&slice.slice_id)
        };
        all.try_filter(move |piece| std::future::ready(piece.slice.as_ref().is_some_and(is_due))).boxed_local()
    }

    /// The first pieces from `from` on, and where the next window begins.
    async fn window(&self, top: u64, from: Shown) -> Result<(BTreeMap<Shown, Twins>, Option<Shown>), ClientError> {
        let (mut window, mut next, mut count) = (BTreeMap::<Shown, Twins>::new(), None, 0);
        let mut pieces = self.pieces(top);
        while let Some(piece) = pieces.try_next().await? {
            let at = shown(&piece);
            if at < from || next.is_some_and(|next| at >= next) {
                continue;
            }
            window.entry(at).or_insert_with(|| Vec::with_capacity(1)).push(detached(piece));
            count += 1;
            if count > WINDOW_PIECES
                && window.len() > 1
                && let Some((last, twins)) = window.pop_last()
            {
                (next, count) = (Some(last), count - twins.len());
            }
        }
        Ok((window, next))
    }

    /// Visits all imported pieces once, in groups. Returns whether there were any.
    async fn pass(
        &self,
        top: u64,
        visit: impl AsyncFn(Vec<Twins>) -> Result<(), ClientError>,
    ) -> Result<bool, ClientError> {
        let (mut next, mut has_found) = (Some(Shown::default()), false);
        while let Some(from) = next {
            let window;
            (window, next) = self.window(top, from).await?;
            has_found |= !window.is_empty();
            let groups = stream::iter(groups(window, self.tree.settings.block_size)).map(Ok);
            groups.try_for_each_concurrent(COPIES_MAX, |group| visit(group)).await?;
        }
        Ok(has_found)
    }

    async fn passes(&self, top: u64) -> Result<(), ClientError> {
        let (progress, shown_mib) = (self.operator.stage("copying MiB", None), Cell::new(0));
        let copy = async |group| {
            self.group(group).await?;
            let mib = self.report.borrow().copied_bytes >> 20;
            progress.advance(mib - shown_mib.replace(mib));
            Ok(())
        };
        for _ in 0..PASSES_MAX {
            if !self.pass(top, &copy).await? {
                return Ok(());
            }
        }
        Err(ClientError::Failed("imported files are cut or cloned faster than they are copied: run this again".into()))
    }

    /// If a group fails, its pieces are tried alone, so that one changed object does not keep the others.
    async fn group(&self, group: Vec<Twins>) -> Result<(), ClientError> {
        if group.len() > 1 && !group.iter().any(|twins| self.is_away(twins)) && self.copy_in(&group).await.is_ok() {
            return Ok(());
        }
        let alone = async |alone: &[Twins]| {
            if self.is_away(&alone[0]) {
                self.report.borrow_mut().left_bytes += bytes_of(alone);
                return Ok(());
            }
            let error = match self.copy_in(alone).await {
                Err(error @ (ClientError::Damaged(_) | ClientError::Object(_))) => error,
                done => return done,
            };
            if self.left.borrow().len() >= LEFT_MAX {
                return Err(error);
            }
            let piece = &alone[0][0];
            self.report.borrow_mut().left_bytes += bytes_of(alone);
            self.left.borrow_mut().insert(shown(piece).0);
            self.operator.tell(&format!("not copied, inode {}: {error}", piece.key.unwrap_or_default().ino));
            self.store_failures.update(|count| count + u32::from(matches!(error, ClientError::Object(_))));
            if self.store_failures.get() >= STORE_FAILURES_MAX {
                self.store_failures.set(0);
                self.check_stores(source_of(piece)).await?;
            }
            Ok(())
        };
        stream::iter(group.chunks(1)).map(Ok).try_for_each_concurrent(COPIES_MAX, &alone).await
    }

    fn is_away(&self, twins: &Twins) -> bool {
        self.away.borrow().contains(&source_of(&twins[0]))
    }

    /// Fails if the volume's bucket takes nothing. A source that is away is left out, and the others go on.
    async fn check_stores(&self, source: u64) -> Result<(), ClientError> {
        let own = self.tree.volume.layers().stores.blocks.bucket.objects();
        own.check_folder().await?;
        holdfast_blocks::object::prove(own, self.tree.settings.block_size).await?;
        let told = query(self.tree, pb::SourceQuery { source, ..Default::default() }).await?;
        let listed = async { Ok::<_, ClientError>(open_source(&told, Arc::default())?.list().page().await?) };
        if let Err(error) = listed.await
            && self.away.borrow_mut().insert(source)
        {
            let url = told.source.as_ref().map_or("", |source| &source.url);
            self.operator.tell(&format!("not copied, all that is left of {url}: {error}"));
        }
        Ok(())
    }

    async fn copy_in(&self, group: &[Twins]) -> Result<(), ClientError> {
        let origins = group.iter().filter_map(|twins| twins[0].slice.as_ref()?.origin.as_ref());
        self.copied_from.borrow_mut().extend(origins.map(|origin| origin.source));
        self.tree.volume.layers().vfs.data().copy_in(group).await?;
        self.report.borrow_mut().copied_bytes += bytes_of(group);
        Ok(())
    }

    async fn forget_sources(&self, top: u64) -> Result<(), ClientError> {
        let is_meant = |id| match self.source {
            Some(source) => source == id,
            None => top == ROOT_INO || self.copied_from.borrow().contains(&id),
        };
        for source in status(self.tree).await?.sources.into_iter().filter(|source| is_meant(source.id)) {
            let volume = self.tree.settings.name.clone();
            let op = pb::SetSourceOp { volume, source: Some(source.clone()), removes: true, ..Default::default() };
            match self.tree.meta.mutate_unbound(op).await {
                Ok(_) => self.report.borrow_mut().forgotten.push(source.url),
                Err(ClientError::Refused(FsErrno::Busy)) => self.report.borrow_mut().sources.push(source),
                Err(error) => return Err(error),
            }
        }
        Ok(())
    }
}
