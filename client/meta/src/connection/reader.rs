//! Reader: asks a follower, so that the leader has less to do (`--read-from any`). The answers are as new as the
//! leader's (metad/src/rpc/requests/read_gate.rs), but nobody tells this client when they change. So the follower is
//! asked only what no lease answers. If it fails, the caller asks the leader.

use super::link::Link;
use super::stream::drive;
use crate::config::{MetaConfig, ReadFrom};
use crate::outcome::{Answered, Limits};
use holdfast_common::lru::Lru;
use holdfast_daemon::process::task;
use holdfast_proto::pb::{self, query::Ask};
use parking_lot::Mutex;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::sync::{mpsc, oneshot};

/// A follower that has not answered by then is not asked for a while. Each time the pause doubles.
const ANSWER_DEADLINE: Duration = Duration::from_millis(300);
const PAUSE_MIN: Duration = Duration::from_millis(500);
const PAUSE_MAX: Duration = Duration::from_secs(10);
/// A silent follower makes the link look for another one.
const SUSPICION: Duration = Duration::from_millis(100);

/// After so many answers of the leader without a lease, followers are asked about a directory or file, for this time.
const REFUSALS_MAX: u32 = 3;
const REFUSED_FOR: Duration = Duration::from_secs(1);
/// Directories and files that are remembered for that.
const REFUSED_MAX: usize = 4_096;

#[derive(Debug)]
struct Pause {
    until: Instant,
    length: Duration,
}

#[derive(Debug)]
pub struct Reader {
    pub link: Arc<Link>,
    pause: Mutex<Pause>,
    /// The leader's answers without a lease, one after the other, by the inode asked for; and the time of the last one.
    refused: Mutex<Lru<u64, (u32, Instant), REFUSED_MAX>>,
}

/// Whether a follower may answer. Locks and what background work deletes by stay with the leader.
fn may_ask(ask: &Ask) -> bool {
    match ask {
        Ask::Lookup(_) | Ask::Getattr(_) | Ask::Open(_) | Ask::Readdir(_) | Ask::Readlink(_) => true,
        Ask::GetXattr(_) | Ask::ListXattr(_) | Ask::ReadSlices(_) | Ask::Statfs(_) => true,
        Ask::Totals(_) | Ask::Digests(_) | Ask::Listings(_) | Ask::Removals(_) => true,
        Ask::Changes(_) | Ask::Follow(_) | Ask::Prefetch(_) | Ask::OrphanUse(_) | Ask::Who(_) => false,
        Ask::GetLock(_) | Ask::LockWait(_) | Ask::DeletedSlices(_) | Ask::ScanSlices(_) | Ask::Inline(_) => false,
        Ask::Owned(_) | Ask::Source(_) | Ask::Occupants(_) | Ask::Group(_) | Ask::OwnQuotas(_) => false,
        Ask::Volume(_) | Ask::ListVolumes(_) | Ask::Quotas(_) | Ask::Tokens(_) | Ask::Proxy(_) => false,
    }
}

/// The inode that a question names, if a lease may answer it.
fn subject(ask: &Ask) -> Option<u64> {
    Some(match ask {
        Ask::Lookup(lookup) => lookup.parent,
        Ask::Getattr(pb::GetattrQuery { ino }) | Ask::Open(pb::OpenQuery { ino }) => *ino,
        Ask::Readdir(listing) => listing.ino,
        Ask::GetXattr(asked) => asked.ino,
        Ask::ListXattr(asked) => asked.ino,
        _ => return None,
    })
}

impl Reader {
    /// A reader with a link of its own, if the configuration of the client's `main` link wants one.
    pub fn new(main: &Link) -> Option<Reader> {
        let config = &main.config;
        if config.read_from == ReadFrom::Leader {
            return None;
        }
        let (pushes, _) = mpsc::unbounded_channel();
        let config = MetaConfig {
            leases: false,
            writeback: false,
            quiet: true,
            suspicion: SUSPICION,
            read_from: ReadFrom::Leader,
            only_reads: true,
            tls: main.tls.read().clone(),
            ..config.clone()
        };
        let link = Link::knowing(config, main.nodes.known.clone(), pushes);
        let (mut leader, driven) = (main.leader.subscribe(), link.clone());
        task::spawn(async move {
            // Before that, a follower of any cluster would do.
            if leader.wait_for(Option::is_some).await.is_ok() {
                drive(driven).await;
            }
        });
        let pause = Mutex::new(Pause { until: Instant::now(), length: PAUSE_MIN });
        Some(Reader { link, pause, refused: Mutex::default() })
    }

    /// Asks a follower for the session `(id, key)`. `leasable`: the leader may give a lease with its answer. None: the
    /// leader must be asked.
    pub async fn ask(&self, session: (u64, u64), creds: &pb::Creds, ask: &Ask, leasable: bool) -> Option<Answered> {
        let now = Instant::now();
        let is_leased = leasable && !subject(ask).is_some_and(|ino| self.is_refused(ino));
        if !may_ask(ask) || is_leased || self.rests(now) {
            return None;
        }
        let (waiter, outcome) = oneshot::channel();
        let mut ask = Some(ask.clone());
        let limits = Limits { began: now, wait: ANSWER_DEADLINE };
        self.link.submit(|core| core.take_read(session, creds, &mut ask, waiter, limits)).ok()?;
        let answered = outcome.await.ok().and_then(Result::ok);
        let mut pause = self.pause.lock();
        if answered.is_some() {
            pause.length = PAUSE_MIN;
        } else if pause.until <= now {
            (pause.until, pause.length) = (Instant::now() + pause.length, (2 * pause.length).min(PAUSE_MAX));
        }
        answered
    }

    /// Notes whether the leader gave a lease with its answer.
    pub fn note(&self, ask: &Ask, is_leased: bool) {
        let Some(ino) = subject(ask) else { return };
        let mut refused = self.refused.lock();
        if is_leased {
            refused.remove(&ino);
            return;
        }
        let (count, last) = refused.get_or(ino, || (0, Instant::now()));
        *count = if last.elapsed() < REFUSED_FOR { *count + 1 } else { 1 };
        *last = Instant::now();
    }

    fn is_refused(&self, ino: u64) -> bool {
        let refused = self.refused.lock();
        refused.peek(&ino).is_some_and(|(count, last)| *count >= REFUSALS_MAX && last.elapsed() < REFUSED_FOR)
    }

    fn rests(&self, now: Instant) -> bool {
        self.link.leader.borrow().is_none() || now < self.pause.lock().until
    }
}

impl Drop for Reader {
    fn drop(&mut self) {
        self.link.stop.cancel();
    }
}
