//! Gathers what the page shows. Nodes speak for themselves. Volumes come from this node's own state, so the page needs
//! no leader.

use super::{ACTIVITY_PATH, DELAYS_PATH, GROUPS_PATH, LAST_HOUR_PATH};
use crate::parts::Parts;
use crate::raft::peers::channel::connect_lazy;
use crate::raft::peers::dial;
use crate::raft::state::state_machine::NodeStore;
use crate::rpc::admin::admin_http;
use crate::rpc::clients::activity::timeline::Answers;
use crate::rpc::clients::activity::{Report, Slow};
use crate::rpc::clients::push::Hub;
use crate::rpc::clients::push::answers::BATCH;
use crate::rpc::clients::top::Delays;
use crate::rpc::clients::unsaved;
use futures::future::join_all;
use holdfast_daemon::status::clusters;
use holdfast_daemon::status::findings::{self, Finding, NotChecked};
use holdfast_daemon::status::nodes::{self, NodeError, NodeView};
use holdfast_daemon::status::show::{self, CacheGroup};
use holdfast_proto::date::rfc3339;
use holdfast_proto::pb::{self, admin_client::AdminClient};
use holdfast_rules::apply::tree::trash;
use holdfast_rules::query::{background, losses};
use holdfast_rules::store::{
    KvCommit, KvRead, StoreError, backup_record, custody_record, read, replica_record, upkeep_record,
};
use serde::Serialize;
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::time::{Duration, UNIX_EPOCH};
use tokio::time::timeout;
use tonic::codegen::StdError;

const PEER_DEADLINE: Duration = Duration::from_secs(2);

/// All that the page and its JSON show. It has no secrets, and not the way to a primary bucket.
#[derive(Default)]
pub(crate) struct Facts {
    /// The id of the node that has gathered the facts.
    pub node: u64,
    pub time: String,
    pub nodes: Vec<NodeView>,
    pub findings: Vec<Finding>,
    /// The findings without what the operator may have chosen.
    pub problems: Vec<Finding>,
    pub not_checked: Vec<NotChecked>,
    /// One for each minute, the current one first.
    pub last_hour: Vec<Answers>,
    pub slow: Vec<Slow>,
    pub volumes: Vec<Volume>,
}

/// As `holdfast status` shows it, with more about each session.
#[derive(Serialize)]
pub(crate) struct Volume {
    #[serde(flatten)]
    pub status: show::Status,
    pub sessions: Vec<Client>,
}

#[derive(Serialize)]
pub(crate) struct Client {
    #[serde(flatten)]
    pub info: show::Session,
    /// The counts of the last minute, by operation.
    pub requests: Option<BTreeMap<String, u64>>,
    /// None: the client answers the leader in time.
    pub delays: Option<Delays>,
}

impl Facts {
    pub fn as_json(&self) -> Value {
        let mut object = nodes::as_json(&self.nodes);
        object["node"] = self.node.into();
        object["time"] = json!(self.time);
        object["problems"] = self.problems.iter().map(Finding::line).collect();
        object["findings"] = self.findings.iter().map(Finding::as_json).collect();
        object["not_checked"] = self.not_checked.iter().map(NotChecked::as_json).collect();
        object["last_hour"] = json!(self.last_hour);
        object["slow"] = json!(self.slow);
        object["volumes"] = json!(self.volumes);
        object
    }
}

pub(crate) async fn gather(parts: &Parts) -> Result<Facts, StdError> {
    let own = parts.admin.0.status();
    let mut answers =
        join_all(own.members.iter().filter(|peer| peer.id != own.id).map(|peer| ask(parts, &peer.addr))).await;
    let at = own.members.partition_point(|peer| peer.id < own.id);
    answers.insert(
        at,
        (NodeView { addr: own.addr.clone(), status: Ok(parts.admin.0.status()) }, parts.meta.0.activity.report()),
    );
    let (mut views, reports): (Vec<_>, Vec<_>) = answers.into_iter().unzip();
    clusters::mark_strangers(&mut views, Some(&own.cluster));
    let mut report = Report::default();
    reports.into_iter().for_each(|other| report.merge(other));
    let (node, unsaved) = (parts.node.clone(), parts.hub.unsaved.all());
    let mut volumes = crate::blocking::spawn(move || {
        let sessions = sessions(node.store())?;
        node.store().view(|view| volumes(view, sessions, &unsaved))
    })
    .await??;
    let (delays, mut groups) =
        tokio::join!(of_leader(parts, &views, DELAYS_PATH, Hub::delays), of_leader(parts, &views, GROUPS_PATH, groups));
    for volume in &mut volumes {
        volume.waiting_jobs =
            volume.settings.as_ref().and_then(|settings| parts.hub.fleet.waiting_jobs.of(settings.id));
    }
    let now = UNIX_EPOCH.elapsed().map_or(0, |since| since.as_secs());

    let facts = Facts {
        node: own.id,
        time: rfc3339(now as i64),
        findings: findings::all(&views, &volumes, now),
        problems: findings::problems(&views, &volumes, now),
        not_checked: volumes.iter().filter_map(|volume| findings::volume::unprobed(volume, now as i64)).collect(),
        last_hour: last_hour(parts, &views).await,
        slow: report.slow.clone(),
        nodes: views,
        volumes: Vec::new(),
    };
    // With thousands of sessions, this would hold up the clients of its thread.
    let shown = move || volumes.iter().map(|volume| shown(volume, &report, &delays, &mut groups)).collect();
    Ok(Facts { volumes: crate::blocking::spawn(shown).await?, ..facts })
}

/// By volume.
pub fn groups(hub: &Hub) -> BTreeMap<u32, Vec<CacheGroup>> {
    let (mut shown, all) =
        (BTreeMap::<_, Vec<_>>::new(), hub.fleet.groups.lock().status(None, std::time::Instant::now()));
    all.iter().for_each(|(volume, group)| shown.entry(*volume).or_default().push(show::cache_group(group)));
    shown
}

/// What only the leader knows, and tells at `path`. One of an older version has nothing there.
async fn of_leader<T>(parts: &Parts, views: &[NodeView], path: &str, own: fn(&Hub) -> T) -> T
where
    T: serde::de::DeserializeOwned + Default,
{
    let leader = nodes::leader_of(views).filter(|leader| leader.id != parts.node.id);
    let Some(leader) = leader else { return own(&parts.hub) };
    of_peer(parts, &leader.addr, path).await
}

/// The sum of all nodes that answer, because the leader may have changed.
async fn last_hour(parts: &Parts, views: &[NodeView]) -> Vec<Answers> {
    let mut hour = parts.meta.0.activity.last_hour();
    let others = views.iter().filter(|view| view.status.as_ref().is_ok_and(|node| node.id != parts.node.id));
    for other in join_all(others.map(|view| of_peer::<Vec<Answers>>(parts, &view.addr, LAST_HOUR_PATH))).await {
        hour.iter_mut().zip(other).for_each(|(sum, answers)| sum.add(answers));
    }
    hour
}

async fn of_peer<T: serde::de::DeserializeOwned + Default>(parts: &Parts, addr: &str, path: &str) -> T {
    let Ok(channel) = connect_lazy(addr, parts.admin.0.dial.certificates.clone(), false) else {
        return T::default();
    };
    timeout(PEER_DEADLINE, admin_http::fetch(channel, path)).await.ok().and_then(Result::ok).unwrap_or_default()
}

/// By volume. Changes of the state wait for a reader, so this reads a batch at a time.
fn sessions(store: &NodeStore) -> Result<BTreeMap<u32, Vec<pb::SessionInfo>>, StoreError> {
    let (mut all, mut after) = (BTreeMap::<_, Vec<_>>::new(), 0);
    loop {
        let found = store.view(|view| background::sessions_after(view, after, BATCH))?;
        let Some(last) = found.last() else { return Ok(all) };
        after = last.info.session;
        found.into_iter().for_each(|session| all.entry(session.info.volume).or_default().push(session.info));
    }
}

async fn ask(parts: &Parts, addr: &str) -> (NodeView, Report) {
    let view =
        |status: Result<_, String>| NodeView { addr: addr.to_owned(), status: status.map_err(NodeError::Unreachable) };
    let channel = match connect_lazy(addr, parts.admin.0.dial.certificates.clone(), false) {
        Ok(channel) => channel,
        Err(error) => return (view(Err(format!("has a wrong address: {error}"))), Report::default()),
    };
    let mut admin = AdminClient::new(channel.clone());
    let (status, report) = tokio::join!(
        timeout(PEER_DEADLINE, admin.status(pb::NodeStatusQuery {})),
        timeout(PEER_DEADLINE, admin_http::fetch::<Report>(channel, ACTIVITY_PATH))
    );
    let status = match status {
        Ok(Ok(status)) => Ok(status.into_inner()),
        Ok(Err(refusal)) => Err(dial::refusal(&refusal).unwrap_or_else(|| "is not reachable".to_owned())),
        Err(_) => Err("does not answer".to_owned()),
    };
    // A node of an older version has no report.
    (view(status), report.ok().and_then(Result::ok).unwrap_or_default())
}

fn volumes(
    view: &dyn KvRead,
    mut sessions: BTreeMap<u32, Vec<pb::SessionInfo>>,
    unsaved: &[unsaved::Entry],
) -> Result<Vec<pb::VolumeStatusReply>, StoreError> {
    let status = |mut settings: pb::VolumeSettings| {
        settings.snapshot_schedules.iter_mut().for_each(|schedule| schedule.path.clear());
        let usage = read::usage(view, settings.id)?;
        Ok(pb::VolumeStatusReply {
            used_bytes: usage.used_bytes,
            used_inodes: usage.used_inodes,
            orphans: usage.orphans,
            deleted_slices: usage.deleted_slices,
            inline_bytes: usage.inline_bytes,
            sessions: sessions.remove(&settings.id).unwrap_or_default(),
            backed_up: backup_record::backed_up(view, settings.id)?,
            unsaved: unsaved::of_volume(unsaved, settings.id),
            upkeep: upkeep_record::status(view, settings.id)?.map(without_errors_and_paths),
            custody: custody_record::status(view, settings.id)?,
            trash_since: trash::since(view, settings.id)?.unwrap_or(0),
            replicas: replica_record::public(view, settings.id)?,
            losses: losses::without_paths(view, settings.id)?,
            settings: Some(settings),
            ..Default::default()
        })
    };
    background::volumes(view)?.into_iter().map(status).collect()
}

/// An error may show the way to the bucket, and every user of the machine can read the dashboard.
fn without_errors_and_paths(mut upkeep: pb::UpkeepState) -> pb::UpkeepState {
    for state in upkeep.checks.iter_mut().filter(|state| !state.error.is_empty()) {
        state.error = "it has failed: `holdfast volumes` says why".to_owned();
    }
    for fault in upkeep.probe.iter_mut().flat_map(|probe| &mut probe.faults) {
        fault.error = "`holdfast volumes` says why".to_owned();
    }
    for state in upkeep.schedules.iter_mut().filter(|state| !state.error.is_empty()) {
        state.error = "the last one has failed: `holdfast doctor` says why".to_owned();
    }
    if let Some(usage) = &mut upkeep.usage {
        usage.trash_origin.clear();
        usage.write_origin.clear();
    }
    upkeep
}

/// As `holdfast status`, with the requests and delays of each session, and without the way to the bucket.
fn shown(
    volume: &pb::VolumeStatusReply,
    report: &Report,
    delays: &BTreeMap<u64, Delays>,
    groups: &mut BTreeMap<u32, Vec<CacheGroup>>,
) -> Volume {
    let mut status = show::status(volume, None);
    status.cache_groups = volume.settings.as_ref().and_then(|settings| groups.remove(&settings.id)).unwrap_or_default();
    status.settings.storage.access = None;
    let client = |info: show::Session| Client {
        requests: report.requests.get(&info.session).cloned(),
        delays: delays.get(&info.session).copied(),
        info,
    };
    Volume { status, sessions: show::sessions(volume).into_iter().map(client).collect() }
}
