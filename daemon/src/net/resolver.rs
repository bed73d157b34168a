//! Resolves names in the background, and keeps the last answer for as long as DNS is slow or down. Only the first use
//! of a name waits. A name is a `host:port`, and has at most one lookup running.

use super::addresses::Addresses;
use crate::process::task;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::io;
use std::net::{SocketAddr, ToSocketAddrs};
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};
use tokio::sync::watch;

/// A name that is used is looked up again after this time. The system's resolver does not tell the TTL.
const REFRESH_AFTER: Duration = Duration::from_secs(30);
/// The same after a failed lookup or connection: the host may have moved.
const RETRY_AFTER: Duration = Duration::from_millis(500);
/// The two times of `resolve_recent`.
const RECENT: Duration = Duration::from_secs(2);
const RECENT_WAIT: Duration = Duration::from_millis(200);
/// Beyond this many names, the one with the oldest answer is forgotten.
const NAMES_MAX: usize = 4096;

type Lookup = Arc<dyn Fn(&str) -> io::Result<Vec<SocketAddr>> + Send + Sync>;

/// What is known about a name.
#[derive(Default)]
struct Record {
    addresses: Addresses,
    /// Why the last lookup failed.
    failure: Option<String>,
    /// When the lookup began that is running now.
    running_since: Option<Instant>,
    /// When the last lookup ended.
    looked_up: Option<Instant>,
}

/// A name, shared by its users and the thread that looks it up.
pub(super) struct Name {
    text: String,
    record: watch::Sender<Record>,
    lookup: Lookup,
}

impl Name {
    /// Starts a lookup, unless one runs or the last one is younger than `age_max`.
    fn refresh(self: &Arc<Self>, age_max: Duration) {
        let is_due = self.record.send_if_modified(|record| {
            let age_max = if record.failure.is_some() { RETRY_AFTER } else { age_max };
            let is_due = record.running_since.is_none() && record.looked_up.is_none_or(|at| at.elapsed() >= age_max);
            if is_due {
                record.running_since = Some(Instant::now());
            }
            is_due
        });
        if !is_due {
            return;
        }
        let name = self.clone();
        if let Err(error) = task::spawn_detached("dns", move || name.finish_lookup((name.lookup)(&name.text))) {
            self.finish_lookup(Err(error));
        }
    }

    fn finish_lookup(&self, answer: io::Result<Vec<SocketAddr>>) {
        let answer = match answer {
            Ok(addresses) if addresses.is_empty() => Err("it has no address".to_owned()),
            Ok(addresses) => Ok(addresses),
            Err(error) => Err(error.to_string()),
        };
        let mut had_failed = false;
        let mut had_addresses = false;
        self.record.send_modify(|record| {
            had_failed = record.failure.is_some();
            had_addresses = !record.addresses.in_order().is_empty();
            record.running_since = None;
            record.looked_up = Some(Instant::now());
            record.failure = answer.as_ref().err().cloned();
            if let Ok(addresses) = &answer {
                record.addresses.update(addresses);
            }
        });
        // Without addresses, the caller gets the failure as its error.
        let name = &self.text;
        match answer {
            Err(error) if had_addresses && !had_failed => {
                tracing::warn!(name, error, "DNS lookup failed; the last known addresses stay in use");
            }
            Ok(_) if had_addresses && had_failed => tracing::info!(name, "DNS lookup works again"),
            _ => {}
        }
    }

    /// Waits for the first lookup only.
    pub async fn addresses(&self) -> io::Result<Addresses> {
        let mut changes = self.record.subscribe();
        let record = changes.wait_for(|record| record.looked_up.is_some()).await.map_err(io::Error::other)?;
        match &record.failure {
            Some(failure) if record.addresses.in_order().is_empty() => Err(io::Error::other(self.explain(failure))),
            _ => Ok(record.addresses.clone()),
        }
    }

    /// Gives the running lookup `RECENT_WAIT` from its beginning to end.
    async fn wait_briefly(&self) {
        let mut changes = self.record.subscribe();
        let Some(since) = changes.borrow().running_since else { return };
        let ended = changes.wait_for(|record| record.running_since != Some(since));
        // After the timeout, the last answer serves.
        let _ = tokio::time::timeout(RECENT_WAIT.saturating_sub(since.elapsed()), ended).await;
    }

    fn explain(&self, failure: &str) -> String {
        let host = self.text.rsplit_once(':').map_or(&*self.text, |(host, _)| host);
        format!("DNS lookup of {host} failed: {failure}")
    }

    pub fn promote(&self, address: SocketAddr) {
        self.record.send_modify(|record| record.addresses.promote(address));
    }

    /// Also looks the name up again.
    pub(crate) fn demote(self: &Arc<Self>, address: SocketAddr) {
        self.record.send_modify(|record| record.addresses.demote(address));
        self.refresh(RETRY_AFTER);
    }

    pub fn connected(&self) -> Option<SocketAddr> {
        self.record.borrow().addresses.connected()
    }
}

/// The names that one process uses.
pub(super) struct Resolver {
    names: Mutex<BTreeMap<String, Arc<Name>>>,
    lookup: Lookup,
    pid: u32,
    /// A forked child has none of the threads that run lookups or hold locks here, so it gets a resolver of its own.
    of_child: OnceLock<Box<Resolver>>,
}

impl Resolver {
    pub fn new(lookup: Lookup) -> Resolver {
        Resolver { names: Mutex::default(), lookup, pid: std::process::id(), of_child: OnceLock::new() }
    }

    pub fn of_process() -> &'static Resolver {
        static FIRST: OnceLock<Resolver> = OnceLock::new();
        let new = || Resolver::new(Arc::new(|name| Ok(name.to_socket_addrs()?.collect())));
        let mut resolver = FIRST.get_or_init(new);
        while resolver.pid != std::process::id() {
            resolver = resolver.of_child.get_or_init(|| Box::new(new()));
        }
        resolver
    }

    /// Starts a lookup if the name is new, or its answer is old.
    pub fn name(&self, text: &str) -> Arc<Name> {
        let mut names = self.names.lock();
        if names.len() >= NAMES_MAX && !names.contains_key(text) {
            let oldest = names.values().min_by_key(|name| name.record.borrow().looked_up).cloned();
            if let Some(oldest) = oldest {
                names.remove(&oldest.text);
            }
        }
        let new = || Name { text: text.to_owned(), record: watch::Sender::default(), lookup: self.lookup.clone() };
        let name = names.entry(text.to_owned()).or_insert_with(|| Arc::new(new())).clone();
        drop(names);
        name.refresh(REFRESH_AFTER);
        name
    }
}

/// None: `text` is a numeric address, which needs no lookup.
pub(super) fn name_of(text: &str) -> Option<Arc<Name>> {
    text.parse::<SocketAddr>().is_err().then(|| Resolver::of_process().name(text))
}

/// The addresses that DNS last listed for `host:port`.
///
/// # Errors
/// No lookup of the name has succeeded yet. The message names DNS and the host.
pub async fn resolve(name: &str) -> io::Result<Vec<SocketAddr>> {
    match name.parse() {
        Ok(numeric) => Ok(vec![numeric]),
        Err(_) => Ok(Resolver::of_process().name(name).addresses().await?.listed()),
    }
}

/// As `resolve`, for hosts whose addresses change often. Gives a current answer if DNS answers at once.
///
/// # Errors
/// As `resolve`.
pub async fn resolve_recent(name: &str) -> io::Result<Vec<SocketAddr>> {
    if let Some(name) = name_of(name) {
        name.refresh(RECENT);
        name.wait_briefly().await;
    }
    resolve(name).await
}

/// Resolves a name in the background, so that its addresses are known if DNS fails later.
pub fn prefetch(name: &str) {
    name_of(name);
}

/// Whether a connection to `name` can begin without DNS.
pub fn is_resolved(name: &str) -> bool {
    name_of(name).is_none_or(|name| !name.record.borrow().addresses.in_order().is_empty())
}

/// Why the last lookup of a name failed, also if older addresses are still in use.
pub fn failure(name: &str) -> Option<String> {
    let name = name_of(name)?;
    let failure = name.record.borrow().failure.clone()?;
    Some(name.explain(&failure))
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::sync::mpsc;

    type Answers = mpsc::Sender<io::Result<Vec<SocketAddr>>>;

    /// A resolver whose lookups hang until the test sends their answer.
    fn scripted() -> (Resolver, Answers) {
        let (answers, pending) = mpsc::channel();
        let pending = Mutex::new(pending);
        let lookup = move |_: &str| pending.lock().recv().unwrap_or_else(|_| Ok(Vec::new()));
        (Resolver::new(Arc::new(lookup)), answers)
    }

    async fn answer(name: &Name, answers: &Answers, answer: io::Result<Vec<SocketAddr>>) {
        answers.send(answer).expect("the resolver lives");
        name.record.subscribe().wait_for(|record| record.running_since.is_none()).await.expect("the name lives");
    }

    fn address(last: u8) -> SocketAddr {
        SocketAddr::from(([192, 0, 2, last], 1))
    }

    #[tokio::test]
    async fn the_last_answer_is_used_while_dns_hangs_or_fails() {
        let (resolver, answers) = scripted();
        let name = resolver.name("meta1:1");
        answer(&name, &answers, Ok(vec![address(1)])).await;

        name.refresh(Duration::ZERO);
        name.refresh(Duration::ZERO);
        name.wait_briefly().await;
        assert_eq!(name.addresses().await.expect("is known").listed(), [address(1)]);
        answer(&name, &answers, Err(io::Error::other("SERVFAIL"))).await;
        assert_eq!(name.addresses().await.expect("is known").listed(), [address(1)]);

        tokio::time::sleep(RETRY_AFTER).await;
        answer(&resolver.name("meta1:1"), &answers, Ok(vec![address(2)])).await;
        assert_eq!(name.addresses().await.expect("is known").listed(), [address(2)]);
    }

    #[tokio::test]
    async fn a_name_that_never_resolved_gives_an_error_that_names_dns() {
        let (resolver, answers) = scripted();
        let name = resolver.name("meta1:1");
        answer(&name, &answers, Err(io::Error::other("SERVFAIL"))).await;
        let error = name.addresses().await.expect_err("has no address");
        assert_eq!(error.to_string(), "DNS lookup of meta1 failed: SERVFAIL");
    }
}
