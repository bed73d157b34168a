//! Copies one backup to another bucket, as it is stored. That needs no key. The manifest follows the parts, so an
//! interrupted copy does not count.

use crate::segments;
use crate::store::{Backups, MANIFEST, REQUESTS_MAX, Stored, store_error};
use crate::survey::Directory;
use futures::{StreamExt, TryStreamExt};
use holdfast_common::error::ClientError;

impl Backups {
    /// Copies the objects of a backup that `target` lacks. Holds and pins stay. `directory` is the backup's own.
    /// The caller makes sure that `target` has no other backup of this name.
    ///
    /// # Errors
    /// A store fails, or an object is damaged.
    pub async fn copy_to(&self, target: &Backups, stored: &Stored, directory: &Directory) -> Result<(), ClientError> {
        let name = stored.backup.name();
        let there = target.directory(&name).await?;
        let copy_all = |mut keys: Vec<String>| {
            keys.retain(|key| {
                !key.split_once('/').is_some_and(|(_, object)| {
                    there.has(object) && there.objects.get(object) == directory.objects.get(object)
                })
            });
            let copy = move |key: String| async move {
                let body = self.body(&key).await?;
                segments::put(&target.store, &key, body, stored.backup.block_size).await.map_err(store_error)
            };
            futures::stream::iter(keys).map(copy).buffered(REQUESTS_MAX).try_collect::<()>()
        };
        let parts = stored.backup.parts.iter().chain(directory.index());
        let mut state: Vec<String> = parts.map(|object| format!("{name}/{object}")).collect();
        state.extend(stored.settings.as_ref().map(|object| object.key.clone()));
        let changes = stored.changes.usable.iter().chain(stored.changes.mark());
        let changes: Vec<String> = changes.map(|object| object.key.clone()).collect();
        copy_all(state).await?;
        let manifest = format!("{name}/{MANIFEST}");
        let text = self.store.get(&manifest).await.map_err(store_error)?;
        if target.store.get(&manifest).await.ok().as_ref() != Some(&text) {
            target.store.put(&manifest, text).await.map_err(store_error)?;
        }
        copy_all(changes).await
    }
}
