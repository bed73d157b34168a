//! The layers of a mount from one process to the next. What may fail is done while the old process still serves.

use super::{Layers, Parts, Setup, Source, connect};
use crate::error::Error;
use holdfast_common::Ino;
use holdfast_meta::requests::session::Opener;
use holdfast_meta::{MetaApi, WorkingAhead};
use holdfast_notes::{Flaw, Found, Parcel, kinds};
use holdfast_proto::crash_points::{Point, crash_point};
use holdfast_proto::pb;
use holdfast_vfs::Resumed;
use std::collections::HashSet;
use std::fs::File;
use std::path::PathBuf;
use std::time::Duration;

/// Programs that change something may wait with it.
const STEPS_WAIT: Duration = Duration::from_millis(250);

/// A process that has joined the cluster and opened the store, and has no session yet.
pub struct Standby {
    setup: Setup,
    parts: Parts,
}

/// What is left to do when the kernel is attached.
#[must_use]
pub struct Inherited {
    setup: Setup,
    resumed: Resumed,
}

fn flawed(flaw: Flaw) -> Error {
    Error::Failed(flaw.to_string())
}

impl Standby {
    /// # Errors
    /// As `Volume::open`.
    pub async fn new(setup: Setup) -> Result<Standby, Error> {
        Standby::after(setup, None).await
    }

    /// `earlier`: the settings with which the last process has worked. They count if this one cannot use the current
    /// ones, as when the volume has got a key that this machine lacks.
    ///
    /// # Errors
    /// As `Volume::open`.
    #[doc(hidden)]
    pub async fn after(mut setup: Setup, earlier: Option<&pb::VolumeSettings>) -> Result<Standby, Error> {
        let source = connect(&mut setup, earlier).await?;
        let earlier = earlier.filter(|earlier| earlier.uuid == source.settings.uuid);
        let mut parts = Parts::new(&setup, source.clone()).or_else(|error| {
            let parts =
                earlier.and_then(|earlier| Parts::new(&setup, Source { settings: earlier.clone(), ..source }).ok());
            let warn =
                |_: &Parts| tracing::warn!(%error, "cannot use the volume's new settings: going on with the old ones");
            parts.inspect(warn).ok_or(error)
        })?;
        // A mount must outlive the removal of its replica.
        if let Err(error) = parts.use_replica(&setup).await {
            tracing::warn!(%error, "cannot use the replica: reading from the volume's own bucket");
        }
        Ok(Standby { parts, setup })
    }

    /// # Errors
    /// The notes are of another volume.
    pub fn check(&self, found: &Found) -> Result<kinds::Volume, Error> {
        let other =
            || Error::Failed(format!("\"{}\" of this cluster is not the volume that is mounted", self.setup.volume));
        found.get::<kinds::Volume>(kinds::ONLY).filter(|noted| noted.uuid == self.parts.settings.uuid).ok_or_else(other)
    }

    /// Goes on where a process has ended. `locked`: the directories of its stage. The parcel is gone afterwards.
    ///
    /// # Errors
    /// The notes are damaged.
    pub async fn take_over(
        self,
        (found, parcel): (&Found, Option<&Found>),
        locked: Vec<(PathBuf, File)>,
    ) -> Result<(Layers, Inherited), Error> {
        let kinds::Volume { opened, root, .. } = self.check(found)?;
        let (Standby { setup, parts }, host) = (self, holdfast_meta::config::host());
        let (meta, notes) = (parts.meta.clone(), parts.meta.notes());
        let opener = Opener { volume: setup.volume.clone(), host, mountpoint: setup.label.clone() };
        meta.resume_session(opener, opened.volume, found).await?;
        crash_point(Point::TakeOverSettled);
        let layers = parts.assemble(&setup, opened, Some((root, locked))).await?;
        // With the answers that have just come.
        let found = notes.read().map_err(flawed)?;
        notes.inherit_data(&found).map_err(flawed)?;
        let unstored = found.all::<kinds::Unstored>().map(|(key, _)| key);
        let lost: Vec<_> = unstored.filter(|key| layers.vfs.data().has_died(*key, &found, parcel)).collect();
        let resumed = layers.vfs.resume(&found, parcel);
        // An upload may end from here on, and remove its note.
        if let Some(stage) = &layers.stores.blocks.memory_stage {
            stage.resume(&found);
            parcel.inspect(|parcel| stage.unpack(parcel));
        }
        notes.take_parcel_away();
        crash_point(Point::TakeOverUnpacked);
        notes.inherit_requests(&found);
        let lost_slices: HashSet<u64> = lost.iter().map(|(slice_id, _)| *slice_id).collect();
        let lost_inos = meta.resume_steps(&found, |slice_id| lost_slices.contains(&slice_id));
        notes.edit(|edit| {
            for key in lost {
                edit.remove::<kinds::Unstored>(key);
                edit.remove::<kinds::KeptUpload>(key);
            }
        });
        Ok((layers, Inherited { setup, resumed: resumed.with_lost(lost_inos.into_iter().map(Ino::new).collect()) }))
    }
}

impl Layers {
    /// Sends the steps of writeback, and takes no new ones until `pause_writeback(false)`. The leader gives an owner
    /// only two seconds, and the next process may come later. Steps that wait for a slow store stay in the notes.
    pub async fn send_steps(&self) {
        self.meta.pause_writeback(true);
        // Access times are not in the notes.
        let send = async { tokio::join!(self.meta.barrier(), self.vfs.send_atimes()) };
        // A loss is reported to those whom it concerns.
        let _ = tokio::time::timeout(STEPS_WAIT, send).await;
    }

    /// Does most of the work of `pack` while the process still serves. A writer may fill its buffers during the first
    /// round, and uploads then hold it back.
    pub fn pack_early(&self, parcel: &mut Parcel<'_>) {
        for _ in 0..2 {
            let staged = self.stores.blocks.memory_stage.iter().flat_map(|stage| stage.payloads());
            staged.chain(self.vfs.data().payloads()).for_each(|bytes| parcel.put_payload(bytes));
        }
    }

    /// Leaves what only the memory of this process has to the next one. Nothing else may run meanwhile, or afterwards.
    pub fn pack(&self, parcel: &mut Parcel<'_>) {
        self.vfs.data().pack_dirty(parcel);
        self.stores.blocks.memory_stage.iter().for_each(|stage| stage.pack(parcel));
    }

    /// Call it when the kernel's cache is set, before the first request.
    pub fn go_on(&self, inherited: Inherited) {
        self.vfs.go_on(inherited.resumed);
        self.start(&inherited.setup);
    }
}
