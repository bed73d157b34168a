//! The runs that catch the bugs of `LaterBug`.

use super::{FREED, Trap};
use holdfast_proto::faults::{Bug, LaterBug};

/// Narrower forms of the bug that each trap names.
pub(super) const LATER_TRAPS: &[(LaterBug, Trap)] = &[
    (LaterBug::UnaskedReader, Trap { what: "metad does not ask a client about a file that it has only read", ..FREED }),
    (
        LaterBug::ForgottenInterest,
        Trap {
            what: "a mount does not tell a new leader which files it has seen",
            nemesis: "kill-leader",
            time_s: 20,
            ..FREED
        },
    ),
    (
        LaterBug::UnrecordedGuess,
        Trap {
            bug: Bug::SilentRecall,
            what: "metad never recalls the leases that came with a guess",
            workload: "walk",
            nemesis: "none",
            setup: "usual",
            time_s: 60,
            checker: "linearizable-register",
            kinds: &["not-linearizable"],
        },
    ),
    (
        LaterBug::UnfencedProgram,
        Trap {
            bug: Bug::NoFencing,
            what: "a program that has lost a lock goes on changing other files",
            workload: "lock-file",
            nemesis: "client-pause",
            setup: "usual",
            time_s: 30,
            checker: "lock",
            kinds: &["not-fenced", "two-holders"],
        },
    ),
    (
        LaterBug::UnpushedSize,
        Trap {
            bug: Bug::StaleTail,
            what: "a mount offers a larger size only in replies, which the kernel may ignore",
            workload: "bytes",
            nemesis: "none",
            setup: "usual",
            time_s: 10,
            checker: "bytes",
            kinds: &["too-short", "old-bytes", "zeros"],
        },
    ),
];
