//! Pure: what people type who come from JuiceFS. Most names are the same. Flags that ask for nothing are left out, and
//! the others are answered with what does the same here.

use clap::error::{ContextKind, ContextValue};
use std::ffi::OsString;

/// Flags without a value that change nothing here: there is no usage report, extended attributes are always on, and so
/// on.
const IDLE: [&str; 11] = [
    "--no-usage-report",
    "--enable-xattr",
    "--enable-ioctl",
    "--enable-cap",
    "--enable-acl",
    "--no-bgjob",
    "--no-syslog",
    "--no-agent",
    "--hide-internal",
    "--check-storage",
    "--disable-transparent-hugepage",
];

/// Commands, and what does the same.
const COMMANDS: [(&str, &str); 6] = [
    ("clone", "`cp -r` copies a tree without copying its data"),
    ("sync", "rclone copies between buckets, directories and mounts"),
    ("profile", "`holdfast mount --access-log FILE` writes a line for each request"),
    ("objbench", "`holdfast bench DIR` measures a mount with its store"),
    ("mdtest", "`holdfast bench-meta` measures the metadata"),
    ("version", "`holdfast --version` shows it"),
];

/// Flags, and what does the same. The first ones are of one command.
const FLAGS: [(&str, &str, &str); 47] = [
    ("quota", "--path", "the path is an argument: `holdfast quota set META /dir --capacity 10GiB`"),
    ("quota", "--uid", "quotas are those of directories"),
    ("quota", "--gid", "quotas are those of directories"),
    ("fsck", "--path", "it checks the whole volume"),
    ("fsck", "--sync-dir-stat", "totals of directories are always exact"),
    ("gc", "--compact", "`holdfast compact DIR` does that"),
    ("restore", "--put-back", "`holdfast untrash PATH` brings files back; `restore` is for backups"),
    ("dump", "--subdir", "name the directory after META"),
    ("mount", "--atime-mode", "-o noatime, relatime or strictatime"),
    ("mount", "--root-squash", "-o root_squash,anonuid=UID,anongid=GID"),
    ("mount", "--all-squash", "-o uidmap= and gidmap="),
    ("mount", "--storage", "`holdfast config` changes how the store is reached, for all mounts"),
    ("mount", "--bucket", "`holdfast config` changes how the store is reached, for all mounts"),
    ("", "--access-key", "secrets come from the environment, --credentials-file or a prompt"),
    ("", "--secret-key", "secrets come from the environment, --credentials-file or a prompt"),
    ("", "--session-token", "secrets come from the environment, --credentials-file or a prompt"),
    ("", "--storage-class", "--option storage_class=CLASS of `holdfast format` and `holdfast config`"),
    ("", "--encrypt-rsa-key", "--encrypt-key, with a key of `holdfast cert sealing-key`"),
    ("", "--encrypt-algo", "--encrypt-key uses AES-256"),
    ("", "--hash-prefix", "names of objects are spread already"),
    ("", "--shards", "a volume has one bucket"),
    ("", "--skip-trash", "`holdfast config --trash-days 0` turns the trash off"),
    ("", "--threads", "it chooses by itself"),
    ("", "--backup-meta", "`holdfast backup` by a timer: see INSTALL.md"),
    ("", "--backup-skip-trash", "`holdfast backup` by a timer: see INSTALL.md"),
    ("", "--heartbeat", "sessions of dead clients end by themselves"),
    ("", "--dir-entry-cache", "--entry-cache is for files and directories"),
    ("", "--negative-entry-cache", "--entry-cache is also for missing names"),
    ("", "--readdir-cache", "leases cache listings, and they are never stale"),
    ("", "--open-cache-limit", "--open-cache has a limit of its own"),
    ("", "--get-timeout", "--option retry_deadline_ms=N of `holdfast config`"),
    ("", "--put-timeout", "--option retry_deadline_ms=N of `holdfast config`"),
    ("", "--io-retries", "--option retry_deadline_ms=N of `holdfast config`"),
    ("", "--max-downloads", "--option requests_max=N of `holdfast config`"),
    ("", "--max-deletes", "deletions are many in one request"),
    ("", "--max-stage-write", "--writeback keeps up with the store by itself"),
    ("", "--upload-delay", "--upload-limit leaves room on the line"),
    ("", "--upload-hours", "--upload-limit leaves room on the line"),
    ("", "--max-readahead", "reads are ahead by as much as they need"),
    ("", "--prefetch", "reads are ahead by as much as they need"),
    ("", "--cache-items", "--cache-size limits the cache"),
    ("", "--cache-mode", "the cache is for its owner only"),
    ("", "--cache-eviction", "what is read again stays longest"),
    ("", "--cache-expire", "what is read again stays longest"),
    ("", "--cache-scan-interval", "the cache needs no index"),
    ("", "--verify-cache-checksum", "each read from the cache is verified"),
    ("", "--consul", "--metrics ADDR serves them for any Prometheus"),
];

/// The arguments without those that ask for nothing.
pub fn without_idle(mut args: Vec<OsString>) -> Vec<OsString> {
    let is_theirs = args.get(1).is_some_and(|command| ["mount", "format", "config"].iter().any(|name| command == name));
    args.retain(|arg| !is_theirs || !IDLE.iter().any(|idle| arg == idle));
    args
}

/// What does the same as a command or flag that clap does not know.
pub fn counterpart(error: &clap::Error, command: &str) -> Option<&'static str> {
    let word = |kind| match error.get(kind) {
        Some(ContextValue::String(word)) => Some(word.as_str()),
        _ => None,
    };
    if let Some(command) = word(ContextKind::InvalidSubcommand) {
        return COMMANDS.iter().find(|(name, _)| *name == command).map(|(_, same)| *same);
    }
    let flag = word(ContextKind::InvalidArg)?.split('=').next()?;
    let same = FLAGS.iter().find(|(of, name, _)| *name == flag && (of.is_empty() || *of == command));
    same.map(|(_, _, same)| *same)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cli::Cli;
    use clap::Parser;

    fn said(line: &str) -> Option<&'static str> {
        let args = without_idle(line.split(' ').map(OsString::from).collect());
        let command = args.get(1).map(|command| command.to_string_lossy().into_owned()).unwrap_or_default();
        counterpart(&Cli::try_parse_from(args).expect_err("unknown"), &command)
    }

    #[test]
    fn what_juicefs_users_type_is_taken_or_answered() {
        let line =
            "holdfast mount --no-usage-report --enable-xattr --cache-dir /c --cache-size 10G -d holdfast://a/v /m";
        assert!(Cli::try_parse_from(without_idle(line.split(' ').map(OsString::from).collect())).is_ok());
        assert!(said("holdfast sync a b").expect("a counterpart").contains("rclone"));
        assert!(said("holdfast mount --atime-mode noatime a b").expect("a counterpart").contains("noatime"));
        assert!(said("holdfast gc --compact").expect("a counterpart").contains("compact"));
        assert_eq!(said("holdfast mount --nonsense a b"), None);
        assert_eq!(said("holdfast nonsense"), None);
    }

    /// A row for a flag that exists would be a lie.
    #[test]
    fn rows_are_of_what_does_not_exist_here() {
        for (command, _) in COMMANDS {
            assert!(said(&format!("holdfast {command}")).is_some(), "{command}");
        }
        for (command, flag, _) in FLAGS {
            let command = if command.is_empty() { "mount" } else { command };
            assert!(said(&format!("holdfast {command} {flag}=1 a b")).is_some(), "{command} {flag}");
        }
    }
}
