//! Keeps the folders of a volume in a directory private. Objects and backups ignore the modes of files, so only the
//! folder's owner may enter it, and its group if the folder or its parent has the set-group-ID bit.

use std::fs::{DirBuilder, File, Metadata, Permissions};
use std::io;
use std::os::unix::fs::{DirBuilderExt, MetadataExt, OpenOptionsExt, PermissionsExt, fchown};
use std::path::{Path, PathBuf};

/// File in the volume's directory. An empty mount point does not have it.
pub(super) const MARKER: &str = ".holdfast-volume";
const GROUP: u32 = 0o070;
const OTHERS: u32 = 0o007;

fn is_shared(dir: &Path) -> bool {
    dir.metadata().is_ok_and(|dir| dir.mode() & libc::S_ISGID != 0)
}

/// Makes a folder, and the missing ones above it.
pub(super) fn create(dir: &Path) -> io::Result<()> {
    let is_for_group = dir.ancestors().find(|above| above.exists()).is_some_and(is_shared);
    DirBuilder::new().recursive(true).mode(if is_for_group { 0o770 } else { 0o700 }).create(dir)
}

/// A folder with the objects or the backups of a volume.
pub struct Folder {
    pub path: PathBuf,
    /// Changes go through it, so that nobody can redirect them with a symbolic link.
    file: File,
    meta: Metadata,
    is_for_group: bool,
}

impl Folder {
    /// None: this process cannot open it, or it is no folder of a volume.
    pub fn find(path: &Path) -> Option<Folder> {
        let path = path.canonicalize().ok()?;
        let file = File::options().read(true).custom_flags(libc::O_DIRECTORY).open(&path).ok()?;
        nix::sys::stat::fstatat(&file, MARKER, nix::fcntl::AtFlags::AT_SYMLINK_NOFOLLOW).ok()?;
        let is_for_group = is_shared(&path) || path.parent().is_some_and(is_shared);
        Some(Folder { meta: file.metadata().ok()?, path, file, is_for_group })
    }

    pub fn owner(&self) -> u32 {
        self.meta.uid()
    }

    /// The bits of its mode that let others in.
    pub fn open_bits(&self) -> u32 {
        self.meta.mode() & if self.is_for_group { OTHERS } else { GROUP | OTHERS }
    }

    /// Whether it is open, and no directory above it keeps all other users out.
    pub fn is_exposed(&self) -> bool {
        let lets_pass = |above: &Path| above.metadata().is_ok_and(|above| above.mode() & 0o011 != 0);
        self.open_bits() != 0 && self.path.ancestors().all(lets_pass)
    }

    /// Whether a process of this user and these groups gets in after `close`.
    pub fn admits(&self, user: u32, groups: &[u32]) -> bool {
        user == 0 || user == self.owner() || (self.is_for_group && groups.contains(&self.meta.gid()))
    }

    pub fn give_to(&self, owner: u32) -> io::Result<()> {
        fchown(&self.file, Some(owner), None)
    }

    pub fn close(&self) -> io::Result<()> {
        self.file.set_permissions(Permissions::from_mode(self.meta.mode() & 0o7777 & !self.open_bits()))
    }
}
