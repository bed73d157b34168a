//! Answers statfs(2) and queries about the mount's root from the last known state, so that `df` and the internal files
//! work during an outage of the cluster.
//!
//! Invariant: that state is used only while a probe is unanswered, and there is one probe at a time. A slow query alone
//! proves no outage: it may wait for the recall of a lease.

use super::Attributes;
use crate::Caller;
use bytes::Bytes;
use holdfast_common::Ino;
use holdfast_common::error::ClientError;
use holdfast_daemon::process::task;
use holdfast_meta::own_creds;
use holdfast_notes::kinds::Root;
use holdfast_notes::{Found, Notes};
use holdfast_proto::xattr::{ACL_ACCESS, is_absent};
use holdfast_proto::{FsErrno, pb};
use parking_lot::Mutex;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// A query that has waited this long starts a probe.
const PROBE_AFTER: Duration = Duration::from_millis(500);
/// With `--writeback`, a probe may wait a second for unsent operations before it is sent.
const PROBE_TIMEOUT: Duration = Duration::from_millis(1_500);

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum Probe {
    #[default]
    Answered,
    Sent(Instant),
    Overdue,
}

pub(super) struct LastKnown {
    notes: Notes,
    /// None: this client is no mount, so it never uses old answers.
    root: Mutex<Option<Root>>,
    probe: Arc<Mutex<Probe>>,
}

impl LastKnown {
    pub fn new(notes: Notes) -> LastKnown {
        LastKnown { notes, root: Mutex::default(), probe: Arc::default() }
    }

    pub fn resume(&self, found: &Found) {
        *self.root.lock() = found.get(Root::KEY);
    }

    pub fn get(&self) -> Option<Root> {
        self.root.lock().clone()
    }

    pub fn is_in_use(&self) -> bool {
        *self.probe.lock() == Probe::Overdue
    }

    pub fn update(&self, change: impl FnOnce(&mut Root)) {
        let mut root = self.root.lock();
        let Some(root) = root.as_mut() else { return };
        let before = root.clone();
        change(root);
        if *root != before {
            self.notes.put(Root::KEY, root);
        }
    }
}

impl Attributes {
    /// Fetches the first known state of a mount, unless an earlier process has left one.
    ///
    /// # Errors
    /// The root is gone, or this client may not use it.
    pub async fn learn_root(&self) -> Result<(), ClientError> {
        if self.last_known.get().is_some() {
            return Ok(());
        }
        let ino = self.options.root;
        let creds = own_creds();
        let usage = self.meta.query(&creds, pb::StatfsQuery { ino: ino.get() }).await?.reply;
        let attr = self.fresh_attr(&Caller::ROOT, ino).await?;
        let mut root = Root { attr, usage, ..Root::default() };
        if !is_absent(attr.xattrs, ACL_ACCESS) {
            root.acl = self.xattr_value(&creds, ino, Bytes::from_static(ACL_ACCESS)).await.ok();
        }
        self.last_known.notes.put(Root::KEY, &root);
        *self.last_known.root.lock() = Some(root);
        Ok(())
    }

    /// None: this client is no mount.
    pub(crate) fn last_known_root(&self) -> Option<Root> {
        self.last_known.get()
    }

    pub(crate) fn update_last_known(&self, change: impl FnOnce(&mut Root)) {
        self.last_known.update(change);
    }

    /// `fresh_attr`, or the last known attributes of the root during an outage.
    pub(crate) async fn attr_or_last_known(&self, caller: &Caller, ino: Ino) -> Result<pb::Attr, ClientError> {
        if ino != self.options.root {
            return self.fresh_attr(caller, ino).await;
        }
        let ask = async {
            let attr = self.fresh_attr(caller, ino).await?;
            self.last_known.update(|root| root.attr = attr);
            Ok(attr)
        };
        self.ask_unless_silent(Box::pin(ask), async { self.last_known.get().map(|root| Ok(root.attr)) }).await
    }

    /// The value of an extended attribute, or the last known ACL of the root during an outage.
    pub(crate) async fn xattr_value(&self, creds: &pb::Creds, ino: Ino, name: Bytes) -> Result<Bytes, ClientError> {
        let is_acl_of_root = ino == self.options.root && name == ACL_ACCESS;
        let query = pb::GetXattrQuery { ino: ino.get(), name };
        if !is_acl_of_root {
            return Ok(self.meta.query(creds, query).await?.reply.value);
        }
        let ask = async {
            let acl = self.meta.query(creds, query).await?.reply.value;
            self.last_known.update(|root| root.acl = Some(acl.clone()));
            Ok(acl)
        };
        let known = async {
            let root = self.last_known.get()?;
            if is_absent(root.attr.xattrs, ACL_ACCESS) { Some(Err(FsErrno::NoData.into())) } else { root.acl.map(Ok) }
        };
        self.ask_unless_silent(Box::pin(ask), known).await
    }

    /// The answer of `ask`, or that of `known` if the cluster is silent and `known` has one.
    pub(crate) async fn ask_unless_silent<T>(
        &self,
        ask: impl Future<Output = Result<T, ClientError>>,
        known: impl Future<Output = Option<Result<T, ClientError>>>,
    ) -> Result<T, ClientError> {
        let mut ask = pin!(ask);
        let has_state = self.last_known.root.lock().is_some();
        if has_state && !self.last_known.is_in_use() {
            tokio::select! {
                biased;
                answer = &mut ask => return answer,
                () = self.until_silent() => {}
            }
        }
        if has_state && let Some(answer) = known.await {
            return answer;
        }
        ask.await
    }

    async fn until_silent(&self) {
        loop {
            sleep(PROBE_AFTER).await;
            let mut probe = self.last_known.probe.lock();
            match *probe {
                Probe::Answered => {
                    *probe = Probe::Sent(Instant::now());
                    self.send_probe();
                }
                Probe::Sent(at) if at.elapsed() < PROBE_TIMEOUT => {}
                Probe::Sent(_) | Probe::Overdue => {
                    *probe = Probe::Overdue;
                    return;
                }
            }
        }
    }

    /// No lease answers a statfs, and no recall delays it.
    fn send_probe(&self) {
        let meta = self.meta.clone();
        let probe = self.last_known.probe.clone();
        let query = pb::StatfsQuery { ino: self.options.root.get() };
        task::spawn(async move {
            // A refusal is an answer too.
            let _ = meta.query(&own_creds(), query).await;
            *probe.lock() = Probe::Answered;
        });
    }
}
