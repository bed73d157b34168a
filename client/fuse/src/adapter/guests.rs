//! The owners of files as a sandbox sees them. In the volume, all files of a token belong to its one user. Root of the
//! sandbox may still give them away, and other users own what they make. Only this mount knows that, and its kernel
//! enforces it.

use holdfast_common::lru::Lru;
use holdfast_common::{HasIno, Ino};
use holdfast_notes::{Found, Notes, kinds};
use holdfast_proto::limits::TOKEN_INODES_DEFAULT;
use holdfast_proto::pb;
use holdfast_vfs::{Caller, Owners, SetattrRequest};
use parking_lot::Mutex;
use std::sync::OnceLock;

struct Guests {
    token_user: Owners,
    /// Only where they differ from the file's own. Beyond its size, the least used ones go back to those.
    owners: Mutex<Lru<Ino, Owners>>,
    notes: Notes,
}

/// Unset without a token. A process has one mount.
static GUESTS: OnceLock<Guests> = OnceLock::new();

pub(super) fn begin(token_user: Owners, notes: Notes) {
    GUESTS.get_or_init(|| Guests { token_user, owners: Lru::new(TOKEN_INODES_DEFAULT as usize).into(), notes });
}

/// Goes on with the owners that an earlier process of the mount knew.
pub(super) fn resume(found: &Found) {
    let Some(guests) = GUESTS.get() else { return };
    for ((ino, _), kinds::Guest { uid, gid }) in found.all() {
        guests.owners.lock().insert(Ino::new(ino), Owners { uid, gid });
    }
}

pub(super) fn owners_of(attr: &pb::Attr) -> Owners {
    let known = GUESTS.get().and_then(|guests| guests.owners.lock().get(&attr.ino()).copied());
    known.unwrap_or(Owners::of(attr))
}

impl Guests {
    fn set(&self, attr: &pb::Attr, wanted: Owners) {
        let mut owners = self.owners.lock();
        if wanted == Owners::of(attr) {
            owners.remove(&attr.ino()).inspect(|_| self.notes.remove::<kinds::Guest>((attr.ino, 0)));
            return;
        }
        self.notes.put((attr.ino, 0), &kinds::Guest { uid: wanted.uid, gid: wanted.gid });
        for (ino, _) in owners.insert_weighed(attr.ino(), wanted, 1) {
            self.notes.remove::<kinds::Guest>((ino.get(), 0));
        }
    }
}

/// A caller has made this inode in `parent`.
pub(super) fn made(caller: &Caller, parent: Ino, attr: &pb::Attr) {
    let Some(guests) = GUESTS.get() else { return };
    // Another group than the token's comes from a set-group-ID directory, and so does that bit of a new directory.
    let inherits =
        attr.gid != guests.token_user.gid || (attr.kind() == pb::FileKind::Directory && attr.mode & libc::S_ISGID != 0);
    let of_parent = || guests.owners.lock().get(&parent).map_or(attr.gid, |owners| owners.gid);
    let gid = if inherits { of_parent() } else { caller.gid };
    guests.set(attr, Owners { uid: caller.uid, gid });
}

/// The request for the cluster. Its chown gives the file to the token's user, which still clears set-ID bits.
pub(super) fn for_cluster(set: &SetattrRequest) -> SetattrRequest {
    match GUESTS.get().map(|guests| guests.token_user) {
        Some(Owners { uid, gid }) if uid != 0 && (set.uid.is_some() || set.gid.is_some()) => {
            SetattrRequest { uid: Some(uid), gid: set.gid.filter(|wanted| *wanted == gid), ..set.clone() }
        }
        _ => set.clone(),
    }
}

/// The kernel has allowed this request, and the cluster has done its part.
pub(super) fn changed(set: &SetattrRequest, attr: &pb::Attr) {
    if let Some(guests) = GUESTS.get().filter(|_| set.uid.is_some() || set.gid.is_some()) {
        let Owners { uid, gid } = owners_of(attr);
        guests.set(attr, Owners { uid: set.uid.unwrap_or(uid), gid: set.gid.unwrap_or(gid) });
    }
}
