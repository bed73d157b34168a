//! One request of the kernel: its span in traces, its time in the metrics, and its line in the access log.

use fuser::{Errno, Request};
use holdfast_common::Ino;
use holdfast_common::metrics;
use holdfast_vfs::access_log::{self, Entry};
use holdfast_vfs::{Caller, Fh, internal};
use std::time::Instant;
use tracing::Span;

/// A request, and what it asks for.
#[derive(Clone, Copy)]
pub(super) struct Asked<'a> {
    pub request: &'a Request,
    pub op: &'static str,
    /// A name is about its directory.
    pub ino: Ino,
}

impl<'a> Asked<'a> {
    pub fn new(request: &'a Request, op: &'static str, ino: Ino) -> Asked<'a> {
        Asked { request, op, ino }
    }
}

/// User and group of the caller. An id that the mount's user namespace does not know is -1, as the kernel sends it.
pub(super) fn ids(request: &Request) -> (u32, u32) {
    (request.uid().unwrap_or(u32::MAX), request.gid().unwrap_or(u32::MAX))
}

pub(super) struct Call {
    pub op: &'static str,
    /// Everything that the request causes is logged within it. Costs nothing below the level `debug`.
    pub span: Span,
    ino: Ino,
    uid: u32,
    gid: u32,
    pid: u32,
    began: Instant,
}

impl Call {
    pub fn begin(Asked { request, op, ino }: Asked<'_>) -> Call {
        let span = tracing::debug_span!("request", op, ino = ino.get(), unique = request.request_id().0);
        let (uid, gid) = ids(request);
        Call { op, span, ino, uid, gid, pid: request.pid(), began: Instant::now() }
    }

    /// Call it before the reply: afterwards the application goes on.
    pub fn end(&self, errno: Option<Errno>) {
        // Otherwise each read of the access log would add a line to it.
        if internal::Kind::of_ino(self.ino).is_some() {
            return;
        }
        let took = self.began.elapsed();
        metrics::record(metrics::REQUEST_SECONDS, self.op, took);
        let Call { op, ino, uid, gid, pid, .. } = *self;
        access_log::write(|| {
            let Caller { uid, gid, .. } = Caller { uid, gid, pid, ..Caller::ROOT }.identified();
            Entry { op, ino, uid, gid, pid, errno: errno.map_or(0, i32::from), took }
        });
    }
}

pub(super) struct Ioctl<'a> {
    pub ino: Ino,
    pub fh: Fh,
    pub command: u32,
    pub question: &'a [u8],
    /// What the caller has room for, bytes.
    pub out_size: u32,
}
