//! Ioctl: requests of our own commands, through an open file or directory.

use super::call::{Asked, Ioctl};
use super::drive::Needs;
use super::job::Job;
use super::repeats::id_of;
use super::view::View;
use super::{Adapter, flags};
use crate::control;
use bytes::Bytes;
use fuser::{Errno, ReplyIoctl, Request};
use holdfast_common::Ino;
use holdfast_common::error::ClientError;
use holdfast_meta::MetaApi;
use holdfast_proto::{FsErrno, pb};
use holdfast_vfs::abandoned::{Footprint, Kind};
use holdfast_vfs::ops::info::Aim;
use holdfast_vfs::{RequestState, Vfs};
use prost::Message;
use std::sync::Arc;

impl<M: MetaApi> Adapter<M> {
    pub(super) fn answer_ioctl(&self, request: &Request, ioctl: Ioctl<'_>, reply: ReplyIoctl) {
        let Ioctl { ino, fh, command, question, .. } = ioctl;
        if let Some(interface) = flags::interface_of(command) {
            return self.answer_flags(request, interface, ioctl, reply);
        }
        match command {
            control::IOCTL_REMOVE | control::IOCTL_CLONE | control::IOCTL_RELINK | control::IOCTL_UNTRASH
                if !self.permits.take(ino, control::second_in(question), id_of(request)) =>
            {
                return reply.error(Errno::EPERM);
            }
            control::IOCTL_SOURCE => {
                self.sources.give(ino, control::offset_of(question));
                return reply.ioctl(0, &ino.get().to_le_bytes());
            }
            control::IOCTL_CLONE => return self.answer_clone(request, ino, question, reply),
            control::IOCTL_PAST => return self.answer_past(request, ioctl, reply),
            control::IOCTL_BEGIN_TRASH_WALK => return self.answer_trash_walk(request, ioctl, reply),
            control::IOCTL_UNTRASH => return self.answer_untrash(request, ioctl, reply),
            control::IOCTL_RELINK => return self.answer_relink(request, ino, question, reply),
            control::IOCTL_TOTALS => return self.answer_totals(request, ino, question, reply),
            _ => {}
        }
        let (caller, offset) = (self.caller(request), control::offset_of(question));
        let aim = Aim::of(control::second_in(question));
        let purpose = control::purpose_in(question);
        let name = control::name_in(question).filter(|_| command == control::IOCTL_REMOVE).map(Bytes::copy_from_slice);
        let is_root = ino == self.view.map.root;
        let work = move |vfs: Arc<Vfs<M>>, state: Arc<RequestState>| async move {
            // These need the size of a file. EBADF: it is a directory.
            if [control::IOCTL_INFO, control::IOCTL_COMPACT, control::IOCTL_NEAR].contains(&command)
                && let Some(error) = vfs.known_file(fh).await.err().filter(|error| *error != FsErrno::BadF.into())
            {
                return Err(error);
            }
            match command {
                control::IOCTL_INFO => Ok(control::answer(&vfs.info(caller, fh, offset).await?, offset)),
                control::IOCTL_COMPACT => {
                    let next = match is_root {
                        true => vfs.compact_volume(&caller).await?.then_some(offset),
                        false => vfs.compact(fh, offset).await?,
                    };
                    Ok(next.unwrap_or(control::AT_END).to_le_bytes().to_vec())
                }
                control::IOCTL_NEAR => {
                    let near = vfs.near(fh, offset, aim.ok_or(FsErrno::Inval)?).await?;
                    Ok([near.next.unwrap_or(control::AT_END), near.near, near.total].map(u64::to_le_bytes).concat())
                }
                control::IOCTL_DIGESTS => Ok(vfs.digests(caller, ino, offset).await?.encode_length_delimited_to_vec()),
                control::IOCTL_WHO => Ok(control::answer(&vfs.who(caller, ino, fh, offset).await?, offset)),
                control::IOCTL_OWN_QUOTAS => Ok(vfs.own_quotas(caller, ino).await?.encode_length_delimited_to_vec()),
                control::IOCTL_PIECES => Ok(vfs.pieces(fh, offset).await?.encode_length_delimited_to_vec()),
                control::IOCTL_BEGIN_WALK => {
                    vfs.begin_walk(caller, fh, purpose.ok_or(FsErrno::Inval)?).await.map(|()| Vec::new())
                }
                control::IOCTL_WALK => Ok(vfs.continue_walk(fh, offset).await?.encode_length_delimited_to_vec()),
                control::IOCTL_IN_GROUP => Ok(u64::from(vfs.data().is_near_in_group()).to_le_bytes().to_vec()),
                control::IOCTL_REMOVE => {
                    let (count, is_done) =
                        match vfs.remove_tree(state.context(), caller, ino, name.ok_or(FsErrno::Inval)?).await {
                            // The last process of the mount has got to the end.
                            Err(ClientError::Refused(FsErrno::NoEnt)) if state.context().is_repeated() => (0, true),
                            removed => removed.map(|removed| (removed.count, removed.is_done))?,
                        };
                    Ok([count, u64::from(is_done)].map(u64::to_le_bytes).concat())
                }
                _ => Err(FsErrno::NoTty.into()),
            }
        };
        let done = |_: View, reply: ReplyIoctl, answer: Vec<u8>| reply.ioctl(0, &answer);
        let job = Job::new(Needs::Data, Footprint::through(Kind::Unordered, fh));
        self.run(job, Asked::new(request, "ioctl", ino), reply, work, done);
    }

    fn answer_relink(&self, request: &Request, new_parent: Ino, question: &[u8], reply: ReplyIoctl) {
        let Some(op) = control::name_in(question).and_then(|op| pb::RelinkOp::decode(op).ok()) else {
            return reply.error(Errno::EINVAL);
        };
        let (caller, op) = (self.caller(request), pb::RelinkOp { new_parent: new_parent.get(), ..op });
        let work = move |vfs: Arc<Vfs<M>>, state: Arc<RequestState>| async move {
            vfs.relink(state.context(), caller, op).await
        };
        let done = |_: View, reply: ReplyIoctl, (): ()| reply.ioctl(0, &[]);
        self.run(Needs::Data, Asked::new(request, "ioctl", new_parent), reply, work, done);
    }

    fn answer_totals(&self, request: &Request, ino: Ino, question: &[u8], reply: ReplyIoctl) {
        let Ok(ask) = pb::TotalsQuery::decode(control::name_in(question).unwrap_or_default()) else {
            return reply.error(Errno::EINVAL);
        };
        let (caller, ask) = (self.caller(request), pb::TotalsQuery { ino: ino.get(), ..ask });
        let work = move |vfs: Arc<Vfs<M>>, _| async move { vfs.totals(caller, ask).await };
        let done = |_: View, reply: ReplyIoctl, said: pb::TotalsReply| {
            reply.ioctl(0, &said.encode_length_delimited_to_vec());
        };
        self.run(Needs::Data, Asked::new(request, "ioctl", ino), reply, work, done);
    }

    fn answer_clone(&self, request: &Request, parent: Ino, question: &[u8], reply: ReplyIoctl) {
        let (caller, order) = (self.caller(request), control::CloneOrder::of(question));
        if !self.sources.take(Ino::new(order.source), order.proof, id_of(request)) {
            return reply.error(Errno::EXDEV);
        }
        let name = Bytes::copy_from_slice(control::name_in(question).unwrap_or_default());
        let op = pb::BeginCloneOp { ino: order.source, parent: parent.get(), name, read_only: order.read_only };
        let work = move |vfs: Arc<Vfs<M>>, state: Arc<RequestState>| async move {
            vfs.clone_tree(state.context(), caller, op, order.id).await
        };
        let done = |_: View, reply: ReplyIoctl, said: pb::CloneReply| {
            reply.ioctl(0, [said.id, said.count, said.is_whole.into()].map(u64::to_le_bytes).as_flattened());
        };
        self.run(Needs::Data, Asked::new(request, "ioctl", parent), reply, work, done);
    }
}
