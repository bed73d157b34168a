//! Readers with the real client's cache, which read a tree ahead under leases. A writer makes its files longer now and
//! then, links them into a second directory, or replaces them by longer ones. No cache may show a file shorter than the
//! writer was told, or than any reader has seen.

use crate::client::Client;
use crate::history::Answer;
use crate::line::Line;
use crate::planted::Planted;
use crate::tally;
use holdfast_meta::leases::prefetch::Cached;
use holdfast_meta::leases::returns::Era;
use holdfast_meta::leases::{Known, Leases};
use holdfast_meta::outcome::Answered;
use holdfast_proto::pb::{self, push::Event, query::Ask, request, response};
use holdfast_proto::{Op, ROOT_INO};
use parking_lot::Mutex;
use prost::Message;
use rand::RngExt;
use std::collections::BTreeMap;
use std::sync::atomic::Ordering::SeqCst;
use std::sync::{Arc, OnceLock};
use std::time::Duration;
use tokio::time::{Instant, sleep, timeout, timeout_at};

/// With the writer.
pub const CLIENTS: u64 = 3;
const DIRS: usize = 10;
/// Holds about half of the directories, so that others are evicted and returned.
const SMALL_CACHE_BYTES: usize = 12 << 10;
const READ_EVERY: Duration = Duration::from_millis(15);
const PATIENCE: Duration = Duration::from_millis(300);

/// Each directory below `top` has a number for its name, and the file "f".
#[derive(Default)]
pub struct Tree {
    top: OnceLock<u64>,
    /// The largest size of each file that anybody knows, by its directory.
    sizes: Mutex<BTreeMap<u64, u64>>,
}

pub async fn run(mut client: Client, tree: Arc<Tree>, writes: bool) {
    client.ahead = None;
    if client.begin().await.is_some() {
        if writes {
            write(&mut client, &tree).await;
        }
        while !client.crowd.stop.load(SeqCst) {
            read(&mut client, &tree).await;
            sleep(READ_EVERY).await;
        }
    }
    client.crowd.done.fetch_add(1, SeqCst);
}

async fn change(client: &mut Client, op: impl Op) -> Option<pb::Attr> {
    let Answer::Reply(reply) = client.mutate(op.into_wire(), 0).await.1.answer else { return None };
    pb::EntryReply::decode(reply).ok()?.attr
}

/// Ends early if a quota refuses something.
async fn write(client: &mut Client, tree: &Tree) -> Option<()> {
    let mkdir = |parent, name: String| pb::MkdirOp { parent, name: name.into(), mode: 0o755, umask: 0 };
    let (top, mut files) = (change(client, mkdir(ROOT_INO, "prefetched".into())).await?.ino, Vec::new());
    for number in 0..DIRS {
        let parent = change(client, mkdir(top, number.to_string())).await?.ino;
        let file = change(client, pb::CreateOp { parent, name: "f".into(), ..Default::default() }).await?;
        if number % 3 == 0 {
            let new_name = format!("link{number}").into();
            change(client, pb::LinkOp { ino: file.ino, new_parent: top, new_name, ..Default::default() }).await?;
        }
        files.push(file);
    }
    tree.top.get_or_init(|| top);
    let crowd = client.crowd.clone();
    for size in (1..).take_while(|_| !crowd.stop.load(SeqCst)) {
        sleep(Duration::from_millis(client.rng.random_range(0..400))).await;
        let file = &mut files[client.rng.random_range(0..DIRS)];
        let parent = file.parent;
        let replaces = client.rng.random_bool(0.3);
        if replaces {
            *file = change(client, pb::CreateOp { parent, name: "spare".into(), ..Default::default() }).await?;
        }
        change(client, pb::SetattrOp { ino: file.ino, size: Some(size), ..Default::default() }).await?;
        if replaces {
            let rename = pb::RenameOp {
                parent,
                name: "spare".into(),
                new_parent: parent,
                new_name: "f".into(),
                flags: 0,
                condition: None,
            };
            let Answer::Reply(_) = client.mutate(rename.into_wire(), 0).await.1.answer else { return None };
        }
        tree.sizes.lock().insert(parent, size);
    }
    Some(())
}

/// The life of one cache, on a stream to any node. It goes on to answer if that node falls silent.
async fn read(client: &mut Client, tree: &Tree) -> Option<()> {
    let (top, turns) = (*tree.top.get()?, client.rng.random_range(20..60));
    let line = timeout(PATIENCE, client.attach_for_leases()).await.ok()??;
    let (leases, asked, next, requests) = Default::default();
    let mut reader = Reader { client, line, leases, asked, next, requests };
    if turns % 4 == 0 {
        reader.leases.set_bytes_max(SMALL_CACHE_BYTES);
    }
    for turn in 0..turns {
        // The last directories stay unused for a while.
        let name = reader.client.rng.random_range(0..DIRS.min(3 + turn / 4)).to_string();
        if let Some(dir) = reader.lookup(top, name)
            && let Some(file) = reader.lookup(dir.ino, "f".into())
        {
            let crowd = &reader.client.crowd;
            crowd.tally.count(tally::LEASED);
            if let Some(known) = tree.sizes.lock().insert(dir.ino, file.size).filter(|known| *known > file.size) {
                crowd.history.lock().wrong.push(format!("a lease shows the old {file:?} after the size {known}"));
            }
        }
        reader.send()?;
        let until = Instant::now() + READ_EVERY;
        while let Ok(frame) = timeout_at(until, reader.line.inbound.message()).await {
            reader.hear(frame.ok()??)?;
        }
    }
    Some(())
}

struct Reader<'a> {
    client: &'a mut Client,
    line: Line,
    leases: Leases,
    asked: BTreeMap<u64, (Ask, Era)>,
    next: pb::ClientFrame,
    requests: u64,
}

impl Reader<'_> {
    /// None: the cache does not know, and asks.
    fn lookup(&mut self, parent: u64, name: String) -> Option<pb::Attr> {
        let ask = Ask::Lookup(pb::LookupQuery { parent, name: name.into() });
        let advice = self.leases.advise(&ask);
        for ask in advice.cached.is_none().then_some(ask).into_iter().chain(advice.prefetch.map(Ask::Prefetch)) {
            self.requests += 1;
            self.asked.insert(self.requests, (ask.clone(), advice.era));
            let query = pb::Query { session: self.client.session, ask: Some(ask), ..Default::default() };
            self.next.requests.push(pb::Request { id: self.requests, body: Some(request::Body::Query(query)) });
        }
        let Cached::Known(Known::Attr(attr)) = advice.cached? else { return None };
        Some(attr)
    }

    fn send(&mut self) -> Option<()> {
        let mut frame = pb::ClientFrame { moment_us: self.leases.moment_us(), ..std::mem::take(&mut self.next) };
        for dir in self.leases.take_returned() {
            self.client.crowd.tally.count(tally::PREFETCH_RETURNED);
            frame.hello.get_or_insert_default().returned.push(dir);
        }
        self.line.frames.send(frame).ok()
    }

    /// None: this node does not lead.
    fn hear(&mut self, frame: pb::ServerFrame) -> Option<()> {
        self.line.level = frame.welcome.map_or(self.line.level, |welcome| welcome.level);
        for push in frame.pushes {
            if let Some(Event::Recall(mut recall)) = push.event {
                if self.client.crowd.planted == Planted::KeptInode {
                    recall.inos.clear();
                }
                self.leases.recalled(&recall);
                self.next.recalled = recall.log_index;
            }
        }
        frame.promise.inspect(|promise| self.leases.promised(promise));
        for pb::Response { id, log_index, result, lease, .. } in frame.responses {
            let response::Result::Reply(reply) = result? else { return None };
            let answered = Answered { reply: Ok(reply.clone()), log_index, lease: self.leases.lease(lease) };
            match self.asked.remove(&id)? {
                (Ask::Prefetch(ask), era) => {
                    self.leases.prefetched(&ask, era, Some(&answered));
                    self.count(pb::PrefetchReply::decode(reply).expect("decodes"));
                }
                (ask, era) => self.leases.learn_in(era, &ask, &answered),
            }
        }
        Some(())
    }

    fn count(&mut self, reply: pb::PrefetchReply) {
        for dir in reply.pages.into_iter().filter_map(|page| pb::PrefetchedPage::decode(page).ok()?.dir) {
            self.client.crowd.tally.count(tally::PREFETCHED);
            if self.client.crowd.planted == Planted::KeptPrefetch {
                self.next.hello.get_or_insert_default().returned.push(dir.ino);
            }
        }
    }
}
