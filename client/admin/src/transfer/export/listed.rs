//! Pages of directories that stand in for lookups, while an export compares the keys of its target with the tree. They
//! only confirm that a name exists. No object is deleted because of them.

use super::moment::{Moment, is_holder};
use holdfast_common::error::ClientError;
use holdfast_common::lru::Lru;
use holdfast_meta::pages::Pages;
use holdfast_proto::pb::FileKind;
use holdfast_vfs::Caller;
use std::collections::HashMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use tokio::sync::OnceCell;

const PAGE_BYTES: u32 = 256 << 10;
/// Names of one directory, and of all. The others are looked up.
const DIR_NAMES_MAX: usize = 1 << 17;
const NAMES_MAX: usize = 2 * DIR_NAMES_MAX;

/// The kind and the inode of each name.
type Names = HashMap<Box<[u8]>, (FileKind, u64)>;
type Directories = Lru<u64, Arc<OnceCell<Names>>, NAMES_MAX>;

#[derive(Default)]
pub struct Listed(Mutex<Directories>);

impl Listed {
    /// The inode of a name, if a listing has shown it with this kind.
    pub async fn find(
        &self,
        moment: &Moment,
        dir: u64,
        name: &str,
        kind: FileKind,
    ) -> Result<Option<u64>, ClientError> {
        let cell = self.directories().get_or_default(dir).clone();
        let list = || async {
            let names = list(moment, dir).await?;
            self.directories().insert_weighed(dir, cell.clone(), 1 + names.len());
            Ok::<_, ClientError>(names)
        };
        let found = cell.get_or_try_init(list).await?.get(name.as_bytes());
        Ok(found.filter(|(found, _)| *found == kind).map(|(_, ino)| *ino))
    }

    fn directories(&self) -> MutexGuard<'_, Directories> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

async fn list(moment: &Moment, dir: u64) -> Result<Names, ClientError> {
    let mut pages = Pages::new(dir, PAGE_BYTES, true);
    let mut names = Names::new();
    while !pages.is_over() && names.len() < DIR_NAMES_MAX {
        let page = match pages.next(moment.volume.layers().vfs.meta(), &Caller::ROOT.creds()).await {
            Err(ClientError::Refused(_)) => break,
            page => page?,
        };
        for entry in page {
            if entry.attr.is_some_and(|attr| !is_holder(&entry.name, &attr) && !moment.leaves_out(&attr)) {
                names.insert(entry.name[..].into(), (entry.kind(), entry.ino));
            }
        }
    }
    Ok(names)
}
