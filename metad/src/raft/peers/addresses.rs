//! Where the other members are. The configuration names an address for each, and so does the membership. They differ
//! after one was changed: a machine was replaced (`cluster add`), or a node has moved with its disk. Only a call shows
//! which one is right, so a failed call makes the next one try the other address.

use parking_lot::Mutex;
use std::collections::{BTreeMap, BTreeSet};

#[derive(Debug, Default)]
pub struct Addresses {
    configured: BTreeMap<u64, String>,
    /// Members that did not answer at their configured address last.
    elsewhere: Mutex<BTreeSet<u64>>,
}

impl Addresses {
    pub fn new(configured: BTreeMap<u64, String>) -> Addresses {
        Addresses { configured, elsewhere: Mutex::default() }
    }

    /// `recorded`: the address in the membership. Empty if there is none.
    pub fn of(&self, id: u64, recorded: &str) -> String {
        let configured = self.configured.get(&id).map(String::as_str);
        let is_elsewhere = || !recorded.is_empty() && self.elsewhere.lock().contains(&id);
        configured.filter(|_| !is_elsewhere()).unwrap_or(recorded).to_owned()
    }

    /// The member did not answer at this address, or another node did.
    pub fn failed(&self, id: u64, addr: &str) {
        let mut elsewhere = self.elsewhere.lock();
        match self.configured.get(&id).is_some_and(|configured| configured == addr) {
            true => elsewhere.insert(id),
            false => elsewhere.remove(&id),
        };
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_call_that_fails_leads_to_the_other_address() {
        let addresses = Addresses::new([(1, "a:1".to_owned()), (2, "b:1".to_owned())].into());
        let of = |id, recorded| addresses.of(id, recorded);
        assert_eq!((of(2, "c:1"), of(3, "d:1"), of(1, "")), ("b:1".into(), "d:1".into(), "a:1".into()));
        addresses.failed(2, "b:1");
        addresses.failed(2, "b:1");
        assert_eq!((of(2, "c:1"), of(2, ""), of(1, "x:1")), ("c:1".into(), "b:1".into(), "a:1".into()));
        addresses.failed(2, "c:1");
        assert_eq!(of(2, "c:1"), "b:1");
    }
}
