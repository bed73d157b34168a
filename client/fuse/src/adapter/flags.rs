//! The ioctls of lsattr(1) and chattr(1). From Linux 5.13 on, the kernel has checked owner and capability, and that the
//! mount is writable. Older kernels pass every call on, so this file checks owner and capability there.

use super::Adapter;
use super::call::{Asked, Ioctl};
use super::drive::Needs;
use super::view::View;
use fuser::{Errno, ReplyIoctl, Request};
use holdfast_common::Ino;
use holdfast_common::error::ClientError;
use holdfast_proto::FsErrno;
use holdfast_proto::xattr::mark;
use holdfast_vfs::process::{self, Status};
use holdfast_vfs::{Caller, RequestContext, RequestState, Vfs, linux};
use std::sync::Arc;

/// Bits of capabilities(7).
const FOWNER: u64 = 1 << 3;
const LINUX_IMMUTABLE: u64 = 1 << 9;

const KERNEL_CHECKS_SINCE: linux::Version = linux::Version { major: 5, minor: 13 };

/// One of the two interfaces of linux/fs.h. Its structure begins with the flags.
pub(super) struct Interface {
    get: u32,
    set: u32,
    /// Immutable, append-only and no-trash. 0: the interface lacks the flag, and leaves it unchanged.
    bits: [u32; 3],
}

const INTERFACES: [Interface; 2] = [
    Interface { get: libc::FS_IOC_GETFLAGS as u32, set: libc::FS_IOC_SETFLAGS as u32, bits: [0x10, 0x20, 0x01] },
    // FS_IOC_FSGETXATTR and FS_IOC_FSSETXATTR.
    Interface { get: 0x801c_581f, set: 0x401c_5820, bits: [0x08, 0x10, 0] },
];
const MARKS: [u32; 3] = [mark::IMMUTABLE, mark::APPEND_ONLY, mark::NO_TRASH];

pub(super) fn interface_of(command: u32) -> Option<&'static Interface> {
    INTERFACES.iter().find(|interface| [interface.get, interface.set].contains(&command))
}

fn translated(flags: u32, from: [u32; 3], to: [u32; 3]) -> u32 {
    from.into_iter().zip(to).filter(|(bit, _)| flags & bit != 0).map(|(_, bit)| bit).sum()
}

/// The capabilities of a thread in the first user namespace. Everybody can have all of them in another one.
fn capabilities(thread: u32) -> Option<u64> {
    // Reading this file never waits for the thread.
    let map = process::id_map(thread, "uid_map").ok()?;
    let counts = process::has_own_proc() && map.split_ascii_whitespace().eq(["0", "0", "4294967295"]);
    u64::from_str_radix(Status::read(thread).ok().filter(|_| counts)?.field("CapEff")?, 16).ok()
}

/// A caller that /proc does not show has no capability.
async fn set_checked(
    vfs: &Vfs,
    cx: RequestContext<'_>,
    caller: Caller,
    ino: Ino,
    marks: u32,
) -> Result<(), ClientError> {
    if linux::version() < KERNEL_CHECKS_SINCE {
        let (attr, has) = (vfs.getattr(caller, ino).await?, capabilities(caller.pid).unwrap_or(0));
        if attr.uid != caller.uid && has & FOWNER == 0 {
            return Err(FsErrno::Perm.into());
        }
        if has & LINUX_IMMUTABLE == 0 {
            if (attr.xattrs ^ marks) & mark::FLAGS != 0 {
                return Err(FsErrno::Perm.into());
            }
            if (attr.xattrs ^ marks) & mark::NO_TRASH == 0 {
                return Ok(());
            }
        }
    }
    vfs.set_flags(cx, caller, ino, marks).await
}

impl Adapter {
    pub(super) fn answer_flags(
        &self,
        request: &Request,
        &Interface { get, bits, .. }: &Interface,
        Ioctl { ino, command, question, out_size, .. }: Ioctl<'_>,
        reply: ReplyIoctl,
    ) {
        let (caller, asked) = (self.caller(request), Asked::new(request, "ioctl", ino));
        if command == get {
            let done = move |_: View, reply: ReplyIoctl, marks| {
                // The kernel wants exactly so many bytes.
                let mut answer = translated(marks, MARKS, bits).to_ne_bytes().to_vec();
                answer.resize(out_size as usize, 0);
                reply.ioctl(0, &answer);
            };
            let work = move |vfs: Arc<Vfs>, _| async move { vfs.flags(caller, ino).await };
            return self.run(Needs::Names, asked, reply, work, done);
        }
        let Some((flags, rest)) = question.split_first_chunk() else { return reply.error(Errno::EINVAL) };
        let flags = u32::from_ne_bytes(*flags);
        if flags & !(bits[0] | bits[1] | bits[2]) != 0 || rest.iter().any(|byte| *byte != 0) {
            return reply.error(Errno::EOPNOTSUPP);
        }
        let marks = translated(flags, bits, MARKS);
        let work = move |vfs: Arc<Vfs>, state: Arc<RequestState>| async move {
            let unchanged = vfs.flags(caller, ino).await? & !translated(u32::MAX, bits, MARKS);
            set_checked(&vfs, state.context(), caller, ino, marks | unchanged).await
        };
        self.run(Needs::Data, asked, reply, work, |_: View, reply: ReplyIoctl, (): ()| reply.ioctl(0, &[]));
    }
}
