//! Group: who may be a member of a cache group, and who may use one. The leader adds the members, from its memory.

use super::View;
use crate::apply::context::Ruling;
use crate::apply::sessions::access;
use crate::store::{machine_record, read, revocation_record};
use holdfast_daemon::credentials::certificate::Identity;
use holdfast_proto::pb::GroupRight;
use holdfast_proto::pb::group_query::About;
use holdfast_proto::{FsErrno, ROOT_INO, limits, pb};

/// A member that serves or leaves is in the reply, with what the cluster knows of it.
pub fn answer(view: &View<'_>, session: u64, query: &pb::GroupQuery) -> Ruling<pb::GroupReply> {
    let about = query.about.as_ref().filter(|_| limits::volume_name_ok(&query.group)).ok_or(FsErrno::Inval)?;
    let mut reply = pb::GroupReply::default();
    match about {
        About::Members(_) => {}
        About::Serves(member) | About::Leaves(member) => {
            let pb::SessionInfo { identity, host, .. } = member_session(view, session)?;
            if !limits::group_address_ok(&member.address) {
                return Err(FsErrno::Inval.into());
            }
            reply.members.push(pb::GroupMember { identity, host, ..member.clone() });
            reply.revocations = revocation_record::version(view.kv)?;
        }
        About::Reader(identity) => {
            member_session(view, session)?;
            reply.set_right(match access::of(view.kv, identity, &read::settings(view.kv, view.volume)?.name)? {
                None => GroupRight::None,
                Some(_) if machine_record::is_refused(view.kv, identity, &query.reader_key_id)? => GroupRight::None,
                Some(access) if access.root != ROOT_INO => GroupRight::Directory,
                Some(access) if access.read_only => GroupRight::Read,
                Some(_) => GroupRight::Write,
            });
        }
    }
    Ok(reply)
}

/// Readers believe a member. So it needs a certificate that says so, where there are certificates.
fn member_session(view: &View<'_>, session: u64) -> Ruling<pb::SessionInfo> {
    let info = read::session_details(view.kv, session)?.ok_or(FsErrno::Access)?.info;
    let may_serve = info.identity.is_empty() || Identity::parse(&info.identity).is_some_and(|own| own.serves_cache());
    if may_serve && view.root == ROOT_INO { Ok(info) } else { Err(FsErrno::Access.into()) }
}
