//! Pure: the names and inodes that an operation is about.

use crate::pb::mutation::Op;
use bytes::Bytes;

/// A name in a directory, or an inode.
pub type Place<'a> = (u64, Option<&'a Bytes>);

/// Empty for operations that are not about single files.
pub fn places(op: &Op) -> Vec<Place<'_>> {
    match op {
        Op::Create(op) => vec![(op.parent, Some(&op.name))],
        Op::Mkdir(op) => vec![(op.parent, Some(&op.name))],
        Op::Mknod(op) => vec![(op.parent, Some(&op.name))],
        Op::Symlink(op) => vec![(op.parent, Some(&op.name))],
        Op::Unlink(op) => vec![(op.parent, Some(&op.name))],
        Op::UnlinkMany(op) => op.names.iter().map(|name| (op.parent, Some(name))).collect(),
        Op::Rmdir(op) => vec![(op.parent, Some(&op.name))],
        Op::Link(op) => vec![(op.ino, None), (op.new_parent, Some(&op.new_name))],
        Op::Relink(op) => vec![(op.ino, None), (op.new_parent, Some(&op.new_name))],
        Op::Untrash(op) => {
            op.entries.iter().flat_map(|it| [(it.ino, None), (it.new_parent, Some(&it.new_name))]).collect()
        }
        Op::Rename(op) => vec![(op.parent, Some(&op.name)), (op.new_parent, Some(&op.new_name))],
        Op::Setattr(op) => vec![(op.ino, None)],
        Op::CommitWrite(op) => vec![(op.ino, None)],
        Op::Fallocate(op) => vec![(op.ino, None)],
        Op::CopyFileRange(op) => vec![(op.ino_in, None), (op.ino_out, None)],
        Op::SetXattr(op) => vec![(op.ino, None)],
        Op::RemoveXattr(op) => vec![(op.ino, None)],
        Op::SetQuota(op) => vec![(op.ino, None)],
        Op::JoinQuota(op) => op.inos.iter().map(|ino| (*ino, None)).collect(),
        Op::TouchAtimes(op) => op.reads.iter().map(|read| (read.ino, None)).collect(),
        Op::SetLock(op) => vec![(op.ino, None)],
        Op::RetakeLocks(op) => vec![(op.ino, None)],
        Op::Tmpfile(op) => vec![(op.parent, None)],
        Op::Finish(op) => op.files.iter().map(|file| (file.ino, None)).collect(),
        Op::Own(op) => vec![(op.ino, None)],
        Op::Import(op) => vec![(op.top, None)],
        Op::BeginClone(op) => vec![(op.ino, None), (op.parent, Some(&op.name))],
        Op::FinishClone(op) => vec![(op.parent, Some(&op.name))],
        Op::RemoveSnapshot(op) => vec![(op.parent, Some(&op.name))],
        // They change nothing that has a path.
        Op::ContinueClone(_) | Op::CancelClone(_) | Op::Sweep(_) => Vec::new(),
        Op::NoteCustody(_) => Vec::new(),
        Op::Catalog(_) | Op::ReleaseSlices(_) | Op::AgeBackups(_) | Op::EvictTrash(_) => Vec::new(),
        Op::NoteCheck(_) | Op::LeaseUpkeep(_) | Op::SetReplica(_) | Op::NoteReplica(_) => Vec::new(),
        Op::CountQuotas(_) | Op::CountTotals(_) | Op::TendChanges(_) => Vec::new(),
        // They only give up what a session has.
        Op::CancelLock(_) | Op::DropLocks(_) | Op::ReturnLocks(_) | Op::Hold(_) | Op::Release(_) => Vec::new(),
        // They change neither names nor attributes.
        Op::PurgeSlices(_) | Op::Pack(_) | Op::ReportLosses(_) => Vec::new(),
        // Each of its steps has its own.
        Op::Ahead(_) => Vec::new(),
        Op::OpenSession(_) | Op::CloseSession(_) | Op::ExpireSessions(_) | Op::Seize(_) => Vec::new(),
        Op::Reclaim(_) | Op::EmptyTrash(_) | Op::Repair(_) => Vec::new(),
        Op::FormatVolume(_) | Op::ConfigVolume(_) | Op::RestoreVolume(_) | Op::RemoveVolume(_) => Vec::new(),
        Op::NoteBackup(_) | Op::GrantAccess(_) | Op::RevokeAccess(_) | Op::EnforceAccess(_) => Vec::new(),
        Op::RevokeKey(_) | Op::ChangeMachine(_) => Vec::new(),
        Op::CreateToken(_) | Op::ChangeToken(_) | Op::TendTokens(_) => Vec::new(),
        Op::Found(_) | Op::AddNode(_) | Op::RemoveNode(_) | Op::JoinNode(_) | Op::AdmitNode(_) => Vec::new(),
        Op::RaiseLevel(_) | Op::SetSource(_) => Vec::new(),
    }
}
