//! Lets rename(2) find a directory that another mount has moved.
//!
//! The kernel has one name for each directory. A lookup within rename(2) cannot move that name to another parent, and
//! fails with ESTALE. So the mount remembers the names, and has the old one dropped before it answers such a lookup.
//!
//! The lookup would need the filesystem's rename lock (`__d_unalias` in `fs/dcache.c`), which rename(2) holds. The
//! mount remembers the last 32 768 directories. Dropping the old name unmounts what is mounted below it.
//!
//! ESTALE remains if the directory or something below it is open or a working directory: no notification frees a name
//! that is in use. It also remains if the mount has forgotten the old name, as after a hand-over.

use bytes::Bytes;
use holdfast_common::Ino;
use holdfast_common::lru::Lru;
use holdfast_vfs::process::system_call::SystemCall;
use holdfast_vfs::{NameInDir, Vfs};
use parking_lot::Mutex;
use std::time::Duration;
use tokio::sync::oneshot;
use tokio::time::timeout;

const DIRS_MAX: usize = 32_768;
/// For /proc, and for the drop. If the rename has locked the old parent, the drop comes before the kernel's retry.
const TIMEOUT: Duration = Duration::from_millis(100);

/// The names of the directories that the kernel has used last.
#[derive(Debug, Default)]
pub struct MovedDirs(Mutex<Names>);

#[derive(Debug, Default)]
struct Names {
    by_ino: Lru<Ino, NameInDir, DIRS_MAX>,
    by_name: Lru<(Ino, Bytes), Ino, DIRS_MAX>,
}

fn key(place: &NameInDir) -> (Ino, Bytes) {
    (place.parent, place.name.clone())
}

impl MovedDirs {
    /// The kernel gets this name of a directory. Returns its earlier name, unless another directory has that by now.
    pub fn record(&self, place: &NameInDir, ino: Ino) -> Option<NameInDir> {
        if matches!(&place.name[..], b"." | b"..") {
            return None;
        }
        let Names { by_ino, by_name } = &mut *self.0.lock();
        let old = by_ino.get(&ino).filter(|old| by_name.get(&key(old)).is_some_and(|named| *named == ino));
        if old.as_deref() == Some(place) {
            return None;
        }
        let old = old.cloned().inspect(|old| _ = by_name.remove(&key(old)));
        // A name from a listing would keep the whole reply in memory.
        let place = NameInDir { parent: place.parent, name: Bytes::copy_from_slice(&place.name) };
        by_name.insert(key(&place), ino);
        by_ino.insert(ino, place);
        old
    }

    /// The kernel moves its names after a rename through this mount.
    pub fn renamed(&self, from: &NameInDir, to: &NameInDir, exchanges: bool) {
        let [moved, replaced] = [from, to].map(|place| self.0.lock().by_name.remove(&key(place)));
        if let Some(ino) = moved {
            self.record(to, ino);
        }
        if let Some(ino) = replaced.filter(|_| exchanges) {
            self.record(from, ino);
        }
    }

    /// Call it before the reply to a lookup that has found a directory.
    pub(crate) async fn looked_up(&self, vfs: &Vfs, thread: u32, place: &NameInDir, ino: Ino) {
        if let Some(old) = self.record(place, ino).filter(|old| old.parent != place.parent) {
            Box::pin(drop_old_name(vfs, thread, &old)).await;
        }
    }
}

async fn drop_old_name(vfs: &Vfs, thread: u32, old: &NameInDir) {
    let Some(kernel) = vfs.kernel() else { return };
    // Any other call moves the name, together with what is mounted below it.
    let call = timeout(TIMEOUT, vfs.callers().system_call(thread)).await.ok().flatten();
    if call.is_some_and(|call| call != SystemCall::Rename) {
        return;
    }
    let (done, dropped) = oneshot::channel();
    kernel.drop_name(old.parent, &old.name);
    kernel.refresh(old.parent, false, None, done);
    let _ = timeout(TIMEOUT, dropped).await;
}
