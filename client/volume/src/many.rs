//! Reads many files or ranges in one call, side by side.

use crate::{Result, Volume};
use bytes::Bytes;
use futures::StreamExt;
use std::path::PathBuf;

/// Files that are open at the same time, and ranges of each that are read at the same time.
const FILES_MAX: usize = 64;
const RANGES_MAX: usize = 16;

/// A file, or a range of one.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Wanted {
    path: PathBuf,
    start: i64,
    end: Option<i64>,
}

impl Wanted {
    /// All of a file.
    pub fn file(path: impl Into<PathBuf>) -> Wanted {
        Wanted::range(path, 0, None)
    }

    /// The bytes from `start` up to `end`, as far as the file has them. Negative offsets count from its end.
    pub fn range(path: impl Into<PathBuf>, start: i64, end: Option<i64>) -> Wanted {
        Wanted { path: path.into(), start, end }
    }

    /// Offset and length in a file of this length.
    fn within(&self, len: u64) -> (u64, usize) {
        let place = |offset: i64| u64::try_from(offset).unwrap_or(len.saturating_add_signed(offset)).min(len);
        let start = place(self.start);
        (start, self.end.map_or(len, place).saturating_sub(start) as usize)
    }
}

impl Volume {
    /// A result for each, in order. Neighbours in the list that are of one file share an open, so they are of one
    /// version unless somebody overwrites it.
    ///
    /// ```
    /// use holdfast_volume::Wanted;
    ///
    /// # holdfast_tests::library::with_volume(async |volume| {
    /// volume.write("table", "rows and a footer").await?;
    /// let read = volume.read_many(&[Wanted::range("table", -6, None), Wanted::file("missing")]).await;
    /// assert_eq!(read[0].as_deref(), Ok(&b"footer"[..]));
    /// assert!(read[1].is_err());
    /// # Ok(()) });
    /// ```
    pub async fn read_many(&self, wanted: &[Wanted]) -> Vec<Result<Bytes>> {
        let files: Vec<_> = wanted.chunk_by(|a, b| a.path == b.path).map(|ranges| self.read_ranges(ranges)).collect();
        futures::stream::iter(files).buffered(FILES_MAX).concat().await
    }

    async fn read_ranges(&self, ranges: &[Wanted]) -> Vec<Result<Bytes>> {
        let read = async {
            let file = self.open_file(&ranges[0].path).await?;
            let len = file.known_len()?;
            let reads: Vec<_> =
                ranges.iter().map(|range| range.within(len)).map(|(at, len)| file.read_at(at, len)).collect();
            let read: Vec<_> = futures::stream::iter(reads).buffered(RANGES_MAX).collect().await;
            file.close().await.map(|()| read)
        };
        read.await.unwrap_or_else(|error| vec![Err(error); ranges.len()])
    }
}
