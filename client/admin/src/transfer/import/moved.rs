//! Points a source to its new place. It keeps its id, so no file changes, and snapshots and the trash follow too.

use super::sources::{self, is_same_url};
use super::{in_session, overlap, status};
use crate::Operator;
use crate::transfer::dependence;
use crate::transfer::stale::ImportCheck;
use crate::volume::storage::BucketOptions;
use holdfast_common::error::ClientError;
use holdfast_meta::config::MetaConfig;

#[derive(Clone, Debug, Default)]
pub struct Options {
    /// The source's URL so far.
    pub from: String,
    /// With all options and credentials that the new place needs.
    pub to: BucketOptions,
    /// Objects may be missing at the new place, or have other versions.
    pub incomplete: bool,
}

/// Looks for all imported objects at the new place, and then stores that. Returns its URL.
///
/// # Errors
/// One line that names what to do. Nothing was changed then.
pub async fn move_source(
    config: MetaConfig,
    name: &str,
    options: &Options,
    operator: &dyn Operator,
    interruption: impl Future<Output = ClientError>,
) -> Result<String, ClientError> {
    let refused = |why: String| Err(ClientError::Failed(format!("nothing was changed: {why}")));
    in_session(config.clone(), name, interruption, async |tree| {
        let known = status(tree).await?.sources;
        let absolute = std::path::absolute(&options.from).unwrap_or_default();
        let spellings = [&*options.from, &*absolute.to_string_lossy()].map(str::to_owned);
        let old = known.iter().find(|known| spellings.iter().any(|url| is_same_url(url, &known.url)));
        if old.is_none()
            && let Ok(id) = sources::id_at(&options.to, &known)
            && let Some(moved) = known.iter().find(|known| known.id == id)
        {
            return Ok(moved.url.clone());
        }
        let id = old.ok_or_else(|| sources::unknown(&options.from))?.id;
        let mut new = sources::given(&options.to, &known, operator)?;
        if known.iter().any(|other| other.id == new.id() && other.id != id) {
            return refused(format!(
                "{0} is another source already: `holdfast import / --copy` with --bucket {0} forgets that one",
                new.url()
            ));
        }
        new.told.source.get_or_insert_default().id = id;
        let source = new.open()?;
        overlap::refuse_by_name(tree, &new.told).await?;
        source.list().page().await.map_err(|error| new.cannot_list(&error))?;
        overlap::refuse_by_probe(tree, &source).await?;
        match dependence::unreadable(tree, config, &[id], ImportCheck::at(id, &new.told), operator).await? {
            Some(found) if options.incomplete => {
                operator.remark(&format!("warning: {found}; `holdfast import` takes the versions that are there"));
            }
            Some(found) => {
                return refused(format!(
                    "at the new place, {found}. Copy the objects so that they keep their ETags or times, or add \
                     --incomplete and then import again"
                ));
            }
            None => {}
        }
        sources::store(&tree.meta, name, new.told, true).await.map(|()| source.url().to_owned())
    })
    .await
}
