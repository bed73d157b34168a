//! Checks the objects in the replicas of a volume. A block counts as missing only if the copier has passed it.

use super::blocks::{Damage, Findings, ObjectCheck, Scope};
use super::mend::{Holder, Mender};
use crate::history::replica;
use crate::operator::Unattended;
use crate::time;
use crate::volume::inspection::Inspection;
use crate::volume::objects::listing::{Listing, bucket_of, list};
use crate::volume::objects::marker::{self, Fence};
use holdfast_blocks::replica::settings_in;
use holdfast_common::error::ClientError;
use holdfast_proto::pb;
use holdfast_proto::replicas::has_copier;
use std::sync::Arc;
use std::time::Duration;

/// For a copier that runs.
const WAIT_MAX: Duration = Duration::from_secs(15);
const REMEDY: &str = "run this command with --repair, which copies the object from a bucket that has it";

pub struct Replicas<'a> {
    volume: &'a Inspection<'a>,
    /// Home, and then those of `replicas`.
    pub holders: Vec<Holder>,
    pub replicas: Vec<pb::Replica>,
    /// With the replica's name before each object.
    pub found: Findings,
    pub repaired: Vec<pb::Finding>,
}

impl<'a> Replicas<'a> {
    /// A replica that cannot be used is a finding, and does not keep the others from being checked.
    pub async fn open(volume: &'a Inspection<'a>, all: Vec<pb::Replica>) -> Replicas<'a> {
        let (bucket, store) = (volume.bucket.clone(), volume.bucket.objects().clone());
        let holders = vec![Holder { name: "the volume's bucket".to_owned(), bucket, store }];
        let mut this =
            Replicas { volume, holders, replicas: Vec::new(), found: Findings::default(), repaired: Vec::new() };
        for replica in all {
            match holder(&volume.settings, &replica).await {
                Ok(holder) => {
                    this.holders.push(holder);
                    this.replicas.push(replica);
                }
                Err(error) => {
                    let remedy = Some("see `holdfast replica list`; remove the replica if it is lost");
                    let damage = Damage { why: error.to_string(), remedy, ..Damage::default() };
                    this.found
                        .damages
                        .insert(format!("{}:{}", replica.name, marker::key(&volume.settings, replica.id)), damage);
                }
            }
        }
        this
    }

    pub(crate) fn mender_of_home(&self) -> Mender {
        Mender::new(&self.holders[0], &self.holders)
    }

    pub async fn check(&mut self, scope: Scope<'_>, repair: bool) -> Result<(), ClientError> {
        let volume = self.volume;
        for (replica, holder) in self.replicas.iter().zip(&self.holders[1..]) {
            let Some(progress) = replica.progress.as_ref().filter(|progress| progress.stored.is_some()) else {
                volume.operator.remark(&format!("note: {} is not checked, because it has no state yet", holder.name));
                continue;
            };
            let listed = list(&holder.bucket, volume.operator, |_| ()).await?;
            let mender = Mender::new(holder, &self.holders);
            let scope = Scope { replica: Some(&holder.bucket), mender: repair.then_some(&mender), ..scope };
            let mut check = ObjectCheck::new(volume, Listing::new(listed)?, scope);
            let needs = check.scan().await?;
            if !self.catches_up(&replica.name).await? && !repair {
                check.scope.may_lag = true;
                let state = time::show(progress.stored.unwrap_or_default().time_ms / 1000);
                let name = &holder.name;
                volume
                    .operator
                    .remark(&format!("note: {name} has the state of {state}, so missing objects do not count"));
            }
            check.check(needs).await?;
            let Findings { damages, untold, .. } = check.found;
            for (object, damage) in damages {
                let remedy = damage.remedy.or((!repair).then_some(REMEDY));
                self.found.damages.insert(format!("{}:{object}", replica.name), Damage { remedy, ..damage });
            }
            self.found.untold.add(untold);
            self.repaired.extend(mender.repairs());
        }
        Ok(())
    }

    async fn catches_up(&self, name: &str) -> Result<bool, ClientError> {
        let (meta, volume) = (&self.volume.meta, &self.volume.settings.name);
        let progress = holdfast_blocks::replica::named(&meta.volume(volume).await?, name)?.progress.clone();
        Ok(has_copier(&progress.unwrap_or_default(), time::now())
            && tokio::time::timeout(WAIT_MAX, replica::wait(meta, volume, name, &Unattended)).await == Ok(Ok(())))
    }
}

async fn holder(volume: &pb::VolumeSettings, replica: &pb::Replica) -> Result<Holder, ClientError> {
    let bucket = bucket_of(&settings_in(volume, replica))?;
    let fence = Fence::new(bucket.objects().clone(), marker::key(volume, replica.id));
    fence.renew().await?;
    let store = fence.around(bucket.objects(), Arc::default());
    Ok(Holder { name: format!("replica {}", replica.name), bucket, store })
}
