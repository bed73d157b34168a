//! Calls to the leader for fsck, gc, backup and restore, as plain gRPC. They are retried while the leader changes, or
//! is busy with another such call.

use crate::admin::Leader;
use crate::config::MetaConfig;
use bytes::Bytes;
use holdfast_common::error::ClientError;
use holdfast_daemon::process::task;
use holdfast_proto::limits::{GARBAGE_SLICES_MAX, UPKEEP_MESSAGE_BYTES_MAX};
use holdfast_proto::pb;
use holdfast_proto::pb::upkeep_client::UpkeepClient;
use std::collections::VecDeque;
use std::time::Duration;
use tokio::task::JoinHandle;
use tonic::transport::Channel;
use tonic::{Code, Response, Status, Streaming};

/// Steps of a restore without a reply: the leader applies one, syncs one, and receives two.
const STEPS_MAX: usize = 4;
/// Maximum number of inodes in one request for paths.
const PATHS_INOS_MAX: usize = 100_000;

/// The upkeep calls for one volume.
#[derive(Debug)]
pub struct Upkeep {
    pub config: MetaConfig,
    pub volume: u32,
    /// How long a call is retried.
    pub patience: Duration,
}

impl Upkeep {
    /// Checks the volume's metadata. Returns all problems.
    ///
    /// # Errors
    /// No leader answers, or its state cannot be read.
    pub async fn check(&self) -> Result<pb::CheckReply, ClientError> {
        let request = pb::CheckRequest { volume: self.volume };
        self.ask(async |mut client: UpkeepClient<Channel>| client.check(request).await).await
    }

    /// One round of repairs. Repeating it is harmless.
    ///
    /// # Errors
    /// No leader answers, its state cannot be read, or the outcome is unknown.
    pub async fn repair(&self) -> Result<pb::RepairReply, ClientError> {
        let request = pb::RepairRequest { volume: self.volume };
        self.ask(async |mut client: UpkeepClient<Channel>| client.repair(request).await).await
    }

    /// Which of these slices are garbage: nothing names them, and nothing ever will.
    ///
    /// # Errors
    /// No leader answers, or its state cannot be read.
    pub async fn garbage(&self, slice_ids: &[u64]) -> Result<Vec<u64>, ClientError> {
        let mut garbage = Vec::new();
        for part in slice_ids.chunks(GARBAGE_SLICES_MAX) {
            let request = pb::GarbageRequest { volume: self.volume, slice_ids: part.to_vec() };
            let ask = async |mut client: UpkeepClient<Channel>| client.garbage(request.clone()).await;
            garbage.extend(self.ask(ask).await?.slice_ids);
        }
        Ok(garbage)
    }

    /// The paths of inodes.
    ///
    /// # Errors
    /// No leader answers, or its state cannot be read.
    pub async fn paths(&self, inos: &[u64]) -> Result<Vec<pb::InoPath>, ClientError> {
        let mut paths = Vec::new();
        for part in inos.chunks(PATHS_INOS_MAX) {
            let request = pb::PathsRequest { volume: self.volume, inos: part.to_vec() };
            let ask = async |mut client: UpkeepClient<Channel>| client.paths(request.clone()).await;
            paths.extend(self.ask(ask).await?.paths);
        }
        Ok(paths)
    }

    /// What takes the space of the volume, with so many users, groups and directories.
    ///
    /// # Errors
    /// No leader answers, or its state cannot be read.
    pub async fn usage(&self, count: u32) -> Result<pb::UsageReport, ClientError> {
        let request = pb::UsageRequest { volume: self.volume, count };
        self.ask(async |mut client: UpkeepClient<Channel>| client.usage(request).await).await
    }

    /// Streams the whole state of a volume. The request may ask for the changes after that, too.
    ///
    /// # Errors
    /// No leader answers.
    pub async fn dump(&self, request: pb::DumpRequest) -> Result<Streaming<pb::DumpFrame>, ClientError> {
        self.ask(async |mut client: UpkeepClient<Channel>| client.dump(request.clone()).await).await
    }

    /// One step of a restore.
    ///
    /// # Errors
    /// No leader answers, or it refuses.
    pub async fn restore_volume(&self, step: pb::RestoreVolumeOp) -> Result<pb::RestoreVolumeReply, ClientError> {
        restore_step(&mut self.leader(), &step).await
    }

    /// Removes a volume from the cluster. An empty `uuid` removes only what an interrupted restore has left.
    ///
    /// # Errors
    /// No leader answers, or the volume is in use.
    pub async fn remove_volume(&self, name: &str, uuid: &Bytes) -> Result<(), ClientError> {
        self.remove_volume_showing(name, uuid, || {}).await
    }

    /// The same. Calls `show` after each step.
    ///
    /// # Errors
    /// As `remove_volume`.
    pub async fn remove_volume_showing(&self, name: &str, uuid: &Bytes, show: impl Fn()) -> Result<(), ClientError> {
        let mut leader = self.leader();
        let mut step =
            pb::RemoveVolumeOp { name: name.to_owned(), uuid: uuid.clone(), after: Bytes::new(), checks_owner: true };
        loop {
            let ask = async |mut client: UpkeepClient<Channel>| client.remove_volume(step.clone()).await;
            let reply = ask_on(&mut leader, ask).await?;
            show();
            if reply.is_done {
                return Ok(());
            }
            step.after = reply.after;
        }
    }

    /// Tells the cluster which backups are kept, so that it keeps their objects.
    ///
    /// # Errors
    /// No leader answers, or there is no such volume.
    pub async fn note_backup(&self, note: pb::NoteBackupOp) -> Result<(), ClientError> {
        self.ask(async |mut client: UpkeepClient<Channel>| client.note_backup(note.clone()).await).await.map(drop)
    }

    async fn ask<R>(
        &self,
        call: impl AsyncFn(UpkeepClient<Channel>) -> Result<Response<R>, Status>,
    ) -> Result<R, ClientError> {
        ask_on(&mut self.leader(), call).await
    }

    fn leader(&self) -> Leader<'_> {
        Leader::for_long_calls(&self.config, self.patience)
    }
}

fn client_on(channel: Channel) -> UpkeepClient<Channel> {
    UpkeepClient::new(channel)
        .max_decoding_message_size(UPKEEP_MESSAGE_BYTES_MAX)
        .max_encoding_message_size(UPKEEP_MESSAGE_BYTES_MAX)
}

async fn ask_on<R>(
    leader: &mut Leader<'_>,
    call: impl AsyncFn(UpkeepClient<Channel>) -> Result<Response<R>, Status>,
) -> Result<R, ClientError> {
    // In this service, a node of 0.9 says by FailedPrecondition that it does not lead any more.
    let as_retry = |status: Status| match status.code() {
        Code::FailedPrecondition => Status::unavailable(status.message()),
        _ => status,
    };
    leader.call(async |channel| call(client_on(channel)).await.map_err(as_retry)).await
}

async fn restore_step(
    leader: &mut Leader<'_>,
    step: &pb::RestoreVolumeOp,
) -> Result<pb::RestoreVolumeReply, ClientError> {
    ask_on(leader, async |mut client: UpkeepClient<Channel>| client.restore_volume(step.clone()).await).await
}

type Attempt = JoinHandle<Result<Response<pb::RestoreVolumeReply>, Status>>;

/// Sends the steps of a restore or a load, each while earlier ones are applied. Nodes refuse a step that comes too
/// early and ignore a repeated one, so a first attempt that fails in any way is repeated in its turn.
pub struct Restoring<'a> {
    leader: Leader<'a>,
    under_way: VecDeque<(pb::RestoreVolumeOp, Option<Attempt>)>,
}

impl Restoring<'_> {
    pub fn new(upkeep: &Upkeep) -> Restoring<'_> {
        Restoring { leader: upkeep.leader(), under_way: VecDeque::new() }
    }

    /// Begins a step. If it has to wait for the oldest one, it returns that reply.
    ///
    /// # Errors
    /// As `Upkeep::restore_volume`, for the oldest step.
    pub async fn send(&mut self, step: pb::RestoreVolumeOp) -> Result<Option<pb::RestoreVolumeReply>, ClientError> {
        let attempt = begin(&self.leader, &step);
        self.under_way.push_back((step, attempt));
        // The first step finds the leader.
        if self.leader.channel().is_none() || self.under_way.len() >= STEPS_MAX {
            self.finish().await
        } else {
            Ok(None)
        }
    }

    /// Waits for all steps that were sent, and returns the replies that `send` has not.
    ///
    /// # Errors
    /// As `Upkeep::restore_volume`.
    pub async fn settle(&mut self) -> Result<Vec<pb::RestoreVolumeReply>, ClientError> {
        let mut replies = Vec::new();
        while let Some(reply) = self.finish().await? {
            replies.push(reply);
        }
        Ok(replies)
    }

    /// The reply to the oldest step.
    async fn finish(&mut self) -> Result<Option<pb::RestoreVolumeReply>, ClientError> {
        let Some((step, attempt)) = self.under_way.pop_front() else { return Ok(None) };
        if let Some(attempt) = attempt
            && let Ok(Ok(reply)) = attempt.await
        {
            return Ok(Some(reply.into_inner()));
        }
        // All later steps have come too early.
        self.under_way.iter_mut().filter_map(|(_, attempt)| attempt.take()).for_each(|attempt| attempt.abort());
        let reply = restore_step(&mut self.leader, &step).await?;
        self.under_way.iter_mut().for_each(|(step, attempt)| *attempt = begin(&self.leader, step));
        Ok(Some(reply))
    }
}

/// Sends a step without waiting for its reply. None: the leader is not known yet.
fn begin(leader: &Leader<'_>, step: &pb::RestoreVolumeOp) -> Option<Attempt> {
    let mut client = client_on(leader.channel()?);
    let step = step.clone();
    Some(task::spawn(async move { client.restore_volume(step).await }))
}
