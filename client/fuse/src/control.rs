//! Control: how `holdfast info` and `holdfast umount` talk to a mount.
//! `info` asks by an ioctl on the open file. `umount` reads an extended attribute, because it must work while the
//! cluster is unreachable, and an open would wait for the cluster.

use holdfast_common::random;
use holdfast_proto::pb::{
    CloneReply, DigestsReply, PastReply, PastRequest, QuotasReply, ReadSlicesReply, RelinkOp, TotalsQuery, TotalsReply,
    UntrashOp, UntrashReply, WalkRecord, WalkReply,
};
use holdfast_vfs::ops::info::Aim;
use holdfast_vfs::ops::walk::Purpose;
use prost::Message;
use std::ffi::{CStr, CString};
use std::fs::File;
use std::io;
use std::os::fd::AsRawFd;
use std::os::unix::ffi::OsStrExt;
use std::path::Path;
use std::sync::Arc;

/// Size of an answer, bytes: a header and a piece of the text. The size field of an ioctl number has 14 bits.
pub(crate) const ANSWER_BYTES: usize = 8192;
/// total: u64 LE | text...
pub(crate) const HEADER_BYTES: usize = 8;
const PIECE_BYTES: usize = ANSWER_BYTES - HEADER_BYTES;

/// The report on an open file or directory. In: offset u64 LE. Out: total length u64 LE, and the text from there on.
pub const IOCTL_INFO: u32 = ioctl_number(1);
// Number 2 is retired.

/// Compacts the next place of a file that is open for writing, or some objects of all files if it is the mounted
/// directory. In: where to begin, u64 LE. Out: where to go on; AT_END if nothing follows.
pub(crate) const IOCTL_COMPACT: u32 = ioctl_number(3);
pub(crate) const AT_END: u64 = u64::MAX;

/// How much of an open file is in the caches of this machine. In: where to begin, u64 LE; and an `Aim`, u64 LE.
/// Out: where to go on, or AT_END; bytes in a cache; bytes that could be.
pub(crate) const IOCTL_NEAR: u32 = ioctl_number(4);
/// Removes a part of a tree. In, through the directory above it: length of the name, u64 LE; the number of a permit
/// (PERMIT_XATTR), u64 LE; the name. Out: names that were removed, u64 LE; and 1 if nothing is left, or 0.
pub(crate) const IOCTL_REMOVE: u32 = ioctl_number(5);
/// Proves that the caller has the source of a clone open. In: a random number, u64 LE. Out: the inode.
pub(crate) const IOCTL_SOURCE: u32 = ioctl_number(16);
/// Does a part of a clone. In: as IOCTL_REMOVE, and then a `CloneOrder`. Out: the fields of `CloneReply`, u64 LE each.
pub(crate) const IOCTL_CLONE: u32 = ioctl_number(17);
/// Gives a file a name in the directory. In: as IOCTL_REMOVE, with an encoded `RelinkOp` in place of the name.
pub(crate) const IOCTL_RELINK: u32 = ioctl_number(18);
/// Adds up a part of the tree below a directory. In: as IOCTL_RELINK, with a `TotalsQuery`, and without a permit.
/// Out: a `TotalsReply`, behind its length.
pub(crate) const IOCTL_TOTALS: u32 = ioctl_number(19);
/// Out: 1 if IOCTL_NEAR is about a cache group, or 0; u64 LE.
pub(crate) const IOCTL_IN_GROUP: u32 = ioctl_number(20);
/// In: a cookie, u64 LE. Out: the `DigestsReply` of the directory, behind its length.
pub(crate) const IOCTL_DIGESTS: u32 = ioctl_number(21);
/// In: an offset, u64 LE. Out: a `ReadSlicesReply` of the file without data, behind its length.
pub(crate) const IOCTL_PIECES: u32 = ioctl_number(22);
/// Begins a walk below a directory. In: 0 to compare, or else the files that a warmup reads at once, u64 LE; and its
/// `Aim`, u64 LE.
pub(crate) const IOCTL_BEGIN_WALK: u32 = ioctl_number(23);
/// In: the number of records received so far, u64 LE. Out: a `WalkReply`, behind its length.
pub(crate) const IOCTL_WALK: u32 = ioctl_number(24);
/// In: as IOCTL_TOTALS, with a `PastRequest`. Out: a `PastReply`, behind its length.
pub(crate) const IOCTL_PAST: u32 = ioctl_number(25);
/// Begins a walk over the removals below a directory. In: as IOCTL_REMOVE, without a permit. The name may be empty.
pub(crate) const IOCTL_BEGIN_TRASH_WALK: u32 = ioctl_number(26);
/// In: as IOCTL_RELINK, with an `UntrashOp`, and then a `CloneOrder` that proves its source. Out: an `UntrashReply`,
/// behind its length.
pub(crate) const IOCTL_UNTRASH: u32 = ioctl_number(27);
/// Who has an open file or directory. As IOCTL_INFO.
pub const IOCTL_WHO: u32 = ioctl_number(30);
/// Out: a `QuotasReply` with the caller's quotas, behind its length.
pub(crate) const IOCTL_OWN_QUOTAS: u32 = ioctl_number(31);
/// An encoded message of this size fits into a question or an answer.
pub const MESSAGE_BYTES_MAX: usize = 8000;
/// Where the name begins.
const NAME_AT: usize = 16;

/// Extended attribute of the mounted directory: the process id of the mount's daemon. The kernel checks no permission
/// for names that begin with "system.", so it does not ask the cluster for attributes first.
pub const DAEMON_XATTR: &CStr = c"system.holdfast.daemon";

/// Extended attribute of the mounted directory: the process id of its keeper.
pub const KEEPER_XATTR: &CStr = c"system.holdfast.keeper";

/// Extended attribute of the mounted directory: the totals of the mount's metrics, as `metrics::totals` writes them.
pub const TOTALS_XATTR: &CStr = c"system.holdfast.totals";
/// Extended attribute of a directory. Setting it permits one ioctl that changes names there (permits.rs). The value
/// is a random number, u64 LE.
pub(crate) const PERMIT_XATTR: &CStr = c"system.holdfast.permit";
/// Largest value of an extended attribute, bytes (XATTR_SIZE_MAX of linux/limits.h).
const XATTR_BYTES_MAX: usize = 64 << 10;

/// _IOWR('H', number, [u8; ANSWER_BYTES]) of asm-generic/ioctl.h.
const fn ioctl_number(number: u32) -> u32 {
    (3 << 30) | ((ANSWER_BYTES as u32) << 16) | ((b'H' as u32) << 8) | number
}

/// The offset in a question. 0 if the question is too short.
pub(crate) fn offset_of(question: &[u8]) -> u64 {
    question.first_chunk::<8>().map_or(0, |bytes| u64::from_le_bytes(*bytes))
}

/// The piece of `text` from `offset` on.
pub fn answer(text: &str, offset: u64) -> Vec<u8> {
    let start = usize::try_from(offset).map_or(text.len(), |offset| offset.min(text.len()));
    let end = text.len().min(start + PIECE_BYTES);
    let mut answer = (text.len() as u64).to_le_bytes().to_vec();
    answer.extend_from_slice(&text.as_bytes()[start..end]);
    answer
}

/// Asks a mount through one of its open files, piece by piece, for the whole text.
///
/// # Errors
/// ENOTTY: the file is not on a Holdfast mount.
pub fn ask(file: &File, number: u32) -> io::Result<String> {
    let mut text = Vec::new();
    loop {
        let mut buffer = [0u8; ANSWER_BYTES];
        buffer[..8].copy_from_slice(&(text.len() as u64).to_le_bytes());
        // SAFETY: the number tells the kernel to read and write ANSWER_BYTES, which is the size of the buffer.
        let done = unsafe { libc::ioctl(file.as_raw_fd(), libc::Ioctl::from(number), buffer.as_mut_ptr()) };
        if done < 0 {
            return Err(io::Error::last_os_error());
        }
        let total = offset_of(&buffer) as usize;
        let piece = total.saturating_sub(text.len()).min(PIECE_BYTES);
        text.extend_from_slice(&buffer[HEADER_BYTES..HEADER_BYTES + piece]);
        if piece == 0 || text.len() >= total {
            return String::from_utf8(text).map_err(io::Error::other);
        }
    }
}

/// Asks a mount to compact the next place of a file, from an offset on. Returns where to go on, if anything follows.
///
/// # Errors
/// EBADF: the file is not open for writing. EIO: the mount's log says why.
pub fn compact(file: &File, from: u64) -> io::Result<Option<u64>> {
    let [next, ..] = order(file, IOCTL_COMPACT, [from, 0])?;
    Ok(Some(next).filter(|next| *next != AT_END))
}

/// Asks a mount how much of a file is in its caches, from an offset on, and what to do with it. Returns where to go on,
/// the bytes in a cache, and those that could be.
///
/// # Errors
/// EIO: the mount's log says why.
pub fn near(file: &File, from: u64, aim: Aim) -> io::Result<(Option<u64>, u64, u64)> {
    let [next, near, total] = order(file, IOCTL_NEAR, [from, aim as u64])?;
    Ok((Some(next).filter(|next| *next != AT_END), near, total))
}

/// Whether `near` is about a cache group. Its members fetch what they lack, so nobody needs to read it.
pub fn is_near_in_group(file: &File) -> bool {
    order(file, IOCTL_IN_GROUP, [0, 0]).is_ok_and(|[is_in_group, ..]| is_in_group == 1)
}

/// Asks a mount to remove a part of a tree. Returns how many names are gone, and whether nothing is left.
///
/// # Errors
/// Those of unlink(2) and rmdir(2).
pub fn remove(dir: &File, name: &[u8]) -> io::Result<(u64, bool)> {
    let permit = permit(dir)?;
    let [count, is_done, _] = order_about(dir, IOCTL_REMOVE, [name.len() as u64, permit], name)?;
    Ok((count, is_done == 1))
}

/// What follows the name in IOCTL_CLONE, u64 LE each.
#[derive(Clone, Copy, Debug)]
pub struct CloneOrder {
    /// Answer and question of IOCTL_SOURCE.
    pub source: u64,
    pub proof: u64,
    pub read_only: bool,
    /// 0 begins a clone.
    pub id: u64,
}

impl CloneOrder {
    /// Missing numbers are 0.
    pub fn of(question: &[u8]) -> CloneOrder {
        let start = NAME_AT + name_in(question).map_or(0, <[u8]>::len);
        let [source, proof, read_only, id] = [0, 8, 16, 24].map(|at| question.get(start + at..).map_or(0, offset_of));
        CloneOrder { source, proof, read_only: read_only == 1, id }
    }
}

/// Asks a mount for the next part of a clone. `id` is 0 at first, and then that of the last reply.
///
/// # Errors
/// Those of `Vfs::clone_tree`. EXDEV: the source is on another mount.
pub fn clone(source: &File, dir: &File, name: &[u8], read_only: bool, id: u64) -> io::Result<CloneReply> {
    let [source, proof] = prove_open(source)?;
    let rest = [name, [source, proof, read_only.into(), id].map(u64::to_le_bytes).as_flattened()].concat();
    let [id, count, is_whole] = order_about(dir, IOCTL_CLONE, [name.len() as u64, permit(dir)?], &rest)?;
    Ok(CloneReply { id, count, is_whole: is_whole == 1 })
}

/// The first two fields of a `CloneOrder`.
fn prove_open(source: &File) -> io::Result<[u64; 2]> {
    let proof = random::number();
    let [source, ..] = order(source, IOCTL_SOURCE, [proof, 0])?;
    Ok([source, proof])
}

/// Asks a mount to take removals back. The two directories take the places of the fields with their names.
///
/// # Errors
/// Those of `Vfs::untrash`. EXDEV: the source is on another mount.
pub fn untrash(top: &File, source: Option<&File>, op: &UntrashOp) -> io::Result<UntrashReply> {
    let op = op.encode_to_vec();
    let proof = source.map(prove_open).transpose()?.unwrap_or_default();
    let rest = [&op, proof.map(u64::to_le_bytes).as_flattened()].concat();
    let answer = exchange(top, IOCTL_UNTRASH, [op.len() as u64, permit(top)?], &rest)?;
    Ok(UntrashReply::decode_length_delimited(&answer[..])?)
}

/// Asks a mount about a past moment.
///
/// # Errors
/// Those of `Vfs::ask_past`. ENOTTY: also a mount of version 0.8.
pub fn past(file: &File, request: &PastRequest) -> io::Result<PastReply> {
    let request = request.encode_to_vec();
    Ok(PastReply::decode_length_delimited(&exchange(file, IOCTL_PAST, [request.len() as u64, 0], &request)?[..])?)
}

/// Asks a mount to give a file a name in `dir`, which takes the place of `op.new_parent`.
///
/// # Errors
/// Those of `Vfs::relink`.
pub fn relink(dir: &File, op: &RelinkOp) -> io::Result<()> {
    let op = op.encode_to_vec();
    order_about(dir, IOCTL_RELINK, [op.len() as u64, permit(dir)?], &op).map(drop)
}

/// Asks a mount for the totals of the next part of a tree. `after` is empty at first, and then that of the last reply.
///
/// # Errors
/// Those of `Vfs::totals`.
pub fn totals(dir: &File, after: Vec<u64>) -> io::Result<TotalsReply> {
    let ask = TotalsQuery { ino: 0, after }.encode_to_vec();
    let answer = exchange(dir, IOCTL_TOTALS, [ask.len() as u64, 0], &ask)?;
    Ok(TotalsReply::decode_length_delimited(&answer[..])?)
}

/// Asks a mount for the entries of a directory behind a cookie.
///
/// # Errors
/// Those of `Vfs::digests`.
pub fn digests(dir: &File, after: u64) -> io::Result<DigestsReply> {
    Ok(DigestsReply::decode_length_delimited(&exchange(dir, IOCTL_DIGESTS, [after, 0], &[])?[..])?)
}

/// Asks a mount which slices a file shows from an offset on.
///
/// # Errors
/// As `digests`.
pub fn pieces(file: &File, from: u64) -> io::Result<ReadSlicesReply> {
    Ok(ReadSlicesReply::decode_length_delimited(&exchange(file, IOCTL_PIECES, [from, 0], &[])?[..])?)
}

/// Asks a mount for the quotas that limit the caller there.
///
/// # Errors
/// Those of `Vfs::own_quotas`.
pub fn own_quotas(file: &File) -> io::Result<QuotasReply> {
    Ok(QuotasReply::decode_length_delimited(&exchange(file, IOCTL_OWN_QUOTAS, [0, 0], &[])?[..])?)
}

/// A walk that a mount does below an open directory. It ends when that is closed.
#[derive(Debug)]
pub struct Walk {
    dir: Arc<File>,
    records: std::vec::IntoIter<WalkRecord>,
    received_count: u64,
    is_complete: bool,
}

impl Walk {
    /// # Errors
    /// Those of `Vfs::begin_walk`. ENOTTY: also a mount of version 0.8.
    pub fn begin(dir: Arc<File>, purpose: Purpose) -> io::Result<Walk> {
        let question = match purpose {
            Purpose::Compare => [0, 0],
            Purpose::Warm { aim, files_max } => [files_max.max(1) as u64, aim as u64],
        };
        order(&dir, IOCTL_BEGIN_WALK, question)?;
        Ok(Walk::begun(dir))
    }

    /// # Errors
    /// Those of `Vfs::begin_trash_walk`. ENOTTY: also a mount of version 0.8.
    pub fn begin_in_trash(dir: Arc<File>, name: &[u8]) -> io::Result<Walk> {
        order_about(&dir, IOCTL_BEGIN_TRASH_WALK, [name.len() as u64, 0], name)?;
        Ok(Walk::begun(dir))
    }

    /// The walk that a request through this directory has begun.
    pub fn begun(dir: Arc<File>) -> Walk {
        Walk { dir, records: Vec::new().into_iter(), received_count: 0, is_complete: false }
    }

    /// # Errors
    /// The walk cannot go on, for example because the mount has a new server.
    pub fn next_record(&mut self) -> io::Result<Option<WalkRecord>> {
        while self.records.len() == 0 && !self.is_complete {
            let answer = exchange(&self.dir, IOCTL_WALK, [self.received_count, 0], &[])?;
            let reply = WalkReply::decode_length_delimited(&answer[..])?;
            self.received_count += reply.records.len() as u64;
            self.is_complete = reply.end;
            self.records = reply.records.into_iter();
        }
        Ok(self.records.next())
    }
}

/// The purpose in a question of IOCTL_BEGIN_WALK.
pub(crate) fn purpose_in(question: &[u8]) -> Option<Purpose> {
    Some(match offset_of(question) {
        0 => Purpose::Compare,
        files_max => Purpose::Warm { aim: Aim::of(second_in(question))?, files_max: files_max as usize },
    })
}

/// # Errors
/// EROFS: the directory is mounted read-only here.
fn permit(dir: &File) -> io::Result<u64> {
    let number = random::number();
    let value = number.to_le_bytes();
    // SAFETY: the name ends with a zero, and the kernel reads the length of `value`.
    let set = unsafe { libc::fsetxattr(dir.as_raw_fd(), PERMIT_XATTR.as_ptr(), value.as_ptr().cast(), value.len(), 0) };
    match io::Error::last_os_error() {
        _ if set == 0 => Ok(number),
        // Another filesystem does not know the attribute.
        error if error.raw_os_error() == Some(libc::EOPNOTSUPP) => Err(io::Error::from_raw_os_error(libc::ENOTTY)),
        error => Err(error),
    }
}

/// The second number in a question. 0 if the question is too short.
pub(crate) fn second_in(question: &[u8]) -> u64 {
    question.get(8..).map_or(0, offset_of)
}

/// The name in a question. None: there is none.
pub fn name_in(question: &[u8]) -> Option<&[u8]> {
    question.get(NAME_AT..)?.get(..usize::try_from(offset_of(question)).ok()?).filter(|name| !name.is_empty())
}

fn order(file: &File, number: u32, question: [u64; 2]) -> io::Result<[u64; 3]> {
    order_about(file, number, question, &[])
}

fn order_about(file: &File, number: u32, question: [u64; 2], name: &[u8]) -> io::Result<[u64; 3]> {
    let answer = exchange(file, number, question, name)?;
    Ok([0, 8, 16].map(|at| offset_of(&answer[at..])))
}

fn exchange(file: &File, number: u32, question: [u64; 2], name: &[u8]) -> io::Result<[u8; ANSWER_BYTES]> {
    let mut buffer = [0u8; ANSWER_BYTES];
    buffer[..NAME_AT].copy_from_slice(question.map(u64::to_le_bytes).as_flattened());
    let place = buffer.get_mut(NAME_AT..NAME_AT + name.len()).ok_or(io::ErrorKind::InvalidFilename)?;
    place.copy_from_slice(name);
    // SAFETY: the number tells the kernel to read and write ANSWER_BYTES, which is the size of the buffer.
    let done = unsafe { libc::ioctl(file.as_raw_fd(), libc::Ioctl::from(number), buffer.as_mut_ptr()) };
    if done < 0 {
        return Err(io::Error::last_os_error());
    }
    Ok(buffer)
}

/// Asks a mount for the value of DAEMON_XATTR or TOTALS_XATTR.
///
/// # Errors
/// EOPNOTSUPP: not a Holdfast mount.
pub fn ask_mount(dir: &Path, attribute: &CStr) -> io::Result<String> {
    let path = CString::new(dir.as_os_str().as_bytes())?;
    let mut value = vec![0u8; XATTR_BYTES_MAX];
    // SAFETY: both strings end with a zero, and the kernel writes at most the length of `value`.
    let len = unsafe { libc::getxattr(path.as_ptr(), attribute.as_ptr(), value.as_mut_ptr().cast(), value.len()) };
    let len = usize::try_from(len).map_err(|_| io::Error::last_os_error())?;
    Ok(String::from_utf8_lossy(&value[..len]).into_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_long_text_is_whole_after_its_pieces() {
        let text = "x".repeat(3 * PIECE_BYTES + 5);
        let mut got = 0;
        while got < text.len() {
            let piece = answer(&text, got as u64);
            assert!(piece.len() <= ANSWER_BYTES);
            assert_eq!(offset_of(&piece), text.len() as u64);
            got += piece.len() - HEADER_BYTES;
        }
        assert_eq!(got, text.len());
    }

    #[test]
    fn an_offset_behind_the_end_gives_nothing() {
        assert_eq!(answer("abc", u64::MAX).len(), HEADER_BYTES);
        assert_eq!(offset_of(b"short"), 0);
    }
}
