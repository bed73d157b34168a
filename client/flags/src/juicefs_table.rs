//! Pure: each command and flag of JuiceFS, with what it is here. The test `cluster/migration/juicefs_names` makes the
//! manual's tables from these rows.

/// What the table says of a word that exists here.
pub const SAME: &str = "the same";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    /// It exists here.
    Same,
    /// It is refused, with the row's advice.
    Answered,
    /// It is left out.
    Ignored,
}

#[derive(Clone, Copy, Debug)]
pub struct Row {
    /// With blanks in between. "any" stands for all commands.
    pub commands: &'static str,
    /// With blanks in between. An ignored flag that takes a value ends with "=". Empty: the row is about the commands.
    pub flags: &'static str,
    pub kind: Kind,
    /// For people.
    pub here: &'static str,
}

impl Row {
    /// Whether a flag of this row can be left out, with the value behind its "=".
    pub fn asks_for_nothing(&self, value: Option<&str>) -> bool {
        // Not "0", which may be a number.
        self.kind == Kind::Ignored || value.is_some_and(|value| value.eq_ignore_ascii_case("false"))
    }
}

/// The first row about a flag of a command, and whether a value follows an ignored flag. "": about the command itself.
pub fn find(command: &str, flag: &str) -> Option<(&'static Row, bool)> {
    let rows = [COMMANDS, OTHER_FLAGS, IGNORED_FLAGS].into_iter().flatten();
    rows.filter(|row| row.commands.split(' ').any(|name| name == command || name == "any")).find_map(|row| {
        let word = row.flags.split(' ').find(|word| word.trim_end_matches('=') == flag)?;
        Some((row, word.ends_with('=')))
    })
}

const fn same(commands: &'static str, flags: &'static str) -> Row {
    Row { commands, flags, kind: Kind::Same, here: SAME }
}

const fn answered(commands: &'static str, flags: &'static str, here: &'static str) -> Row {
    Row { commands, flags, kind: Kind::Answered, here }
}

const fn ignored(commands: &'static str, flags: &'static str, here: &'static str) -> Row {
    Row { commands, flags, kind: Kind::Ignored, here }
}

pub const COMMANDS: &[Row] = &[
    same("format", "--storage --bucket --block-size --compress --capacity --inodes --trash-days"),
    same("config", "--storage --bucket --upload-limit --download-limit --capacity --inodes --trash-days"),
    same("quota", "--path --uid --gid --capacity --inodes"),
    same("gc", "--delete"),
    same("fsck", "--repair"),
    same("load", "--encrypt-rsa-key"),
    same("stats", "--interval --count -c"),
    same("profile", "--uid -u --gid -g --pid -p --interval"),
    same("info", "--recursive -r"),
    same("summary", "--depth -d --entries -e"),
    same(
        "mount",
        "--background -d -o --log --update-fstab --subdir --read-only --metrics --attr-cache --entry-cache \
         --open-cache --max-uploads --upload-limit --download-limit --buffer-size --writeback --cache-dir \
         --cache-size --free-space-ratio --cache-partial-only --no-bgjob",
    ),
    same("umount", "--force -f"),
    same(
        "gateway webdav",
        "--cache-dir --cache-size --free-space-ratio --cache-partial-only --upload-limit --download-limit --no-bgjob",
    ),
    same("gateway", "--multi-buckets --bucket-name --domain --head-dir --read-only --metrics"),
    same("webdav", "--cert-file --key-file --read-only --metrics"),
    same("warmup", "--file -f --threads -p --evict --check"),
    same("clone", "--preserve -p"),
    same("destroy dump status debug bench rmr compact", ""),
    answered("restore", "--put-back --threads", "`holdfast untrash PATH` brings files back; `restore` is for backups"),
    answered("sync", "", "rclone copies between buckets, directories and mounts"),
    same("objbench", "--storage --block-size --big-object-size --small-objects --skip-functional-tests --threads -p"),
    answered("objbench", "--small-object-size", "small objects have 64 KiB, as random reads do"),
    answered("objbench", "--storage-class --sc", "`--option storage_class=CLASS`"),
    answered("mdtest", "", "`holdfast bench-meta` measures the metadata"),
    answered("version", "", "`holdfast --version` shows it"),
    answered("tier", "", "a volume has one class: `holdfast config --option storage_class=CLASS`"),
    answered("changelog", "", "`holdfast watch`"),
    answered("quota", "check --repair", "quotas are always exact, and `holdfast fsck` checks them"),
];

pub const OTHER_FLAGS: &[Row] = &[
    answered("format", "--force --no-update", "`format` never changes a volume that exists; `holdfast config` does"),
    answered(
        "format",
        "--encrypt-rsa-key --encrypt-algo",
        "`--encrypt-key` uses AES-256, with a key of `holdfast cert sealing-key`",
    ),
    answered(
        "format",
        "--hash-prefix",
        "names of objects begin with a rising number, and there is no setting that spreads them",
    ),
    answered("format objbench", "--shards", "a volume has one bucket"),
    answered(
        "format config",
        "--ranger-rest-url --ranger-service --kerberos-config-file",
        "there is no SDK for Hadoop: it comes in by `holdfast gateway`, and `holdfast access` has the grants",
    ),
    answered("config", "--force", "new settings of the store are always tested first"),
    answered("config", "--encrypt-secret", "the nodes encrypt credentials with their `secrets-key`"),
    answered("config", "--min-client-version --max-client-version", "a client refuses a volume that it cannot read"),
    answered(
        "config",
        "--changelog --changelog-max-age --changelog-max-lines",
        "`--keep-changes`, `--keep-changes-size`",
    ),
    answered("quota", "--create", "make the directory first"),
    answered("destroy", "--yes -y --force", "`--confirm VOLUME` asks no question"),
    answered("gc", "--compact", "`holdfast compact DIR` does that"),
    answered("fsck", "--path", "it checks the whole volume"),
    answered("fsck", "--repair-dir-mode", "use chmod after the repair"),
    answered("dump", "--subdir", "`--path DIR`"),
    answered("dump", "--keep-secret-key", "a dump has no credentials; `holdfast load` asks for them"),
    answered("dump", "--binary", "`--compress` makes it small, and `holdfast backup` is binary"),
    answered("dump rmr", "--skip-trash", "`holdfast config --trash-days 0` turns the trash off"),
    answered("load", "--stat --offset", "it only loads; `holdfast destroy --keep-objects` undoes a trial"),
    answered("load", "--encrypt-algo", "the dump names the algorithm"),
    answered("status", "--session -s", "the output has all sessions"),
    answered("stats", "--schema --verbosity -l", "it shows all sections; `--json` is for scripts"),
    answered("info", "--inode -i", "`find DIR -inum NUMBER` finds the path"),
    answered("info summary", "--raw --csv", "`--json`"),
    answered("debug", "--out-dir", "`--output FILE`"),
    answered(
        "debug",
        "--limit --stats-sec --trace-sec --profile-sec",
        "it takes no samples; `holdfast profile DIR` does",
    ),
    answered("bench", "--big-file-size --small-file-count --threads -p", "`--size`, `--small-files` and `--procs`"),
    answered("bench", "--block-size --small-file-size", "these sizes are fixed, so that results can be compared"),
    answered("mount", "--force", "`holdfast umount --force DIR` comes first"),
    answered("mount", "--atime-mode", "`-o noatime`, `relatime` or `strictatime`"),
    answered("mount", "--root-squash", "`-o root_squash,anonuid=UID,anongid=GID`"),
    answered("mount", "--all-squash", "`-o uidmap=` and `gidmap=`"),
    answered(
        "mount",
        "--dir-entry-cache --negative-entry-cache",
        "`--entry-cache` is for files, directories and missing names",
    ),
    answered("mount", "--max-stage-write --writeback-threshold-size", "`--stage-size SIZE` limits the stage"),
    answered("mount gateway webdav", "--cache-items", "`--cache-size` and `--free-space-ratio` limit the cache"),
    answered("mount gateway webdav", "--cache-mode", "the cache is for its owner only"),
    answered(
        "mount gateway webdav",
        "--cache-eviction --cache-expire",
        "what is read again stays longest; `holdfast warmup --evict` drops files",
    ),
    answered(
        "gateway webdav",
        "--log --access-log --background -d",
        "it logs to stderr, and its unit runs it in the background",
    ),
    answered("gateway webdav", "--subdir", "an account of `--accounts` has a path"),
    answered("gateway", "--object-tag --hide-dir-object --mountpoint", "there is one mapping of files to objects"),
    answered(
        "webdav",
        "--gzip --disallowList --mountpoint",
        "there is no such setting; a proxy in front can compress and filter",
    ),
    answered(
        "gateway webdav",
        "--attr-cache --entry-cache --dir-entry-cache --negative-entry-cache --open-cache --atime-mode",
        "these are settings of a kernel's mount",
    ),
    answered(
        "gateway webdav",
        "--writeback --writeback-threshold-size --max-stage-write",
        "a gateway answers when the data is durable",
    ),
    answered("gateway webdav", "--buffer-size --max-uploads", "a gateway has fixed limits for uploads"),
    answered(
        "mount gateway webdav",
        "--storage --bucket",
        "only with `--at`; `holdfast config` changes how the store is reached, for all clients",
    ),
    answered("warmup", "--background -b", "end the command with `&`"),
    answered(
        "any",
        "--access-key --secret-key --session-token",
        "secrets come from the environment, `--credentials-file` or a prompt",
    ),
    answered(
        "any",
        "--storage-class --tier",
        "`--option storage_class=CLASS` of `holdfast format` and `holdfast config`",
    ),
    answered("any", "--tag", "objects have no tags; rules of the bucket can name the volume's prefix"),
    answered("any", "--umask", "a default ACL gives new files their mode: `setfacl -d`"),
    answered("any", "--sort-dir", "listings are not sorted"),
    answered("any", "--backup-meta --backup-skip-trash", "`holdfast upkeep` makes the backups"),
    answered("any", "--get-timeout --put-timeout --io-retries", "`--option retry_deadline_ms=N` of `holdfast config`"),
    answered("any", "--max-downloads", "`--option requests_max=N` of `holdfast config`"),
    answered("any", "--max-deletes", "deletions are many in one request, and cannot be turned off"),
    answered(
        "any",
        "--upload-delay --upload-hours",
        "uploads begin at once; `--upload-limit` of a mount leaves room on the line",
    ),
    answered("any", "--consul --custom-labels", "`--metrics ADDR` serves any Prometheus, which adds labels"),
    answered("any", "--verbose --debug -v --trace --quiet -q --log-id", "set `HOLDFAST_LOG=debug`, `trace` or `warn`"),
    answered("any", "--pyroscope", "there is no profiler inside; use perf"),
];

pub const IGNORED_FLAGS: &[Row] = &[
    ignored(
        "any",
        "--no-usage-report --no-agent --no-syslog --no-color --no-banner",
        "ignored: there is nothing to turn off",
    ),
    ignored(
        "any",
        "--enable-xattr --enable-cap --enable-selinux --enable-acl --dir-stats --user-group-quota --keep-etag \
         --object-meta --enable-proppatch --cache-large-write --verify-cache-checksum= --readdir-cache \
         --prefix-internal --hide-internal",
        "ignored: it needs no switch",
    ),
    ignored("any", "--enable-ioctl", "ignored: lsattr and chattr always work"),
    ignored(
        "any",
        "--no-bgjob --heartbeat= --network-interfaces=",
        "ignored: the cluster watches sessions and hands out work",
    ),
    ignored("any", "--check-storage", "ignored: `format` and `config` test the store"),
    ignored("any", "--max-readahead= --prefetch=", "ignored: read-ahead adapts by itself, and --read-ahead limits it"),
    ignored(
        "any",
        "--max-fuse-io= --open-cache-limit= --cache-scan-interval= \
         --refresh-iam-interval= --skip-dir-nlink= --skip-dir-mtime= --fast-statfs --disable-transparent-hugepage",
        "ignored: it tunes only JuiceFS",
    ),
    ignored("gc dump load rmr clone compact webdav", "--threads= -p= --fast", "ignored: the command chooses by itself"),
    ignored("quota info summary fsck", "--strict --sync-dir-stat", "ignored: totals are always exact"),
    ignored("fsck status", "--recursive -r --more -m", "ignored: it always covers everything"),
    ignored("config", "--yes -y", "ignored: it asks for no confirmation"),
    ignored("load", "--binary", "ignored: it recognises the format"),
    ignored("umount", "--flush", "ignored: it always waits for the uploads"),
];
