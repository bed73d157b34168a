//! The side of a command in a walk: fetches the records that the mount produces below an open directory.

use super::call::call;
use super::requests::Request;
use holdfast_proto::pb::{ContinueWalkRequest, WalkRecord, WalkReply};
use std::fs::File;
use std::io;
use std::sync::Arc;

/// A walk that a mount does below an open directory. It ends when that directory is closed.
#[derive(Debug)]
pub struct Walk {
    dir: Arc<File>,
    records: std::vec::IntoIter<WalkRecord>,
    received_count: u64,
    is_complete: bool,
    is_page: bool,
}

impl Walk {
    /// # Errors
    /// Those of the request.
    pub fn begin(dir: Arc<File>, request: impl Request<Reply = WalkReply>) -> io::Result<Walk> {
        let reply = call(&dir, request)?;
        let mut walk = Walk::begun(dir);
        walk.take(reply);
        Ok(walk)
    }

    /// The walk that another request through this directory has begun.
    pub fn begun(dir: Arc<File>) -> Walk {
        Walk { dir, records: Vec::new().into_iter(), received_count: 0, is_complete: false, is_page: false }
    }

    /// Whether the records are only some names of the directory itself, without the names below them.
    pub fn is_page(&self) -> bool {
        self.is_page
    }

    pub fn received_count(&self) -> u64 {
        self.received_count
    }

    /// # Errors
    /// ESTALE: the walk cannot go on, for example because the mount has a new server, or because a page is used up.
    pub fn next_record(&mut self) -> io::Result<Option<WalkRecord>> {
        while self.records.len() == 0 && !self.is_complete {
            if self.is_page {
                return Err(io::Error::from_raw_os_error(libc::ESTALE));
            }
            let reply = call(&self.dir, ContinueWalkRequest { received_count: self.received_count })?;
            self.take(reply);
        }
        Ok(self.records.next())
    }

    fn take(&mut self, reply: WalkReply) {
        self.received_count += reply.records.len() as u64;
        self.is_complete = reply.end;
        self.is_page = reply.is_page;
        self.records = reply.records.into_iter();
    }
}
