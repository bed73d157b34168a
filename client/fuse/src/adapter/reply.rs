//! Reply: converts attributes, file types, times and errors between vfs and fuser.

use fuser::{Errno, FileAttr, FileType, INodeNo, Mode, TimeOrNow};
use holdfast_common::error::ClientError;
use holdfast_common::metrics;
use holdfast_common::{HasIno, Ino};
use holdfast_proto::pb::{self, FileKind};
use holdfast_proto::stat;
use holdfast_vfs::AskedMode;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

/// st_blksize, bytes. stdio and cp write in pieces of this size, and each piece is a request of its own.
pub(crate) const BLKSIZE_BYTES: u32 = 128 << 10;

/// The kernel's number for the root of a mount, whichever directory is mounted.
pub(crate) const KERNEL_ROOT: u64 = 1;

/// Maps inode numbers between the volume and the kernel. They differ for the root of the mount only.
#[derive(Clone, Copy, Debug)]
pub struct InoMap {
    pub root: Ino,
}

impl InoMap {
    pub(crate) fn to_volume(self, ino: INodeNo) -> Ino {
        if ino.0 == KERNEL_ROOT { self.root } else { Ino::new(ino.0) }
    }

    pub(crate) fn to_kernel(self, ino: Ino) -> INodeNo {
        INodeNo(if ino == self.root { KERNEL_ROOT } else { ino.get() })
    }
}

pub(crate) fn file_attr(map: InoMap, attr: &pb::Attr) -> FileAttr {
    FileAttr {
        ino: map.to_kernel(attr.ino()),
        size: attr.size,
        blocks: stat::blocks(attr.size, attr.size.saturating_sub(attr.holes)),
        atime: system_time(attr.atime),
        mtime: system_time(attr.mtime),
        ctime: system_time(attr.ctime),
        crtime: system_time(attr.btime),
        kind: file_type(attr.kind()),
        perm: (attr.mode & 0o7777) as u16,
        nlink: attr.nlink,
        uid: attr.uid,
        gid: attr.gid,
        rdev: attr.rdev,
        blksize: BLKSIZE_BYTES,
        flags: 0,
    }
}

pub fn file_type(kind: FileKind) -> FileType {
    match kind {
        FileKind::Regular | FileKind::Unspecified => FileType::RegularFile,
        FileKind::Directory => FileType::Directory,
        FileKind::Symlink => FileType::Symlink,
        FileKind::Fifo => FileType::NamedPipe,
        FileKind::Socket => FileType::Socket,
        FileKind::Char => FileType::CharDevice,
        FileKind::Block => FileType::BlockDevice,
    }
}

pub(super) fn asked_mode(mode: Mode, umask: Mode) -> AskedMode {
    AskedMode { mode: mode.bits().into(), umask: umask.bits().into() }
}

/// As `asked_mode`, with the file type in the mode, as mknod(2) takes it.
pub(super) fn asked_node(kind: FileType, mode: Mode, umask: Mode) -> AskedMode {
    let type_bits = match kind {
        FileType::RegularFile => libc::S_IFREG,
        FileType::Directory => libc::S_IFDIR,
        FileType::Symlink => libc::S_IFLNK,
        FileType::NamedPipe => libc::S_IFIFO,
        FileType::Socket => libc::S_IFSOCK,
        FileType::CharDevice => libc::S_IFCHR,
        FileType::BlockDevice => libc::S_IFBLK,
    };
    let asked = asked_mode(mode, umask);
    AskedMode { mode: type_bits | asked.mode, ..asked }
}

/// Before 1970, seconds are negative and nanoseconds still count upwards.
fn system_time(time: Option<pb::TimeSpec>) -> SystemTime {
    let pb::TimeSpec { sec, nsec } = time.unwrap_or_default();
    let whole = if sec >= 0 {
        UNIX_EPOCH.checked_add(Duration::from_secs(sec.unsigned_abs()))
    } else {
        UNIX_EPOCH.checked_sub(Duration::from_secs(sec.unsigned_abs()))
    };
    whole.and_then(|whole| whole.checked_add(Duration::new(0, nsec.min(999_999_999)))).unwrap_or(UNIX_EPOCH)
}

/// A time from utimensat(2). As in `system_time`, nanoseconds count upwards also before 1970.
pub(crate) fn set_time(time: TimeOrNow) -> pb::SetTime {
    let time = match time {
        TimeOrNow::Now => return pb::SetTime { now: true, time: None },
        TimeOrNow::SpecificTime(time) => time,
    };
    let (sec, nsec) = match time.duration_since(UNIX_EPOCH) {
        Ok(since) => (since.as_secs() as i64, since.subsec_nanos()),
        Err(before) => {
            let (sec, nsec) = (before.duration().as_secs(), before.duration().subsec_nanos());
            if nsec == 0 {
                (0i64.saturating_sub_unsigned(sec), 0)
            } else {
                ((-1i64).saturating_sub_unsigned(sec), 1_000_000_000 - nsec)
            }
        }
    };
    pb::SetTime { now: false, time: Some(pb::TimeSpec { sec, nsec }) }
}

/// The errno that an application sees. A failure, as opposed to a refusal, is logged here and nowhere else.
pub fn errno(op: &'static str, error: &ClientError) -> Errno {
    if !matches!(error, ClientError::Refused(_)) {
        metrics::failed(metrics::FAILURES);
        tracing::warn!(op, %error, "an operation failed");
    }
    Errno::from_i32(error.errno().number() as i32)
}

#[cfg(test)]
mod tests {
    use super::*;
    use holdfast_proto::FsErrno;

    #[test]
    fn times_before_1970_survive_both_ways() {
        let spec = pb::TimeSpec { sec: -2, nsec: 800_000_000 };
        let shown = system_time(Some(spec));
        assert_eq!(UNIX_EPOCH.duration_since(shown).ok(), Some(Duration::new(1, 200_000_000)));
        for spec in [spec, pb::TimeSpec { sec: -2, nsec: 0 }, pb::TimeSpec { sec: -1, nsec: 1 }] {
            assert_eq!(set_time(TimeOrNow::SpecificTime(system_time(Some(spec)))).time, Some(spec));
        }
    }

    #[test]
    fn nanoseconds_survive_both_ways() {
        let spec = pb::TimeSpec { sec: 1_700_000_000, nsec: 123_456_789 };
        assert_eq!(set_time(TimeOrNow::SpecificTime(system_time(Some(spec)))).time, Some(spec));
        assert!(set_time(TimeOrNow::Now).now);
    }

    #[test]
    fn a_time_that_no_clock_can_show_is_shown_as_the_epoch() {
        assert_eq!(system_time(Some(pb::TimeSpec { sec: i64::MAX, nsec: 4_000_000_000 })), {
            UNIX_EPOCH + Duration::new(i64::MAX as u64, 999_999_999)
        });
    }

    #[test]
    fn the_root_of_the_mount_is_1_for_the_kernel() {
        let map = InoMap { root: Ino::new(77) };
        assert_eq!((map.to_volume(INodeNo(1)), map.to_kernel(Ino::new(77))), (Ino::new(77), INodeNo(1)));
        assert_eq!((map.to_volume(INodeNo(5)), map.to_kernel(Ino::new(5))), (Ino::new(5), INodeNo(5)));
    }

    #[test]
    fn every_refusal_has_its_own_number() {
        for &refusal in FsErrno::ALL {
            let shown = errno("test", &ClientError::Refused(refusal));
            assert_eq!(i32::from(shown), refusal.number() as i32);
        }
    }
}
