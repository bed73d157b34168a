//! Pure: why the mount cannot keep its promises on a kernel, or was not tested there.

use fuser::InitFlags;
use holdfast_vfs::linux::Version;

const OLDEST_SUPPORTED: Version = Version { major: 5, minor: 10 };
const NEWEST_TESTED: Version = Version { major: 7, minor: 3 };

fn name(Version { major, minor }: Version) -> String {
    format!("Linux {major}.{minor}")
}

/// `offered`: the features that the kernel has named in FUSE_INIT.
pub(super) fn faults(version: Version, offered: InitFlags) -> Vec<String> {
    let mut faults = Vec::new();
    if version < OLDEST_SUPPORTED {
        faults.push(format!(
            "on {}, readers may get wrong bytes of files that other machines change: use {} or newer",
            name(version),
            name(OLDEST_SUPPORTED)
        ));
    }
    for (feature, call) in [(InitFlags::FUSE_POSIX_LOCKS, "fcntl"), (InitFlags::FUSE_FLOCK_LOCKS, "flock")] {
        if !offered.contains(feature) {
            faults.push(format!(
                "this kernel does not forward {call} locks, as under gVisor, so a shared database would be damaged: \
                 mount the volume outside of the sandbox"
            ));
        }
    }
    faults
}

pub(super) fn untested(version: Version) -> Option<String> {
    (version > NEWEST_TESTED).then(|| {
        let newest = name(NEWEST_TESTED);
        format!("{} is newer than {newest}, the newest kernel on which this version was tested", name(version))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_kernel_must_be_recent_and_forward_both_kinds_of_locks() {
        let versions = [(4, 18), (5, 9), (5, 10), (7, 3), (7, 4)].map(|(major, minor)| Version { major, minor });
        assert_eq!(versions.map(|version| faults(version, InitFlags::all()).len()), [1, 1, 0, 0, 0]);
        assert_eq!(versions.map(|version| untested(version).is_some()), [false, false, false, false, true]);
        let supported = Version { major: 6, minor: 1 };
        assert!(faults(supported, InitFlags::FUSE_POSIX_LOCKS)[0].contains("does not forward flock locks"));
        assert_eq!(faults(supported, InitFlags::empty()).len(), 2);
    }
}
