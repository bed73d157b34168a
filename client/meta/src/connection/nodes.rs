//! The nodes that a client knows, what each said last, and whether they belong to its cluster.

use super::known::Known;
use crate::transport::channel::{AttachError, TLS_FAILS};
use holdfast_daemon::status::clusters::{Claim, choose};
use holdfast_proto::pb;
use parking_lot::Mutex;
use std::collections::{BTreeMap, BTreeSet};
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
    /// The addresses whose last error was one of TLS.
    failing_tls: Mutex<BTreeSet<String>>,
    /// The addresses in META.
    given: Vec<String>,
    /// Until the cluster is chosen: what each of those has said. None: it could not be asked.
    claims: Mutex<BTreeMap<String, Option<Claim>>>,
    /// Nodes of other clusters are refused.
    pub(crate) known: Known,
    /// Since when another cluster has a leader at our addresses, and no node of ours has answered.
    replaced: Mutex<Option<Instant>>,
}

const NOT_REACHABLE: &str = "not reachable";

impl Nodes {
    pub fn new(addrs: &[String]) -> Nodes {
        Nodes::knowing(addrs, Known::default())
    }

    pub(super) fn knowing(addrs: &[String], known: Known) -> Nodes {
        let said = addrs.iter().map(|addr| (addr.clone(), NOT_REACHABLE.to_owned())).collect();
        Nodes { said: Mutex::new(said), given: addrs.to_vec(), known, ..Nodes::default() }
    }

    pub fn addrs(&self) -> Vec<String> {
        for member in self.known.get().members {
            self.learn(&member);
        }
        self.said.lock().keys().cloned().collect()
    }

    /// Resolves the names of all nodes now, so that a failover does not depend on DNS.
    pub(super) fn prefetch_addresses(&self) {
        self.addrs().iter().for_each(|addr| holdfast_daemon::net::resolver::prefetch(addr));
    }

    /// Notes the last message of a node. Returns whether it is a new one.
    pub(super) fn note(&self, addr: &str, what: String) -> bool {
        self.failing_tls.lock().remove(addr);
        self.said.lock().get_mut(addr).is_some_and(|said| std::mem::replace(said, what) != *said)
    }

    /// As `note`, for an error.
    pub(super) fn note_error(&self, addr: &str, error: &AttachError) -> bool {
        let is_new = self.note(addr, error.to_string());
        if matches!(error, AttachError::Tls(_)) {
            self.failing_tls.lock().insert(addr.to_owned());
        }
        is_new
    }

    pub(super) fn fail_tls_everywhere(&self) -> bool {
        let failing = self.failing_tls.lock().clone();
        self.said.lock().keys().all(|addr| failing.contains(addr))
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

    /// Notes that a node could not be asked. The choice of the cluster does not wait for it any more.
    pub(super) fn missed(&self, addr: &str) {
        if self.given.iter().any(|given| given == addr) {
            self.claims.lock().entry(addr.to_owned()).or_default();
        }
    }

    /// Checks that a node belongs to our cluster, or may do so. The first leader that passes decides the cluster.
    pub(super) fn admit(&self, addr: &str, welcome: &pb::Welcome) -> Result<(), AttachError> {
        if self.known.get().id.is_empty() {
            self.weigh(addr, welcome)?;
        }
        if welcome.is_leader {
            self.follow(welcome);
        }
        let ours = self.known.get().id;
        if ours == welcome.cluster && !ours.is_empty() {
            self.heard_ours();
        } else if welcome.is_leader && !welcome.cluster.is_empty() {
            self.replaced.lock().get_or_insert_with(Instant::now);
        }
        // A node that founds a new cluster leads for a moment before it has an id.
        let is_ours = ours.is_empty() || (welcome.cluster.is_empty() && !welcome.is_leader) || ours == welcome.cluster;
        if is_ours { Ok(()) } else { Err(AttachError::Stranger) }
    }

    /// Refuses a leader unless META means its cluster. That is certain at once if the cluster has most of META's
    /// addresses. Otherwise each address must have been asked, so that a stray node does not win by being the fastest.
    fn weigh(&self, addr: &str, welcome: &pb::Welcome) -> Result<(), AttachError> {
        let mut claims = self.claims.lock();
        if self.given.iter().any(|given| given == addr) && !welcome.relayed {
            let claim = Claim { cluster: welcome.cluster.clone(), voters_count: welcome.members.len() };
            claims.insert(addr.to_owned(), Some(claim));
        }
        if !welcome.is_leader {
            return Ok(());
        }
        let undecided = |why: &str| Err(AttachError::Stream(why.to_owned()));
        if welcome.cluster.is_empty() {
            return undecided("is creating a cluster");
        }
        let has = |given: &&String| match claims.get(*given) {
            Some(Some(claim)) if !claim.cluster.is_empty() => claim.cluster == welcome.cluster,
            _ => welcome.members.contains(given),
        };
        let chosen = choose(claims.values().flatten());
        let has_most = self.given.iter().filter(has).count() * 2 > self.given.len();
        match chosen {
            _ if has_most => Ok(()),
            _ if self.given.iter().any(|given| !claims.contains_key(given)) => {
                undecided("leads, but other nodes of META have not said yet to which cluster they belong")
            }
            Some(chosen) if chosen == welcome.cluster => Ok(()),
            _ => Err(AttachError::Stranger),
        }
    }

    /// Takes the members that a leader names. Forgets former members, but never an address of META.
    pub(super) fn follow(&self, welcome: &pb::Welcome) {
        self.known.follow(&welcome.cluster, &welcome.members);
        let known = self.known.get();
        if known.id == welcome.cluster {
            let is_kept = |addr: &String| self.given.contains(addr) || known.members.contains(addr);
            self.said.lock().retain(|addr, _| is_kept(addr) || *addr == welcome.leader);
        }
    }

    pub fn heard_ours(&self) {
        *self.replaced.lock() = None;
    }

    /// Whether a new cluster has taken the place of ours. Ask only while there is no stream.
    pub fn are_replaced(&self) -> bool {
        self.replaced.lock().is_some_and(|since| since.elapsed() > REPLACED_AFTER)
    }

    pub(super) fn are_unreachable(&self) -> bool {
        self.said.lock().values().all(|what| what == NOT_REACHABLE)
    }

    /// Says why no leader was found.
    pub fn trouble(&self) -> String {
        if self.are_unreachable() {
            let addrs: Vec<String> = self.said.lock().keys().cloned().collect();
            return format!("no metadata node of {} answers; are they running?", addrs.join(","));
        }
        if self.fail_tls_everywhere() {
            return format!("{TLS_FAILS} ({})", self.last_words());
        }
        format!("no leader among the metadata nodes; are most of them running? ({})", self.last_words())
    }

    /// Each address with its last message or error.
    pub(super) fn last_words(&self) -> String {
        let lines: Vec<String> = self.said.lock().iter().map(|(addr, what)| format!("{addr} {what}")).collect();
        lines.join(", ")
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

    fn says(cluster: &str, is_leader: bool, members: &[&str]) -> pb::Welcome {
        let members = members.iter().map(|member| (*member).to_owned()).collect();
        pb::Welcome { cluster: cluster.into(), is_leader, members, ..Default::default() }
    }

    #[test]
    fn a_node_of_another_cluster_is_not_ours_and_one_without_cluster_may_be() {
        let nodes = nodes();
        let ours = |cluster, is_leader| nodes.admit("c:3", &says(cluster, is_leader, &["a:1", "b:2"])).is_ok();
        assert!(ours("stray", false), "nobody knows yet whose it is");
        assert!(!ours("", true), "it has no id to stay with");
        assert!(ours("aa", true));
        assert!(ours("", false));
        assert!(!ours("stray", false));
        assert!(!ours("bb", true));
        assert!(!ours("", true), "it is founding another cluster");
        assert!(ours("aa", false));
    }

    #[test]
    fn a_stray_leader_that_answers_first_is_passed_over_even_while_the_cluster_has_no_leader() {
        let (nodes, all) = (nodes(), ["a:1", "b:2", "c:3"]);
        let stray = says("stray", true, &["a:1"]);
        assert!(matches!(nodes.admit("a:1", &stray), Err(AttachError::Stream(_))));
        assert_eq!(nodes.admit("b:2", &says("ours", false, &all)), Ok(()));
        assert_eq!(nodes.admit("a:1", &stray), Err(AttachError::Stranger));
        assert_eq!(nodes.admit("c:3", &says("ours", true, &all)), Ok(()));
        assert_eq!(nodes.known.get().id, "ours");
    }

    #[test]
    fn a_cluster_with_few_addresses_of_meta_is_taken_when_the_others_are_down() {
        let (nodes, alone) = (nodes(), says("ours", true, &["a:1"]));
        assert!(nodes.admit("a:1", &alone).is_err());
        nodes.missed("b:2");
        assert_eq!(nodes.admit("a:1", &alone), Ok(()));
    }

    #[test]
    fn former_members_are_forgotten_and_those_of_another_cluster_are_never_learnt() {
        let nodes = nodes();
        nodes.follow(&says("ours", true, &["a:1", "c:3"]));
        assert_eq!(nodes.addrs(), ["a:1", "b:2", "c:3"]);
        nodes.follow(&says("ours", true, &["d:4"]));
        nodes.follow(&says("stray", true, &["e:5"]));
        assert_eq!(nodes.addrs(), ["a:1", "b:2", "d:4"]);
    }
}
