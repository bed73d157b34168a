//! Asks the mount for the records of removals, and has it take them back, hundreds in each log entry.

use super::plan::{Found, Plan, Step};
use super::tally::Tally;
use bytes::Bytes;
use holdfast_fuse::control;
use holdfast_proto::limits::UNTRASHES_MAX;
use holdfast_proto::pb;
use std::ffi::OsStr;
use std::fs::File;
use std::io;
use std::os::unix::ffi::OsStrExt;
use std::sync::Arc;

/// An encoded entry without its name, and an operation without its entries, have at most this size.
const ENTRY_BYTES: usize = 56;
const OPERATION_BYTES: usize = 128;

/// The caller's removals below a directory. With a name: those of that name in the directory, and below the last one.
pub fn search(dir: &Arc<File>, name: &[u8]) -> io::Result<Found> {
    let mut walk = control::Walk::begin(dir.clone(), pb::TrashWalkRequest { name: Bytes::copy_from_slice(name) })?;
    let mut found = Found::default();
    while let Some(record) = walk.next_record()? {
        found.skipped.extend(record.skipped.map(|skipped| *skipped));
        let Some(removal) = record.removal else { continue };
        found.dir_paths.extend(record.dir_path.map(|path| (removal.dir, OsStr::from_bytes(&path).into())));
        found.removals.push(*removal);
    }
    Ok(found)
}

/// Where a plan is carried out.
pub struct Target<'a> {
    /// All that comes back lies below it.
    pub dir: &'a File,
    /// For a top that is gone: the directory that it was in, and its new name in `dir`.
    pub top: Option<(&'a File, &'a [u8])>,
    /// The inode of the top.
    pub ino: u64,
}

/// # Errors
/// The mount cannot go on.
pub fn run(found: &Found, plan: &Plan, target: &Target<'_>, tally: &mut Tally) -> io::Result<()> {
    let key = |at: usize| pb::RemovalKey { dir: found.removals[at].dir, id: found.removals[at].id };
    // The marks come first, so that a run that is interrupted can be repeated.
    let mut left: Vec<_> = plan.left.iter().copied().map(key).collect();
    let mut steps = &plan.steps[..];
    let mut count_max = UNTRASHES_MAX;
    while !steps.is_empty() {
        let mut bytes = OPERATION_BYTES;
        let fits = |entry: &pb::Returning| {
            bytes += ENTRY_BYTES + entry.new_name.len();
            bytes <= control::REQUEST_BYTES_MAX
        };
        let entries = steps.iter().take(count_max).map(|step| entry(&found.removals[step.at], step, target));
        let entries: Vec<_> = entries.take_while(fits).collect();
        let count = entries.len();
        let op = pb::UntrashOp { entries, left: left.clone(), left_for: target.ino, ..Default::default() };
        let source = target.top.filter(|_| is_top(&steps[0])).map(|(source, _)| source);
        let errnos = match control::call_with_source(target.dir, source, op) {
            Ok(reply) if reply.errnos.is_empty() => return Err(io::Error::other("the mount has done nothing")),
            Ok(reply) => {
                left.clear();
                count_max = UNTRASHES_MAX.min(2 * count_max);
                reply.errnos
            }
            // The quotas of users and groups refuse an operation as a whole.
            Err(error) if error.raw_os_error() == Some(libc::EDQUOT) && count > 1 => {
                count_max = count / 2;
                continue;
            }
            Err(error) if error.raw_os_error() == Some(libc::EDQUOT) => vec![libc::EDQUOT.cast_unsigned()],
            Err(error) => return Err(error),
        };
        let (done, rest) = steps.split_at(errnos.len().min(count));
        for (step, errno) in done.iter().zip(errnos) {
            let outcome = if errno == 0 { Ok(()) } else { Err(io::Error::from_raw_os_error(errno.cast_signed())) };
            tally.note(step, &found.removals[step.at], outcome);
        }
        steps = rest;
    }
    Ok(())
}

fn is_top(step: &Step) -> bool {
    step.path.as_os_str().is_empty()
}

fn entry(removal: &pb::Removal, step: &Step, target: &Target<'_>) -> pb::Returning {
    let (new_parent, new_name) = match target.top.filter(|_| is_top(step)) {
        Some((_, name)) => (0, Bytes::copy_from_slice(name)),
        None => (removal.dir, removal.name.clone()),
    };
    let key = Some(pb::RemovalKey { dir: removal.dir, id: removal.id });
    pb::Returning { key, ino: removal.ino, new_parent, new_name, restores_mtime: step.is_below_step }
}
