//! The gRPC service of `holdfast top`. It ranks clients in memory, and reads only the sessions that it shows.

use crate::rpc::clients::meta_service::{MetaServer, MetaService};
use crate::rpc::connections::principal::Principal;
use holdfast_daemon::process::resources;
use holdfast_proto::pb::top_server::Top;
use holdfast_proto::pb::{TopClient, TopReply, TopRequest};
use holdfast_rules::query::background;
use holdfast_rules::store::{KvCommit, StoreError, read};
use std::cmp::Reverse;
use std::collections::BTreeMap;
use tonic::{Request, Response, Status};

const COUNT_MAX: usize = 1_000;

pub struct TopServer(pub MetaServer);

#[tonic::async_trait]
impl Top for TopServer {
    async fn top(&self, request: Request<TopRequest>) -> Result<Response<TopReply>, Status> {
        let service = self.0.0.clone();
        service.node.store().view(|view| Principal::of(&request).check_monitor(view))?;
        if !service.node.leadership().is_self {
            return Err(Status::unavailable("this node does not lead"));
        }
        let reply = crate::blocking::spawn(move || top(&service, &request.into_inner())).await;
        reply.map_err(|error| Status::internal(error.to_string()))?.map(Response::new)
    }
}

fn top(MetaService { node, hub, activity, .. }: &MetaService, request: &TopRequest) -> Result<TopReply, Status> {
    let damaged = |error: StoreError| Status::internal(error.to_string());
    let attached = hub.attached().len() as u64;
    let (cpu_us, resident_bytes) = (resources::processor_time().as_micros() as u64, resources::resident_bytes());
    let reply = TopReply {
        node: node.id,
        term: node.leadership().term,
        attached,
        cpu_us,
        resident_bytes,
        ..Default::default()
    };
    if request.count == 0 {
        return Ok(reply);
    }
    let volumes = node.store().view(background::volumes).map_err(damaged)?.into_iter();
    let wanted = volumes.filter(|volume| request.volume.is_empty() || volume.name == request.volume);
    let names: BTreeMap<u32, String> = wanted.map(|volume| (volume.id, volume.name)).collect();
    if names.is_empty() && !request.volume.is_empty() {
        return Err(Status::failed_precondition(format!("there is no volume \"{}\"", request.volume)));
    }
    let (requests, delays, volumes) = (activity.report().requests, hub.delays(), hub.volumes());
    let name_of = |session: &u64| names.get(volumes.get(session)?);
    let mut busy: Vec<_> = requests.iter().map(|(session, counts)| (counts.values().sum::<u64>(), *session)).collect();
    busy.retain(|(count, session)| *count > 0 && name_of(session).is_some());
    busy.sort_unstable_by_key(|(count, session)| (Reverse(*count), *session));
    let mut slow: Vec<u64> = delays.keys().copied().filter(|session| name_of(session).is_some()).collect();
    slow.sort_by_key(|session| Reverse(delays[session].rank()));
    let shown = |sessions: &mut dyn Iterator<Item = u64>| {
        let client = |session: u64| {
            let info = node.store().view(|view| read::session_details(view, session)).map_err(damaged)?;
            let requests = requests.get(&session).cloned().unwrap_or_default();
            let (volume, delays) = (name_of(&session).cloned().unwrap_or_default(), delays.get(&session).copied());
            Ok(info.map(|details| TopClient {
                info: Some(details.info),
                volume,
                requests,
                delays: delays.map(Into::into),
            }))
        };
        let count = COUNT_MAX.min(request.count as usize);
        sessions.map(client).filter_map(Result::transpose).take(count).collect::<Result<Vec<_>, Status>>()
    };
    let (slow_count, busy) = (slow.len() as u64, shown(&mut busy.into_iter().map(|(_, session)| session))?);
    Ok(TopReply { busy, slow: shown(&mut slow.into_iter())?, slow_count, ..reply })
}
