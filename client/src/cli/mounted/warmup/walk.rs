//! The files that `holdfast warmup` visits: those below its paths, and those to which symbolic links there lead. No
//! path is visited twice, however many links lead to it.

use crate::cli::mounted::entry::Entry;
use crate::cli::mounted::files::{failed, is_passed_over};
use holdfast_common::error::ClientError;
use holdfast_fuse::table;
use std::collections::{HashMap, VecDeque};
use std::fs::{self, Metadata};
use std::io::{self, ErrorKind};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

/// Takes a regular file on a mount, or a failure.
type Found<'a> = dyn FnMut(Result<Entry, ClientError>) + 'a;

pub struct Walk {
    /// The devices of all Holdfast mounts.
    mounts: Vec<u64>,
    /// Where a walk begins, without links, and its device. The walk of a directory above leaves these out.
    tops: HashMap<PathBuf, u64>,
    waiting: VecDeque<PathBuf>,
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
    pub fn new() -> Result<Walk, ClientError> {
        let ours = table::read()?.into_iter().filter(table::MountEntry::is_holdfast);
        let mounts = ours.map(|entry| libc::makedev(entry.device.major, entry.device.minor)).collect();
        Ok(Walk { mounts, tops: HashMap::new(), waiting: VecDeque::new(), links_skipped: 0 })
    }

    pub fn run(&mut self, paths: &[PathBuf], found: &mut Found<'_>) {
        for path in paths {
            match target(path) {
                Ok((top, about)) => self.add(top, about.dev()),
                Err(error) => found(Err(failed(path, &error))),
            }
        }
        while let Some(top) = self.waiting.pop_front() {
            let (device, mut met) = (self.tops[&top], Met::default());
            self.visit(&Entry::top(&top), device, &mut met, found);
            // A local directory may consist of links to a mount.
            if !self.mounts.contains(&device) && (met.foreign_file || !met.link_to_mount) {
                found(Err(failed(&top, &io::Error::from_raw_os_error(libc::ENOTTY))));
            }
        }
    }

    fn add(&mut self, top: PathBuf, device: u64) {
        if !top.ancestors().any(|above| self.tops.get(above) == Some(&device)) {
            self.tops.insert(top.clone(), device);
            self.waiting.push_back(top);
        }
    }

    fn visit(&mut self, entry: &Entry, device: u64, met: &mut Met, found: &mut Found<'_>) {
        match self.try_visit(entry, device, met, found) {
            Err(error) if !is_passed_over(&error) => found(Err(failed(&entry.path, &error))),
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
            found(Ok(entry.clone()));
        } else if about.is_dir() && about.dev() == device {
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
