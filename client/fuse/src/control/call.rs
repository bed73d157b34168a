//! The side of a command: sends one request with the proofs that it needs, and fetches all pages of its reply.

use super::pages::BUFFER_BYTES;
use super::requests::{Permit, Request, proofs_for};
use crate::table;
use holdfast_common::random;
use holdfast_proto::pb;
use holdfast_proto::pb::control_reply::Answer;
use holdfast_proto::pb::control_request::Ask;
use holdfast_vfs::Device;
use prost::Message;
use std::ffi::CStr;
use std::fs::File;
use std::io::{self, ErrorKind};
use std::os::fd::AsRawFd;
use std::os::unix::fs::MetadataExt;

/// _IOWR('H', 32, [u8; BUFFER_BYTES]) of asm-generic/ioctl.h. The buffer has a `ControlRequest`, and afterwards a
/// `ControlPage`, each behind its length. The numbers below 32 are retired.
pub(crate) const IOCTL: u32 = (3 << 30) | ((BUFFER_BYTES as u32) << 16) | ((b'H' as u32) << 8) | 32;
/// A request of this encoded size fits into the buffer, together with its proofs.
pub const REQUEST_BYTES_MAX: usize = 8000;
/// Extended attribute of a directory. Setting it permits one request that changes names there (adapter/permits.rs).
/// The value is a random number, u64 LE.
pub(crate) const PERMIT_XATTR: &CStr = c"system.holdfast.permit";
/// A mount loses a long reply with its process. A request is sent at most so many times.
const ATTEMPTS_MAX: usize = 4;

#[derive(Debug, thiserror::Error)]
#[error("its mount is too old for this command: run `holdfast remount` as root")]
struct MountTooOld;

/// Whether a request has failed because the mount runs an older program, which does not know it.
pub fn is_too_old(error: &io::Error) -> bool {
    error.get_ref().is_some_and(|cause| cause.is::<MountTooOld>())
}

/// Asks the mount of an open file or directory.
///
/// # Errors
/// Those of the operation in `Vfs`. ENOTTY: the file is not on a Holdfast mount. EROFS: the request changes names, and
/// the directory is mounted read-only here. See also `is_too_old`.
pub fn call<R: Request>(file: &File, request: R) -> io::Result<R::Reply> {
    call_with_source(file, None, request)
}

/// As `call`, for a request that is also about a second file or directory.
///
/// # Errors
/// Those of `call`. EXDEV: the source is on another mount.
pub fn call_with_source<R: Request>(file: &File, source: Option<&File>, request: R) -> io::Result<R::Reply> {
    let answer = send(file, source, request.into_ask())?;
    answer.and_then(R::reply_in).ok_or_else(|| io::Error::other("the mount has answered another request"))
}

fn send(file: &File, source: Option<&File>, ask: Ask) -> io::Result<Option<Answer>> {
    let source = source.map(|source| call(source, pb::ProveOpenRequest { number: random::number() })).transpose()?;
    let permit = match proofs_for(&ask).permit {
        Permit::Required => get_permit(file)?,
        Permit::Needless => 0,
    };
    let request = pb::ControlRequest { permit, source, ask: Some(ask) };
    // A repetition cannot change names twice, because a permit is good for one request.
    for _ in 0..ATTEMPTS_MAX {
        let first = exchange(file, &request)?;
        if let Some(encoded) = join_pages(file, first)? {
            return Ok(pb::ControlReply::decode(&encoded[..])?.answer);
        }
    }
    Err(io::Error::from_raw_os_error(libc::EBUSY))
}

/// None: the mount has lost the rest of the reply.
fn join_pages(file: &File, mut page: pb::ControlPage) -> io::Result<Option<Vec<u8>>> {
    let mut encoded = page.part.to_vec();
    while let Some(next) = page.next {
        let request = pb::ControlRequest { ask: Some(Ask::NextPage(next)), ..Default::default() };
        page = match exchange(file, &request) {
            Err(error) if error.kind() == ErrorKind::StaleNetworkFileHandle => return Ok(None),
            page => page?,
        };
        encoded.extend_from_slice(&page.part);
    }
    Ok(Some(encoded))
}

fn exchange(file: &File, request: &pb::ControlRequest) -> io::Result<pb::ControlPage> {
    let mut buffer = [0u8; BUFFER_BYTES];
    // Only a name or a path can make a request too long.
    request.encode_length_delimited(&mut &mut buffer[..]).map_err(|_| ErrorKind::InvalidFilename)?;
    // SAFETY: the number tells the kernel to read and write BUFFER_BYTES, which is the size of the buffer.
    let done = unsafe { libc::ioctl(file.as_raw_fd(), libc::Ioctl::from(IOCTL), buffer.as_mut_ptr()) };
    if done >= 0 {
        return Ok(pb::ControlPage::decode_length_delimited(&buffer[..])?);
    }
    let error = io::Error::last_os_error();
    if error.raw_os_error() == Some(libc::ENOTTY) && is_on_holdfast(file) {
        return Err(io::Error::new(ErrorKind::Unsupported, MountTooOld));
    }
    Err(error)
}

/// Whether the ioctls of a file go to a mount of ours. Those of a pipe or a device do not.
fn is_on_holdfast(file: &File) -> bool {
    let Some(metadata) = file.metadata().ok().filter(|metadata| metadata.is_file() || metadata.is_dir()) else {
        return false;
    };
    let device = Device::of_number(metadata.dev());
    table::read().is_ok_and(|mounts| mounts.iter().any(|mount| mount.device == device && mount.is_holdfast()))
}

fn get_permit(dir: &File) -> io::Result<u64> {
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
