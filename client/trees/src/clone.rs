//! Has the mount clone a tree, part by part.

use crate::progress::Progress;
use bytes::Bytes;
use holdfast_fuse::control;
use holdfast_proto::pb;
use std::fs::File;
use std::io;
use std::time::Duration;

/// Pause while the volume has too many clones under way.
const BUSY_PAUSE: Duration = Duration::from_millis(100);

/// Clones `source` to a name in a directory. Returns the number of files and directories.
pub fn copy(source: &File, target: (&File, &[u8]), read_only: bool, progress: &dyn Progress) -> io::Result<u64> {
    let (dir, name) = target;
    let mut request = pb::CloneTreeRequest { name: Bytes::copy_from_slice(name), read_only, id: 0 };
    loop {
        match control::call_with_source(dir, Some(source), request.clone()) {
            Ok(reply) if reply.is_whole => return Ok(reply.count),
            Ok(reply) => {
                request.id = reply.id;
                progress.set_message(format!("cloning: {} files and directories", reply.count));
            }
            Err(error) if error.raw_os_error() == Some(libc::EBUSY) => {
                progress.set_message("waiting for other clones".to_owned());
                std::thread::sleep(BUSY_PAUSE);
            }
            Err(error) => return Err(error),
        }
    }
}
