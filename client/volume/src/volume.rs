//! Volume: an open volume, from `open` to `close`.

use crate::layers::Layers;
use crate::{Options, Result};
use std::sync::Arc;

/// An open volume.
#[derive(Clone)]
pub struct Volume(Arc<Layers>);

impl Volume {
    /// Joins the cluster, and opens the volume's object store.
    pub async fn open(options: Options) -> Result<Volume> {
        Ok(Volume(Arc::new(Layers::open(options.0).await?)))
    }

    /// Saves everything, and ends the session.
    pub async fn close(&self) -> Result<()> {
        self.0.close(false).await
    }

    #[cfg(feature = "layers")]
    #[doc(hidden)]
    pub fn layers(&self) -> &Layers {
        &self.0
    }
}
