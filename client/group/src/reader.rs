//! Reader: the cache group of a client. It asks the owner of a block, and the second owner if that one fails.

use crate::pool::Pool;
use crate::roster::{LARGE_BYTES, Peer, Roster};
use crate::tls::Tls;
use crate::volume_tag;
use crate::wire::Head;
use async_trait::async_trait;
use bytes::Bytes;
use holdfast_blocks::codec::sums;
use holdfast_blocks::group::{Group, GroupConfig, Request, Verb};
use holdfast_common::metrics::{GROUP_BYTES, GROUP_FAILURES, GROUP_HITS, GROUP_MISSES};
use holdfast_meta::MetaClient;
use holdfast_proto::pb;
use parking_lot::Mutex;
use std::fmt;
use std::sync::Arc;
use std::time::{Duration, Instant};

/// For how long each owner may be silent. Together less than a second.
const PATIENCE: [Duration; 2] = [Duration::from_millis(600), Duration::from_millis(300)];

pub struct Reader {
    config: GroupConfig,
    volume: u64,
    roster: Arc<Roster>,
    pool: Pool,
    read_time: Mutex<Option<Duration>>,
}

impl fmt::Debug for Reader {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.config.fmt(f)
    }
}

impl Reader {
    pub fn new(meta: Arc<MetaClient>, settings: &pb::VolumeSettings, config: GroupConfig) -> Reader {
        let (roster, volume) = (Roster::new(meta.clone(), config.name.clone()), volume_tag(settings));
        Reader { config, volume, roster, pool: Pool::new(Tls::new(move || meta.tls())), read_time: Mutex::default() }
    }

    async fn ask_owners(&self, head: &Head) -> Option<Bytes> {
        let Request { verb, name, .. } = &head.request;
        let bytes = match verb {
            Verb::GetRange(range) => range.end - range.start,
            Verb::Has(_) | Verb::Forget => 0,
            Verb::Get | Verb::Warm | Verb::Put(_) => name.len.into(),
        };
        for (peer, patience) in self.roster.owners(*name).await.iter().zip(PATIENCE) {
            let Some(_place) = peer.turn(bytes).await else { continue };
            let began = Instant::now();
            match self.pool.ask(&peer.member, head, patience).await {
                Ok(answer) => {
                    peer.answered();
                    if answer.as_ref().is_some_and(|bytes| bytes.len() as u64 >= LARGE_BYTES) {
                        let (mut usual, took) = (self.read_time.lock(), began.elapsed());
                        *usual = Some((usual.unwrap_or(took) * 7 + took) / 8);
                    }
                    return answer;
                }
                Err(error) => pass_over(peer, &error),
            }
        }
        None
    }
}

fn pass_over(peer: &Peer, error: &std::io::Error) {
    metrics::counter!(GROUP_FAILURES).increment(1);
    let Some(rest) = peer.failed() else { return };
    let tls =
        holdfast_daemon::net::tls::find(error).map(|error| holdfast_daemon::net::tls::explain(&error, "this client"));
    let why = tls.map_or_else(|| error.to_string(), |why| format!("it {why}"));
    tracing::warn!(member = peer.member.address, ?rest, "passing over a member of the cache group: {why}");
}

#[async_trait]
impl Group for Reader {
    fn config(&self) -> &GroupConfig {
        &self.config
    }

    async fn ask(&self, request: Request) -> Option<Bytes> {
        let body = if let Verb::Put(body) = &request.verb { (body.len() as u32, sums::of_body(body)) } else { (0, 0) };
        let head = Some(Head { volume: self.volume, request, body }).filter(Head::is_valid)?;
        let answer = self.ask_owners(&head).await;
        if let Verb::Get | Verb::GetRange(_) = head.request.verb {
            metrics::counter!(if answer.is_some() { GROUP_HITS } else { GROUP_MISSES }).increment(1);
            metrics::counter!(GROUP_BYTES).increment(answer.as_ref().map_or(0, Bytes::len) as u64);
        }
        answer
    }

    fn read_time(&self) -> Option<Duration> {
        *self.read_time.lock()
    }
}
