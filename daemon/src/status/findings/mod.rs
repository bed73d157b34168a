//! Pure: what is wrong with a cluster, and what to do. `holdfast doctor` and the dashboard show the same findings.

pub(crate) mod cluster;
mod kind;
mod losses;
mod remedy;
pub mod volume;

pub use kind::Kind;
pub use remedy::{Command, Remedy, quote, quote_path};

use crate::status::nodes::{self, NodeView};
use holdfast_proto::pb;
use serde_json::{Value, json};

/// The arguments of `holdfast` that enforce grants, and lock no client out.
pub const ENFORCE_GRANTS: &str = "access enforce --keep-clients";

/// The worst comes first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Severity {
    Outage,
    DataAtRisk,
    AvailabilityAtRisk,
    Advice,
}

impl Severity {
    pub fn code(self) -> &'static str {
        match self {
            Severity::Outage => "outage",
            Severity::DataAtRisk => "data-at-risk",
            Severity::AvailabilityAtRisk => "availability-at-risk",
            Severity::Advice => "advice",
        }
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Finding {
    pub kind: Kind,
    /// The volume, node, unit or directory. With the kind, it identifies the finding while its words change.
    pub subject: String,
    pub severity: Severity,
    pub problem: String,
    pub remedy: Remedy,
}

impl Finding {
    pub fn new(kind: Kind, severity: Severity, problem: impl Into<String>, remedy: impl Into<Remedy>) -> Finding {
        Finding { kind, subject: String::new(), severity, problem: problem.into(), remedy: remedy.into() }
    }

    #[must_use]
    pub fn about(self, subject: impl std::fmt::Display) -> Finding {
        Finding { subject: subject.to_string(), ..self }
    }

    pub fn line(&self) -> String {
        format!("{}: {}", self.problem, self.remedy.text())
    }

    pub fn as_json(&self) -> Value {
        json!({
            "kind": self.kind.code(),
            "subject": self.subject,
            "severity": self.severity.code(),
            "problem": self.problem,
            "remedy": self.remedy.text(),
            "command": self.remedy.command(),
        })
    }
}

/// Something of which nobody knows whether it is sound.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NotChecked {
    pub subject: String,
    pub what: String,
    pub why: String,
}

impl NotChecked {
    pub fn new(subject: &str, what: impl Into<String>, why: impl Into<String>) -> NotChecked {
        NotChecked { subject: subject.to_owned(), what: what.into(), why: why.into() }
    }

    pub fn as_json(&self) -> Value {
        json!({ "subject": self.subject, "what": self.what, "why": self.why })
    }
}

/// The worst come first.
pub fn all(views: &[NodeView], volumes: &[pb::VolumeStatusReply], now: u64) -> Vec<Finding> {
    let mut found = problems(views, volumes, now);
    found.extend(nodes::leader_of(views).and_then(cluster::few_voters));
    found.extend(volumes.iter().flat_map(|status| volume::precautions(status, now as i64)));
    found.sort_by_key(|finding| finding.severity);
    found
}

/// As `all`, without what the operator may have chosen. Scripts take an empty list for a healthy cluster.
pub fn problems(views: &[NodeView], volumes: &[pb::VolumeStatusReply], now: u64) -> Vec<Finding> {
    let mut found = cluster::problems(views, now);
    found.extend(volumes.iter().flat_map(|status| volume::problems(status, now as i64)));
    found.sort_by_key(|finding| finding.severity);
    found
}
