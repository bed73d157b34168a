//! The nodes that a client knows, what each said last, and whether they belong to its cluster.

use holdfast_proto::pb;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::time::{Duration, Instant};

/// So long only another cluster must answer. A stray node of one must not count while our nodes are slow.
const REPLACED_AFTER: Duration = Duration::from_secs(3);

/// What a node is asked for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Way {
    /// To serve the stream, if it leads.
    Direct,
    /// To relay the stream to the leader.
    Relayed,
}

/// The known nodes, and the last message or error of each.
#[derive(Debug, Default)]
pub struct Nodes {
    said: Mutex<BTreeMap<String, String>>,
    /// Id of the cluster, from the first leader. Nodes of other clusters are refused.
    cluster: Mutex<String>,
    /// Since when another cluster has a leader at our addresses, and no node of ours has answered.
    replaced: Mutex<Option<Instant>>,
}

const NOT_REACHABLE: &str = "not reachable";

impl Nodes {
    pub fn new(addrs: &[String]) -> Nodes {
        let said = addrs.iter().map(|addr| (addr.clone(), NOT_REACHABLE.to_owned())).collect();
        Nodes { said: Mutex::new(said), cluster: Mutex::default(), replaced: Mutex::default() }
    }

    pub fn addrs(&self) -> Vec<String> {
        self.said.lock().keys().cloned().collect()
    }

    /// Notes the last message of a node. Returns whether it is a new one.
    pub(super) fn note(&self, addr: &str, what: String) -> bool {
        let mut said = self.said.lock();
        let news = said.get(addr) != Some(&what);
        said.insert(addr.to_owned(), what);
        news
    }

    /// Adds an address. Returns whether it is a new one.
    pub(super) fn learn(&self, addr: &str) -> bool {
        let mut said = self.said.lock();
        if addr.is_empty() || said.contains_key(addr) {
            return false;
        }
        said.insert(addr.to_owned(), NOT_REACHABLE.to_owned());
        true
    }

    /// Whether a node belongs to our cluster, which is that of the first leader that answered. Only a leader decides
    /// this: a stray node with the data of another cluster must not make us refuse all the others.
    pub(super) fn ours(&self, welcome: &pb::Welcome) -> bool {
        let mut known = self.cluster.lock();
        if known.is_empty() && welcome.is_leader {
            known.clone_from(&welcome.cluster);
        }
        if *known == welcome.cluster && !known.is_empty() {
            self.heard_ours();
        } else if welcome.is_leader && !welcome.cluster.is_empty() {
            self.replaced.lock().get_or_insert_with(Instant::now);
        }
        // A node that founds a new cluster leads for a moment before it has an id.
        known.is_empty() || (welcome.cluster.is_empty() && !welcome.is_leader) || *known == welcome.cluster
    }

    pub fn heard_ours(&self) {
        *self.replaced.lock() = None;
    }

    /// Whether a new cluster has taken the place of ours. Ask only while there is no stream.
    pub fn are_replaced(&self) -> bool {
        self.replaced.lock().is_some_and(|since| since.elapsed() > REPLACED_AFTER)
    }

    /// Says why no leader was found.
    pub fn trouble(&self) -> String {
        let said = self.said.lock();
        if said.values().all(|what| what == NOT_REACHABLE) {
            let addrs: Vec<&str> = said.keys().map(String::as_str).collect();
            return format!("no metadata node of {} answers; are they running?", addrs.join(","));
        }
        let lines: Vec<String> = said.iter().map(|(addr, what)| format!("{addr} {what}")).collect();
        format!("no leader among the metadata nodes; are most of them running? ({})", lines.join(", "))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn nodes() -> Nodes {
        Nodes::new(&["a:1".to_owned(), "b:2".to_owned()])
    }

    #[test]
    fn when_nobody_is_there_the_message_names_all_and_asks_the_right_question() {
        assert_eq!(nodes().trouble(), "no metadata node of a:1,b:2 answers; are they running?");
    }

    #[test]
    fn when_some_are_there_the_message_says_what_each_said() {
        let nodes = nodes();
        nodes.note("b:2", "does not lead".to_owned());
        assert!(nodes.trouble().contains("(a:1 not reachable, b:2 does not lead)"), "{}", nodes.trouble());
    }

    #[test]
    fn addresses_are_learnt_once() {
        let nodes = nodes();
        assert!(!nodes.learn(""));
        assert!(!nodes.learn("a:1"));
        assert!(nodes.learn("c:3"));
        assert!(!nodes.learn("c:3"));
        assert_eq!(nodes.addrs(), ["a:1", "b:2", "c:3"]);
    }

    #[test]
    fn a_node_of_another_cluster_is_not_ours_and_one_without_cluster_may_be() {
        let nodes = nodes();
        let says = |cluster: &str, is_leader| pb::Welcome { cluster: cluster.into(), is_leader, ..Default::default() };
        assert!(nodes.ours(&says("stray", false)), "nobody knows yet whose it is");
        assert!(nodes.ours(&says("aa", true)));
        assert!(nodes.ours(&says("", false)));
        assert!(!nodes.ours(&says("stray", false)));
        assert!(!nodes.ours(&says("bb", true)));
        assert!(!nodes.ours(&says("", true)), "it is founding another cluster");
        assert!(nodes.ours(&says("aa", false)));
    }
}
