//! The ioctls of `holdfast undo` and `holdfast untrash`.

use super::call::{Asked, Ioctl};
use super::drive::Needs;
use super::job::Job;
use super::repeats::id_of;
use super::view::View;
use super::{Adapter, xattr};
use crate::control;
use bytes::Bytes;
use fuser::{Errno, ReplyIoctl, Request};
use holdfast_common::Ino;
use holdfast_meta::MetaApi;
use holdfast_proto::pb::{self, past_request::Ask};
use holdfast_vfs::abandoned::{Footprint, Kind};
use holdfast_vfs::ids::IdMap;
use holdfast_vfs::{RequestState, Vfs};
use prost::Message;
use std::sync::Arc;

/// So much of a value fits into an answer, beside its name.
const VALUE_BYTES_MAX: usize = control::MESSAGE_BYTES_MAX - 512;

/// Gives a reply the ids of this machine, and cuts the value of an attribute to the part from `offset` on.
fn for_caller(mut reply: pb::PastReply, ids: &IdMap, offset: usize) -> pb::PastReply {
    if let Some(attr) = reply.entry.as_mut().and_then(|entry| entry.attr.as_mut()) {
        attr.uid = ids.uid_to_local(attr.uid);
        attr.gid = ids.gid_to_local(attr.gid);
    }
    if let Some(found) = &mut reply.xattr {
        let whole = xattr::to_local(ids, &found.name, found.value.clone());
        let end = whole.len().min(offset + VALUE_BYTES_MAX);
        found.value = whole.slice(offset.min(end)..end);
        found.is_complete = end == whole.len();
    }
    reply
}

impl<M: MetaApi> Adapter<M> {
    pub(super) fn answer_past(&self, request: &Request, ioctl: Ioctl<'_>, reply: ReplyIoctl) {
        let Ioctl { ino, fh, question, .. } = ioctl;
        let Some(ask) = control::name_in(question).and_then(|ask| pb::PastRequest::decode(ask).ok()) else {
            return reply.error(Errno::EINVAL);
        };
        let offset = if let Some(Ask::Xattr(part)) = &ask.ask { part.offset as usize } else { 0 };
        let caller = self.caller(request);
        let work = move |vfs: Arc<Vfs<M>>, _| async move {
            // A backup is read on the thread that polls, which must not be one that reads the kernel's requests.
            tokio::task::yield_now().await;
            vfs.ask_past(caller, fh, ask).await
        };
        let done = move |view: View, reply: ReplyIoctl, said: pb::PastReply| {
            reply.ioctl(0, &for_caller(said, view.ids, offset).encode_length_delimited_to_vec());
        };
        let job = Job::new(Needs::Data, Footprint::through(Kind::Unordered, fh));
        self.run(job, Asked::new(request, "ioctl", ino), reply, work, done);
    }

    pub(super) fn answer_trash_walk(&self, request: &Request, ioctl: Ioctl<'_>, reply: ReplyIoctl) {
        let Ioctl { ino, fh, question, .. } = ioctl;
        let caller = self.caller(request);
        let name = Bytes::copy_from_slice(control::name_in(question).unwrap_or_default());
        let work = move |vfs: Arc<Vfs<M>>, _| async move { vfs.begin_trash_walk(caller, fh, name).await };
        let done = |_: View, reply: ReplyIoctl, (): ()| reply.ioctl(0, &[]);
        let job = Job::new(Needs::Data, Footprint::through(Kind::Unordered, fh));
        self.run(job, Asked::new(request, "ioctl", ino), reply, work, done);
    }

    pub(super) fn answer_untrash(&self, request: &Request, ioctl: Ioctl<'_>, reply: ReplyIoctl) {
        let Ioctl { ino, question, .. } = ioctl;
        let Some(mut op) = control::name_in(question).and_then(|op| pb::UntrashOp::decode(op).ok()) else {
            return reply.error(Errno::EINVAL);
        };
        let control::CloneOrder { source, proof, .. } = control::CloneOrder::of(question);
        if source != 0 && !self.sources.take(Ino::new(source), proof, id_of(request)) {
            return reply.error(Errno::EXDEV);
        }
        op.top = ino.get();
        op.source = source;
        // A command cannot know the number of the mounted directory.
        for entry in op.entries.iter_mut().filter(|entry| entry.new_parent == 0) {
            entry.new_parent = ino.get();
        }
        let caller = self.caller(request);
        let work = move |vfs: Arc<Vfs<M>>, state: Arc<RequestState>| async move {
            vfs.untrash(state.context(), caller, op).await
        };
        let done = |_: View, reply: ReplyIoctl, said: pb::UntrashReply| {
            reply.ioctl(0, &said.encode_length_delimited_to_vec());
        };
        self.run(Needs::Data, Asked::new(request, "ioctl", ino), reply, work, done);
    }
}
