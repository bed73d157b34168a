//! The gRPC service that records the results of periodic checks, and their metrics.

use super::upkeep::UpkeepServer;
use crate::metrics::{
    CHECK_DEADLINE, CHECK_FAILED, CHECK_TIME, FOLLOWED_TIME, OWNER_IN_DOUBT, PROBE_FAILED, REPLICA_LACKING,
    REPLICA_TIME, SNAPSHOTS_STOPPED,
};
use crate::rpc::connections::principal::Principal;
use holdfast_proto::features::Feature;
use holdfast_proto::pb::checks_server::Checks;
use holdfast_proto::{Op, checks, pb, probes, schedules};
use holdfast_rules::query::background;
use holdfast_rules::store::{KvCommit, KvRead, StoreError, custody_record, read, replica_record, upkeep_record};
use tonic::{Request, Response, Status};

pub struct ChecksServer(pub UpkeepServer);

impl ChecksServer {
    async fn propose<O: Op>(&self, request: Request<O>) -> Result<Response<O::Reply>, Status> {
        let service = &self.0.0;
        service.node.store().view(|view| Principal::of(&request).check_admin(view))?;
        if !Feature::Checks.is_at(service.node.level()) {
            return Err(Status::unimplemented("records of checks need feature level 4"));
        }
        service.change(request.into_inner().into_wire()).await.map(Response::new)
    }
}

#[tonic::async_trait]
impl Checks for ChecksServer {
    async fn note(&self, request: Request<pb::NoteCheckOp>) -> Result<Response<pb::NoteCheckReply>, Status> {
        self.propose(request).await
    }

    async fn lease(&self, request: Request<pb::LeaseUpkeepOp>) -> Result<Response<pb::LeaseUpkeepReply>, Status> {
        self.propose(request).await
    }
}

/// Lines for Prometheus. They bypass the recorder, which would keep the series of a volume that is gone.
pub fn metrics(view: &dyn KvRead) -> Result<String, StoreError> {
    let family = |(name, help)| (name, format!("# HELP {name} {help}\n# TYPE {name} gauge\n"));
    let mut families = [CHECK_TIME, CHECK_DEADLINE, CHECK_FAILED].map(family);
    let mut of_replicas = [REPLICA_TIME, REPLICA_LACKING].map(family);
    let mut of_custody = [OWNER_IN_DOUBT, FOLLOWED_TIME].map(family);
    let mut of_probes = family(PROBE_FAILED);
    let mut of_schedules = family(SNAPSHOTS_STOPPED);
    let now = read::clock(view)?.sec;
    for settings in background::volumes(view)? {
        let (volume, upkeep) = (settings.name.clone(), upkeep_record::status(view, settings.id)?);
        let custody = custody_record::status(view, settings.id)?.unwrap_or_default();
        let values = [Some(i64::from(!custody.doubt.is_empty())), Some(custody.followed).filter(|time| *time != 0)];
        for ((name, text), value) in of_custody.iter_mut().zip(values) {
            text.extend(value.map(|value| format!("{name}{{volume=\"{volume}\"}} {value}\n")));
        }
        for replica in replica_record::public(view, settings.id)? {
            let progress = replica.progress.unwrap_or_default();
            let values = [progress.stored.unwrap_or_default().time_ms / 1000, progress.lacking as i64];
            for ((name, text), value) in of_replicas.iter_mut().zip(values) {
                *text += &format!("{name}{{volume=\"{volume}\",replica=\"{}\"}} {value}\n", replica.name);
            }
        }
        let status = pb::VolumeStatusReply { settings: Some(settings), upkeep, ..Default::default() };
        if schedules::with_states(&status).next().is_some() {
            let (name, text) = &mut of_schedules;
            *text += &format!("{name}{{volume=\"{volume}\"}} {}\n", schedules::stopped(&status, now).count());
        }
        if let Some(probe) = probes::recent(&status, now) {
            let (name, text) = &mut of_probes;
            for step in probes::STEPS {
                let value = u8::from(probes::has_failed(probe, step));
                *text += &format!("{name}{{volume=\"{volume}\",step=\"{}\"}} {value}\n", probes::name(step));
            }
        }
        for (state, deadline) in checks::with_deadlines(&status) {
            let labels = format!("volume=\"{volume}\",check=\"{}\"", checks::name(state.check()));
            let values = [state.succeeded.or(Some(0)), deadline, Some(checks::problem(state).is_some().into())];
            for ((name, text), value) in families.iter_mut().zip(values) {
                text.extend(value.map(|value| format!("{name}{{{labels}}} {value}\n")));
            }
        }
    }
    let all = families.into_iter().chain(of_replicas).chain(of_custody).chain([of_probes, of_schedules]);
    Ok(all.map(|(_, text)| text).collect())
}
