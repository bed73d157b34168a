//! What a user is told before a run changes anything, and what needs her word also in a script.

use crate::cli::owner::user_name;
use holdfast_admin::time;
use holdfast_daemon::text::counted::counted;
use holdfast_daemon::text::printable::AsPrintable;
use holdfast_fuse::control;
use holdfast_proto::pb;
use holdfast_trees::files::{path_below, patiently};
use holdfast_trees::undo::attributes::User;
use holdfast_trees::undo::past::Past;
use holdfast_trees::undo::plan::{Action, Item, foreign_inodes};
use holdfast_trees::undo::tree::{Tree, in_parallel};
use std::collections::{BTreeSet, HashSet};
use std::fs::{self, Metadata};
use std::io;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::sync::OnceLock;
use std::time::UNIX_EPOCH;

/// So many owners or files are named.
const NAMED_MAX: usize = 5;

/// The first plan of a run.
pub struct Proposal<'a> {
    pub past: &'a Past,
    pub tree: &'a Tree,
    pub user: &'a User,
    pub items: &'a [Item],
    /// Of each item's inode in the present.
    pub statuses: &'a [Option<Metadata>],
    /// The top, resolved and as the user has named it.
    pub top: &'a Path,
    pub shown: &'a Path,
}

fn some_of(names: impl IntoIterator<Item = String>) -> String {
    let names: Vec<String> = names.into_iter().take(NAMED_MAX + 1).collect();
    let more = if names.len() > NAMED_MAX { " and more" } else { "" };
    format!("{}{more}", names[..names.len().min(NAMED_MAX)].join(", "))
}

impl Proposal<'_> {
    /// The inodes of the present that change or go. One that only gets another name is not among them.
    fn affected(&self) -> Vec<(&Item, &Metadata)> {
        let of_past: HashSet<_> = self.items.iter().filter_map(|item| item.past.as_ref()).map(version).collect();
        let is_affected = |item: &Item| match (item.action, &item.live) {
            (Action::Keep | Action::Stay, _) | (_, None) => false,
            (Action::Adjust, _) if item.what == ["mtime"] && holdfast_trees::undo::plan::is_dir(&item.live) => false,
            (Action::Remove | Action::Write | Action::Link(_), Some(live)) => !of_past.contains(&version(live)),
            _ => true,
        };
        let both = self.items.iter().zip(self.statuses).filter(|(item, _)| is_affected(item));
        both.filter_map(|(item, status)| Some((item, status.as_ref()?))).collect()
    }

    fn other_owners(&self) -> Option<String> {
        let owners: BTreeSet<u32> = self.affected().iter().map(|(_, status)| status.uid()).collect();
        let mut others = owners.into_iter().filter(|uid| *uid != self.user.uid).peekable();
        others.peek()?;
        Some(some_of(others.map(|uid| user_name(uid).unwrap_or_else(|| format!("user {uid}")))))
    }

    /// One line with the true moment, and the number of files that come back, change and go.
    pub fn summary(&self) -> String {
        let affected = self.affected();
        let changed: HashSet<&Path> = affected.iter().map(|(item, _)| &*item.path).collect();
        let comes_back =
            |item: &&Item| matches!(item.action, Action::Write | Action::Link(_)) && !changed.contains(&*item.path);
        let back_count = self.items.iter().filter(comes_back).count();
        let gone_count = affected.iter().filter(|(item, _)| item.past.is_none()).count();
        let changed_count = affected.len() - gone_count;
        let owners = self.other_owners().map(|owners| format!(", among them files of {owners}")).unwrap_or_default();
        let state = if self.past.is_snapshot { "in the snapshot of" } else { "at" };
        format!(
            "{} will be as it was {state} {}: {} back, {changed_count} change and \
             {gone_count} go{owners}",
            self.shown.printable(),
            time::show(self.past.opened.time),
            counted(back_count, "file or directory comes", "files and directories come")
        )
    }

    /// Why the result may be of no use. That is said also with `--yes`.
    pub fn warning(&self) -> Option<String> {
        let is_file = self.items.first().and_then(|top| top.past.as_ref())?.kind() == pb::FileKind::Regular;
        let name = self.top.file_name().filter(|_| is_file)?;
        let is_companion = |entry: &fs::DirEntry| {
            let has_name = entry.file_name() != name && entry.file_name().as_bytes().starts_with(name.as_bytes());
            has_name && entry.metadata().is_ok_and(|about| about.ctime() > self.past.opened.time)
        };
        let mut companions = fs::read_dir(self.top.parent()?).ok()?.flatten().filter(is_companion).peekable();
        companions.peek()?;
        Some(format!(
            "{} has changed since then too, and stays as it is. A database does not work with a newer journal: undo \
             its whole directory",
            some_of(companions.map(|entry| entry.file_name().as_bytes().printable().to_string()))
        ))
    }

    /// Why a script needs `--yes`. Only the first reason is looked for, because the last one asks all machines.
    pub fn doubt(&self) -> Option<String> {
        let top = self.items.first().filter(|top| top.is_top() && top.action == Action::Remove);
        let of_top = top.map(|_| format!("{} did not exist then, and will be removed", self.shown.printable()));
        of_top
            .or_else(|| self.other_owners().map(|owners| format!("Files of {owners} will be changed or removed")))
            .or_else(|| self.older_than_snapshot())
            .or_else(|| self.file_in_use())
    }

    fn name_of(&self, item: &Item) -> String {
        path_below(self.shown, &item.path).printable().to_string()
    }

    /// A snapshot cannot tell whether such a file was moved into the tree, or was in the trash.
    fn older_than_snapshot(&self) -> Option<String> {
        let foreign: HashSet<u64> = self.past.is_snapshot.then(|| foreign_inodes(self.items))?.into_iter().collect();
        let is_older = |status: &Metadata| {
            let born = status.created().ok().and_then(|born| born.duration_since(UNIX_EPOCH).ok());
            born.is_some_and(|born| born.as_secs().cast_signed() < self.past.opened.time)
        };
        let affected = self.affected();
        let (item, _) = affected.iter().find(|(_, status)| foreign.contains(&status.ino()) && is_older(status))?;
        Some(format!(
            "{} is older than the snapshot, may have been moved here, and will be removed",
            self.name_of(item)
        ))
    }

    fn file_in_use(&self) -> Option<String> {
        let found = OnceLock::new();
        in_parallel(&self.affected(), &|(item, status)| {
            if status.is_file() && found.get().is_none() {
                let what = match self.uses_of(item) {
                    Ok(uses) if !uses.locks.is_empty() => "is locked",
                    Ok(uses) if uses.opens.iter().any(writes) => "is open for writing",
                    Ok(uses) if uses.silent.is_empty() => return,
                    Err(error) if error.kind() == io::ErrorKind::NotFound => return,
                    Err(error) if error.kind() == io::ErrorKind::PermissionDenied => {
                        "is closed to you, and may be in use"
                    }
                    _ => "may be in use on a machine that does not answer",
                };
                found.get_or_init(|| format!("{} {what} (see `holdfast who`)", self.name_of(item)));
            }
        });
        found.into_inner()
    }

    fn uses_of(&self, item: &Item) -> io::Result<pb::WhoUsesReply> {
        let file = self.tree.read(&item.path)?;
        patiently(|| control::call(&file, pb::WhoUsesRequest {}))
    }
}

fn writes(used: &pb::UsedOpen) -> bool {
    used.open.as_ref().is_some_and(|open| open.writes)
}

/// Equal for an inode that has kept its data and permissions, whatever its name is. A directory has no data.
fn version(digest: &pb::Digest) -> (u64, Option<(i64, u32, u64)>, [u32; 3]) {
    let mtime = digest.mtime.unwrap_or_default();
    let data = (digest.kind() != pb::FileKind::Directory).then_some((mtime.sec, mtime.nsec, digest.size));
    (digest.ino, data, [digest.mode, digest.uid, digest.gid])
}
