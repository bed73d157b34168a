//! Ends the processes of a mount, and leaves their unsaved data in its notes for the next pod of the mounts.
//!
//! That is a remount whose new server comes later. The stand-in takes that server's place until the old one has stopped
//! and written its parcel (docs/internals/hand-over.md). Then it kills all three.

use holdfast_fuse::keeper::FLAG;
use holdfast_fuse::keeper::channel::{Channel, Kind, Word};
use holdfast_fuse::keeper::remote::Remote;
use nix::sys::signal::{Signal, killpg};
use nix::unistd::{getpgrp, getppid};
use std::ffi::OsString;
use std::os::fd::{FromRawFd, RawFd};
use std::os::unix::net::UnixStream;
use std::path::Path;
use std::process::ExitCode;

/// The only argument that the stand-in gets in place of a mount's.
const MARK: &str = "--csi-stand-in";

/// Lets the keeper of a mount start the stand-in. Returns why that remount has failed, as it does in any case. If the
/// keeper is gone afterwards, it has worked.
pub(crate) fn send_to(dir: &Path) -> String {
    let program = format!("/proc/{}/exe", std::process::id());
    let remount = |remote: Remote| remote.begin().and_then(|_| remote.finish(Some(&program), &[MARK.into()]));
    let done = Remote::connect(dir).and_then(|remote| remote.map_or(Ok(()), remount));
    done.err().map(|error| error.to_string()).unwrap_or_default()
}

/// None: these are not the arguments of a stand-in.
pub fn run(args: &[OsString]) -> Option<ExitCode> {
    let [_, _, mark, channel] = args else { return None };
    let fd = channel.to_str().filter(|_| mark == MARK)?.strip_prefix(&format!("--{FLAG}="))?;
    // The keeper of a mount in the background leads a process group, which has only it and its servers.
    let fd: RawFd = fd.parse().ok().filter(|fd| *fd > 2 && getpgrp() == getppid())?;
    // SAFETY: the keeper has opened it for this process, which has opened nothing else yet.
    let keeper = Channel(unsafe { UnixStream::from_raw_fd(fd) });
    let hears = |kind| keeper.hear().is_ok_and(|(word, _)| word.kind() == kind);
    if hears(Kind::Prepare) && keeper.say(Word::new(Kind::Prepared)).is_ok() && hears(Kind::Check) {
        // In one call: a server that saw its keeper end would take its parcel away, and go on.
        let _ = killpg(getpgrp(), Signal::SIGKILL);
    }
    Some(ExitCode::FAILURE)
}
