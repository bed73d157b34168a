//! Ioctls: decodes the request of a command, checks its proofs, and replies in pages.
//!
//! Invariant: no request is served before `check_proofs` has passed it.

use super::call::{Asked, Ioctl};
use super::command::Command;
use super::drive::Needs;
use super::job::Job;
use super::repeats::id_of;
use super::view::View;
use super::{Adapter, flags};
use crate::control;
use crate::control::requests::{Permit, Source, proofs_for};
use fuser::{Errno, ReplyIoctl, Request};
use holdfast_common::Ino;
use holdfast_proto::pb;
use holdfast_proto::pb::control_reply::Answer;
use holdfast_proto::pb::control_request::Ask;
use holdfast_vfs::abandoned::{Footprint, Kind};
use holdfast_vfs::{Fh, RequestState, Vfs};
use prost::Message;
use std::sync::Arc;

impl Adapter {
    pub(super) fn answer_ioctl(&self, request: &Request, ioctl: Ioctl<'_>, reply: ReplyIoctl) {
        let Ioctl { ino, fh, command, question, .. } = ioctl;
        if let Some(interface) = flags::interface_of(command) {
            return self.answer_flags(request, interface, ioctl, reply);
        }
        let asked = Asked::new(request, "ioctl", ino);
        if command != control::IOCTL {
            return self.refuse_ioctl(asked, reply, Errno::ENOTTY);
        }
        let Ok(pb::ControlRequest { permit, source, ask }) = Message::decode_length_delimited(question) else {
            return self.refuse_ioctl(asked, reply, Errno::EINVAL);
        };
        // The request of a newer command is a field that this program does not know.
        let Some(ask) = ask else { return self.refuse_ioctl(asked, reply, Errno::ENOTTY) };
        let source = match self.check_proofs(asked, &ask, permit, source) {
            Ok(source) => source,
            Err(errno) => return self.refuse_ioctl(asked, reply, errno),
        };
        match ask {
            Ask::NextPage(next) => match self.long_replies.next_page(fh, next) {
                Some(page) => send_page(reply, &page),
                None => reply.error(Errno::ESTALE),
            },
            Ask::ProveOpen(pb::ProveOpenRequest { number }) => {
                self.sources.give(ino, number);
                let proof = pb::OpenProof { ino: ino.get(), number };
                self.sender(fh)(self.view, reply, Answer::Proof(proof));
            }
            ask => self.serve_command(asked, fh, source, ask, reply),
        }
    }

    /// Uses up the proofs that a request needs. Returns the inode of its source, if it has one.
    ///
    /// # Errors
    /// EPERM: there is no such permit. EXDEV: this mount has given no such proof of an open file.
    fn check_proofs(
        &self,
        asked: Asked<'_>,
        ask: &Ask,
        permit: u64,
        source: Option<pb::OpenProof>,
    ) -> Result<Option<Ino>, Errno> {
        let needed = proofs_for(ask);
        let request_id = id_of(asked.request);
        if needed.permit == Permit::Required && !self.permits.take(asked.ino, permit, request_id) {
            return Err(Errno::EPERM);
        }
        match (needed.source, source) {
            (Source::Unused, _) | (Source::Optional, None) => Ok(None),
            (_, Some(proof)) if self.sources.take(Ino::new(proof.ino), proof.number, request_id) => {
                Ok(Some(Ino::new(proof.ino)))
            }
            _ => Err(Errno::EXDEV),
        }
    }

    fn serve_command(&self, asked: Asked<'_>, fh: Fh, source: Option<Ino>, ask: Ask, reply: ReplyIoctl) {
        let job = match ask {
            // These use only the inode, and not the open file.
            Ask::CloneTree(_) | Ask::Relink(_) | Ask::Untrash(_) | Ask::Totals(_) => Job::from(Needs::Data),
            _ => Job::new(Needs::Data, Footprint::through(Kind::Unordered, fh)),
        };
        let caller = self.caller(asked.request);
        let ino = asked.ino;
        let view = self.view;
        let work = move |vfs: Arc<Vfs>, state: Arc<RequestState>| async move {
            Command { vfs: &vfs, cx: state.context(), view, caller, ino, fh, source }.serve(ask).await
        };
        self.run(job, asked, reply, work, self.sender(fh));
    }

    /// Replies with the first page of an answer.
    fn sender(&self, fh: Fh) -> impl FnOnce(View, ReplyIoctl, Answer) + Send + use<> {
        let long_replies = self.long_replies.clone();
        move |_, reply, answer| {
            let encoded = pb::ControlReply { answer: Some(answer) }.encode_to_vec();
            send_page(reply, &long_replies.first_page(fh, encoded.into()));
        }
    }

    fn refuse_ioctl(&self, asked: Asked<'_>, reply: ReplyIoctl, errno: Errno) {
        self.begin(asked).end(Some(errno));
        reply.error(errno);
    }
}

fn send_page(reply: ReplyIoctl, page: &pb::ControlPage) {
    reply.ioctl(0, &page.encode_length_delimited_to_vec());
}
