//! The options that stay as they are for the life of a mount. The kernel has them, or relies on them, or the
//! only copy of some data does.

use super::line::Line;
use holdfast_common::error::ClientError;
use holdfast_fuse::mount::options::MountOptions;

/// # Errors
/// Usage, with the names of the options that differ and cannot change.
pub fn check(old_line: &Line, new_line: &Line) -> Result<(), ClientError> {
    let ((old, old_options), (new, new_options)) = (old_line.parse()?, new_line.parse()?);
    let is_staged = old.stage_size > Some(0);
    let seconds = |seconds: Option<f64>| seconds.unwrap_or_default();
    let has_changed = [
        ("read-only", (old.read_only || old_options.read_only) != (new.read_only || new_options.read_only)),
        ("writeback", old.writeback != new.writeback),
        ("at", old.past.moment.at != new.past.moment.at),
        ("uuid", old.past.moment.uuid != new.past.moment.uuid),
        ("of-cluster", old.past.moment.of_cluster != new.past.moment.of_cluster),
        ("bucket", old.past.bucket != new.past.bucket),
        ("subdir", old.subdir != new.subdir),
        ("token-file (to or from none)", old.token_file.is_some() != new.token_file.is_some()),
        ("attr-cache", seconds(old.attr_cache) != seconds(new.attr_cache)),
        ("entry-cache", seconds(old.entry_cache) != seconds(new.entry_cache)),
        ("no-leases", old.no_leases != new.no_leases),
        ("compat32", old.compat32 != new.compat32),
        ("no-acl", old.no_acl != new.no_acl),
        ("source-inodes", old.source_inodes != new.source_inodes),
        ("no-internal-files", old.no_internal_files != new.no_internal_files),
        ("stage-size (to or from 0)", is_staged != (new.stage_size > Some(0))),
        ("cache-dir (it has the stage)", is_staged && old.cache.cache_dir != new.cache.cache_dir),
    ];
    let mut names: Vec<&str> = has_changed.into_iter().filter(|(_, changed)| *changed).map(|(name, _)| name).collect();
    if !are_same(&old_options, &new_options) {
        let (old, new) = (old_line.options(), new_line.options());
        let differing = old.iter().chain(new).filter(|option| old.contains(option) != new.contains(option));
        let differing = differing.filter(|option| !["ro", "rw"].contains(&option.as_str()));
        let count = names.len();
        names.extend(differing.map(String::as_str));
        // Only their order has changed.
        names.extend(new.last().filter(|_| names.len() == count).map(String::as_str));
    }
    match names[..] {
        [] => Ok(()),
        _ => Err(ClientError::Usage(format!("{} cannot change: unmount, and mount again", names.join(", ")))),
    }
}

/// Only for `remount`. The CSI driver may name these also when it takes a mount of an older version over.
pub fn check_for_remount(old_line: &Line, new_line: &Line) -> Result<(), ClientError> {
    let ((old, _), (new, _)) = (old_line.parse()?, new_line.parse()?);
    let name = if (old.idmap, old.no_idmap) != (new.idmap, new.no_idmap) {
        "idmap"
    } else if old_line.is_owner_only() != new_line.is_owner_only() && nix::unistd::geteuid().is_root() {
        "allow_other"
    } else {
        return Ok(());
    };
    Err(ClientError::Usage(format!("{name} cannot change: unmount, and mount again")))
}

/// Of the rules for access times, the kernel has only `noatime`.
fn are_same(old: &MountOptions, new: &MountOptions) -> bool {
    let has_flags_of =
        |one: &MountOptions, other: &MountOptions| other.flags.iter().all(|flag| one.flags.contains(flag));
    (old.allow_other, &old.ids) == (new.allow_other, &new.ids) && has_flags_of(old, new) && has_flags_of(new, old)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn refusal(old: &str, changes: &str) -> Option<String> {
        let line =
            |words: &str| Line::of(&format!("/mnt {words}").split_whitespace().map(Into::into).collect::<Vec<_>>());
        let (old, changes) = (line(old).unwrap(), line(changes).unwrap());
        check(&old, &old.clone().changed(&changes, &[]).unwrap()).err().map(|error| error.to_string())
    }

    #[test]
    fn what_cannot_change_is_named_and_the_rest_may() {
        let staged = "--writeback --stage-size 1G --cache-dir /a -o allow_other,noexec";
        for same in ["", staged, "--stage-size 2G --cache-size 1G --log /l -o strictatime,_netdev,rw", "--attr-cache 0"]
        {
            assert_eq!(refusal(staged, same), None, "{same}");
        }
        assert_eq!(refusal("--cache-dir /a", "--cache-dir /b"), None);
        for (changes, name) in [
            ("-o ro", "read-only"),
            ("-o writeback=false", "writeback"),
            ("--cache-dir /b", "cache-dir"),
            ("--stage-size 0", "stage-size"),
            ("-o exec", "exec"),
            ("-o allow_other=false", "allow_other"),
            ("-o root_squash", "root_squash"),
            ("--subdir /d", "subdir"),
        ] {
            assert!(refusal(staged, changes).is_some_and(|said| said.starts_with(name)), "{changes}");
        }
    }
}
