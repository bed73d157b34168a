//! Pure: the reasons why a node that is alive cannot do its work. Nodes, commands and metrics use the same codes.

/// Why a node cannot do its work.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Sickness {
    DiskWritesHang,
    DiskReadsHang,
    DiskFails,
    ThreadsBlocked,
    LargePacketsLost,
}

pub(crate) struct Words {
    pub cause: &'static str,
    pub remedy: &'static str,
    both: &'static str,
}

impl Sickness {
    pub const ALL: [Sickness; 5] = [
        Sickness::DiskWritesHang,
        Sickness::DiskReadsHang,
        Sickness::DiskFails,
        Sickness::ThreadsBlocked,
        Sickness::LargePacketsLost,
    ];

    /// The name on the wire, in JSON, and in the label `cause`.
    pub fn code(self) -> &'static str {
        match self {
            Sickness::DiskWritesHang => "disk-writes-hang",
            Sickness::DiskReadsHang => "disk-reads-hang",
            Sickness::DiskFails => "disk-fails",
            Sickness::ThreadsBlocked => "threads-blocked",
            Sickness::LargePacketsLost => "large-packets-lost",
        }
    }

    pub fn of_code(code: &str) -> Option<Sickness> {
        Sickness::ALL.into_iter().find(|sickness| sickness.code() == code)
    }

    pub(crate) fn words(self) -> Words {
        macro_rules! words {
            ($cause:literal, $remedy:literal) => {
                Words { cause: $cause, remedy: $remedy, both: concat!($cause, ": ", $remedy) }
            };
        }
        match self {
            Sickness::DiskWritesHang => words!("writes to its disk hang", "see the kernel's log on that machine"),
            Sickness::DiskReadsHang => words!("reads from its disk hang", "see the kernel's log on that machine"),
            Sickness::DiskFails => words!("its disk reports errors", "see the kernel's log on that machine"),
            Sickness::ThreadsBlocked => words!("its threads are blocked", "restart it, and report this as a bug"),
            Sickness::LargePacketsLost => {
                words!("its network loses large packets", "check the MTU of its links and tunnels")
            }
        }
    }

    /// The cause, and after a colon what to do.
    pub fn explanation(self) -> &'static str {
        self.words().both
    }

    pub fn is_of_disk(self) -> bool {
        matches!(self, Sickness::DiskWritesHang | Sickness::DiskReadsHang | Sickness::DiskFails)
    }
}
