//! Questions: answers queries from one state, and changes nothing. The caller (rpc/requests/read_gate) has made sure
//! that the state is new enough.

use crate::apply::Verdict;
use crate::apply::context::{Ruling, Stop};
use crate::apply::sessions::access;
use crate::apply::tokens::holder::{self, Holder};
use crate::store::inode_record::Inode;
use crate::store::{KvRead, StoreError, read};
use holdfast_proto::op::{Sender, ask_sender};
use holdfast_proto::pb::query::Ask;
use holdfast_proto::{FsErrno, ROOT_INO, pb};
use prost::Message;

pub mod background;
pub mod backup_settings;
mod changes;
pub mod cut_off;
mod deleted_slices;
pub mod depends;
mod digests;
pub mod eviction;
mod follow;
mod get_lock;
mod get_xattr;
mod getattr;
mod group;
mod holes;
mod inline;
pub mod leased;
mod list_volumes;
mod list_xattr;
mod listings;
mod lock_wait;
mod lookup;
pub mod losses;
mod occupants;
mod open;
mod orphan_use;
pub mod owned;
pub mod path;
pub mod prefetch;
mod proxy;
mod quotas;
mod read_slices;
pub mod readable;
mod readdir;
mod readlink;
mod removals;
mod scan_slices;
pub mod shown;
mod source;
mod statfs;
mod tokens;
mod totals;
pub mod upkeep;
pub mod usage;
pub mod verify;
mod volume;
pub mod who;

pub use background::{SessionState, foreign_sessions, pending_work, reclaimable, sessions, volumes};

/// Decrypts the credentials of an object store, which the state has only encrypted.
pub type Unseal<'a> = &'a dyn Fn(&mut pb::Storage);

/// One state, as a session of one volume sees it.
pub(crate) struct View<'a> {
    kv: &'a dyn KvRead,
    volume: u32,
    /// The topmost directory that the caller may see.
    root: u64,
    unseal: Unseal<'a>,
    /// The session, if it is that of a token. It gets masked pieces.
    token_session: Option<u64>,
}

impl View<'_> {
    /// ESTALE where there is no such inode.
    fn inode(&self, ino: u64) -> Ruling<Inode> {
        Ok(read::inode(self.kv, self.volume, ino)?.ok_or(FsErrno::Stale)?)
    }

    /// ESTALE where there is no such inode, ENOTDIR where it is no directory.
    fn directory(&self, ino: u64) -> Ruling<Inode> {
        let inode = self.inode(ino)?;
        if inode.is_dir() { Ok(inode) } else { Err(FsErrno::NotDir.into()) }
    }
}

fn entry_reply(view: &View<'_>, inode: &Inode) -> Result<pb::EntryReply, StoreError> {
    Ok(pb::EntryReply { attr: Some(holes::attr(view, inode)?.0), ..Default::default() })
}

/// Answers one query.
///
/// # Errors
/// Storage or stored data is damaged: the node must stop.
pub fn answer(view: &dyn KvRead, query: &pb::Query) -> Result<Verdict, StoreError> {
    answer_with(view, query, &|_| {})
}

/// Like `answer`. Decrypts object store credentials.
///
/// # Errors
/// As `answer`.
pub fn answer_with(view: &dyn KvRead, query: &pb::Query, unseal: Unseal<'_>) -> Result<Verdict, StoreError> {
    match ask(view, query, unseal) {
        Ok(reply) => Ok(Verdict::Reply(reply.into())),
        Err(Stop::Refused(errno)) => Ok(Verdict::Refused(errno)),
        Err(Stop::Failed(code)) => Ok(Verdict::Failed(code)),
        Err(Stop::Store(error)) => Err(error),
    }
}

fn ask(kv: &dyn KvRead, query: &pb::Query, unseal: Unseal<'_>) -> Ruling<Vec<u8>> {
    let ask = query.ask.as_ref().ok_or(Stop::Failed(pb::FailureCode::Malformed))?;
    let (volume, root) = if ask_sender(ask) == Sender::Anyone {
        (0, ROOT_INO)
    } else {
        let session = read::session(kv, query.session)?.filter(|session| session.key == query.key);
        let session = session.ok_or(Stop::Failed(pb::FailureCode::SessionLost))?;
        access::check_ask(kv, (query.session, &session), ask)?;
        (session.volume, session.access.root)
    };
    let holder = match Holder::named(kv, &query.identity) {
        Ok(Some(_)) if !holder::may_ask(ask) => return Err(FsErrno::Access.into()),
        Err(Stop::Failed(_)) if ask_sender(ask) == Sender::Anyone => return Err(FsErrno::Access.into()),
        found => found?,
    };
    let view = View { kv, volume, root, unseal, token_session: holder.as_ref().map(|_| query.session) };
    let nobody = pb::Creds { uid: u32::MAX, gid: u32::MAX, groups: Vec::new() };
    let of_token = holder.as_ref().map(Holder::creds);
    let creds = of_token.as_ref().or(query.creds.as_ref()).unwrap_or(&nobody);
    Ok(match ask {
        Ask::Lookup(query) => lookup::answer(&view, query)?.encode_to_vec(),
        Ask::Getattr(query) => getattr::answer(&view, query)?.encode_to_vec(),
        Ask::Open(query) => open::answer(&view, query)?.encode_to_vec(),
        Ask::Readlink(query) => readlink::answer(&view, query)?.encode_to_vec(),
        Ask::Readdir(query) => readdir::answer(&view, query)?.encode_to_vec(),
        Ask::GetXattr(query) => get_xattr::answer(&view, creds, query)?.encode_to_vec(),
        Ask::ListXattr(query) => list_xattr::answer(&view, creds, query)?.encode_to_vec(),
        Ask::GetLock(lock) => get_lock::answer(&view, query.session, lock)?.encode_to_vec(),
        Ask::LockWait(wait) => lock_wait::answer(&view, query.session, wait)?.encode_to_vec(),
        Ask::Quotas(query) => quotas::answer(&view, query)?.encode_to_vec(),
        Ask::OwnQuotas(query) => quotas::own(&view, creds, query)?.encode_to_vec(),
        Ask::Who(ask) => who::answer(&view, query, ask)?.encode_to_vec(),
        Ask::Statfs(query) => statfs::answer(&view, creds, query)?.encode_to_vec(),
        Ask::ReadSlices(query) => read_slices::answer(&view, query)?.encode_to_vec(),
        Ask::OrphanUse(query) => orphan_use::answer(&view, query)?.encode_to_vec(),
        Ask::DeletedSlices(query) => deleted_slices::answer(&view, query)?.encode_to_vec(),
        Ask::Inline(query) => inline::answer(&view, query)?.encode_to_vec(),
        Ask::ScanSlices(query) => scan_slices::answer(&view, query)?.encode_to_vec(),
        Ask::Owned(ask) => owned::answer(&view, query.session, ask)?.encode_to_vec(),
        Ask::Source(query) => source::answer(&view, query)?.encode_to_vec(),
        Ask::Occupants(query) => occupants::answer(&view, query)?.encode_to_vec(),
        Ask::Totals(query) => totals::answer(&view, creds, query)?.encode_to_vec(),
        Ask::Group(ask) => group::answer(&view, query.session, ask)?.encode_to_vec(),
        Ask::Changes(query) => changes::answer(&view, query)?.encode_to_vec(),
        Ask::Follow(ask) => follow::answer(&view, query.session, ask)?.encode_to_vec(),
        Ask::Digests(query) => digests::answer(&view, creds, query)?.encode_to_vec(),
        Ask::Removals(query) => removals::answer(&view, creds, query)?.encode_to_vec(),
        Ask::Listings(ask) => listings::answer(&view, query.session, creds, ask)?.encode_to_vec(),
        // Its pages need leases, so the leader adds them with a `prefetch::Walk`.
        Ask::Prefetch(_) => pb::PrefetchReply::default().encode_to_vec(),
        Ask::Tokens(query) => tokens::answer(&view, query)?.encode_to_vec(),
        Ask::Proxy(query) => proxy::answer(&view, query)?.encode_to_vec(),
        Ask::Volume(ask) if let Some(holder) = holder => volume::for_token(&view, holder.0, ask)?.encode_to_vec(),
        Ask::Volume(ask) => volume::answer(&view, &query.identity, ask)?.encode_to_vec(),
        Ask::ListVolumes(_) => list_volumes::answer(&view, &query.identity)?.encode_to_vec(),
    })
}
