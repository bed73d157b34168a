//! The files that `holdfast warmup` visits: those below its paths, and those to which symbolic links there lead. No
//! path is visited twice, however many links lead to it. Where it can, the mount walks a directory and does its small
//! files by itself.

use crate::entry::Entry;
use crate::files::{failed, is_passed_over};
use holdfast_common::error::ClientError;
use holdfast_fuse::{control, table};
use holdfast_proto::pb::WarmupWalkRequest;
use std::collections::{BTreeSet, HashMap, VecDeque};
use std::ffi::OsStr;
use std::fs::{self, File, Metadata};
use std::io::{self, ErrorKind};
use std::ops::Bound::{Excluded, Unbounded};
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;

pub enum Visit {
    /// A regular file on a mount.
    Due(Entry),
    /// A file that the mount has done: its bytes that are in the cache, and those that could be.
    Done(u64, u64),
    Failed(ClientError),
}

type Found<'a> = dyn FnMut(Visit) + 'a;

pub struct Walk {
    /// The devices of all Holdfast mounts.
    mounts: Vec<u64>,
    /// Where a walk begins, without links, and its device. The walk of a directory above leaves these out.
    tops: HashMap<PathBuf, u64>,
    waiting: VecDeque<PathBuf>,
    /// The tops and all mount points. A mount's own walk would not leave these out.
    borders: BTreeSet<PathBuf>,
    /// None: the mounts do not walk.
    request: Option<WarmupWalkRequest>,
    /// A mount has not finished its walk, so files are missing.
    pub is_incomplete: bool,
    /// Links that lead nowhere, to a directory above them, or to another filesystem.
    pub links_skipped: u64,
}

/// What a walk has met.
#[derive(Default)]
struct Met {
    foreign_file: bool,
    link_to_mount: bool,
}

impl Walk {
    /// # Errors
    /// Failed, if /proc cannot be read.
    pub fn new(request: Option<WarmupWalkRequest>) -> Result<Walk, ClientError> {
        let table = table::read()?;
        let ours = table.iter().filter(|entry| entry.is_holdfast());
        Ok(Walk {
            mounts: ours.map(|entry| libc::makedev(entry.device.major, entry.device.minor)).collect(),
            tops: HashMap::new(),
            waiting: VecDeque::new(),
            borders: table.into_iter().map(|entry| entry.dir).collect(),
            request,
            is_incomplete: false,
            links_skipped: 0,
        })
    }

    pub fn run(&mut self, paths: &[PathBuf], found: &mut Found<'_>) {
        for path in paths {
            match target(path) {
                Ok((top, about)) => self.add(top, about.dev()),
                Err(error) => found(Visit::Failed(failed(path, &error))),
            }
        }
        while let Some(top) = self.waiting.pop_front() {
            let (device, mut met) = (self.tops[&top], Met::default());
            self.visit(&Entry::top(&top), device, &mut met, found);
            // A local directory may consist of links to a mount.
            if !self.mounts.contains(&device) && (met.foreign_file || !met.link_to_mount) {
                found(Visit::Failed(failed(&top, &io::Error::from_raw_os_error(libc::ENOTTY))));
            }
        }
    }

    fn add(&mut self, top: PathBuf, device: u64) {
        if !top.ancestors().any(|above| self.tops.get(above) == Some(&device)) {
            self.tops.insert(top.clone(), device);
            self.borders.insert(top.clone());
            self.waiting.push_back(top);
        }
    }

    fn visit(&mut self, entry: &Entry, device: u64, met: &mut Met, found: &mut Found<'_>) {
        match self.try_visit(entry, device, met, found) {
            Err(error) if !is_passed_over(&error) => found(Visit::Failed(failed(&entry.path, &error))),
            _ => {}
        }
    }

    fn try_visit(&mut self, entry: &Entry, device: u64, met: &mut Met, found: &mut Found<'_>) -> io::Result<()> {
        let about = fs::symlink_metadata(&entry.short_path)?;
        if about.is_symlink() {
            let is_followed = self.follow(&entry.path)?;
            met.link_to_mount |= is_followed;
            self.links_skipped += u64::from(!is_followed);
        } else if about.is_file() && self.mounts.contains(&about.dev()) {
            found(Visit::Due(entry.clone()));
        } else if about.is_dir() && about.dev() == device {
            if let Some((dir, walk)) = self.begin_in_mount(entry, device)? {
                self.is_incomplete |= self.follow_mount(entry, &dir, walk, device, met, found).is_err();
                return Ok(());
            }
            for below in entry.children()? {
                let below = below?;
                if !self.tops.contains_key(&below.path) {
                    self.visit(&below, device, met, found);
                }
            }
        } else {
            met.foreign_file |= about.is_file();
        }
        Ok(())
    }

    /// None: the directory must be listed through the kernel, which also finds the cause of an error.
    ///
    /// # Errors
    /// The mount is too old, so each file below the directory would fail.
    fn begin_in_mount(&self, entry: &Entry, device: u64) -> io::Result<Option<(Arc<File>, control::Walk)>> {
        let next_border = self.borders.range::<Path, _>((Excluded(entry.path.as_path()), Unbounded)).next();
        if !self.mounts.contains(&device) || next_border.is_some_and(|border| border.starts_with(&entry.path)) {
            return Ok(None);
        }
        let Some(request) = self.request else { return Ok(None) };
        let Ok(dir) = entry.open_dir(0) else { return Ok(None) };
        match control::Walk::begin(dir.clone(), request) {
            Ok(walk) => Ok(Some((dir, walk))),
            Err(error) if control::is_too_old(&error) => Err(error),
            Err(_) => Ok(None),
        }
    }

    fn follow_mount(
        &mut self,
        entry: &Entry,
        dir: &Arc<File>,
        mut walk: control::Walk,
        device: u64,
        met: &mut Met,
        found: &mut Found<'_>,
    ) -> io::Result<()> {
        while let Some(record) = walk.next_record()? {
            if record.left_path.is_empty() {
                found(Visit::Done(record.cached_bytes, record.bytes));
            } else {
                self.visit(&entry.below(dir, OsStr::from_bytes(&record.left_path).as_ref()), device, met, found);
            }
        }
        Ok(())
    }

    /// False: the link is skipped.
    fn follow(&mut self, link: &Path) -> io::Result<bool> {
        match target(link) {
            Ok((top, about)) if self.mounts.contains(&about.dev()) && !link.starts_with(&top) => {
                self.add(top, about.dev());
                Ok(true)
            }
            Err(error) if !leads_nowhere(&error) => Err(error),
            _ => Ok(false),
        }
    }
}

fn target(path: &Path) -> io::Result<(PathBuf, Metadata)> {
    let real = path.canonicalize()?;
    fs::metadata(&real).map(|about| (real, about))
}

fn leads_nowhere(error: &io::Error) -> bool {
    matches!(error.kind(), ErrorKind::NotFound | ErrorKind::NotADirectory) || error.raw_os_error() == Some(libc::ELOOP)
}
