//! Asks the mount for the records of removals, and has it take them back, hundreds in each log entry.

use super::found::{Found, time_of};
use super::plan::{Plan, Step};
use super::tally::Tally;
use crate::files::patiently;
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

/// The caller's removals below a directory. With a name: those of that name in the directory, and below them.
pub fn search(dir: &Arc<File>, name: &[u8]) -> io::Result<Found> {
    let request = pb::TrashWalkRequest { name: Bytes::copy_from_slice(name) };
    let mut walk = patiently(|| control::Walk::begin(dir.clone(), request.clone()))?;
    let mut found = Found::default();
    while let Some(record) = walk.next_record()? {
        found.skipped.extend(record.skipped.map(|skipped| *skipped));
        found.withheld = found.withheld.max(record.withheld.map(|time| time_of(Some(time))));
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
pub fn run(found: &Found, plan: &Plan, target: &Target<'_>, tally: &mut Tally<'_>) -> io::Result<()> {
    let key = |at: usize| pb::RemovalKey { dir: found.removals[at].dir, id: found.removals[at].id };
    // The marks come first, so that a run that is interrupted can be repeated.
    let left = plan.left.iter().copied().map(key).collect();
    let mut marks = pb::UntrashOp { left, left_for: target.ino, ..Default::default() };
    let (top, others) = plan.steps.split_at(plan.steps.iter().take_while(|step| is_top(step)).count());
    for (steps, source) in [(top, target.top.map(|(source, _)| source)), (others, None)] {
        let entries: Vec<_> = steps.iter().map(|step| entry(&found.removals[step.at], step, target)).collect();
        send(target.dir, source, &mut marks, &entries, &mut |at, outcome| {
            tally.note(&steps[at], &found.removals[steps[at].at], outcome);
        })?;
    }
    Ok(())
}

/// Takes removals back below a directory, and tells `note` the outcome of each.
///
/// # Errors
/// The mount cannot go on.
pub fn take_back(
    dir: &File,
    entries: &[pb::Returning],
    note: &mut dyn FnMut(&pb::Returning, io::Result<()>),
) -> io::Result<()> {
    send(dir, None, &mut pb::UntrashOp::default(), entries, &mut |at, outcome| note(&entries[at], outcome))
}

/// The first operation also has the marks. `note` gets the place of each entry, with its outcome.
fn send(
    dir: &File,
    source: Option<&File>,
    marks: &mut pb::UntrashOp,
    entries: &[pb::Returning],
    note: &mut dyn FnMut(usize, io::Result<()>),
) -> io::Result<()> {
    let mut done_count = 0;
    let mut count_max = UNTRASHES_MAX;
    while done_count < entries.len() {
        let mut bytes = OPERATION_BYTES;
        let fits = |entry: &&pb::Returning| {
            bytes += ENTRY_BYTES + entry.new_name.len();
            bytes <= control::REQUEST_BYTES_MAX
        };
        let batch: Vec<_> = entries[done_count..].iter().take(count_max).take_while(fits).cloned().collect();
        let count = batch.len();
        let errnos = match control::call_with_source(dir, source, pb::UntrashOp { entries: batch, ..marks.clone() }) {
            Ok(reply) if reply.errnos.is_empty() => return Err(io::Error::other("the mount has done nothing")),
            Ok(reply) => {
                marks.left.clear();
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
        for errno in errnos.into_iter().take(count) {
            note(done_count, if errno == 0 { Ok(()) } else { Err(io::Error::from_raw_os_error(errno.cast_signed())) });
            done_count += 1;
        }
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
