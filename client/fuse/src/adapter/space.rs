//! Space: converts the arguments and results of lseek and copy_file_range between the kernel and vfs.

use super::view::View;
use fuser::{CopyFileRangeFlags, ReplyCopyFileRange, ReplyLseek, Whence};
use holdfast_common::error::ClientError;
use holdfast_proto::FsErrno;
use holdfast_vfs::Seek;

pub fn seek(whence: Whence) -> Seek {
    match whence {
        Whence::Data => Seek::Data,
        Whence::Hole => Seek::Hole,
    }
}

/// Length of one step of a copy, bytes. A reply may count in 32 bits, and the next step should begin at a page.
/// copy_file_range(2) has no flags yet.
pub(crate) fn copy_len(len: u64, flags: CopyFileRangeFlags) -> Result<u64, ClientError> {
    const LEN_MAX: u64 = !0xfff_u32 as u64;
    if flags.is_empty() { Ok(len.min(LEN_MAX)) } else { Err(FsErrno::Inval.into()) }
}

pub fn offset(_: View, reply: ReplyLseek, offset: u64) {
    reply.offset(offset);
}

pub fn copied(_: View, reply: ReplyCopyFileRange, bytes: u64) {
    reply.copied(bytes);
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn data_and_holes_are_sought() {
        assert_eq!(seek(Whence::Data), Seek::Data);
        assert_eq!(seek(Whence::Hole), Seek::Hole);
    }

    #[test]
    fn a_copy_of_any_length_fits_its_reply() {
        let none = CopyFileRangeFlags::empty();
        assert_eq!(copy_len(5, none).ok(), Some(5));
        assert_eq!(copy_len(u64::MAX, none).ok(), Some(u64::from(u32::MAX) - 4095));
        assert!(copy_len(5, CopyFileRangeFlags::from_bits_retain(1)).is_err());
    }
}
