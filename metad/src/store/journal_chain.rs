//! The journals that are kept beside the checkpoints. A checkpoint and the chain of journals after it are the state at
//! the chain's end. Neighbours in a chain can be joined, so that a long chain stays few files.

use super::blocks::damaged;
use super::freeing::remove;
use super::journal::{self, Journal, Span, sync_dir};
use super::merge::{Merge, Source};
use holdfast_proto::crash_points::{Point, crash_point};
use std::cmp::Reverse;
use std::fs;
use std::io;
use std::path::{Path, PathBuf};

/// Journals that are joined at a time.
const JOINED: usize = 16;

/// A journal on the disk.
#[derive(Clone, Debug)]
pub struct Kept {
    pub span: Span,
    pub bytes: u64,
    pub path: PathBuf,
}

/// Journals of which each begins where the one before ends.
#[derive(Clone, Debug)]
pub struct Chain {
    pub journals: Vec<Kept>,
    /// The log index to which they lead.
    pub end: u64,
}

impl Chain {
    /// The chain from one log index to another, or as far as it is unbroken.
    pub(crate) fn between(mut kept: Vec<Kept>, from: u64, to: u64) -> Chain {
        // A crash may have left a joined journal beside some of its parts, so the longest one is taken. But the first
        // log entry has a journal from 0 to 0.
        kept.sort_by_key(|Kept { span, .. }| {
            (span.from_index, span.to_index != span.from_index, Reverse(span.to_index))
        });
        let mut chain = Chain { journals: Vec::new(), end: from };
        for journal in kept {
            if journal.span.from_index == chain.end && journal.span.to_index <= to {
                chain.end = journal.span.to_index;
                chain.journals.push(journal);
            }
        }
        chain
    }

    /// The shortest beginning of the chain that reaches a log index.
    pub fn until(mut self, index: u64) -> Chain {
        while let Some(last) = self.journals.pop_if(|last| last.span.from_index >= index) {
            self.end = last.span.from_index;
        }
        self
    }

    pub fn bytes(&self) -> u64 {
        bytes_of(&self.journals)
    }

    /// The changes of each journal, oldest first. Each journal is verified first.
    ///
    /// # Errors
    /// `InvalidData`: one is damaged or gone.
    pub(crate) fn sources(&self) -> io::Result<Vec<Source<'static>>> {
        sources_of(&self.journals)
    }

    /// Replaces the neighbours with the fewest bytes by one compressed journal. So a large journal is seldom written
    /// again.
    ///
    /// # Errors
    /// The disk failed, or a journal is damaged (`InvalidData`). The chain is as whole as before.
    pub(crate) fn join_smallest(&self, dir: &Path) -> io::Result<()> {
        let Some(parts) = self.journals.windows(JOINED).min_by_key(|parts| bytes_of(parts)) else { return Ok(()) };
        let span = Span { from_index: parts[0].span.from_index, to_index: parts[JOINED - 1].span.to_index };
        let (part, joined) = (dir.join("joined.part"), dir.join(span.file_name()));
        let mut merge = Merge::new(sources_of(parts)?)?;
        let written = journal::write_compressed(&part, span, std::iter::from_fn(|| merge.next_change().transpose()));
        let verified = written.and_then(|()| Journal::open(part.clone()).map_err(io::Error::other));
        if let Err(error) = verified {
            // The file may have filled the disk. If it cannot be removed now, the next start does it.
            drop(fs::remove_file(&part));
            return Err(error);
        }
        crash_point(Point::JoinWritten);
        fs::rename(&part, &joined)?;
        crash_point(Point::JoinNamed);
        sync_dir(dir)?;
        parts.iter().try_for_each(|part| remove(&part.path).inspect(|()| crash_point(Point::JoinPartRemoved)))
    }
}

fn bytes_of(journals: &[Kept]) -> u64 {
    journals.iter().map(|journal| journal.bytes).sum()
}

fn sources_of(journals: &[Kept]) -> io::Result<Vec<Source<'static>>> {
    let open = |Kept { path, .. }: &Kept| {
        let journal = Journal::open(path.clone()).map_err(damaged)?;
        journal.ok_or_else(|| damaged(format!("{} is gone", path.display())))?.pairs()
    };
    journals.iter().map(open).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn chain(spans: &[(u64, u64)], from: u64, to: u64) -> Vec<(u64, u64)> {
        let kept =
            |&(from_index, to_index)| Kept { span: Span { from_index, to_index }, bytes: 1, path: PathBuf::new() };
        let chain = Chain::between(spans.iter().map(kept).collect(), from, to);
        chain.journals.iter().map(|Kept { span, .. }| (span.from_index, span.to_index)).collect()
    }

    #[test]
    fn a_joined_journal_is_taken_and_a_gap_ends_the_chain() {
        let spans = [(9, 12), (0, 3), (0, 9), (5, 9), (0, 0), (13, 20)];
        assert_eq!(chain(&spans, 0, 99), [(0, 0), (0, 9), (9, 12)]);
        assert_eq!(chain(&spans, 0, 3), [(0, 0), (0, 3)]);
        assert_eq!(chain(&spans, 4, 99), []);
    }
}
