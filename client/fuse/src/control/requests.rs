//! The table of requests: the reply of each, and the proofs that it needs.
//!
//! Invariant: a request cannot be sent or served without a row here. The command and the mount read the same row.

use holdfast_proto::pb;
use holdfast_proto::pb::control_reply::Answer;
use holdfast_proto::pb::control_request::Ask;

/// Whether a request needs a permit for its directory (adapter/permits.rs). All that change names do.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Permit {
    Needless,
    Required,
}

/// Whether a request is also about a second file, which the caller must prove to have open.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Source {
    Unused,
    Optional,
    Required,
}

#[derive(Clone, Copy, Debug)]
pub(crate) struct Proofs {
    pub permit: Permit,
    pub source: Source,
}

/// A message that a command can send to a mount.
pub trait Request {
    type Reply;

    fn into_ask(self) -> Ask;

    /// None: it is the answer to another kind of request.
    fn reply_in(answer: Answer) -> Option<Self::Reply>;
}

macro_rules! requests {
    ($($ask:ident($request:ident) => $answer:ident($reply:ident), $permit:expr, $source:expr;)*) => {
        $(impl Request for pb::$request {
            type Reply = pb::$reply;

            fn into_ask(self) -> Ask {
                Ask::$ask(self)
            }

            fn reply_in(answer: Answer) -> Option<pb::$reply> {
                if let Answer::$answer(reply) = answer { Some(reply) } else { None }
            }
        })*

        pub(crate) fn proofs_for(ask: &Ask) -> Proofs {
            match ask {
                $(Ask::$ask(_) => Proofs { permit: $permit, source: $source },)*
                // It continues the reply to a request that has passed its checks.
                Ask::NextPage(_) => Proofs { permit: Permit::Needless, source: Source::Unused },
            }
        }
    };
}

requests! {
    ProveOpen(ProveOpenRequest)       => Proof(OpenProof),            Permit::Needless, Source::Unused;
    Info(InfoRequest)                 => Info(InfoReply),             Permit::Needless, Source::Unused;
    WhoUses(WhoUsesRequest)           => WhoUses(WhoUsesReply),       Permit::Needless, Source::Unused;
    OwnQuotas(OwnQuotasRequest)       => Quotas(QuotasReply),         Permit::Needless, Source::Unused;
    Totals(TotalsQuery)               => Totals(TotalsReply),         Permit::Needless, Source::Unused;
    Compact(CompactRequest)           => Compact(CompactReply),       Permit::Needless, Source::Unused;
    Cached(CachedRequest)             => Cached(CachedReply),         Permit::Needless, Source::Unused;
    CacheGroup(CacheGroupRequest)     => CacheGroup(CacheGroupReply), Permit::Needless, Source::Unused;
    Pieces(PiecesRequest)             => Pieces(ReadSlicesReply),     Permit::Needless, Source::Unused;
    DiffWalk(DiffWalkRequest)         => Walk(WalkReply),             Permit::Needless, Source::Unused;
    WarmupWalk(WarmupWalkRequest)     => Walk(WalkReply),             Permit::Needless, Source::Unused;
    TrashWalk(TrashWalkRequest)       => Walk(WalkReply),             Permit::Needless, Source::Unused;
    ContinueWalk(ContinueWalkRequest) => Walk(WalkReply),             Permit::Needless, Source::Unused;
    Past(PastRequest)                 => Past(PastReply),             Permit::Needless, Source::Unused;
    RemoveTree(RemoveTreeRequest)     => RemoveTree(RemoveTreeReply), Permit::Required, Source::Unused;
    CloneTree(CloneTreeRequest)       => CloneTree(CloneReply),       Permit::Required, Source::Required;
    Relink(RelinkOp)                  => Done(Empty),                 Permit::Required, Source::Unused;
    Untrash(UntrashOp)                => Untrash(UntrashReply),       Permit::Required, Source::Optional;
}
