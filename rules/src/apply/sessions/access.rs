//! Access control: what a certificate's owner may do by the cluster's grants, and what a session may do by its record.
//!
//! - Until grants are enforced, the cluster is open: every certificate of its authority may do everything.
//! - Nodes and administrators may always do everything. A node has the whole state anyway.
//! - A client may do what it is granted in the volume. Without such a grant, its grant for all volumes counts.
//! - A monitor may only read metrics.
//! - A token opens its directory while it is live, whether or not grants are enforced.
//!
#![doc = include_str!("access.md")]

use super::reach::{Reach, reaches};
use crate::apply::budget::Budget;
use crate::apply::context::Ruling;
use crate::apply::tree::home;
use crate::store::records::{Access, Session, Settings};
use crate::store::{KvRead, StoreError, keys, read, token_record};
use holdfast_daemon::credentials::certificate::{Identity, Role};
use holdfast_daemon::credentials::token;
use holdfast_proto::op::{Impact, op_impact};
use holdfast_proto::pb::{mutation::Op, query::Ask};
use holdfast_proto::{FsErrno, ROOT_INO, limits, pb};

pub const ALL: Access = Access { root: ROOT_INO, read_only: false };

/// Whether everybody may do everything, because grants are not enforced.
pub fn is_open(view: &dyn KvRead) -> Result<bool, StoreError> {
    Ok(view.get(&keys::closed())?.is_none())
}

/// Who asks, as far as the rules differ.
enum Who {
    /// A node or an administrator.
    Trusted,
    /// By name. Empty without TLS, which proves no name.
    Client(String),
    Monitor,
    /// By id.
    Token(String),
    /// An identity that this version does not understand.
    Nobody,
}

fn who(identity: &str) -> Who {
    match Identity::parse(identity) {
        Some(Identity { role: Role::Node | Role::Admin, .. }) => Who::Trusted,
        Some(Identity { role: Role::Client, name }) => Who::Client(name),
        Some(Identity { role: Role::Monitor, .. }) => Who::Monitor,
        None if identity.is_empty() => Who::Client(String::new()),
        None => token::id_in(identity).map_or(Who::Nobody, |id| Who::Token(id.to_owned())),
    }
}

/// Whether `identity` may change the cluster, its volumes and its grants.
pub fn may_administer(view: &dyn KvRead, identity: &str) -> Result<bool, StoreError> {
    match who(identity) {
        Who::Trusted => Ok(true),
        Who::Client(name) => Ok(is_open(view)? || read::grant(view, &name, "")?.is_some_and(|grant| grant.admin)),
        Who::Monitor | Who::Token(_) | Who::Nobody => Ok(false),
    }
}

/// Whether `identity` may read the nodes' metrics, which contain names of volumes.
pub fn may_monitor(view: &dyn KvRead, identity: &str) -> Result<bool, StoreError> {
    Ok(matches!(who(identity), Who::Monitor) || may_administer(view, identity)?)
}

/// What `identity` may do in a volume. None: nothing.
pub fn of(view: &dyn KvRead, identity: &str, volume: &str) -> Result<Option<Access>, StoreError> {
    match who(identity) {
        Who::Client(_) if is_open(view)? => Ok(Some(ALL)),
        _ => granted(view, identity, volume),
    }
}

/// What `identity` may do in a volume once grants are enforced. None: nothing.
pub fn granted(view: &dyn KvRead, identity: &str, volume: &str) -> Result<Option<Access>, StoreError> {
    match who(identity) {
        Who::Trusted => return Ok(Some(ALL)),
        Who::Token(id) => return of_token(view, &id, volume),
        Who::Client(_) | Who::Monitor | Who::Nobody => {}
    }
    let granted = grant_of(view, identity, volume)?;
    let (Some(granted), Some(volume)) = (granted, read::volume_named(view, volume)?) else { return Ok(None) };
    let root = find(view, volume, &granted.path)?.ok();
    Ok(root.map(|root| Access { root, read_only: granted.read_only }))
}

fn of_token(view: &dyn KvRead, id: &str, volume: &str) -> Result<Option<Access>, StoreError> {
    let volume = read::volume_named(view, volume)?;
    let token =
        token_record::find(view, id)?.filter(|token| token_record::is_live(token) && Some(token.volume) == volume);
    Ok(token.map(|token| Access { root: token.root, read_only: token.capacity_bytes == 0 }))
}

/// Whether `proxy` may send requests in the name of a token. An id is no secret, so the proxy must be able to do by
/// itself all that any token of that volume can.
pub fn may_speak_for(view: &dyn KvRead, proxy: &Identity, id: &str) -> Result<bool, StoreError> {
    let Some(token) = token_record::find(view, id)?.filter(token_record::is_live) else { return Ok(false) };
    let Some(volume) = read::record::<Settings>(view, &keys::settings(token.volume))? else { return Ok(false) };
    Ok(token::proxy_host(proxy).is_some() && of(view, &proxy.to_string(), &volume.0.name)? == Some(ALL))
}

/// The grant that counts for a client in a volume.
fn grant_of(view: &dyn KvRead, identity: &str, volume: &str) -> Result<Option<pb::Grant>, StoreError> {
    let Who::Client(client) = who(identity) else { return Ok(None) };
    match read::grant(view, &client, volume)? {
        None => read::grant(view, &client, ""),
        own => Ok(own),
    }
}

/// Path of the directory to which a client is limited in a volume. Empty: it is not.
pub fn path_of(view: &dyn KvRead, identity: &str, volume: &str) -> Result<String, StoreError> {
    let granted = if is_open(view)? { None } else { grant_of(view, identity, volume)? };
    Ok(granted.map(|granted| granted.path).unwrap_or_default())
}

/// Why a client has no access to a volume: ENOTDIR if it has a grant, but not the directory that the grant names.
pub fn refusal(view: &dyn KvRead, identity: &str, volume: &str) -> Result<FsErrno, StoreError> {
    let granted = grant_of(view, identity, volume)?;
    if granted.as_ref().is_some_and(|granted| granted.admin) {
        // An administrator must learn that a name is free, to format, load or restore.
        return Ok(FsErrno::NoEnt);
    }
    let is_lost = granted.is_some() && read::volume_named(view, volume)?.is_some();
    Ok(if is_lost { FsErrno::NotDir } else { FsErrno::Access })
}

/// Says why a grant gives nothing now: its directory is not there. A grant for all volumes may fit some of them.
pub fn misses_directory(view: &dyn KvRead, grant: &pb::Grant) -> Result<Option<String>, StoreError> {
    let pb::Grant { volume, path, .. } = grant;
    if volume.is_empty() || path.is_empty() {
        return Ok(None);
    }
    let Some(id) = read::volume_named(view, volume)? else {
        return Ok(Some(format!("there is no volume \"{volume}\"")));
    };
    Ok(find(view, id, path)?.err().map(|part| format!("\"{part}\" is no directory of the volume \"{volume}\"")))
}

/// Inode of the directory at a path. Err: the first part of the path that is no directory.
fn find(view: &dyn KvRead, volume: u32, path: &str) -> Result<Result<u64, String>, StoreError> {
    let (mut ino, mut part) = (ROOT_INO, String::new());
    for name in path.split('/').filter(|name| !name.is_empty()) {
        part = format!("{part}/{name}");
        match read::dentry(view, volume, ino, name.as_bytes())? {
            Some(dentry) if dentry.kind == pb::FileKind::Directory => ino = dentry.ino,
            _ => return Ok(Err(part)),
        }
    }
    Ok(Ok(ino))
}

/// EINVAL for a grant with a bad name or path, or for an administrator's grant that is limited to a part.
pub fn check_grant(grant: &pb::Grant) -> Ruling<()> {
    let path_ok = grant.path.len() <= limits::SYMLINK_BYTES_MAX
        && grant.path.split('/').all(|name| name != "." && name != ".." && !name.contains('\0'));
    let volume_ok = grant.volume.is_empty() || limits::volume_name_ok(&grant.volume);
    // An administrator could grant himself the rest.
    let admin_ok = !grant.admin || (grant.volume.is_empty() && grant.path.is_empty() && !grant.read_only);
    let sound = Identity::new(Role::Client, &grant.client).is_ok() && path_ok && volume_ok && admin_ok;
    if sound { Ok(()) } else { Err(FsErrno::Inval.into()) }
}

fn check_reaches(inos: &[u64], mut reaches: impl FnMut(u64) -> Ruling<bool>) -> Ruling<()> {
    for ino in inos.iter().filter(|ino| **ino != 0) {
        if !reaches(*ino)? {
            return Err(FsErrno::Access.into());
        }
    }
    Ok(())
}

/// Refuses an operation with EROFS or EACCES where the session may not do it.
pub fn check_op(view: &dyn KvRead, session: (u64, &Session), op: &Op, budget: &mut Budget) -> Ruling<()> {
    let mut reach = Reach::of(session);
    check_op_by(session.1.access, op, |ino| reach.has(view, ino, budget))
}

/// The same with another way to tell whether the session may use an inode.
pub(super) fn check_op_by(
    Access { root, read_only }: Access,
    op: &Op,
    mut reaches: impl FnMut(u64) -> Ruling<bool>,
) -> Ruling<()> {
    if read_only && op_impact(op) != Impact::Keeps {
        return Err(FsErrno::ROFs.into());
    }
    if root == ROOT_INO {
        return Ok(());
    }
    let mut check = |inos: &[u64]| check_reaches(inos, &mut reaches);
    match op {
        Op::Create(op) => check(&[op.parent]),
        Op::Mkdir(op) => check(&[op.parent]),
        Op::Tmpfile(op) => check(&[op.parent]),
        Op::Finish(op) => op.files.iter().try_for_each(|file| check(&[file.ino])),
        Op::SetReplica(_) | Op::NoteReplica(_) | Op::NoteCustody(_) => denied(),
        Op::Catalog(_) | Op::ReleaseSlices(_) | Op::AgeBackups(_) | Op::EvictTrash(_) => denied(),
        Op::TendChanges(_) | Op::NoteCheck(_) | Op::LeaseUpkeep(_) => denied(),
        Op::Mknod(op) => check(&[op.parent]),
        Op::Symlink(op) => check(&[op.parent]),
        Op::Unlink(op) => check(&[op.parent]),
        Op::UnlinkMany(op) => check(&[op.parent]),
        Op::Rmdir(op) => check(&[op.parent]),
        Op::Link(op) => check(&[op.ino, op.new_parent]),
        Op::Rename(op) => check(&[op.parent, op.new_parent]),
        Op::Setattr(op) => check(&[op.ino]),
        Op::CommitWrite(op) => check(&[op.ino]),
        Op::Fallocate(op) => check(&[op.ino]),
        Op::CopyFileRange(op) => check(&[op.ino_in, op.ino_out]),
        Op::SetXattr(op) => check(&[op.ino]),
        Op::RemoveXattr(op) => check(&[op.ino]),
        Op::SetLock(op) => check(&[op.ino]),
        Op::RetakeLocks(op) => check(&[op.ino]),
        Op::TouchAtimes(op) => op.reads.iter().try_for_each(|read| check(&[read.ino])),
        // These only give up what the session has, except for a question. ops/hold checks each inode itself.
        Op::DropLocks(op) if op.owners.is_empty() => check(&[op.ino]),
        Op::CancelLock(_) | Op::DropLocks(_) | Op::ReturnLocks(_) => Ok(()),
        Op::Hold(_) | Op::Release(_) | Op::CloseSession(_) => Ok(()),
        // ops/report_losses checks each file itself, because some may be gone.
        Op::ReportLosses(_) => Ok(()),
        Op::Own(op) => check(&[op.ino]),
        Op::BeginClone(op) => check(&[op.ino, op.parent]),
        Op::FinishClone(op) => check(&[op.parent]),
        Op::RemoveSnapshot(op) => check(&[op.parent]),
        // Only for a clone that the session has begun.
        Op::ContinueClone(_) | Op::CancelClone(_) => Ok(()),
        // Each step needs a permit of its own.
        Op::Ahead(_) => Ok(()),
        // The pieces of a file follow each other.
        Op::Pack(op) => {
            let mut inos: Vec<u64> = op.pieces.iter().map(|piece| piece.key.unwrap_or_default().ino).collect();
            inos.dedup();
            check(&inos)
        }
        // The whole volume.
        Op::PurgeSlices(_) | Op::SetQuota(_) | Op::JoinQuota(_) | Op::Relink(_) | Op::Untrash(_) => denied(),
        Op::CreateToken(_) | Op::ChangeToken(_) => denied(),
        // It could name any object of a source.
        Op::Import(_) | Op::SetSource(_) => denied(),
        // No session sends these (holdfast_proto::op).
        Op::OpenSession(_) | Op::ExpireSessions(_) | Op::Reclaim(_) | Op::EmptyTrash(_) | Op::Repair(_) => denied(),
        Op::FormatVolume(_) | Op::ConfigVolume(_) | Op::RestoreVolume(_) | Op::RemoveVolume(_) => denied(),
        Op::Found(_) | Op::AddNode(_) | Op::RemoveNode(_) | Op::JoinNode(_) | Op::AdmitNode(_) => denied(),
        Op::RaiseLevel(_) | Op::Seize(_) | Op::Sweep(_) | Op::CountQuotas(_) | Op::CountTotals(_) => denied(),
        Op::GrantAccess(_) | Op::RevokeAccess(_) | Op::EnforceAccess(_) | Op::NoteBackup(_) => denied(),
        Op::RevokeKey(_) | Op::ChangeMachine(_) | Op::TendTokens(_) => denied(),
    }
}

fn denied() -> Ruling<()> {
    Err(FsErrno::Access.into())
}

/// Refuses a question with EACCES where the session may not see the answer.
pub(crate) fn check_ask(view: &dyn KvRead, session: (u64, &Session), ask: &Ask) -> Ruling<()> {
    if session.1.access.root == ROOT_INO {
        return Ok(());
    }
    let ino = match ask {
        Ask::Lookup(ask) => ask.parent,
        Ask::Getattr(ask) => ask.ino,
        Ask::Open(ask) => ask.ino,
        Ask::OrphanUse(ask) => ask.ino,
        Ask::Readlink(ask) => ask.ino,
        Ask::Readdir(ask) => ask.ino,
        Ask::GetXattr(ask) => ask.ino,
        Ask::ListXattr(ask) => ask.ino,
        Ask::GetLock(ask) => ask.ino,
        Ask::ReadSlices(ask) => ask.ino,
        Ask::Statfs(ask) => ask.ino,
        Ask::OwnQuotas(ask) => ask.ino,
        Ask::Who(ask) => ask.ino,
        Ask::Totals(ask) => ask.ino,
        Ask::Digests(ask) => ask.ino,
        // query/listings.rs checks the others.
        Ask::Listings(ask) => ask.starts.first().map_or(0, |start| start.ino),
        Ask::Changes(ask) => ask.root,
        // query/follow.rs checks each file, and query/prefetch.rs each directory.
        Ask::LockWait(_) | Ask::Group(_) | Ask::Follow(_) | Ask::Prefetch(_) => 0,
        Ask::Owned(ask) => ask.ino,
        Ask::ScanSlices(ask) if ask.ino != 0 => ask.ino,
        Ask::Source(ask) if ask.ino != 0 => ask.ino,
        Ask::Source(_) | Ask::Occupants(_) | Ask::Removals(_) => return denied(),
        // These show the whole volume, or the cluster.
        Ask::DeletedSlices(_) | Ask::Quotas(_) | Ask::Inline(_) | Ask::ScanSlices(_) => return denied(),
        Ask::Volume(_) | Ask::ListVolumes(_) | Ask::Tokens(_) | Ask::Proxy(_) => return denied(),
    };
    check_reaches(&[ino, parent_shown(view, session.1, ask)?], |ino| reaches(view, session, ino))
}

/// The directory that a lookup of ".." shows. A removed directory stays usable while it is open, even if its former
/// parent has left the grant. 0 for other questions.
fn parent_shown(view: &dyn KvRead, session: &Session, ask: &Ask) -> Result<u64, StoreError> {
    match ask {
        Ask::Lookup(ask) if ask.name == ".." && ask.parent != session.access.root => {
            let dir = read::inode(view, session.volume, ask.parent)?.filter(|inode| inode.is_dir());
            Ok(dir.map_or(0, |dir| home::last(&dir)))
        }
        _ => Ok(0),
    }
}

#[cfg(test)]
#[path = "access_test.rs"]
mod tests;
