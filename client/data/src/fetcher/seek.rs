//! Finds data and holes in the lists of slices that reads use, so a walk through a sparse file needs few queries.

use super::{Fetcher, View};
use crate::open_file::OpenFile;
use crate::read_plan::Source;
use holdfast_common::error::ClientError;
use holdfast_proto::FsErrno;

/// The first step looks so far. Each further one looks `STEP_FACTOR` times as far, which crosses any hole quickly.
const FIRST_STEP_BYTES: u64 = 256 << 10;
const STEP_FACTOR: u64 = 16;

/// What to look for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Seek {
    Data,
    Hole,
}

impl Fetcher {
    /// The first such byte from `offset` on, in the committed data. The end of the file counts as a hole.
    ///
    /// # Errors
    /// ENXIO: `offset` is not before the end, or no data follows.
    pub async fn seek(&self, file: &OpenFile, offset: u64, seek: Seek) -> Result<u64, ClientError> {
        let mut at = offset;
        let mut step = FIRST_STEP_BYTES;
        loop {
            let (plan, size) = self.plan_in_place(&file.inode, at..at.saturating_add(step), View::Committed).await?;
            if let Some(found) = plan.iter().find(|span| (span.source == Source::Hole) == (seek == Seek::Hole)) {
                return Ok(found.range.start);
            }
            match plan.last() {
                Some(last) => at = last.range.end,
                None if seek == Seek::Hole && offset < size => return Ok(size),
                None => return Err(FsErrno::NxIo.into()),
            }
            step = step.saturating_mul(STEP_FACTOR);
        }
    }
}
