//! Pure: warnings about a kernel on which the mount cannot keep its promises, or was not tested.

use fuser::InitFlags;
use holdfast_vfs::linux::Version;

const OLDEST_SUPPORTED: Version = (5, 10);
const NEWEST_TESTED: Version = (7, 3);

/// `offered`: the features that the kernel has named in FUSE_INIT.
pub(super) fn warnings(version: Version, offered: InitFlags) -> Vec<String> {
    let name = |(major, minor): Version| format!("Linux {major}.{minor}");
    let running = name(version);
    let mut warnings = Vec::new();
    if version < OLDEST_SUPPORTED {
        let oldest = name(OLDEST_SUPPORTED);
        warnings.push(format!(
            "{running} is not supported: readers may get wrong bytes of files that other machines change. \
             Use {oldest} or newer"
        ));
    }
    if version > NEWEST_TESTED {
        let newest = name(NEWEST_TESTED);
        warnings.push(format!("{running} is newer than {newest}, the newest kernel on which this version was tested"));
    }
    for (feature, call) in [(InitFlags::FUSE_POSIX_LOCKS, "fcntl"), (InitFlags::FUSE_FLOCK_LOCKS, "flock")] {
        if !offered.contains(feature) {
            warnings.push(format!(
                "this kernel does not forward {call} locks, as under gVisor: they exclude no program on another mount, \
                 so a shared database would be damaged. Mount the volume outside of the sandbox"
            ));
        }
    }
    warnings
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_tested_kernel_that_forwards_both_kinds_of_locks_gets_no_warning() {
        let counts =
            [(4, 18), (5, 9), (5, 10), (7, 3), (7, 4)].map(|version| warnings(version, InitFlags::all()).len());
        assert_eq!(counts, [1, 1, 0, 0, 1]);
        assert!(warnings((6, 1), InitFlags::FUSE_POSIX_LOCKS)[0].contains("does not forward flock locks"));
        assert_eq!(warnings((6, 1), InitFlags::empty()).len(), 2);
    }
}
