//! A mount's server as the kernel sees it: requests about one file, answered by the real `Vfs` and `Data`. Offsets and
//! sizes count cells. A cell is a quarter of a page, and holds one number.

use crate::cluster::Session;
use crate::dice;
use bytes::Bytes;
use futures::future::BoxFuture;
use holdfast_common::error::ClientError;
use holdfast_meta::NameCache;
use holdfast_proto::{FsErrno, ROOT_INO};
use holdfast_vfs::{Caller, Fh, Vfs};
pub use holdfast_vfs::{Route, Transfer};
use std::fmt::{self, Debug};
use std::sync::{Arc, Weak};

pub const PAGE: usize = 4;
pub const NAME: Bytes = Bytes::from_static(b"f");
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

    /// A request waits in the kernel's queue, and its thread takes the reply when it runs again.
    pub async fn ask<T: Debug>(self, what: impl Debug, work: impl Future<Output = Result<T, ClientError>>) -> T {
        dice::trace(format_args!("{}   sends {what:?}", self.number));
        dice::pause().await;
        let reply = Box::pin(work).await.unwrap_or_else(|error| panic!("{what:?} fails: {error}"));
        dice::trace(format_args!("{}   reply {what:?}: {reply:?}", self.number));
        dice::pause().await;
        reply
    }

    fn transfer(self, fh: Fh, route: Route, at: usize) -> Transfer {
        Transfer { fh, offset: bytes_of(at), thread: self.caller().pid, route }
    }
}

pub struct Server {
    pub vfs: Arc<Vfs<Session>>,
    pub ino: u64,
}

impl Server {
    /// The size, and whether the attributes have a lifetime.
    pub async fn lookup(&self, thread: Thread) -> (usize, bool) {
        let work = async {
            let attr = self.vfs.lookup_for_kernel(thread.caller(), ROOT_INO, NAME).await?.expect("it exists");
            Ok((cells_of(attr.size), self.vfs.may_cache_attr(&attr)))
        };
        thread.ask("lookup", work).await
    }

    pub async fn getattr(&self, thread: Thread, has_fh: bool) -> usize {
        let work = async { Ok(cells_of(self.vfs.getattr_for_kernel(thread.caller(), self.ino, has_fh).await?.size)) };
        thread.ask("getattr", work).await
    }

    /// None: EINTR.
    pub async fn read(&self, thread: Thread, fh: Fh, route: Route, at: usize, len: usize) -> Option<Vec<Cell>> {
        let work = async {
            let bytes = match self.vfs.read_for_kernel(thread.transfer(fh, route, at), bytes_of(len) as u32, true).await
            {
                Err(ClientError::Refused(FsErrno::Intr)) => return Ok(None),
                read => read?.concat(),
            };
            Ok(Some(bytes.chunks(bytes_of(1) as usize).map(|cell| Cell::from_le_bytes([cell[0], cell[1]])).collect()))
        };
        thread.ask(("read", route, at, len), work).await
    }

    /// False: EINTR.
    pub async fn write(&self, thread: Thread, fh: Fh, route: Route, at: usize, appends: bool, cells: &[Cell]) -> bool {
        let mut bytes = vec![0; bytes_of(cells.len()) as usize];
        for (place, cell) in bytes.chunks_mut(bytes_of(1) as usize).zip(cells) {
            place[..2].copy_from_slice(&cell.to_le_bytes());
        }
        let work = async {
            match self.vfs.write_for_kernel(thread.transfer(fh, route, at), appends, bytes.into(), None).await {
                Err(ClientError::Refused(FsErrno::Intr)) if route == Route::Pages => return Ok(false),
                written => assert_eq!(u64::from(written?), bytes_of(cells.len())),
            }
            Ok(true)
        };
        thread.ask(("write", route, at, cells), work).await
    }
}

#[derive(Clone)]
pub struct Recalls(pub Weak<Vfs<Session>>);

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
