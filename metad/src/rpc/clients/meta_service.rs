//! The stream of a client. Splits each frame into mutations (rpc/requests/propose) and queries
//! (rpc/requests/read_gate), and refuses malformed requests. It knows no single operation.

use super::activity::Activity;
use super::leases::Leases;
use super::outbox::{Frames, Outbox};
use super::owners::Owners;
use super::push::Hub;
use super::relay::Relay;
use super::roster;
use super::session_rate::SessionRate;
use super::unsaved;
use crate::raft::node::RaftNode;
use crate::raft::peers::channel::ClusterCell;
use crate::rpc::connections::principal::Principal;
use crate::rpc::connections::revocable::caller_of;
use crate::rpc::file_audit::FileAudit;
use crate::rpc::requests::propose::{Proposer, ReplyTo};
use crate::rpc::requests::read_gate::{Ask, ReadGate};
use crate::rpc::requests::signature::Signature;
use crate::rpc::requests::{shape, status};
use crate::sealing::Sealing;
use holdfast_daemon::credentials::certificate::{Role, is_key_id};
use holdfast_daemon::credentials::token;
use holdfast_daemon::process::task;
use holdfast_proto::FsErrno;
use holdfast_proto::limits::FRAME_REQUESTS_MAX;
use holdfast_proto::pb::meta_server::Meta;
use holdfast_proto::pb::{self, ClientFrame, Welcome, mutation, request, response};
use holdfast_proto::version::{self, PROTOCOL, level_for_client};
use holdfast_rules::apply::Verdict;
use holdfast_rules::apply::sessions::{access, screen};
use holdfast_rules::store::records::Session;
use holdfast_rules::store::{KvCommit, machine_record, read};
use prost::Message;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Instant;
use tokio::task::JoinSet;
use tonic::{Request, Response, Status, Streaming};

/// What a stream needs from the node.
pub struct MetaService {
    pub node: Arc<RaftNode>,
    pub cluster: ClusterCell,
    pub proposer: Arc<Proposer>,
    pub gate: Arc<ReadGate>,
    pub hub: Arc<Hub>,
    pub leases: Arc<Leases>,
    pub owners: Arc<Owners>,
    pub relay: Relay,
    pub sealing: Arc<Sealing>,
    pub activity: Arc<Activity>,
    pub session_rate: SessionRate,
    pub audit: Arc<FileAudit>,
}

#[derive(Clone)]
pub struct MetaServer(pub Arc<MetaService>);

#[tonic::async_trait]
impl Meta for MetaServer {
    type AttachStream = Frames;

    async fn attach(&self, request: Request<Streaming<ClientFrame>>) -> Result<Response<Frames>, Status> {
        let principal = Principal::of(&request);
        principal.check_named()?;
        // A node reports its own certificate.
        caller_of(&request).filter(|_| principal.role() != Some(Role::Node)).inspect(|caller| caller.mark_as_client());
        let key_id = caller_of(&request).map(|caller| caller.key_id.clone()).unwrap_or_default();
        let outbox = Arc::new(Outbox::watched_by(self.0.activity.clone()));
        outbox.set_clock(self.0.proposer.clock());
        outbox.set_pool(self.0.hub.pool.clone());
        let frames = Frames(outbox.clone());
        let service = self.0.clone();
        task::spawn(async move { service.serve(request.into_inner(), principal, key_id, outbox).await });
        Ok(Response::new(frames))
    }
}

impl MetaService {
    async fn serve(&self, inbound: Streaming<ClientFrame>, principal: Principal, key_id: String, outbox: Arc<Outbox>) {
        metrics::gauge!(crate::metrics::STREAMS).increment(1);
        let end = match self.read_frames(inbound, principal, key_id, &outbox).await {
            Ok(()) => Status::ok(""),
            Err(status) => status,
        };
        outbox.close(end);
        self.hub.detach(&outbox);
        self.leases.left(&outbox);
        metrics::gauge!(crate::metrics::STREAMS).decrement(1);
    }

    async fn read_frames(
        &self,
        mut inbound: Streaming<ClientFrame>,
        principal: Principal,
        key_id: String,
        outbox: &Arc<Outbox>,
    ) -> Result<(), Status> {
        let mut greeted: Option<Signature> = None;
        let mut _roster = None;
        let mut relayed_key_id = String::new();
        let reign = (self.node.leadership().term, self.node.id);
        while let Some(mut frame) = inbound.message().await? {
            if outbox.is_closed() {
                return Ok(());
            }
            if let Some(hello) = frame.hello.as_mut().filter(|_| greeted.is_none()) {
                if self.relay.is_due(hello) {
                    hello.key_id = key_id;
                    return self.relay.run(frame, inbound, &principal, outbox).await;
                }
                relayed_key_id = std::mem::take(&mut hello.key_id);
                roster::wait_for_level(&self.node).await;
                let identity = self.node.store().view(|view| principal.speaks_for(view, &hello.identity))?;
                _roster = Some(self.greet(hello, &identity, outbox)?);
                greeted = Some(Signature::of(identity, self.sealing.clone()));
            }
            let Some(signature) = &greeted else {
                return Err(Status::invalid_argument("the first frame of a stream says hello"));
            };
            self.check_relayed(&signature.identity, &relayed_key_id)?;
            let interest = frame.hello.as_ref().and_then(|news| news.interest.clone());
            self.take_frame(frame, signature, outbox).await?;
            interest.inspect(|interest| self.hub.declare(outbox, interest, reign));
            outbox.wait_for_room().await;
        }
        Ok(())
    }

    /// A relay that lags may not know of a revocation. `key_id` is empty for other streams.
    fn check_relayed(&self, identity: &str, key_id: &str) -> Result<(), Status> {
        // A state that cannot be read stops the node elsewhere.
        let is_revoked =
            || self.node.store().view(|view| machine_record::is_refused(view, identity, key_id)).unwrap_or(true);
        match is_key_id(key_id) && is_revoked() {
            true => Err(Status::permission_denied("your certificate is revoked")),
            false => Ok(()),
        }
    }

    fn greet(&self, hello: &pb::Hello, identity: &str, outbox: &Arc<Outbox>) -> Result<JoinSet<()>, Status> {
        if hello.protocol != PROTOCOL {
            let theirs = hello.protocol;
            return Err(Status::failed_precondition(format!("client speaks protocol {theirs}, this node {PROTOCOL}")));
        }
        if hello.newest_level < version::FLOOR {
            // Clients name their level from version 0.3 on.
            let theirs = match hello.newest_level {
                0 => "0.2 or older".to_owned(),
                level => version::release_of(level),
            };
            return Err(Status::failed_precondition(version::refusal_of_old_client(&theirs)));
        }
        if let Some(dispute) = self.node.dispute() {
            return Err(Status::failed_precondition(dispute));
        }
        if hello.quiet {
            outbox.set_quiet();
        }
        if hello.reads {
            outbox.set_reads();
        }
        if hello.leases {
            outbox.set_leases();
            self.leases.join(outbox);
        }
        self.hub.greet(outbox);
        let leadership = self.node.leadership();
        let welcome = Welcome {
            protocol: PROTOCOL,
            node: self.node.id,
            is_leader: leadership.is_self,
            leader: self.node.leader_addr(),
            cluster: self.cluster.get().map(|cluster| cluster.to_string()).unwrap_or_default(),
            lease_ms: self.hub.timeout.as_millis() as u32,
            members: Vec::new(),
            relayed: false,
            reads: !leadership.is_self,
            announces_leader: !leadership.is_self && !hello.reads,
            level: level_for_client(self.node.level(), hello.newest_level),
            quorum_sync_ms: self.node.quorum_sync_ms(),
            identity: identity.to_owned(),
            proxy_level: 0,
        };
        Ok(roster::welcome(&self.node, outbox, hello, welcome))
    }

    /// Returns the session if it exists and `key` proves that the stream owns it. Only on the leader, which keeps the
    /// leases.
    fn proved(&self, session: u64, key: u64) -> Option<Session> {
        if !self.node.leadership().is_self {
            return None;
        }
        match self.node.store().view(|view| read::session(view, session)) {
            // A leader that has not caught up may not know the session yet. Then its first requests attach it.
            Ok(known) => known.filter(|known| known.key == key),
            Err(error) => {
                tracing::warn!(%error, session, "look up a session");
                None
            }
        }
    }

    async fn take_frame(
        &self,
        mut frame: ClientFrame,
        signature: &Signature,
        outbox: &Arc<Outbox>,
    ) -> Result<(), Status> {
        if frame.requests.len() > FRAME_REQUESTS_MAX {
            return Err(Status::resource_exhausted(format!("a frame carries at most {FRAME_REQUESTS_MAX} requests")));
        }
        // Before the stream is attached to its session, which would count as having none.
        frame.hello.iter().for_each(|news| outbox.page_bases.take_news(news));
        match outbox.only_reads() {
            true if self.node.leadership().is_self => return Err(Status::unavailable("this node leads now")),
            // The session belongs to another stream.
            true => {}
            false => self.renew_leases(&frame, signature, outbox),
        }
        if let Some(news) = &frame.hello {
            outbox.offer.lock().say(news.jobs());
            self.leases.returned(outbox, &news.returned);
            news.file_use.iter().for_each(|answer| self.hub.inquiries.take_answer(outbox.session(), answer));
            if news.no_orphans_through != 0 {
                self.hub.answered(outbox, news.no_orphans_through);
            }
        }
        if let Some(told) = frame.unsaved.take().filter(|_| frame.keep_alive == outbox.session()) {
            self.note_unsaved(outbox.session(), told);
        }
        if frame.moment_us != 0 {
            self.leases.renew(outbox, &frame, self.node.promise_tenure());
        }
        if frame.requests.is_empty() {
            return Ok(());
        }
        self.hub.asked_count.fetch_add(1, Ordering::Relaxed);
        outbox.note(&frame.requests);
        outbox.offer.lock().note(&frame.requests, Instant::now());
        outbox.take_in(frame.requests.len(), frame.encoded_len());
        let mut mutations = Vec::new();
        let mut asks = Vec::new();
        let mut refused = Vec::new();
        for pb::Request { id, body } in frame.requests {
            match sort(body, signature) {
                Ok(request::Body::Mutation(mut mutation)) => {
                    if let Err(result) = self.admit(signature, &mutation) {
                        refused.push(status::response(id, 0, result));
                        continue;
                    }
                    if matches!(mutation.op, Some(mutation::Op::Ahead(_))) {
                        self.owners.heard(outbox.session());
                    }
                    if matches!(mutation.op, Some(mutation::Op::Own(_))) && self.owners.is_barred(&signature.identity) {
                        mutation.op = Some(screen::REFUSED);
                    }
                    if let Some(mutation::Op::OpenSession(op)) = &mut mutation.op {
                        op.node = Some(self.proposer.clock().process());
                    }
                    let opens = matches!(mutation.op, Some(mutation::Op::OpenSession(_)));
                    let asked = self.audit.asked(&signature.identity, &mutation);
                    mutations.push((ReplyTo::Stream { outbox: outbox.clone(), request: id, opens, asked }, mutation));
                }
                Ok(request::Body::Query(query)) => asks.push(Ask { outbox: outbox.clone(), request: id, query }),
                Err((code, why)) => refused.push(status::failed(id, status::failure(code, String::new(), why))),
            }
        }
        if !refused.is_empty() {
            outbox.respond(refused);
        }
        self.submit(mutations, outbox);
        self.gate.ask(asks).await;
        Ok(())
    }

    /// Takes the report of a session whose key the stream has shown.
    fn note_unsaved(&self, session: u64, mut told: pb::Unsaved) {
        let fenced = std::mem::take(&mut told.fenced);
        let now_ms = self.proposer.clock().now_ns() / 1_000_000;
        match self.node.store().view(|view| unsaved::entry(view, session, told, now_ms)) {
            Ok(Some(entry)) if self.node.leadership().is_self => {
                self.hub.fenced.note(session, &fenced);
                self.hub.unsaved.note(entry, |other| self.hub.is_attached(other));
            }
            Ok(_) => {}
            Err(error) => tracing::warn!(%error, session, "look up a session"),
        }
    }

    /// Requests without a session need an administrator, or are limited in rate.
    fn admit(&self, signature: &Signature, mutation: &pb::Mutation) -> Result<(), response::Result> {
        if mutation.session != 0 {
            return Ok(());
        }
        if matches!(mutation.op, Some(mutation::Op::OpenSession(_))) {
            let busy = "too many sessions are being opened: the limit is now one every 100 ms";
            let failure = || status::failure(pb::FailureCode::Unavailable, String::new(), busy);
            let passes = match token::id_in(&signature.identity) {
                Some(_) => self.session_rate.passes_for_token(Instant::now()),
                None => self.session_rate.passes(Instant::now()),
            };
            return if passes { Ok(()) } else { Err(response::Result::Failure(failure())) };
        }
        // A state that cannot be read stops the node elsewhere.
        match self.node.store().view(|view| access::may_administer(view, &signature.identity)) {
            Ok(true) => Ok(()),
            Ok(false) | Err(_) => Err(status::of_verdict(Verdict::Refused(FsErrno::Access))),
        }
    }

    fn submit(&self, mutations: Vec<(ReplyTo, pb::Mutation)>, outbox: &Arc<Outbox>) {
        if mutations.is_empty() {
            return;
        }
        let leadership = self.node.leadership();
        // Before all founders vote, an acknowledged change would be on fewer disks than the operator asked for.
        if leadership.is_self && self.node.is_founded() {
            return self.propose_screened(mutations, outbox);
        }
        let failure = || match leadership.is_self {
            true => status::founding(&self.node),
            false => status::not_leader(&self.node),
        };
        let refusals = mutations.into_iter().filter_map(|(reply_to, _)| match reply_to {
            ReplyTo::Stream { request, .. } => Some(status::failed(request, failure())),
            ReplyTo::Local(_) => None,
        });
        outbox.respond(refusals);
    }

    /// Each frame with a valid session key renews the lease of that session.
    fn renew_leases(&self, frame: &ClientFrame, signature: &Signature, outbox: &Arc<Outbox>) {
        let mut last = 0;
        let named = frame.requests.iter().map(claim_of).chain([(frame.keep_alive, frame.keep_alive_key)]);
        for (session, key) in named.filter(|(session, _)| *session != 0) {
            // Nearly all frames belong to one session, which is attached already.
            if session == last {
                continue;
            }
            last = session;
            if outbox.session() != session {
                let Some(known) = self.proved(session, signature.bind(key)) else { continue };
                if outbox.session() == 0 {
                    self.hub.attach(session, known.volume, known.access, outbox);
                    self.owners.remind(session);
                }
            }
            self.hub.renew(session);
        }
    }
}

/// The session that a request names, and the key that proves it.
fn claim_of(request: &pb::Request) -> (u64, u64) {
    match &request.body {
        Some(request::Body::Mutation(mutation)) => (mutation.session, mutation.key),
        Some(request::Body::Query(query)) => (query.session, query.key),
        None => (0, 0),
    }
}

fn sort(mut body: Option<request::Body>, signature: &Signature) -> Result<request::Body, shape::Misshapen> {
    if let Some(body) = &mut body {
        signature.sign(body);
    }
    match body {
        Some(request::Body::Mutation(mutation)) => {
            shape::check_mutation(&mutation).map(|()| request::Body::Mutation(mutation))
        }
        Some(request::Body::Query(query)) => shape::check_query(&query).map(|()| request::Body::Query(query)),
        None => Err((pb::FailureCode::Malformed, "request without a body")),
    }
}
