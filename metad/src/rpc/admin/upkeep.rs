//! The gRPC service for `holdfast fsck`, `gc`, `backup` and `restore`. Questions about the whole state are answered
//! from a frozen state, one at a time and on a thread of their own. Repairs are proposed like other changes.

use super::dump::{self, Dump};
use super::usage::UsageMeter;
use super::verify::{Turn, Verifier};
use super::while_admin;
use crate::raft::node::RaftNode;
use crate::raft::state::state_machine::applied_index;
use crate::rpc::audit;
use crate::rpc::clients::owners::Owners;
use crate::rpc::connections::principal::Principal;
use crate::rpc::requests::propose::Proposer;
use crate::sealing::Sealing;
use holdfast_proto::features::Feature;
use holdfast_proto::limits::USAGE_ENTRIES_MAX;
use holdfast_proto::pb::mutation::Op;
use holdfast_proto::pb::upkeep_server::Upkeep;
use holdfast_proto::usage::KEPT_ENTRIES;
use holdfast_proto::version;
use holdfast_proto::{FsErrno, pb};
use holdfast_rules::apply::Verdict;
use holdfast_rules::apply::invariants::{self, Bounds, sorter::Scratch};
use holdfast_rules::apply::repair::{self, By, Plan, Told};
use holdfast_rules::apply::volumes::lasting;
use holdfast_rules::query::upkeep;
use holdfast_rules::store::{KvRead, StoreError};
use prost::Message;
use std::sync::Arc;
use tonic::{Request, Response, Status};

pub struct UpkeepService {
    pub node: Arc<RaftNode>,
    pub proposer: Arc<Proposer>,
    pub owners: Arc<Owners>,
    pub verifier: Arc<Verifier>,
    pub meter: UsageMeter,
    pub sealing: Arc<Sealing>,
}

#[derive(Clone)]
pub struct UpkeepServer(pub Arc<UpkeepService>);

impl UpkeepService {
    /// Afterwards, this node's state has all that was committed before the call.
    async fn confirm_leadership(&self) -> Result<(), Status> {
        self.node.read_index().await.map(drop).map_err(|error| {
            Status::unavailable(format!("this node does not lead: {error}; {}", self.node.leader_addr()))
        })
    }

    /// Calls `look` with the newest state. Only one such call runs at a time.
    async fn newest<R: Send + 'static>(
        &self,
        look: impl FnOnce(&dyn KvRead, &dyn Scratch) -> Result<R, StoreError> + Send + 'static,
    ) -> Result<(R, Turn), Status> {
        let turn = self.verifier.turn()?;
        self.confirm_leadership().await?;
        let at = self.node.facts().applied;
        self.verifier.still_sorting(at, turn, Arc::default(), look).await
    }

    /// The number of problems of one volume and the cluster, and the repair plan for the first ones.
    async fn plan(&self, volume: u32) -> Result<((u64, Plan), Turn), Status> {
        self.newest(move |view, scratch| {
            let bounds = Bounds { scratch, kept_max: repair::PROBLEMS_MAX, volume: Some(volume) };
            let report = invariants::check_within(view, bounds)?;
            Ok((report.count, repair::plan(view, volume, applied_index(view)?, report.problems)?))
        })
        .await
    }

    async fn check(&self, volume: u32) -> Result<pb::CheckReply, Status> {
        let ((count, plan), _turn) = self.plan(volume).await?;
        Ok(pb::CheckReply {
            index: plan.op.found_index,
            count,
            findings: plan.told.iter().map(finding).collect(),
            needs_lost_found: plan.needs_lost_found,
        })
    }

    /// Also records the report, for the dashboard and `doctor`.
    async fn usage(&self, request: pb::UsageRequest) -> Result<pb::UsageReport, Status> {
        self.confirm_leadership().await?;
        let pb::UsageRequest { volume, count } = request;
        let measured_count = count.clamp(KEPT_ENTRIES, USAGE_ENTRIES_MAX) as usize;
        let mut report = self.meter.measure(volume, measured_count, self.proposer.clock().now().sec).await?;
        if Feature::UsageReports.is_at(self.node.level()) {
            let note = pb::NoteCheckOp { volume, usage: Some(Box::new(report.summary())), ..Default::default() };
            self.change::<pb::NoteCheckReply>(Op::NoteCheck(note)).await?;
        }
        for list in [&mut report.users, &mut report.groups, &mut report.directories] {
            list.truncate(count as usize);
        }
        Ok(report)
    }

    /// Runs one round of repairs, and waits for its outcome before the next question may start.
    async fn repair(&self, volume: u32) -> Result<pb::RepairReply, Status> {
        let ((_, plan), _turn) = self.plan(volume).await?;
        let refused_count = plan.told.iter().filter(|told| told.remedy.is_err()).count() as u64;
        let mut reply =
            pb::RepairReply { refused_count, needs_lost_found: plan.needs_lost_found, ..Default::default() };
        let (fixes_count, has_usage) = (plan.op.fixes.len(), plan.op.usage.is_some());
        if fixes_count == 0 && !has_usage {
            return Ok(reply);
        }
        // The repair takes all directories from their owners.
        if !self.owners.recall_all(volume).await {
            return Err(Status::unavailable("a mount with --writeback has not sent everything yet: run it again"));
        }
        let outcome = self.proposer.propose_local(pb::mutation::Op::Repair(plan.op)).await;
        let outcome = outcome.map_err(|failure| {
            Status::unavailable(format!("whether the repair was done is not known: {}; run it again", failure.message))
        })?;
        let Verdict::Reply(bytes) = outcome.verdict else {
            return Err(Status::internal(format!("the repair was refused: {:?}", outcome.verdict)));
        };
        let done = pb::RepairOpReply::decode(bytes).map_err(|error| Status::internal(error.to_string()))?;
        reply.changed_count = done.done.iter().filter(|done| !**done).count() as u64;
        let is_done = |told: &&Told| match told.by {
            By::Fix(at) => done.done.get(at) == Some(&true),
            By::Usage => done.usage_done,
            By::None => false,
        };
        reply.done = plan.told.iter().filter(is_done).map(finding).collect();
        for finding in &reply.done {
            tracing::warn!(volume, problem = finding.problem, repair = finding.repair, "repaired");
        }
        Ok(reply)
    }
}

impl UpkeepService {
    /// Proposes a change of volumes.
    pub(super) async fn change<R: Message + Default>(&self, op: Op) -> Result<R, Status> {
        let outcome = self.proposer.propose_local(op).await;
        // All of these changes can be repeated safely.
        match outcome.map_err(|failure| Status::unavailable(failure.message))?.verdict {
            Verdict::Reply(reply) => R::decode(reply).map_err(|error| Status::internal(error.to_string())),
            Verdict::Refused(errno) => Err(Status::invalid_argument(refusal(errno))),
            Verdict::Failed(code) => Err(Status::unavailable(code.as_str_name())),
        }
    }
}

fn refusal(errno: FsErrno) -> String {
    match errno {
        FsErrno::Exist => "there is another volume of that name".to_owned(),
        FsErrno::Busy => "the volume is in use by a mount, a command or upkeep: `holdfast status` names it; end that \
                          first"
            .to_owned(),
        FsErrno::Stale => "the volume was moved or replaced during this backup: make a new one".to_owned(),
        FsErrno::Inval => {
            "no volume can have these settings or records, or another restoration is under way".to_owned()
        }
        other => other.to_string(),
    }
}

fn finding(told: &Told) -> pb::Finding {
    let (repair, advice) = match told.remedy {
        Ok(repair) => (repair, ""),
        Err(advice) => ("", advice),
    };
    pb::Finding {
        volume: told.problem.volume,
        problem: told.problem.to_string(),
        repair: repair.to_owned(),
        advice: advice.to_owned(),
    }
}

/// These calls have no `Hello`. A client that does not check who owns a bucket would delete another cluster's objects.
fn check_client(checks_owner: bool) -> Result<(), Status> {
    match checks_owner {
        true => Ok(()),
        // Such a client would retry other codes.
        false => Err(Status::invalid_argument(version::refusal_of_old_client("0.5 or older"))),
    }
}

#[tonic::async_trait]
impl Upkeep for UpkeepServer {
    async fn check(&self, request: Request<pb::CheckRequest>) -> Result<Response<pb::CheckReply>, Status> {
        self.0.check(request.into_inner().volume).await.map(Response::new)
    }

    async fn repair(&self, request: Request<pb::RepairRequest>) -> Result<Response<pb::RepairReply>, Status> {
        self.0.repair(request.into_inner().volume).await.map(Response::new)
    }

    async fn garbage(&self, request: Request<pb::GarbageRequest>) -> Result<Response<pb::GarbageReply>, Status> {
        let pb::GarbageRequest { volume, slice_ids } = request.into_inner();
        let look = move |view: &dyn KvRead, _: &dyn Scratch| upkeep::garbage(view, volume, &slice_ids);
        let (slice_ids, _turn) = self.0.newest(look).await?;
        Ok(Response::new(pb::GarbageReply { slice_ids }))
    }

    type DumpStream = Dump;

    async fn dump(&self, request: Request<pb::DumpRequest>) -> Result<Response<Dump>, Status> {
        let principal = Principal::of(&request);
        let request = request.into_inner();
        let volume = request.volume.clone();
        let started = dump::start(&self.0.node, request).await;
        audit::note(&principal.identity(), format!("read all names of volume {volume}"), &started);
        Ok(Response::new(while_admin::pass(&self.0.node, principal, started?)))
    }

    async fn restore_volume(
        &self,
        request: Request<pb::RestoreVolumeOp>,
    ) -> Result<Response<pb::RestoreVolumeReply>, Status> {
        let (who, mut op) = (Principal::of(&request).identity(), request.into_inner());
        check_client(op.checks_owner)?;
        // Older nodes cannot read all records of a backup.
        if self.0.node.level() < version::FLOOR {
            return Err(Status::unavailable("the feature level is too low: upgrade all nodes first"));
        }
        if who.is_empty() && op.access.as_ref().is_some_and(|access| access.enforced) {
            return Err(Status::invalid_argument("without TLS no grant can be enforced: set up certificates first"));
        }
        let access = op.access.as_ref().map_or_else(String::new, |access| {
            format!(" with {} grants{}", access.grants.len(), if access.enforced { ", enforced" } else { "" })
        });
        let pieces = lasting::pieces_with_objects(&op.pairs);
        let settings = op.settings.get_or_insert_default();
        let (name, is_end) = (settings.name.clone(), op.is_end);
        for storage in settings.storage.iter_mut().chain(settings.derived_key.as_deref_mut()) {
            self.0.sealing.seal(storage);
        }
        let done = self.0.change::<pb::Empty>(Op::RestoreVolume(op)).await;
        if is_end {
            audit::note(&who, format!("restore volume {name}{access}"), &done);
        }
        done.map(|_| Response::new(pb::RestoreVolumeReply { pieces }))
    }

    async fn remove_volume(
        &self,
        request: Request<pb::RemoveVolumeOp>,
    ) -> Result<Response<pb::RemoveVolumeReply>, Status> {
        let (who, op) = (Principal::of(&request).identity(), request.into_inner());
        check_client(op.checks_owner)?;
        let (name, is_first) = (op.name.clone(), op.after.is_empty() && !op.uuid.is_empty());
        let done = self.0.change(Op::RemoveVolume(op)).await;
        if is_first {
            audit::note(&who, format!("remove volume {name}"), &done);
        }
        done.map(Response::new)
    }

    async fn note_backup(&self, request: Request<pb::NoteBackupOp>) -> Result<Response<pb::Empty>, Status> {
        self.0.change(Op::NoteBackup(request.into_inner())).await.map(Response::new)
    }

    async fn usage(&self, request: Request<pb::UsageRequest>) -> Result<Response<pb::UsageReport>, Status> {
        self.0.usage(request.into_inner()).await.map(Response::new)
    }

    async fn paths(&self, request: Request<pb::PathsRequest>) -> Result<Response<pb::PathsReply>, Status> {
        let pb::PathsRequest { volume, inos } = request.into_inner();
        let look = move |view: &dyn KvRead, _: &dyn Scratch| upkeep::paths(view, volume, &inos);
        let (paths, _turn) = self.0.newest(look).await?;
        Ok(Response::new(pb::PathsReply { paths }))
    }
}
