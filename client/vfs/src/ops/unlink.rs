//! unlink(2): removes one name. The data of the file stays until its last close, on whichever client.

use crate::ops::access::{W_OK, X_OK};
use crate::{Caller, NameInDir, Vfs, wire_name};
use bytes::Bytes;
use holdfast_common::error::ClientError;
use holdfast_meta::MetaApi;
use holdfast_proto::features::Feature;
use holdfast_proto::limits::UNWRITTEN_MAX;
use holdfast_proto::pb;

impl<M: MetaApi> Vfs<M> {
    /// # Errors
    /// ENOENT, EISDIR, EPERM or EACCES (sticky directory), EROFS.
    pub async fn unlink(&self, caller: Caller, parent: u64, name: Bytes) -> Result<(), ClientError> {
        self.writable()?;
        self.admit(&caller, parent, W_OK | X_OK).await?;
        let op = pb::UnlinkOp { parent, name: wire_name(name.clone())?, unwritten: self.unwritten_files(parent) };
        self.remove_names_at(&caller, op, &[&NameInDir { parent, name }]).await
    }

    /// The empty files of a directory that are open for writing, newest first. Naming them all saves a lookup.
    fn unwritten_files(&self, dir: u64) -> Vec<u64> {
        if !Feature::TrashExemptions.is_at(self.meta.level()) {
            return Vec::new();
        }
        let mut writers = self.handles.writers_in(dir);
        writers.retain(|(fh, handle)| self.data.size(&handle.file) == 0 && !self.handles.was_closed(*fh));
        writers.sort_unstable_by_key(|(fh, _)| fh.0);
        writers.iter().rev().take(UNWRITTEN_MAX).map(|(_, handle)| handle.ino).collect()
    }
}
