//! Passes the stream of a token on to the leader, and the answers back. The leader decides what the token may do.
//! Invariant: no request is forwarded before the leader has confirmed that it takes the stream for the token's.

use super::commits::{self, Unanswered};
use super::frames::{self, Counted, Frame};
use super::holder::Holder;
use super::inbox::Inbox;
use super::{Proxy, count_refusal, unavailable};
use bytes::{Buf, BufMut, Bytes};
use futures::SinkExt;
use futures::channel::mpsc;
use futures::future::{Ready, ready};
use holdfast_daemon::credentials::token;
use holdfast_daemon::process::task;
use holdfast_meta::transport::channel;
use holdfast_meta::transport::codec::OutFrame;
use holdfast_proto::pb::{self, mutation::Op, request::Body, response};
use hyper::body::Incoming;
use prost::Message;
use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;
use tonic::codec::{Codec, DecodeBuf, Decoder, EncodeBuf, Encoder};
use tonic::server::{Grpc, StreamingService};
use tonic::{Request, Response, Status, Streaming};

pub const PATH: &str = "/holdfast.v1.Meta/Attach";
/// For the hello, and the leader's welcome.
const OPEN_TIMEOUT: Duration = Duration::from_secs(10);
/// For the client to take a frame of answers.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(60);
/// Answers that wait here for a slow client.
const LEADER_WINDOW_BYTES: u32 = 1 << 20;
/// A frame is passed on in parts of about so many fields, which bounds what a node decodes at once.
const PART_FIELDS: u32 = 50_000;

type Answer = Result<pb::ServerFrame, Status>;

/// Encodes the answers. `Inbox` reads the frames of the client.
struct RawCodec;

impl Codec for RawCodec {
    type Encode = pb::ServerFrame;
    type Decode = Bytes;
    type Encoder = RawCodec;
    type Decoder = RawCodec;

    fn encoder(&mut self) -> RawCodec {
        RawCodec
    }

    fn decoder(&mut self) -> RawCodec {
        RawCodec
    }
}

impl Encoder for RawCodec {
    type Item = pb::ServerFrame;
    type Error = Status;

    fn encode(&mut self, frame: pb::ServerFrame, out: &mut EncodeBuf<'_>) -> Result<(), Status> {
        out.put_slice(&frame.encode_to_vec());
        Ok(())
    }
}

impl Decoder for RawCodec {
    type Item = Bytes;
    type Error = Status;

    fn decode(&mut self, input: &mut DecodeBuf<'_>) -> Result<Option<Bytes>, Status> {
        Ok(Some(input.copy_to_bytes(input.remaining())))
    }
}

pub async fn attach(
    proxy: Arc<Proxy>,
    holder: Arc<Holder>,
    request: hyper::Request<Incoming>,
) -> hyper::Response<tonic::body::Body> {
    let (head, body) = request.into_parts();
    let inbox = Inbox::new(body, holder.frames.clone());
    let call = Call(Some((Relay { proxy, holder }, inbox)));
    Grpc::new(RawCodec).streaming(call, hyper::Request::from_parts(head, tonic::body::Body::empty())).await
}

/// tonic calls it once.
struct Call(Option<(Relay, Inbox)>);

struct Relay {
    proxy: Arc<Proxy>,
    holder: Arc<Holder>,
}

impl StreamingService<Bytes> for Call {
    type Response = pb::ServerFrame;
    type ResponseStream = mpsc::Receiver<Answer>;
    type Future = Ready<Result<Response<Self::ResponseStream>, Status>>;

    fn call(&mut self, _: Request<Streaming<Bytes>>) -> Self::Future {
        let Some((relay, inbox)) = self.0.take() else { return ready(Err(ended(()))) };
        let Ok(place) = relay.holder.streams.clone().try_acquire_owned() else {
            return ready(Err(Status::resource_exhausted("has too many streams of this token")));
        };
        let (mut answers, outbound) = mpsc::channel(0);
        task::spawn(async move {
            let _place = place;
            let run = relay.run(inbox, answers.clone());
            if let Some(Err(end)) = relay.holder.cut_off.run_until_cancelled(run).await {
                // The client may be gone.
                let _ = answers.try_send(Err(end));
            }
        });
        ready(Ok(Response::new(outbound)))
    }
}

fn ended<E>(_: E) -> Status {
    Status::unavailable("the stream has ended")
}

fn malformed() -> Status {
    Status::invalid_argument("a frame is damaged or too large, or the first one is not only a hello")
}

async fn next_frame(inbound: &mut Inbox) -> Result<Counted<Frame>, Status> {
    frames::frame(inbound.next().await?).ok_or_else(malformed)
}

/// A stream to the leader.
struct Upstream {
    leader: String,
    requests: mpsc::Sender<OutFrame>,
    answers: Streaming<pb::ServerFrame>,
}

impl Relay {
    async fn run(&self, mut inbound: Inbox, mut outbound: mpsc::Sender<Answer>) -> Result<Infallible, Status> {
        let opened = tokio::time::timeout(OPEN_TIMEOUT, self.open(&mut inbound)).await;
        let (welcome, Upstream { leader, requests, answers }) = opened.map_err(ended)??;
        // The client must not learn of addresses that it would try.
        let welcome = pb::Welcome { leader: String::new(), members: Vec::new(), ..welcome };
        let welcome = pb::Welcome { proxy_level: holdfast_proto::version::levels().newest, ..welcome };
        outbound.send(Ok(pb::ServerFrame { welcome: Some(welcome), ..Default::default() })).await.map_err(ended)?;
        let unanswered = Unanswered::default();
        let mut newest = self.proxy.meta.leader();
        tokio::select! {
            end = self.pass_requests(inbound, requests, &unanswered) => end,
            end = self.pass_answers(answers, outbound, &unanswered) => end,
            _ = newest.wait_for(|newest| newest.as_ref().is_some_and(|newest| *newest != leader)) => {
                Err(Status::unavailable("the cluster has another leader"))
            }
        }
    }

    async fn open(&self, inbound: &mut Inbox) -> Result<(pb::Welcome, Upstream), Status> {
        let first = next_frame(inbound).await?.message;
        let hello = first.hello.filter(|_| first.requests.is_empty()).ok_or_else(malformed)?;
        // The query also makes the proxy's own client find the leader.
        if !self.holder.confirm().await {
            return Err(ended(()));
        }
        let failed = |cause: &dyn std::fmt::Display| unavailable("reach the leader", cause);
        let leader = self.proxy.meta.leader().borrow().clone().ok_or_else(|| failed(&"there is none"))?;
        let tls = self.proxy.meta.tls();
        let channel = channel::connect_with_window(&leader, tls.as_ref(), LEADER_WINDOW_BYTES).await;
        let channel = channel.map_err(|error| failed(&error))?;
        let identity = token::identity(&self.holder.id);
        let hello = Some(pb::Hello { identity: identity.clone(), ..hello });
        let (mut requests, outbound) = mpsc::channel(0);
        requests.try_send(OutFrame { hello, ..Default::default() }).map_err(ended)?;
        let (welcome, answers) = channel::attach(channel, outbound).await.map_err(|error| failed(&error))?;
        if welcome.identity != identity {
            return Err(failed(&"it would take the token for this proxy: upgrade all nodes"));
        }
        if !welcome.is_leader {
            return Err(failed(&"it has resigned"));
        }
        Ok((welcome, Upstream { leader, requests, answers }))
    }

    async fn pass_requests(
        &self,
        mut inbound: Inbox,
        mut leader: mpsc::Sender<OutFrame>,
        unanswered: &Unanswered,
    ) -> Result<Infallible, Status> {
        loop {
            let Counted { message: frame, mut fields } = next_frame(&mut inbound).await?;
            let Frame { hello, requests, keep_alive, keep_alive_key, moment_us, recalled, unsaved } = frame;
            let mut part =
                OutFrame { hello, requests: Vec::new(), keep_alive, keep_alive_key, moment_us, recalled, unsaved };
            for request in requests {
                if fields >= PART_FIELDS {
                    self.holder.pace(std::mem::take(&mut fields), 0).await;
                    leader.feed(std::mem::take(&mut part)).await.map_err(ended)?;
                }
                let mut request = frames::request(request).ok_or_else(malformed)?;
                fields += request.fields;
                self.vet(&mut request.message, unanswered).await?;
                part.requests.push(request.message.encode_to_vec().into());
            }
            self.holder.pace(fields, 0).await;
            leader.feed(part).await.map_err(ended)?;
        }
    }

    async fn vet(&self, request: &mut pb::Request, unanswered: &Unanswered) -> Result<(), Status> {
        let Some(Body::Mutation(mutation)) = &mut request.body else { return Ok(()) };
        if matches!(mutation.op, Some(Op::OpenSession(_))) {
            self.holder.pace(0, 1).await;
        }
        // The leader refuses it, because only the leader can tell a retry whose blocks were deleted since.
        mutation.lacks_blocks = !commits::are_stored(&self.proxy, &self.holder, mutation).await?;
        if mutation.lacks_blocks {
            count_refusal("commit");
        }
        unanswered.note(request.id, mutation);
        Ok(())
    }

    async fn pass_answers(
        &self,
        mut leader: Streaming<pb::ServerFrame>,
        mut outbound: mpsc::Sender<Answer>,
        unanswered: &Unanswered,
    ) -> Result<Infallible, Status> {
        loop {
            let mut frame = leader.message().await.map_err(ended)?.ok_or_else(|| ended(()))?;
            let has_resigned = frame.welcome.take().is_some_and(|welcome| !welcome.is_leader);
            for answer in &mut frame.responses {
                unanswered.answered(&self.proxy, &self.holder, answer);
                if let Some(response::Result::Failure(failure)) = &mut answer.result {
                    failure.leader.clear();
                }
            }
            tokio::time::timeout(ANSWER_TIMEOUT, outbound.feed(Ok(frame))).await.map_err(ended)?.map_err(ended)?;
            if has_resigned {
                return Err(Status::unavailable("the leader has resigned"));
            }
        }
    }
}
