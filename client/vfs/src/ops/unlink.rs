//! unlink(2): removes one name. The data of the file stays until its last close, on whichever client.

use crate::ops::access::{W_OK, X_OK};
use crate::{Caller, NameInDir, Vfs, wire_name};
use holdfast_common::error::ClientError;
use holdfast_meta::MetaApi;
use holdfast_proto::limits::UNWRITTEN_MAX;
use holdfast_proto::pb;

impl<M: MetaApi> Vfs<M> {
    /// The cluster checks from feature level 8 on that the name has the `expected` file.
    ///
    /// # Errors
    /// ENOENT, EISDIR, EPERM or EACCES (sticky directory), EROFS. ESTALE: the name has another file or version.
    pub async fn unlink(
        &self,
        caller: Caller,
        NameInDir { parent, name }: NameInDir,
        expected: Option<pb::FileVersion>,
    ) -> Result<(), ClientError> {
        self.writable()?;
        self.admit(&caller, parent, W_OK | X_OK).await?;
        let (unwritten, expected) = (self.unwritten_files(parent), expected.filter(|_| self.checks_conditions()));
        let op = pb::UnlinkOp { parent, name: wire_name(name.clone())?, unwritten, expected };
        self.remove_names_at(&caller, op, &[&NameInDir { parent, name }]).await
    }

    /// The empty files of a directory that are open for writing, newest first. Naming them all saves a lookup.
    fn unwritten_files(&self, dir: u64) -> Vec<u64> {
        let mut writers = self.handles.writers_in(dir);
        writers.retain(|(fh, handle)| handle.file.size() == 0 && !self.handles.was_closed(*fh));
        writers.sort_unstable_by_key(|(fh, _)| fh.0);
        writers.iter().rev().take(UNWRITTEN_MAX).map(|(_, handle)| handle.ino).collect()
    }
}
