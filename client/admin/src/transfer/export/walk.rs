//! Says what each name of a tree becomes in the target. The length of a key bounds the depth of the walk.

use super::file::{ListedFile, layout_of};
use super::moment::{Moment, is_holder, plain_permissions};
use super::{Request, links};
use holdfast_blocks::object::permissions::Permissions;
use holdfast_common::error::ClientError;
use holdfast_meta::walk::{self, Step};
use holdfast_proto::pb::{self, FileKind, ListingDetail};
use holdfast_vfs::Caller;

#[allow(clippy::large_enum_variant, reason = "nearly every entry is a file")]
pub enum Entry {
    /// With the permissions of its folders, and then its own.
    File(String, ListedFile, Vec<Permissions>),
    /// Its entries follow. It may get no key, and then is not made. The permissions are as those of a file.
    Directory(String, Vec<Permissions>),
    /// No key below it shows that it exists. Its own key ends with a slash.
    EmptyDirectory(String, Vec<Permissions>),
    /// A path, and why it cannot be an object.
    Skipped(Vec<u8>, String),
    Snapshot(Vec<u8>),
}

/// Why the target cannot have this key, with an object of this size.
pub type Objection<'a> = &'a (dyn Fn(&str, u64) -> Option<String> + Sync);

pub struct Walk<'a> {
    moment: &'a Moment,
    request: &'a Request,
    objection: Objection<'a>,
    names: walk::Walk,
    /// The directory that was entered last has no key so far. Each one above it has that directory's.
    is_bare: bool,
    /// The permissions of the open directories below the top.
    way: Vec<Permissions>,
    /// The directories that keep people out of the tree whom the target lets in. The entries at the top do that now.
    pub gates: Vec<Permissions>,
}

impl<'a> Walk<'a> {
    pub fn new(moment: &'a Moment, request: &'a Request, objection: Objection<'a>, detail: ListingDetail) -> Walk<'a> {
        let names =
            walk::Walk::new(moment.volume.layers().meta.clone().into(), Caller::ROOT.creds(), moment.top, detail);
        Walk { moment, request, objection, names, is_bare: false, way: Vec::new(), gates: Vec::new() }
    }

    pub async fn next(&mut self) -> Result<Option<Entry>, ClientError> {
        while let Some(step) = self.names.next_step().await? {
            let found = match step {
                Step::Entry(path, entry) => self.entry(path, &entry).await?,
                // It may be removed alone or with the whole tree. `Moment::confirm` finds out which.
                Step::End { path, was_removed } => {
                    let is_empty =
                        std::mem::take(&mut self.is_bare) && !was_removed && self.request.patterns.choose(&path);
                    let key = String::from_utf8_lossy(&path).into_owned();
                    let found = is_empty.then(|| Entry::EmptyDirectory(key, self.way.clone()));
                    self.way.pop();
                    found
                }
            };
            if found.is_some() {
                return Ok(found);
            }
        }
        Ok(None)
    }

    /// None: it is left out.
    async fn entry(&mut self, mut path: Vec<u8>, entry: &pb::ListedEntry) -> Result<Option<Entry>, ClientError> {
        let mut attr = entry.attr.ok_or_else(|| ClientError::Protocol("a name came without attributes".to_owned()))?;
        if is_holder(&entry.name, &attr) {
            return Ok(None);
        }
        let patterns = &self.request.patterns;
        let (is_chosen, may_have_chosen) = (patterns.choose(&path), patterns.may_choose_below(&path));
        let mut passed = Vec::new();
        if attr.kind() == FileKind::Symlink && self.request.follow_links && may_have_chosen {
            match links::follow(self.moment, self.names.way().next_back().unwrap_or_default(), attr, &mut passed)
                .await?
            {
                Ok(found) => attr = found,
                Err(why) => return Ok(is_chosen.then(|| Entry::Skipped(path, why.to_owned()))),
            }
        }
        let is_dir = attr.kind() == FileKind::Directory;
        if !(is_chosen || (is_dir && may_have_chosen)) {
            return Ok(None);
        }
        if is_dir && self.names.way().any(|above| above == attr.ino) {
            return Ok(Some(Entry::Skipped(path, links::CIRCLE.to_owned())));
        }
        path.extend(is_dir.then_some(b'/'));
        if self.moment.leaves_out(&attr) {
            return Ok(Some(Entry::Snapshot(path)));
        }
        let key = match key_of(&path, &attr, self.objection) {
            Ok(key) => key,
            Err(why) if is_dir => return Ok(Some(Entry::Skipped(path, format!("{why} (with all that is in it)")))),
            Err(why) => return Ok(Some(Entry::Skipped(path, why))),
        };
        self.is_bare = is_dir;
        let own = self.permissions(&attr, entry.acl.as_deref(), &passed).await?;
        if !is_dir {
            let layout = entry.pieces.as_ref().map(|pieces| layout_of(attr.size, &pieces.all));
            return Ok(Some(Entry::File(key, ListedFile { attr, layout }, [&self.way[..], &[own]].concat())));
        }
        self.names.enter(attr.ino);
        self.way.push(own);
        Ok(Some(Entry::Directory(key, self.way.clone())))
    }

    /// `acl`: the one that its listing has brought. `passed`: the directories through which a link has led to it.
    async fn permissions(
        &self,
        attr: &pb::Attr,
        acl: Option<&[u8]>,
        passed: &[pb::Attr],
    ) -> Result<Permissions, ClientError> {
        let mut gates = if self.way.is_empty() { self.gates.clone() } else { Vec::new() };
        for dir in passed {
            gates.push(self.moment.permissions(dir).await?);
        }
        let own = match acl {
            Some(acl) => plain_permissions(attr).without_acl(acl),
            None => self.moment.permissions(attr).await?,
        };
        Ok(own.behind(&gates))
    }
}

/// The key of a path, or why it has none.
fn key_of(path: &[u8], attr: &pb::Attr, objection: Objection<'_>) -> Result<String, String> {
    let size = match attr.kind() {
        FileKind::Regular => Ok(attr.size),
        FileKind::Directory => Ok(0),
        FileKind::Symlink => Err("it is a symbolic link: --follow-links exports what it leads to"),
        FileKind::Fifo => Err("it is a named pipe"),
        FileKind::Socket => Err("it is a socket"),
        FileKind::Char | FileKind::Block | FileKind::Unspecified => Err("it is a device"),
    }?;
    let key = std::str::from_utf8(path).map_err(|_| "its name is not UTF-8")?;
    // Listings are XML, which has none of these.
    if key.contains(|letter: char| letter.is_ascii_control() || matches!(letter, '\u{fffe}' | '\u{ffff}')) {
        return Err("its name has a control character".to_owned());
    }
    objection(key, size).map_or_else(|| Ok(key.to_owned()), Err)
}
