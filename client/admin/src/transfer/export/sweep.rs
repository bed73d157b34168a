//! Compares the listing of the target with the tree, key by key, and deletes what has no file. Only an object with a
//! mark is ever deleted, and only while the tree is known to be whole.

use super::listed::Listed;
use super::{Event, Job, has_moved, links};
use crate::Operator;
use futures::{Stream, StreamExt, TryStreamExt};
use holdfast_blocks::object::ObjectError;
use holdfast_common::error::ClientError;
use holdfast_common::lru::Lru;
use holdfast_proto::pb::{self, FileKind};
use std::collections::{HashMap, HashSet};
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::sync::{Mutex, PoisonError};

const KNOWN_DIRECTORIES_MAX: usize = 4096;
const FOLDERS_MAX: usize = 10_000;
const OBSTACLES_MAX: usize = 10_000;
/// Objects that are named because their marks do not fit.
const STRANGERS_MAX: u64 = 100;
const FOREIGN: &str = "the target has something in its place that no export has marked: remove that";
const NOT_CHOSEN: &str = "the target has objects in its place that the patterns leave out: remove those";
const NOT_ASKED: &str = "the target has objects below this name, whose files are gone: --delete deletes them";

/// What the target has before an export writes.
#[derive(Default)]
pub struct Survey {
    pub is_empty: bool,
    /// Objects or folders.
    pub has_gone: bool,
    pub gone_objects: u64,
    /// Paths that cannot be written, without a slash at the end, and why.
    obstacles: HashMap<String, String>,
    /// The keys of its first `FOLDERS_MAX` folders.
    folders: HashSet<String>,
}

impl Survey {
    pub(crate) fn may_have_folder(&self, key: &str) -> bool {
        self.folders.len() == FOLDERS_MAX || self.folders.contains(key)
    }

    pub(crate) fn obstacle(&self, key: &str) -> Option<String> {
        self.obstacles.get(key.trim_end_matches('/')).cloned()
    }
}

/// What a key of the target is to the tree.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Standing {
    Needed,
    Gone,
    /// The path of so many bytes at its beginning was a file and is a directory now, or the other way round.
    InTheWay(usize),
}

/// What may be done with a key.
enum Verdict {
    Nothing,
    /// With so many marks, none of which fits.
    Foreign(usize),
    Ours,
}

struct Sweep<'a> {
    job: &'a Job,
    /// Inodes of directories by their paths.
    known: Mutex<Lru<String, u64, KNOWN_DIRECTORIES_MAX>>,
    listed: Listed,
    strangers: AtomicU64,
}

fn unlisted(error: ObjectError) -> ClientError {
    ClientError::store(format!("cannot list the target: {error}"))
}

/// Lists the target, and makes way where a name has changed between file and directory.
pub(crate) async fn survey(job: &Job) -> Result<Survey, ClientError> {
    let (sweep, mut survey) = (Sweep::new(job), Survey { is_empty: true, ..Survey::default() });
    let judge = |key: String| async {
        let standing = sweep.standing(&key).await?;
        let verdict = if let Standing::InTheWay(_) = standing { sweep.verdict(&key).await? } else { Verdict::Nothing };
        Ok((key, standing, verdict))
    };
    let mut judged = std::pin::pin!(sweep.each_key(judge));
    while let Some((key, standing, verdict)) = judged.try_next().await? {
        survey.is_empty = false;
        if key.ends_with('/') && survey.folders.len() < FOLDERS_MAX {
            survey.folders.insert(key.clone());
        }
        survey.has_gone |= standing == Standing::Gone;
        survey.gone_objects += u64::from(standing == Standing::Gone && !key.ends_with('/'));
        let Standing::InTheWay(len) = standing else { continue };
        // An object of the very name is replaced, as one of a file that has changed.
        let is_allowed = job.request.delete || key.trim_end_matches('/').len() == len;
        let why = match verdict {
            Verdict::Nothing => continue,
            Verdict::Foreign(_) => FOREIGN,
            Verdict::Ours if !sweep.is_chosen(&key) => NOT_CHOSEN,
            Verdict::Ours if !is_allowed => NOT_ASKED,
            Verdict::Ours if survey.obstacles.contains_key(&key[..len]) || sweep.delete(&key).await? => continue,
            Verdict::Ours => "what the target has in its place could not be deleted",
        };
        survey.obstacles.entry(key[..len].to_owned()).or_insert_with(|| why.to_owned());
        if survey.obstacles.len() > OBSTACLES_MAX {
            return Err(ClientError::Failed(format!(
                "more than {OBSTACLES_MAX} names are like {:?}: {why}",
                &key[..len]
            )));
        }
    }
    Ok(survey)
}

/// Deletes the objects and folders of earlier exports whose files are gone.
pub(crate) async fn delete_gone(job: &Job, operator: &dyn Operator) -> Result<(), ClientError> {
    let sweep = Sweep::new(job);
    let judge = |key: String| async {
        let is_gone = sweep.standing(&key).await? == Standing::Gone;
        let is_ours = is_gone && sweep.is_ours(&key, operator).await?;
        let stays = !is_ours || (!key.ends_with('/') && !sweep.delete(&key).await?);
        Ok((key, stays))
    };
    // Results come in the order of the listing, so the contents of a directory are deleted by then.
    let (mut judged, mut last_kept) = (std::pin::pin!(sweep.each_key(judge)), String::new());
    while let Some((key, stays)) = judged.try_next().await? {
        if stays || (key.ends_with('/') && (last_kept.starts_with(&key) || !sweep.delete(&key).await?)) {
            last_kept = key;
        }
    }
    if let more @ 1.. = sweep.strangers.load(Relaxed).saturating_sub(STRANGERS_MAX) {
        operator.remark(&format!("kept {more} more objects whose marks do not fit"));
    }
    Ok(())
}

impl<'a> Sweep<'a> {
    fn new(job: &'a Job) -> Sweep<'a> {
        Sweep { job, known: Mutex::default(), listed: Listed::default(), strangers: AtomicU64::new(0) }
    }

    fn each_key<T, F: Future<Output = Result<T, ClientError>>>(
        &self,
        work: impl Fn(String) -> F,
    ) -> impl Stream<Item = Result<T, ClientError>> {
        let keys = self.job.target.list("").map(|key| key.map_err(unlisted));
        keys.map_ok(work).try_buffered(self.job.request.transfers)
    }

    async fn standing(&self, key: &str) -> Result<Standing, ClientError> {
        let known = || self.known.lock().unwrap_or_else(PoisonError::into_inner);
        let (mut parent, mut done) = (self.job.moment.top, 0);
        for part in key.split_inclusive('/') {
            let (name, is_folder) = (part.trim_end_matches('/'), part.ends_with('/'));
            let path = &key[..done + name.len()];
            done += part.len();
            let directory = known().get(path).copied();
            let found = match directory {
                Some(ino) => Some((FileKind::Directory, ino)),
                None => self.find(parent, name, is_folder).await?,
            };
            match (found, is_folder) {
                (Some((FileKind::Directory, ino)), true) => parent = ino,
                (Some((FileKind::Regular, _)), false) => break,
                (Some((FileKind::Directory | FileKind::Regular, _)), _) => return Ok(Standing::InTheWay(path.len())),
                _ if self.is_chosen(key) => return Ok(Standing::Gone),
                _ => break,
            }
            if directory.is_none() {
                known().insert(path.to_owned(), parent);
            }
        }
        Ok(Standing::Needed)
    }

    /// The kind and the inode of a name. Only one that is not as its key expects costs a lookup.
    async fn find(&self, parent: u64, name: &str, is_folder: bool) -> Result<Option<(FileKind, u64)>, ClientError> {
        let expected = if is_folder { FileKind::Directory } else { FileKind::Regular };
        Ok(match self.listed.find(&self.job.moment, parent, name, expected).await? {
            Some(ino) => Some((expected, ino)),
            None => self.lookup(parent, name).await?.map(|attr| (attr.kind(), attr.ino)),
        })
    }

    /// What the export has at a name.
    async fn lookup(&self, parent: u64, name: &str) -> Result<Option<pb::Attr>, ClientError> {
        let Job { moment, request, .. } = self.job;
        match moment.lookup(parent, name.as_bytes()).await? {
            Some(link) if link.kind() == FileKind::Symlink && request.follow_links => {
                Ok(links::follow(moment, parent, link, &mut Vec::new()).await?.ok())
            }
            found => Ok(found),
        }
    }

    /// Keys that the patterns leave out are none of this export's business.
    fn is_chosen(&self, key: &str) -> bool {
        self.job.request.patterns.choose(key.as_bytes())
    }

    async fn verdict(&self, key: &str) -> Result<Verdict, ClientError> {
        Ok(match self.job.target.inspect(key).await? {
            None => Verdict::Nothing,
            Some((found, _)) if found.mark.is_some() => Verdict::Ours,
            Some((_, marks)) => Verdict::Foreign(marks),
        })
    }

    /// Whether a key without a file may be deleted. Counts the objects that may not.
    async fn is_ours(&self, key: &str, operator: &dyn Operator) -> Result<bool, ClientError> {
        match self.verdict(key).await? {
            Verdict::Ours => return Ok(true),
            Verdict::Nothing => {}
            Verdict::Foreign(_) if key.ends_with('/') => {}
            // One mark names only a uuid.
            Verdict::Foreign(1) if has_moved(&self.job.moment.volume.layers().settings) => {
                let reason =
                    "it is not deleted: its mark may be from before this volume was loaded; delete it yourself";
                self.job.run.tell(Event::Skipped { path: key.into(), reason: reason.to_owned() });
            }
            Verdict::Foreign(marks) if self.job.target.keeps_marks() => {
                if marks > 0 && self.strangers.fetch_add(1, Relaxed) < STRANGERS_MAX {
                    operator.remark(&format!("kept {key:?}: another export has written it, or it was changed since"));
                }
                self.job.run.keep(1);
            }
            Verdict::Foreign(_) => {
                let reason = "it is not deleted: this store keeps no marks, so its writer is unknown".to_owned();
                self.job.run.tell(Event::Skipped { path: key.into(), reason });
            }
        }
        Ok(false)
    }

    /// False: it stays.
    async fn delete(&self, key: &str) -> Result<bool, ClientError> {
        let Job { moment, target, request, run, .. } = self.job;
        moment.confirm().await?;
        let deleted = if request.dry_run { Ok(true) } else { target.delete(key).await };
        match &deleted {
            Ok(true) => run.tell(Event::Deleted { path: key.to_owned() }),
            Ok(false) => {}
            Err(error) => run.fail(key.to_owned(), &ClientError::store(format!("cannot delete it: {error}"))),
        }
        Ok(deleted == Ok(true))
    }
}
