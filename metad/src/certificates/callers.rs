//! The certificates of this node's incoming connections, and the revoked keys.
//! Invariant: a connection with a revoked key is cut, whichever of the two came first.

use futures::task::AtomicWaker;
use holdfast_daemon::credentials::certificate::{self, Identity};
use holdfast_proto::pb;
use holdfast_rules::store::{KvRead, machine_record, revocation_record};
use parking_lot::Mutex;
use rustls::CertificateError;
use rustls::pki_types::CertificateDer;
use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

/// Addresses that are named for one certificate.
const ADDRESSES_MAX: usize = 4;

/// The other end of one connection.
#[derive(Debug, Default)]
pub struct Caller {
    pub key_id: String,
    /// Woken when the connection is cut.
    pub waker: AtomicWaker,
    identity: String,
    /// Seconds since 1970.
    ends: u64,
    number: u64,
    address: Option<IpAddr>,
    is_client: AtomicBool,
    is_cut: AtomicBool,
}

impl Caller {
    pub fn is_cut(&self) -> bool {
        self.is_cut.load(Ordering::Acquire)
    }

    /// The connection has a client's stream. Only those move to a renewed certificate at once, so only they are listed.
    pub(crate) fn mark_as_client(&self) {
        self.is_client.store(true, Ordering::Relaxed);
    }
}

#[derive(Debug, Default)]
pub struct Callers(Mutex<State>);

#[derive(Debug, Default)]
struct State {
    /// By `ends` and `number`. The limit of connections bounds it.
    open: BTreeMap<(u64, u64), Arc<Caller>>,
    entered_count: u64,
    revoked: BTreeSet<String>,
    /// By identity.
    revoked_names: BTreeMap<String, pb::Machine>,
    /// Of `revoked` and `revoked_names`.
    version: u64,
}

impl State {
    fn refuses(&self, identity: &str, key_id: &str) -> bool {
        self.revoked.contains(key_id)
            || self.revoked_names.get(identity).is_some_and(|machine| machine_record::excludes(machine, key_id))
    }

    fn clients(&self, before: u64) -> impl Iterator<Item = &Arc<Caller>> {
        let all = self.open.range(..(before, 0)).map(|(_, caller)| caller);
        all.filter(|caller| caller.is_client.load(Ordering::Relaxed))
    }
}

impl Callers {
    /// Lists a connection until `leave`.
    pub fn enter(&self, shown: &CertificateDer<'_>, address: Option<IpAddr>) -> Arc<Caller> {
        let key_id = certificate::key_id(shown).unwrap_or_default();
        let identity = Identity::of(shown).map(|identity| identity.to_string()).unwrap_or_default();
        let ends = certificate::ends(shown).map_or(0, |ends| ends.as_secs());
        let mut state = self.0.lock();
        state.entered_count += 1;
        // A resumed TLS session has not passed the verifier.
        let is_cut = state.refuses(&identity, &key_id).into();
        let number = state.entered_count;
        let caller = Arc::new(Caller { key_id, identity, ends, number, address, is_cut, ..Caller::default() });
        state.open.insert((ends, number), caller.clone());
        caller
    }

    pub fn leave(&self, caller: &Caller) {
        self.0.lock().open.remove(&(caller.ends, caller.number));
    }

    /// Takes the revoked keys of the cluster. A state that cannot be read stops the node elsewhere.
    pub fn follow(&self, view: &dyn KvRead) {
        let version = revocation_record::version(view).unwrap_or_default();
        let mut state = self.0.lock();
        let Some(Ok(revoked)) = (version > state.version).then(|| revocation_record::all(view)) else { return };
        let Ok(mut machines) = machine_record::all(view) else { return };
        machines.retain(|machine| machine.was_revoked);
        state.version = version;
        state.revoked_names = machines.into_iter().map(|machine| (machine.identity.clone(), machine)).collect();
        state.revoked = revoked.into_iter().map(|revocation| revocation.key_id).collect();
        for caller in state.open.values().filter(|caller| state.refuses(&caller.identity, &caller.key_id)) {
            caller.is_cut.store(true, Ordering::Release);
            caller.waker.wake();
        }
    }

    /// # Errors
    /// The certificate is revoked.
    pub fn check(&self, shown: &CertificateDer<'_>) -> Result<(), rustls::Error> {
        let identity = Identity::of(shown).map(|identity| identity.to_string()).unwrap_or_default();
        let is_revoked = certificate::key_id(shown).is_some_and(|key_id| self.0.lock().refuses(&identity, &key_id));
        if is_revoked { Err(CertificateError::Revoked.into()) } else { Ok(()) }
    }

    /// When the first certificate of a client ends. 0: there is none.
    pub(crate) fn first_end(&self) -> u64 {
        self.0.lock().clients(u64::MAX).next().map_or(0, |caller| caller.ends)
    }

    /// The certificates of clients that end before a time, in the order of their ends.
    pub fn used(&self, before: u64, count_max: usize) -> Vec<pb::UsedCertificate> {
        let mut clients: Vec<_> = self.0.lock().clients(before).cloned().collect();
        clients.sort_by(|one, other| (one.ends, &one.key_id).cmp(&(other.ends, &other.key_id)));
        let certificates = clients.chunk_by(|one, other| (one.ends, &one.key_id) == (other.ends, &other.key_id));
        let describe = |users: &[Arc<Caller>]| {
            let addresses: BTreeSet<_> = users.iter().filter_map(|user| user.address).collect();
            pb::UsedCertificate {
                key_id: users[0].key_id.clone(),
                identity: users[0].identity.clone(),
                ends: users[0].ends,
                addresses: addresses.iter().take(ADDRESSES_MAX).map(IpAddr::to_string).collect(),
                address_count: addresses.len() as u32,
            }
        };
        certificates.take(count_max).map(describe).collect()
    }
}
