//! Cuts off the torn end that a power loss can leave in the log. The disk may have kept any sectors of an unsynced
//! flush, so good records can follow a bad one. Nothing of that flush was acknowledged. A bad record in the synced
//! part, however, is damage.
//!
//! Each flush ends with a mark, which tells the two cases apart: a checkpoint record of the WAL whose user data is the
//! offset up to which the log was synced when the flush began. If a later mark says that the bad record was synced, the
//! log is damaged. Within the last flush the cases cannot be told apart.

use super::log_flush::WalTypes;
use holdfast_proto::crash_points::{Point, crash_point};
use raft_log::RaftLogRecord;
use raft_log::codeq::Decode;
use std::fs::{self, File, OpenOptions};
use std::io;
use std::path::{Path, PathBuf};

/// The first bytes of a checkpoint record of the WAL.
const CHECKPOINT: [u8; 4] = 5_u32.to_be_bytes();

type Record = RaftLogRecord<WalTypes>;

/// The last file of the log, and the offset at which it begins.
fn last_file(dir: &Path) -> io::Result<Option<(u64, PathBuf)>> {
    let mut last = None;
    for entry in fs::read_dir(dir)? {
        let path = entry?.path();
        let name = path.file_name().and_then(|name| name.to_str());
        let Some(number) = name.and_then(|name| name.strip_prefix("r-")?.strip_suffix(".wal")) else { continue };
        if let Ok(offset) = number.replace('_', "").parse::<u64>() {
            last = last.max(Some((offset, path)));
        }
    }
    Ok(last)
}

/// The record at the start of `bytes` and its length, if it is good.
fn record(bytes: &[u8]) -> Option<(Record, usize)> {
    let mut rest = bytes;
    let record = Record::decode(&mut rest).ok()?;
    Some((record, bytes.len() - rest.len()))
}

fn mark(record: &Record) -> Option<u64> {
    match record {
        RaftLogRecord::Checkpoint(state) => state.user_data,
        RaftLogRecord::Action(_) => None,
    }
}

/// Length of the good part of a file that begins at `offset`. None: the rest must not be cut off.
fn torn_at(bytes: &[u8], offset: u64) -> Option<u64> {
    let (mut at, mut marked) = (0, false);
    while let Some((record, len)) = record(&bytes[at..]) {
        marked |= mark(&record).is_some();
        at += len;
    }
    // A log without marks comes from an older version, and does not say what was synced.
    if at == bytes.len() || !marked {
        return None;
    }
    let rest = &bytes[at..];
    let starts = rest.windows(CHECKPOINT.len()).enumerate().filter(|(_, window)| *window == CHECKPOINT);
    let mut marks = starts.filter_map(|(start, _)| mark(&record(&rest[start..])?.0));
    (!marks.any(|synced| synced > offset + at as u64)).then_some(at as u64)
}

/// Cuts off the torn end. False: there is none that may be cut off.
///
/// # Errors
/// The disk failed.
pub fn cut(dir: &Path) -> io::Result<bool> {
    let Some((offset, path)) = last_file(dir)? else { return Ok(false) };
    let bytes = fs::read(&path)?;
    let Some(good) = torn_at(&bytes, offset) else { return Ok(false) };
    let (path_shown, bytes) = (path.display(), bytes.len());
    tracing::warn!(path = %path_shown, good, bytes, "cut off the torn end of the raft log, which was never synced");
    let file = OpenOptions::new().write(true).open(&path)?;
    file.set_len(good)?;
    crash_point(Point::TailCut);
    file.sync_all()?;
    Ok(true)
}

/// Syncs the whole log. A killed process may have written records without syncing them.
///
/// # Errors
/// The disk failed.
pub fn sync(dir: &Path) -> io::Result<()> {
    for entry in fs::read_dir(dir)? {
        File::open(entry?.path())?.sync_all()?;
    }
    File::open(dir)?.sync_all()
}
