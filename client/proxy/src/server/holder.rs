//! What the proxy knows about one token, and the limits that all its connections share.
//! Invariant: nothing is served for long after the cluster has last confirmed the token.

use super::pace::Pace;
use super::uploads::Uploads;
use super::{inbox, unavailable};
use holdfast_common::error::ClientError;
use holdfast_common::lru::Lru;
use holdfast_daemon::process::task;
use holdfast_meta::token::admission_of;
use holdfast_meta::{MetaClient, own_creds};
use holdfast_proto::FsErrno;
use holdfast_proto::limits::TOKEN_SESSIONS_MAX;
use holdfast_proto::pb::{self, Admission};
use parking_lot::Mutex;
use std::collections::HashMap;
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};
use tokio::sync::Semaphore;
use tokio_util::sync::CancellationToken;
use tonic::Status;

/// With the leader's second, these two stay below the promised ten seconds.
const CONFIRM_EVERY: Duration = Duration::from_secs(2);
const CONFIRM_WITHIN: Duration = Duration::from_secs(6);
/// For so long, the cluster's answer about a session or a file counts.
pub(crate) const ANSWER_LASTS: Duration = Duration::from_secs(5);
/// A session has one for metadata and one for blocks, and more while it looks for another proxy.
const CONNECTIONS_MAX: usize = 2 * TOKEN_SESSIONS_MAX + 8;
const STREAMS_MAX: usize = TOKEN_SESSIONS_MAX + 8;
/// Each has up to a window and a part in the proxy, while it waits for memory.
const PUTS_MAX: usize = 128;
/// So often the cluster is told that a token is at its limit of uploads.
const REPORT_EVERY: Duration = Duration::from_secs(30);
/// Fields of requests that are decoded. An ordinary request has about 30.
const FIELD_PACE: Pace = Pace::new(Duration::from_micros(1), 1_000_000);
/// The numbers of sessions are never reused.
const SESSION_PACE: Pace = Pace::new(Duration::from_secs(2), 1000);
const BUDGETS_MAX: usize = 1 << 17;

/// Outlives the connections of a token.
struct Budget {
    uploads: Arc<Mutex<Uploads>>,
    reported: Option<Instant>,
    fields: Pace,
    sessions: Pace,
}

pub struct Holder {
    pub id: String,
    meta: Arc<MetaClient>,
    pub uploads: Arc<Mutex<Uploads>>,
    budget: Arc<Mutex<Budget>>,
    /// When each session was last known to be a live one of this token.
    sessions: Mutex<Lru<u64, Instant, TOKEN_SESSIONS_MAX>>,
    pub connections: Arc<Semaphore>,
    pub streams: Arc<Semaphore>,
    pub puts: Semaphore,
    /// For `Inbox`. One permit is a byte.
    pub frames: Arc<Semaphore>,
    /// The token has ended, or nobody knows. All its connections close.
    pub cut_off: CancellationToken,
}

pub struct Holders {
    meta: Arc<MetaClient>,
    connected: Mutex<HashMap<String, Weak<Holder>>>,
    budgets: Mutex<Lru<String, Arc<Mutex<Budget>>, BUDGETS_MAX>>,
}

/// The token, if it is live.
async fn look_up(meta: &MetaClient, id: &str) -> Result<pb::Token, Admission> {
    let ask = pb::ProxyQuery { token: id.to_owned(), ..Default::default() };
    match tokio::time::timeout(CONFIRM_WITHIN, meta.query(&own_creds(), ask)).await {
        Ok(Ok(answer)) => {
            let token = answer.reply.token.ok_or(Admission::Unknown)?;
            let admission = admission_of(&token);
            if admission == Admission::Accepted { Ok(token) } else { Err(admission) }
        }
        Ok(Err(ClientError::Refused(FsErrno::NoEnt))) => Err(Admission::Unknown),
        Ok(Err(_)) | Err(_) => Err(Admission::Unavailable),
    }
}

impl Holders {
    pub fn new(meta: Arc<MetaClient>) -> Holders {
        Holders { meta, connected: Mutex::default(), budgets: Mutex::default() }
    }

    /// Asks the cluster, so a token that has just ended gets no new connection.
    pub(crate) async fn admit(&self, id: String) -> Result<Arc<Holder>, Admission> {
        let token = look_up(&self.meta, &id).await?;
        let mut connected = self.connected.lock();
        if let Some(known) = connected.get(&id).and_then(Weak::upgrade).filter(|known| !known.cut_off.is_cancelled()) {
            return Ok(known);
        }
        let new_budget = || {
            let uploads = Arc::new(Uploads::new(token.capacity_bytes, Instant::now()).into());
            Arc::new(Budget { uploads, reported: None, fields: FIELD_PACE, sessions: SESSION_PACE }.into())
        };
        let budget = self.budgets.lock().get_or(id.clone(), new_budget).clone();
        let uploads = budget.lock().uploads.clone();
        uploads.lock().capacity_bytes = token.capacity_bytes;
        let holder = Arc::new(Holder {
            id: id.clone(),
            meta: self.meta.clone(),
            uploads,
            budget,
            sessions: Mutex::default(),
            connections: Semaphore::new(CONNECTIONS_MAX).into(),
            streams: Semaphore::new(STREAMS_MAX).into(),
            puts: Semaphore::new(PUTS_MAX),
            frames: Semaphore::new(inbox::ROOM_BYTES).into(),
            cut_off: CancellationToken::new(),
        });
        if connected.len() == connected.capacity() {
            connected.retain(|_, holder| holder.strong_count() > 0);
        }
        connected.insert(id, Arc::downgrade(&holder));
        task::spawn(watch(Arc::downgrade(&holder)));
        Ok(holder)
    }
}

async fn watch(holder: Weak<Holder>) {
    loop {
        tokio::time::sleep(CONFIRM_EVERY).await;
        let Some(holder) = holder.upgrade() else { return };
        if !holder.confirm().await {
            return;
        }
    }
}

impl Holder {
    /// Asks the cluster whether the token is live, and cuts it off otherwise.
    pub async fn confirm(&self) -> bool {
        match look_up(&self.meta, &self.id).await {
            Ok(token) => self.uploads.lock().capacity_bytes = token.capacity_bytes,
            Err(why) => {
                tracing::info!(token = self.id, ?why, "closing the connections of a token");
                self.cut_off.cancel();
            }
        }
        !self.cut_off.is_cancelled()
    }

    pub fn writes(&self) -> bool {
        self.uploads.lock().capacity_bytes > 0
    }

    /// None: the session is no live one of this token, or does not reach the file.
    pub async fn ask(&self, query: pb::ProxyQuery) -> Result<Option<pb::ProxyReply>, Status> {
        // The cluster would not check this session.
        if query.session == 0 {
            return Ok(None);
        }
        match self.meta.query(&own_creds(), pb::ProxyQuery { token: self.id.clone(), ..query }).await {
            Ok(answer) => Ok(Some(answer.reply)),
            Err(ClientError::Refused(_)) => Ok(None),
            Err(error) => Err(unavailable("ask the metadata cluster", &error)),
        }
    }

    /// Whether this is a live session of the token, or one whose slices a mount of the token may take over.
    pub(crate) async fn has_session(&self, session: u64) -> Result<bool, Status> {
        if self.sessions.lock().get(&session).is_some_and(|known| known.elapsed() < ANSWER_LASTS) {
            return Ok(true);
        }
        let asked = Instant::now();
        let is_live = self.ask(pb::ProxyQuery { session, ..Default::default() }).await?.is_some();
        if is_live {
            self.sessions.lock().insert(session, asked);
        }
        Ok(is_live)
    }

    /// Tells the cluster, for `token list`, that an upload was over the token's rate.
    pub(crate) async fn report_refused_upload(&self) {
        {
            let mut budget = self.budget.lock();
            let is_recent = budget.reported.is_some_and(|at| at.elapsed() < REPORT_EVERY);
            if is_recent {
                return;
            }
            budget.reported = Some(Instant::now());
        }
        let op = pb::ChangeTokenOp { id: self.id.clone(), is_upload_refused: true, ..Default::default() };
        if let Err(error) = self.meta.mutate(&own_creds(), op).await {
            tracing::debug!(token = self.id, %error, "cannot report that a token is at its limit of uploads");
        }
    }

    /// Waits until the token's rates allow so many more fields of requests, and new sessions.
    pub(crate) async fn pace(&self, fields: u32, sessions: u32) {
        let now = Instant::now();
        let mut wait = self.budget.lock().fields.take(fields, now);
        if sessions > 0 {
            wait = wait.max(self.budget.lock().sessions.take(sessions, now));
        }
        if !wait.is_zero() {
            tokio::time::sleep(wait).await;
        }
    }
}
