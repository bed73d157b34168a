//! The client's own mutations. Their cache entries are invalidated before the operation is sent, and filled again from
//! its reply.
//!
//! Such a reply shows a state in the middle of its log entry, and another client's mutation may follow in that entry.
//! Queries and recalls with the same log index are therefore newer. So what the reply teaches is dated one index back.

use super::holes::{Written, last_range};
use super::{Answered, LINK_GROUPS, Leases, Listed, Name, State};
use bytes::Bytes;
use holdfast_proto::lease::{is_link_group, scope};
use holdfast_proto::pb::{self, FileKind, mutation};
use prost::Message;
use std::ops::Range;

/// What a name leads to after an operation.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum To {
    /// The inode that the operation makes.
    Made,
    /// 0: the name is gone.
    Ino(u64),
    Unknown,
}

/// A directory entry that an operation adds, replaces or removes.
#[derive(Debug)]
struct NameChange {
    parent: u64,
    name: Bytes,
    to: To,
}

/// An operation of this client that is under way. Until its outcome is known, what it may have changed is not cached.
#[derive(Debug)]
pub struct Changing {
    /// `State::epoch` when the operation began.
    epoch: u64,
    /// The directories and files that it may change.
    touched: Vec<u64>,
    /// Its entries in `State::blind_removals`.
    blind: Vec<u64>,
    names: Vec<NameChange>,
    /// Its reply is a `RemovedReply`.
    removes: bool,
    /// The last contiguous byte range that a commit writes.
    written: Range<u64>,
    /// Nothing is learnt from the answer. That of a repeated operation may tell what was true long ago.
    ignores_answer: bool,
}

impl Changing {
    pub fn repeat(&mut self) {
        self.ignores_answer = true;
    }

    /// The answer, with the attributes of what was made or changed, and others as `dirs`.
    fn decode(&self, reply: &Bytes) -> pb::EntryReply {
        if self.removes {
            let dirs = pb::RemovedReply::decode(reply.clone()).unwrap_or_default().attrs;
            return pb::EntryReply { dirs, ..Default::default() };
        }
        // The replies of all other operations begin like this one.
        pb::EntryReply::decode(reply.clone()).unwrap_or_default()
    }
}

/// An operation that is not sent yet. Whoever sends it takes `changing` out; otherwise it was never done.
#[derive(Debug)]
pub struct Unsent<'a> {
    leases: Option<&'a Leases>,
    pub changing: Option<Changing>,
}

impl<'a> Unsent<'a> {
    pub fn new(leases: Option<&'a Leases>, op: &mutation::Op) -> Unsent<'a> {
        Unsent::of(leases, leases.and_then(|leases| leases.changing(op)))
    }

    pub fn of(leases: Option<&'a Leases>, changing: Option<Changing>) -> Unsent<'a> {
        Unsent { leases, changing }
    }
}

impl Drop for Unsent<'_> {
    fn drop(&mut self) {
        if let (Some(leases), Some(changing)) = (self.leases, &self.changing) {
            leases.unchanged(changing);
        }
    }
}

impl Leases {
    /// Forgets what an operation changes that is about to be sent. None: it changes nothing that is cached here.
    pub fn changing(&self, op: &mutation::Op) -> Option<Changing> {
        let mut state = self.lock();
        let changing = state.invalidate_changed(op)?;
        for ino in &changing.touched {
            state.note_change(*ino, |change| change.in_flight += 1);
        }
        state.blind_removals.extend(&changing.blind);
        Some(changing)
    }

    /// Forgets directories with their files. What this client has done in them ahead of the cluster is sent next.
    pub fn changing_dirs(&self, dirs: &[u64]) -> Changing {
        let mut state = self.lock();
        for dir in dirs {
            state.invalidate_dir(*dir);
            state.note_change(*dir, |change| change.in_flight += 1);
        }
        let epoch = state.epoch;
        let touched = dirs.to_vec();
        let names = Vec::new();
        Changing { epoch, touched, blind: Vec::new(), names, removes: false, written: 0..0, ignores_answer: true }
    }

    /// The operation was done, or refused. Remembers what it made, if the directory is leased.
    pub fn changed(&self, changing: Changing, answered: &Answered) {
        let mut state = self.lock();
        let index = answered.log_index;
        if !state.end_change(&changing, index) {
            return;
        }
        let victims = state.invalidate_victims(&changing, answered);
        let before = index.saturating_sub(1);
        let reply = answered.reply.as_ref().ok().filter(|_| !changing.ignores_answer);
        let pb::EntryReply { attr, dirs: others, found_version, created } =
            reply.map(|reply| changing.decode(reply)).unwrap_or_default();
        for NameChange { parent, name, to } in &changing.names {
            let ino = match to {
                _ if reply.is_none() => None,
                To::Made => attr.map(|attr| attr.ino),
                To::Ino(0) => Some(0),
                // Another client may have replaced the source of a rename just before.
                To::Ino(ino) => {
                    let is_shown = attr.iter().chain(&others).any(|attr| attr.ino == *ino);
                    (is_shown || state.is_held_since(*ino, before)).then_some(*ino)
                }
                To::Unknown => None,
            };
            // Others may have changed since what was not leased yet.
            let is_leased = state.is_leased_since(*parent, before);
            let entry = ino.filter(|_| is_leased).map(|ino| Name { ino, log_index: before });
            if !entry.is_some_and(|entry| state.cache_dated_name(*parent, name, entry, index)) {
                state.names_are_unknown(*parent);
            }
            if let Some(made) = attr.filter(|attr| *to == To::Made && attr.kind() == FileKind::Directory) {
                let now = state.now;
                state.made.insert(made.ino, ());
                state.planner.leave_out(made.ino, now);
            }
        }
        let written = Written { range: changing.written, found_version };
        let is_new = created && changing.names.iter().any(|name| name.to == To::Made);
        let made = attr.map(|attr| attr.ino).filter(|ino| is_new && state.can_cache(*ino, before));
        let mut cached = Vec::new();
        for mut attr in attr.into_iter().chain(others) {
            // The leader counts the sender among those who cache an inode only if it did before, or has made it.
            let is_held = made == Some(attr.ino) || state.is_held_since(attr.ino, before);
            let is_leased = is_held && state.is_leased_since(scope(&attr), before);
            if state.holes.complete(&mut attr, &written) && is_leased && state.cache_attr(attr, index) {
                cached.push(attr.ino);
            }
        }
        if let Some(held) = made.filter(|ino| cached.contains(ino)).and_then(|ino| state.held_mut(ino)) {
            held.since = before;
        }
        // A file that gains or loses a name may now be under a lease that this client lacks.
        if !changing.names.is_empty() {
            for ino in changing.touched.iter().chain(&victims).filter(|ino| !cached.contains(ino)) {
                state.release(*ino);
            }
        }
    }

    /// The operation was never done.
    pub fn unchanged(&self, changing: &Changing) {
        let mut state = self.lock();
        if state.end_change(changing, 0) {
            changing.names.iter().for_each(|change| state.names_are_unknown(change.parent));
        }
    }

    /// A new session was opened at this log index. No operation of an older one can still be done.
    pub fn restart(&self, log_index: u64) {
        let mut state = self.lock();
        state.clear();
        state.changes.clear();
        state.blind_removals.clear();
        state.epoch += 1;
        state.log_index_min = state.log_index_min.max(log_index);
    }
}

impl State {
    /// The outcome is known. False: it belongs to an earlier session.
    fn end_change(&mut self, changing: &Changing, log_index: u64) -> bool {
        let counts = changing.epoch == self.epoch;
        for ino in changing.touched.iter().filter(|_| counts) {
            self.note_change(*ino, |change| {
                change.in_flight -= 1;
                change.log_index = change.log_index.max(log_index);
            });
        }
        for dir in changing.blind.iter().filter(|_| counts) {
            if let Some(at) = self.blind_removals.iter().position(|other| other == dir) {
                self.blind_removals.swap_remove(at);
            }
        }
        counts
    }

    /// Whether an own operation in flight may remove a name of this inode. Only its reply will tell.
    pub(super) fn may_be_losing_name(&self, attr: &pb::Attr) -> bool {
        self.blind_removals.iter().any(|dir| attr.parent == *dir || is_link_group(scope(attr)))
    }

    /// Forgets the attributes of the inodes that have lost a name, and returns those that the reply names.
    fn invalidate_victims(&mut self, changing: &Changing, answered: &Answered) -> Vec<u64> {
        if !changing.removes || (answered.reply.is_err() && !changing.ignores_answer) {
            return Vec::new();
        }
        let encoded = answered.reply.clone().ok().filter(|_| !changing.ignores_answer);
        let reply = encoded.and_then(|encoded| pb::RemovedReply::decode(encoded).ok()).unwrap_or_default();
        let named = reply.attrs.iter().map(|attr| attr.ino).chain([reply.ino]);
        let victims: Vec<u64> = named.filter(|ino| *ino != 0).collect();
        for ino in &victims {
            self.invalidate_attr(*ino);
            self.note_change(*ino, |change| change.log_index = change.log_index.max(answered.log_index));
        }
        // The reply to an exchange names nothing.
        if victims.is_empty() && !changing.blind.is_empty() {
            self.invalidate_children(&changing.blind);
            self.log_index_min = self.log_index_min.max(answered.log_index);
        }
        victims
    }

    /// Forgets the attributes of every inode that may have a name in one of these directories.
    fn invalidate_children(&mut self, parents: &[u64]) {
        for own in self.dirs.values_mut().filter_map(|dir| dir.own.as_mut()) {
            own.attr.take_if(|attr| parents.contains(&attr.parent));
        }
        let link_groups: Vec<u64> = self.dirs.keys().copied().filter(|scope| is_link_group(*scope)).collect();
        parents.iter().chain(&link_groups).for_each(|scope| self.evict(*scope));
    }

    fn names_are_unknown(&mut self, dir: u64) {
        if let Some(dir) = self.dirs.get_mut(&dir) {
            dir.listed = Listed::Some;
            dir.misses = 0;
        }
    }

    /// Forgets a name and what it leads to, in a directory that changes. Returns the inode (0: there is no such name),
    /// or None if it is unknown.
    fn invalidate_name(&mut self, parent: u64, name: &Bytes) -> Option<u64> {
        let ino = self.find(parent, name);
        self.invalidate_attr(parent);
        self.planner.leave_out(parent, self.now);
        self.resize(parent, |dir| dir.names.remove(name));
        ino.inspect(|ino| self.invalidate_attr(*ino))
    }

    /// Forgets what an operation may change.
    fn invalidate_changed(&mut self, op: &mutation::Op) -> Option<Changing> {
        use mutation::Op;
        let mut names = Vec::new();
        let removes = matches!(op, Op::Unlink(_) | Op::Rmdir(_) | Op::RemoveSnapshot(_) | Op::Rename(_));
        let mut blind = Vec::new();
        let mut written = 0..0;
        let touched = match op {
            Op::Create(pb::CreateOp { parent, name, .. })
            | Op::Mkdir(pb::MkdirOp { parent, name, .. })
            | Op::Mknod(pb::MknodOp { parent, name, .. })
            | Op::FinishClone(pb::FinishCloneOp { parent, name, .. })
            | Op::Symlink(pb::SymlinkOp { parent, name, .. }) => {
                self.invalidate_name(*parent, name);
                names.push(NameChange { parent: *parent, name: name.clone(), to: To::Made });
                vec![*parent]
            }
            Op::Unlink(pb::UnlinkOp { parent, name, .. })
            | Op::Rmdir(pb::RmdirOp { parent, name, .. })
            | Op::RemoveSnapshot(pb::RemoveSnapshotOp { parent, name }) => {
                names.push(NameChange { parent: *parent, name: name.clone(), to: To::Ino(0) });
                self.removed(&[(*parent, name)], &mut blind)
            }
            Op::UnlinkMany(op) => return Some(self.invalidate_unlinked(op)),
            Op::Rename(op) => {
                names.extend(self.moved(op));
                self.removed(&[(op.parent, &op.name), (op.new_parent, &op.new_name)], &mut blind)
            }
            Op::Link(pb::LinkOp { ino, new_parent, new_name, .. }) => {
                self.invalidate_name(*new_parent, new_name);
                names.push(NameChange { parent: *new_parent, name: new_name.clone(), to: To::Ino(*ino) });
                self.invalidate_attrs(&[*ino, *new_parent])
            }
            Op::Relink(op) => return Some(self.invalidate_relinked(op)),
            Op::Untrash(op) => return Some(self.invalidate_untrashed(op)),
            Op::CommitWrite(op) => {
                written = last_range(&op.slices);
                self.invalidate_attrs(&[op.ino])
            }
            // A new mode changes the ACL.
            Op::Setattr(pb::SetattrOp { ino, .. })
            | Op::SetXattr(pb::SetXattrOp { ino, .. })
            | Op::RemoveXattr(pb::RemoveXattrOp { ino, .. }) => {
                self.invalidate_xattrs(*ino);
                self.invalidate_attrs(&[*ino])
            }
            Op::Fallocate(pb::FallocateOp { ino, .. }) | Op::SetQuota(pb::SetQuotaOp { ino, .. }) => {
                self.invalidate_attrs(&[*ino])
            }
            Op::JoinQuota(op) => self.invalidate_attrs(&op.inos),
            Op::CopyFileRange(op) => self.invalidate_attrs(&[op.ino_in, op.ino_out]),
            Op::TouchAtimes(op) => self.invalidate_attrs(&op.reads.iter().map(|read| read.ino).collect::<Vec<_>>()),
            // These change neither names nor attributes of files that have a name.
            Op::SetLock(_) | Op::CancelLock(_) | Op::DropLocks(_) | Op::ReturnLocks(_) => return None,
            Op::RetakeLocks(_) | Op::Hold(_) | Op::Release(_) | Op::PurgeSlices(_) | Op::Pack(_) => return None,
            Op::OpenSession(_) | Op::CloseSession(_) | Op::FormatVolume(_) | Op::ConfigVolume(_) => return None,
            Op::BeginClone(_) | Op::ContinueClone(_) | Op::CancelClone(_) | Op::EvictTrash(_) => return None,
            Op::Tmpfile(_) | Op::Finish(_) | Op::TendChanges(_) | Op::RevokeKey(_) | Op::ReportLosses(_) => {
                return None;
            }
            Op::ChangeMachine(_) | Op::CreateToken(_) | Op::ChangeToken(_) | Op::TendTokens(_) => return None,
            Op::NoteCustody(_) | Op::Catalog(_) | Op::ReleaseSlices(_) | Op::AgeBackups(_) => return None,
            Op::NoteCheck(_) | Op::LeaseUpkeep(_) | Op::SetReplica(_) | Op::NoteReplica(_) => return None,
            // A mount does not send these.
            Op::Sweep(_) | Op::CountQuotas(_) | Op::CountTotals(_) | Op::Import(_) | Op::SetSource(_) => return None,
            Op::Reclaim(_) | Op::ExpireSessions(_) | Op::Repair(_) | Op::EmptyTrash(_) => return None,
            Op::Found(_) | Op::AddNode(_) | Op::RemoveNode(_) | Op::JoinNode(_) | Op::AdmitNode(_) => return None,
            Op::RaiseLevel(_) | Op::GrantAccess(_) | Op::RevokeAccess(_) | Op::EnforceAccess(_) => return None,
            Op::RestoreVolume(_) | Op::RemoveVolume(_) | Op::NoteBackup(_) | Op::Seize(_) => return None,
            // `changing_dirs` notes what its steps change.
            Op::Ahead(_) | Op::Own(_) => return None,
        };
        Some(Changing { epoch: self.epoch, touched, blind, names, removes, written, ignores_answer: false })
    }

    /// The operation may leave some of its names.
    fn invalidate_unlinked(&mut self, op: &pb::UnlinkManyOp) -> Changing {
        let mut blind = Vec::new();
        let mut touched = self.removed(&op.names.iter().map(|name| (op.parent, name)).collect::<Vec<_>>(), &mut blind);
        touched.sort_unstable();
        touched.dedup();
        let names =
            op.names.iter().map(|name| NameChange { parent: op.parent, name: name.clone(), to: To::Unknown }).collect();
        Changing { epoch: self.epoch, touched, blind, names, removes: true, written: 0..0, ignores_answer: true }
    }

    fn invalidate_relinked(&mut self, op: &pb::RelinkOp) -> Changing {
        let mut names = vec![NameChange { parent: op.new_parent, name: op.new_name.clone(), to: To::Unknown }];
        names.extend((op.hour != 0).then(|| NameChange { parent: op.hour, name: op.entry.clone(), to: To::Unknown }));
        self.invalidate_returned(&[op.ino], names)
    }

    fn invalidate_untrashed(&mut self, op: &pb::UntrashOp) -> Changing {
        let inos: Vec<u64> = op.entries.iter().map(|entry| entry.ino).collect();
        let name =
            |it: &pb::Returning| NameChange { parent: it.new_parent, name: it.new_name.clone(), to: To::Unknown };
        self.invalidate_returned(&inos, op.entries.iter().map(name).collect())
    }

    /// For inodes that may get these names back.
    fn invalidate_returned(&mut self, inos: &[u64], names: Vec<NameChange>) -> Changing {
        let mut touched = self.invalidate_attrs(inos);
        for NameChange { parent, name, .. } in &names {
            self.invalidate_name(*parent, name);
            touched.push(*parent);
        }
        touched.sort_unstable();
        touched.dedup();
        Changing {
            epoch: self.epoch,
            touched,
            blind: Vec::new(),
            names,
            removes: false,
            written: 0..0,
            ignores_answer: true,
        }
    }

    fn invalidate_attrs(&mut self, inos: &[u64]) -> Vec<u64> {
        inos.iter().for_each(|ino| self.invalidate_attr(*ino));
        inos.to_vec()
    }

    /// The names of a rename. It does nothing if both lead to one inode, so that must be known.
    fn moved(&self, op: &pb::RenameOp) -> [NameChange; 2] {
        let from = self.find(op.parent, &op.name);
        let to = self.find(op.new_parent, &op.new_name);
        let (old, new) = match (from, to) {
            (Some(moved), Some(replaced)) if moved != 0 && moved != replaced && op.flags == 0 => {
                (To::Ino(0), To::Ino(moved))
            }
            _ => (To::Unknown, To::Unknown),
        };
        [
            NameChange { parent: op.parent, name: op.name.clone(), to: old },
            NameChange { parent: op.new_parent, name: op.new_name.clone(), to: new },
        ]
    }

    /// For names that go away. Returns the directories and files that are touched. Adds the directories to `blind` in
    /// which the inode of such a name is unknown: it may be cached under another name, or by its number.
    fn removed(&mut self, names: &[(u64, &Bytes)], blind: &mut Vec<u64>) -> Vec<u64> {
        // Another client may point such a name to any linked file, which must not be cached again meanwhile.
        let mut touched = vec![LINK_GROUPS];
        for (parent, name) in names {
            touched.push(*parent);
            match self.invalidate_name(*parent, name) {
                Some(0) => {}
                Some(ino) => touched.push(ino),
                None if blind.contains(parent) => {}
                None => blind.push(*parent),
            }
        }
        touched
    }
}
