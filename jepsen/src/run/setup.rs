//! Setups: configurations of the cluster and its mounts, and the workloads whose promises hold there.

use holdfast_meta::config::ReadFrom;

/// A configuration.
#[derive(Debug, PartialEq, Eq)]
pub struct Setup {
    pub name: &'static str,
    pub what: &'static str,
    /// Options of `holdfast mount`.
    pub options: &'static [&'static str],
    /// Who answers the questions of clients without a mount.
    pub read_from: ReadFrom,
    /// Mounts may show changes of other clients so much later.
    pub stale_ms: u64,
    /// Nodes and clients speak mutual TLS.
    pub tls: bool,
    /// The cluster has a second volume, which is used as well.
    pub two_volumes: bool,
    /// The second half of the mounts has `--writeback`. Only the workloads in `SYNCED` use those.
    is_mixed: bool,
    /// Mounts have only a token. Each fault also kills one of the two proxies.
    pub(super) has_tokens: bool,
    /// Empty: all.
    workloads: &'static [&'static str],
}

/// The directory that `--subdir` mounts. Everybody may write to it.
pub(crate) const HOME: &str = "home";
pub(super) const WRITEBACK: &str = "--writeback";

const USUAL: Setup = Setup {
    name: "usual",
    what: "three nodes without TLS, one volume, mounts without options",
    options: &[],
    read_from: ReadFrom::Leader,
    stale_ms: 0,
    tls: false,
    two_volumes: false,
    is_mixed: false,
    has_tokens: false,
    workloads: &[],
};

/// Workloads whose clients all have a mount.
const ON_MOUNTS: &[&str] = &[
    "ahead",
    "set",
    "close-to-open",
    "manifest",
    "unlinked",
    "lock",
    "file",
    "times",
    "walk",
    "cached",
    "journal",
    "bytes",
    "lock-file",
    "shell",
    "mapped-records",
    "mapped-rows",
];
/// The same without those that call stat(2) right after a change on another mount.
const WITH_CACHES: &[&str] = &[
    "ahead",
    "set",
    "close-to-open",
    "manifest",
    "unlinked",
    "lock",
    "journal",
    "bytes",
    "lock-file",
    "mapped-records",
    "mapped-rows",
];
/// Workloads that sync what must survive the death of a mount.
const SYNCED: &[&str] = &[
    "ahead",
    "manifest",
    "unlinked",
    "lock",
    "times",
    "journal",
    "bytes",
    "lock-file",
    "mapped-records",
    "mapped-rows",
];

pub(crate) const ALL: &[Setup] = &[
    USUAL,
    Setup {
        name: "cached",
        what: "mounts cache names, attributes and opens for one second",
        options: &["--attr-cache", "1", "--entry-cache", "1", "--open-cache", "1"],
        stale_ms: 1_000,
        workloads: WITH_CACHES,
        ..USUAL
    },
    Setup {
        name: "squashed",
        what: "mounts show one directory only, and treat root as nobody",
        options: &["--subdir", HOME, "-o", "root_squash"],
        workloads: ON_MOUNTS,
        ..USUAL
    },
    Setup {
        name: "settling",
        what: "small data is packed and compacted after each commit",
        options: &["--settle-eagerly"],
        ..USUAL
    },
    Setup {
        name: "followers",
        what: "nobody holds leases, and followers answer questions",
        options: &["--no-leases", "--read-from", "any"],
        read_from: ReadFrom::Any,
        ..USUAL
    },
    Setup {
        name: "writeback",
        what: "mounts work ahead of the cluster; what was not synced is lost with them",
        options: &[WRITEBACK],
        workloads: SYNCED,
        ..USUAL
    },
    Setup { name: "tls", what: "nodes and clients use mutual TLS", tls: true, ..USUAL },
    Setup {
        name: "two-volumes",
        what: "the cluster has two volumes, with files of the same names",
        two_volumes: true,
        ..USUAL
    },
    Setup {
        name: "mixed",
        what: "half of the mounts have --writeback, and share files with the others",
        is_mixed: true,
        ..USUAL
    },
    Setup {
        name: "tokens",
        what: "as mixed, but mounts have a token and reach only two proxies; each fault also kills one of those",
        tls: true,
        is_mixed: true,
        has_tokens: true,
        workloads: ON_MOUNTS,
        ..USUAL
    },
];

impl Setup {
    /// # Errors
    /// An unknown name.
    pub(crate) fn by_name(name: &str) -> Result<&'static Setup, String> {
        ALL.iter().find(|setup| setup.name == name).ok_or_else(|| {
            let known: Vec<_> = ALL.iter().map(|setup| setup.name).collect();
            format!("unknown setup {name:?}; use one of {}", known.join(", "))
        })
    }

    /// Whether the promise of a workload holds in this setup.
    pub(crate) fn suits(&self, workload: &str) -> bool {
        self.workloads.is_empty() || self.workloads.contains(&workload)
    }

    /// Whether a fault can take effect in this setup. The mount of a token talks to no node and no cache group.
    pub(crate) fn allows(&self, fault: &str) -> bool {
        !(self.has_tokens && (fault.starts_with("partition-client") || fault.starts_with("group-")))
    }

    /// The path in the volume of a directory that mounts have at their top.
    pub(crate) fn path_in_volume(&self, dir: &str) -> String {
        if self.has_tokens || self.options.contains(&HOME) { format!("{HOME}/{dir}") } else { dir.to_owned() }
    }

    /// Refuses what cannot run at all.
    pub(super) fn check(&self, workloads: &[String], faults: &[String]) -> Result<(), String> {
        // Clients without a mount would work outside the token's directory.
        let workload = workloads.iter().find(|workload| self.has_tokens && !self.suits(workload));
        match workload.or(faults.iter().find(|fault| !self.allows(fault))) {
            Some(name) => Err(format!("{name} is impossible in the setup {}", self.name)),
            None => Ok(()),
        }
    }

    /// How many of so many mounts have nothing but `options`.
    pub(super) fn plain_count(&self, mounts: u64) -> u64 {
        if self.is_mixed { mounts.div_ceil(2) } else { mounts }
    }

    pub(crate) fn is_usual(&self) -> bool {
        *self == USUAL
    }
}
