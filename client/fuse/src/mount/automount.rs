//! Mounts on demand, by systemd or autofs. While the automounter waits for a mount, the kernel blocks every process
//! that touches the mount point, except those in the automounter's process group. So the processes of a new mount stay
//! in that group until the volume is mounted.

use super::table::{self, MountEntry};
use std::path::Path;

/// Whether this mount only waits for an access, at which the automounter mounts the real filesystem.
pub(super) fn is_trigger(entry: &MountEntry) -> bool {
    entry.kind == "autofs"
}

/// Whether an automounter manages this directory or one above it. `dir` is absolute, without symbolic links.
pub fn manages(dir: &Path) -> bool {
    table::read().is_ok_and(|table| has_trigger_above(&table, dir))
}

fn has_trigger_above(table: &[MountEntry], dir: &Path) -> bool {
    table.iter().any(|entry| is_trigger(entry) && dir.starts_with(&entry.dir))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn direct_and_indirect_maps_are_recognised() {
        let table = [("/", "ext4"), ("/data", "autofs"), ("/home", "autofs")].map(|(dir, kind)| MountEntry {
            device: holdfast_vfs::Device { major: 0, minor: 1 },
            root: "/".into(),
            dir: dir.into(),
            kind: kind.into(),
            source: String::new(),
            owner: 0,
            is_sync: false,
        });
        let managed = ["/data", "/home/ann", "/database"].map(|dir| has_trigger_above(&table, Path::new(dir)));
        assert_eq!(managed, [true, true, false]);
    }
}
