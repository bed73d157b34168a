//! A mount's server as the kernel sees it: requests about one file, answered by the real `Vfs` and `Data`. Offsets and
//! sizes count cells. A cell is a quarter of a page, and holds one number.

use crate::cluster::Session;
use crate::dice;
use crate::inode::Inode;
use crate::notifier::Notifier;
use crate::store::Uplink;
use crate::writeback::MountClient;
use bytes::Bytes;
use futures::future::BoxFuture;
use holdfast_common::Ino;
use holdfast_common::error::ClientError;
use holdfast_data::{Data, DataConfig};
use holdfast_meta::{MetaApi, NameCache};
use holdfast_notes::{Found, Note, Notes, kinds};
use holdfast_proto::{FsErrno, pb};
use holdfast_vfs::{Caller, Fh, RequestState, Vfs, VfsOptions, WriteMode, pushes};
pub use holdfast_vfs::{Route, Transfer};
use parking_lot::Mutex;
use std::fmt::{self, Debug};
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::sync::{Arc, Weak};
use std::time::Duration;
use tokio::sync::watch;

pub const PAGE: usize = 4;
pub const NAME: Bytes = Bytes::from_static(b"f");
/// The start of a new server takes longer than any pause of a thread.
const RESTART: Duration = Duration::from_millis(40);
pub type Cell = u16;

pub fn bytes_of(cells: usize) -> u64 {
    // SAFETY: a plain query.
    (cells * unsafe { libc::sysconf(libc::_SC_PAGESIZE) } as usize / PAGE) as u64
}

pub fn cells_of(bytes: u64) -> usize {
    (bytes / bytes_of(1)) as usize
}

#[derive(Clone, Copy, Debug)]
pub struct Thread {
    pub number: u32,
    /// It is in another pid namespace, so requests do not name it.
    pub is_hidden: bool,
}

impl Thread {
    pub const KERNEL: Thread = Thread { number: 0, is_hidden: true };

    /// No real thread has such an id.
    pub fn caller(self) -> Caller {
        Caller { pid: if self.is_hidden { 0 } else { 1 << 24 | self.number }, ..Caller::ROOT }
    }

    fn transfer(self, fh: Fh, route: Route, at: usize) -> Transfer {
        Transfer { fh, offset: bytes_of(at), thread: self.caller().pid, route }
    }
}

/// The attributes in a reply.
#[derive(Clone, Copy, Debug)]
pub struct Attr {
    pub size: usize,
    pub links_count: u32,
    pub has_lifetime: bool,
}

impl Attr {
    pub fn uncached(attr: &pb::Attr) -> Attr {
        Attr { size: cells_of(attr.size), links_count: attr.nlink, has_lifetime: false }
    }
}

/// The settings of a mount.
#[derive(Clone)]
pub struct Setup {
    pub store: Arc<Uplink>,
    pub inline_max: u32,
    pub leases: bool,
    pub has_writeback: bool,
}

pub struct Server {
    /// None during a hand-over.
    current: watch::Sender<Option<Arc<Vfs>>>,
    /// That of the last server that has started.
    session: Mutex<Weak<Session>>,
    /// That of the last server that has started.
    client: Mutex<Option<MountClient>>,
    setup: Setup,
    requests_count: AtomicU64,
    pub ino: Ino,
}

pub fn copy_notes<T: Note>(found: &Found, notes: &Notes) {
    found.all::<T>().for_each(|(key, note)| notes.put(key, &note));
}

impl Server {
    pub fn new(setup: Setup, ino: Ino) -> Server {
        Server {
            current: watch::Sender::new(None),
            session: Mutex::default(),
            client: Mutex::default(),
            setup,
            requests_count: AtomicU64::new(0),
            ino,
        }
    }

    /// `found` and `parcel`: what the last server has left.
    pub fn start(&self, inode: &Arc<Inode>, meta: Arc<Session>, found: &Found, parcel: Option<&Found>) {
        let Setup { store, inline_max, leases, has_writeback } = self.setup.clone();
        let client = MountClient::start(meta.clone(), &store, has_writeback);
        let config = DataConfig { inline_max, ..DataConfig::default() };
        let data = Data::new(client.meta.clone(), client.blocks.clone(), config);
        let mut options = VfsOptions::default();
        options.leases = leases;
        let vfs = Vfs::new(client.meta.clone(), data, options);
        let resumed = parcel.map(|parcel| client.resume(&vfs, found, parcel));
        vfs.set_kernel_cache(Box::new(Notifier::new(inode, &meta)));
        client.meta.set_name_cache(Box::new(Recalls(Arc::downgrade(&vfs))));
        resumed.into_iter().for_each(|resumed| vfs.go_on(resumed));
        tokio::spawn(pushes::run(vfs.clone()));
        tokio::spawn(vfs.follow_open_files());
        *self.session.lock() = Arc::downgrade(&meta);
        *self.client.lock() = Some(client);
        self.current.send_replace(Some(vfs));
    }

    pub fn client(&self) -> MountClient {
        self.client.lock().clone().expect("a server has started")
    }

    /// The size that would survive a power loss of this machine.
    pub fn durable_size(&self) -> usize {
        cells_of(self.session.lock().upgrade().expect("its server has it").durable_size(self.ino))
    }

    /// The next server gets a copy of the notes, because the tasks of the old one cannot be killed.
    pub async fn hand_over(&self, inode: &Arc<Inode>) {
        let old = self.current.borrow().clone().expect("one hand-over at a time");
        let session = self.session.lock().upgrade().expect("its server has it");
        let client = self.client();
        client.prepare_hand_over().await;
        // The model's sessions do not recognise a repeated mutation.
        while session.is_mutating() {
            dice::sleep(2).await;
        }
        dice::trace(format_args!("{}x   hand-over", inode.machine));
        let mut parcel = old.notes().begin_parcel().expect("shared memory");
        old.data().pack_dirty(&mut parcel);
        client.stop(&mut parcel);
        parcel.leave().expect("shared memory");
        let found = old.notes().read().expect("sound notes");
        let parcel = old.notes().read_parcel(&found).expect("a sound parcel");
        let meta = session.replace();
        self.current.send_replace(None);
        tokio::time::sleep(RESTART).await;
        let notes = meta.notes();
        copy_notes::<kinds::Handle>(&found, &notes);
        copy_notes::<kinds::SliceIds>(&found, &notes);
        copy_notes::<kinds::Appended>(&found, &notes);
        copy_notes::<kinds::Lowering>(&found, &notes);
        copy_notes::<kinds::LastAppend>(&found, &notes);
        notes.inherit_requests(&found);
        self.start(inode, meta, &found, parcel.as_ref());
    }

    /// A request waits in the kernel's queue, and goes to each new server until one has answered. Its thread takes the
    /// reply when it runs again.
    pub async fn ask<T: Debug, F: Future<Output = Result<T, ClientError>>>(
        &self,
        thread: Thread,
        what: impl Debug,
        work: impl Fn(Arc<Vfs>, Arc<RequestState>) -> F,
    ) -> T {
        dice::trace(format_args!("{}   sends {what:?}", thread.number));
        dice::pause().await;
        let id = self.requests_count.fetch_add(1, Relaxed) + 1;
        let mut servers = self.current.subscribe();
        let mut is_repeated = false;
        let reply = loop {
            let vfs = servers.wait_for(Option::is_some).await.expect("it lives").clone().expect("it serves");
            let state = Arc::new(RequestState::new(vfs.notes().request(id, is_repeated)));
            let answer = Box::pin(work(vfs.clone(), state.clone()));
            tokio::select! {
                biased;
                _ = servers.changed() => is_repeated = true,
                answer = answer => break answer.unwrap_or_else(|error| panic!("{what:?} fails: {error}")),
            }
        };
        dice::trace(format_args!("{}   reply {what:?}: {reply:?}", thread.number));
        dice::pause().await;
        reply
    }

    pub async fn lookup(&self, thread: Thread) -> Attr {
        self.ask(thread, "lookup", |vfs, state| async move {
            let attr =
                vfs.lookup_for_kernel(state.context(), thread.caller(), Ino::ROOT, NAME).await?.expect("it exists");
            Ok(Attr { has_lifetime: vfs.may_cache_attr(&attr), ..Attr::uncached(&attr) })
        })
        .await
    }

    pub async fn getattr(&self, thread: Thread, fh: Option<Fh>) -> Attr {
        self.ask(thread, ("getattr", fh), |vfs, state| async move {
            Ok(Attr::uncached(&vfs.getattr_for_kernel(state.context(), thread.caller(), self.ino, fh).await?))
        })
        .await
    }

    /// None: EIO.
    pub async fn read(&self, thread: Thread, fh: Fh, route: Route, at: usize, len: usize) -> Option<Vec<Cell>> {
        self.ask(thread, ("read", route, at, len), |vfs, _| async move {
            let bytes = match vfs.read(thread.transfer(fh, route, at), bytes_of(len) as u32, true).await {
                Err(ClientError::Refused(FsErrno::Io)) => return Ok(None),
                read => read?.concat(),
            };
            Ok(Some(bytes.chunks(bytes_of(1) as usize).map(|cell| Cell::from_le_bytes([cell[0], cell[1]])).collect()))
        })
        .await
    }

    pub async fn write(&self, thread: Thread, fh: Fh, route: Route, at: usize, mode: WriteMode, cells: &[Cell]) {
        let mut bytes = vec![0; bytes_of(cells.len()) as usize];
        for (place, cell) in bytes.chunks_mut(bytes_of(1) as usize).zip(cells) {
            place[..2].copy_from_slice(&cell.to_le_bytes());
        }
        let bytes = &Bytes::from(bytes);
        let written = self.ask(thread, ("write", route, at, cells), |vfs, state| async move {
            vfs.write(state.context(), thread.transfer(fh, route, at), mode, bytes.clone().into(), None).await
        });
        assert_eq!(written.await as usize, bytes.len());
    }
}

#[derive(Clone)]
pub struct Recalls(pub Weak<Vfs>);

impl Debug for Recalls {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Recalls")
    }
}

impl NameCache for Recalls {
    fn recalled(&self, _: &[u64]) -> Option<BoxFuture<'static, ()>> {
        self.0.upgrade()?.lease_is_recalled();
        None
    }
}
