//! Pure: which cluster a client means if its addresses lead to several, and the nodes of the others. Mounts and
//! commands choose by the same rule, so they agree.

use crate::status::nodes::{NodeError, NodeView};
use std::collections::BTreeMap;

/// What the node at one address of META says of its cluster.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Claim {
    /// Id of the cluster. Empty: the node belongs to none yet.
    pub cluster: String,
    pub voters_count: usize,
}

/// The cluster that answers at the most addresses, and of those the one with the most voters. None: there is none, or
/// two are equal. Whether a cluster has a leader does not count: a stray node always leads itself.
pub fn choose<'a>(claims: impl IntoIterator<Item = &'a Claim>) -> Option<&'a str> {
    let mut ranks: BTreeMap<&str, (usize, usize)> = BTreeMap::new();
    for claim in claims.into_iter().filter(|claim| !claim.cluster.is_empty()) {
        let rank = ranks.entry(&claim.cluster).or_default();
        *rank = (rank.0 + 1, rank.1.max(claim.voters_count));
    }
    let best = *ranks.values().max()?;
    let mut winners = ranks.into_iter().filter(|(_, rank)| *rank == best).map(|(cluster, _)| cluster);
    winners.next().filter(|_| winners.next().is_none())
}

/// Replaces the status of each node that is not of cluster `ours` by an error, so that nobody takes it for the leader
/// or for a member. None: no cluster is ours.
pub fn mark_strangers(views: &mut [NodeView], ours: Option<&str>) {
    for view in views {
        let Ok(node) = &view.status else { continue };
        if !node.dispute.is_empty() {
            view.status = Err(NodeError::Disputed(node.dispute.clone()));
        } else if !node.cluster.is_empty() && ours != Some(&node.cluster) && ours != Some("") {
            view.status = Err(NodeError::OtherCluster(node.cluster.clone()));
        }
    }
}

pub fn is_stranger(view: &NodeView) -> bool {
    matches!(view.status, Err(NodeError::OtherCluster(_) | NodeError::Disputed(_)))
}

/// Names the nodes of other clusters, with what to do. None: there are none.
pub fn strangers(views: &[NodeView]) -> Option<String> {
    let line = |view: &NodeView| Some(format!("{} {}", view.addr, view.status.as_ref().err()?));
    let lines: Vec<String> = views.iter().filter(|view| is_stranger(view)).filter_map(line).collect();
    (!lines.is_empty()).then(|| lines.join("; "))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn chosen(claims: &[(&str, usize)]) -> Option<String> {
        let claim = |&(cluster, voters_count): &(&str, usize)| Claim { cluster: cluster.to_owned(), voters_count };
        choose(&claims.iter().map(claim).collect::<Vec<_>>()).map(str::to_owned)
    }

    #[test]
    fn most_addresses_decide_and_then_most_voters() {
        assert_eq!(chosen(&[("stray", 5), ("ours", 3), ("ours", 3)]).as_deref(), Some("ours"));
        assert_eq!(chosen(&[("stray", 1), ("ours", 3), ("", 0), ("", 0)]).as_deref(), Some("ours"));
        assert_eq!(chosen(&[("one", 3), ("other", 3)]), None);
        assert_eq!(chosen(&[("", 0)]), None);
    }
}
