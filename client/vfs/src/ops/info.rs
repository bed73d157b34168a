//! `holdfast info`: the slices of a file and their objects, as JSON. The kernel fetches the report in pieces, because
//! an ioctl carries little.

use crate::{Caller, Fh, Vfs};
use holdfast_common::HasIno;
use holdfast_common::error::ClientError;
pub use holdfast_data::Aim;
use holdfast_data::Near;
use holdfast_meta::MetaApi;
use holdfast_proto::limits::CHUNK_BYTES;
use holdfast_proto::{FsErrno, pb};
use serde_json::json;
use std::collections::BTreeMap;
use std::sync::Arc;

/// The report lists this many slices, and only counts the others.
const SLICES_TOLD_MAX: usize = 1000;

/// What is known of the slices of a file.
#[derive(Default)]
struct Slices {
    count: usize,
    /// The first ones.
    told: Vec<pb::Piece>,
    /// Bytes that are in sources, by URL.
    imported: BTreeMap<String, u64>,
}

impl<M: MetaApi> Vfs<M> {
    /// The report about an open file. It is made at offset 0 and kept, so that its pieces fit together. That about a
    /// directory only says whether it is part of a snapshot.
    ///
    /// # Errors
    /// EBADF. EIO: the cluster does not answer.
    pub async fn info(&self, caller: Caller, fh: Fh, offset: u64) -> Result<Arc<str>, ClientError> {
        if let Ok(dir) = self.files.dir(fh) {
            let attr = self.attributes.fresh_attr(&caller, dir.ino).await?;
            return Ok(json!({"ino": attr.ino, "read_only": attr.read_only}).to_string().into());
        }
        let handle = self.files.file(fh)?;
        if offset > 0
            && let Some(kept) = handle.info.lock().clone()
        {
            return Ok(kept);
        }
        let attr = self.attributes.fresh_attr(&caller, handle.ino).await?;
        self.data.forget_slices(handle.ino);
        let Slices { count, told, imported } = self.slices(&caller, &attr).await?;
        let slices: Vec<_> = told.iter().map(|slice| self.slice_report(slice)).collect();
        let mut report = report(&attr, count, &slices);
        report["imported_bytes"] = json!(imported);
        report["compacted_bytes"] = handle.file.compacted_bytes().into();
        let report: Arc<str> = report.to_string().into();
        *handle.info.lock() = Some(report.clone());
        Ok(report)
    }

    /// Compacts the next place of an open file. Returns where to go on, if anything follows.
    ///
    /// # Errors
    /// EBADF: not open for writing. EIO: the store or the cluster failed.
    pub async fn compact(&self, fh: Fh, from: u64) -> Result<Option<u64>, ClientError> {
        let handle = self.files.file(fh)?;
        if !handle.writable {
            return Err(FsErrno::BadF.into());
        }
        self.data.compact(handle.ino, from).await
    }

    /// How much of a part of an open file is in the caches of this machine.
    ///
    /// # Errors
    /// EBADF. EIO: the cluster does not answer.
    pub async fn near(&self, fh: Fh, from: u64, aim: Aim) -> Result<Near, ClientError> {
        self.data.near(&self.files.file(fh)?.file, from, aim).await
    }

    /// Frees some objects that files share, and of which little is left. Returns whether there may be more.
    ///
    /// # Errors
    /// EPERM: the caller is not root. EIO: the store or the cluster failed.
    pub async fn compact_volume(&self, caller: &Caller) -> Result<bool, ClientError> {
        if caller.uid != 0 {
            return Err(FsErrno::Perm.into());
        }
        self.data.compact_volume().await
    }

    /// Counts the slices of the file, and returns the first ones. The file of a database has tens of thousands.
    async fn slices(&self, caller: &Caller, attr: &pb::Attr) -> Result<Slices, ClientError> {
        let (mut found, mut from) = (Slices::default(), 0);
        while from < attr.size {
            let ask = pb::ReadSlicesQuery { ino: attr.ino, from, to: attr.size, ..Default::default() };
            let reply = self.meta.query(&caller.creds(), ask).await?.reply;
            if reply.end <= from {
                return Err(ClientError::Protocol(format!("no slices of inode {} from {from} on", attr.ino)));
            }
            from = reply.end;
            self.data.reach_sources(attr.ino(), &reply.slices).await?;
            for (origin, len) in reply.slices.iter().filter_map(|slice| Some((slice.origin.as_ref()?, slice.len))) {
                *found.imported.entry(self.source_of(origin)).or_default() += u64::from(len);
            }
            found.count += reply.slices.len();
            found.told.extend(reply.slices.into_iter().take(SLICES_TOLD_MAX.saturating_sub(found.told.len())));
        }
        Ok(found)
    }

    fn source_of(&self, origin: &pb::Origin) -> String {
        self.data.source_url(origin.source).unwrap_or_else(|| format!("unknown source {:016x}", origin.source))
    }

    fn slice_report(&self, slice: &pb::Piece) -> serde_json::Value {
        let Some(origin) = &slice.origin else { return slice_report(slice, &self.data.object_keys(slice)) };
        let mut report = slice_report(slice, &[]);
        report["imported"] = json!({
            "source": self.source_of(origin),
            "key": String::from_utf8_lossy(&origin.key),
            "version": origin.version,
            "offset": origin.offset + u64::from(slice.slice_offset),
        });
        report
    }
}

fn report(attr: &pb::Attr, slice_count: usize, slices: &[serde_json::Value]) -> serde_json::Value {
    json!({
        "ino": attr.ino,
        "size": attr.size,
        "nlink": attr.nlink,
        "data_version": attr.data_version,
        "chunks": attr.size.div_ceil(u64::from(CHUNK_BYTES)),
        "slice_count": slice_count,
        "slices": slices,
    })
}

fn slice_report(slice: &pb::Piece, objects: &[String]) -> serde_json::Value {
    json!({
        "chunk": slice.chunk,
        "chunk_offset": slice.chunk_offset,
        "len": slice.len,
        "slice_id": slice.slice_id,
        "slice_offset": slice.slice_offset,
        "slice_len": slice.slice_len,
        "objects": objects,
        "inline": slice.is_inline(),
    })
}
