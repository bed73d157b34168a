//! Reads a few bytes of a few objects before an import changes anything. A source that can be listed but not read must
//! fail here, and not in a program a minute later. One object that can be read is enough.

use super::decide;
use crate::transfer::watched::{Asked, Watched};
use futures::future::try_join_all;
use holdfast_blocks::object::ObjectError;
use holdfast_blocks::object::source::Entry;
use holdfast_common::error::ClientError;
use holdfast_proto::import::is_version;
use holdfast_proto::pb;

/// Objects of a page that are read: a few, and more if none of those could be read.
const ROUNDS: [usize; 2] = [4, 32];

/// Reads a few bytes of an object that is not empty. False: it has no version, so nothing was read.
pub(crate) async fn sample(watched: &Watched, entry: &Entry) -> Asked<bool> {
    let looked = match entry.version.is_empty() {
        true => watched.ask(watched.source.look(&entry.key)).await?,
        false => Ok(Some(entry.clone())),
    };
    match looked {
        Ok(Some(Entry { key, version, size, .. })) if is_version(&version) && size > 0 => {
            Ok(watched.sample(&pb::Origin { key, version, size, ..Default::default() }).await?.map(|()| true))
        }
        Ok(Some(_)) => Ok(Ok(false)),
        Ok(None) => Ok(Err(ObjectError::NotFound(String::new()))),
        Err(error) => Ok(Err(error)),
    }
}

/// Up to `count` items, evenly spread, with the first and the last one.
pub(crate) fn spread(all: &[usize], count: usize) -> Vec<usize> {
    let count = count.min(all.len());
    (0..count).map(|number| all[number * (all.len() - 1) / (count - 1).max(1)]).collect()
}

#[derive(Default)]
pub struct Probe {
    has_read: bool,
    /// A request got no answer. Each further one may take as long.
    is_slow: bool,
    /// One line for each object that could not be read.
    pub failures: Vec<String>,
}

impl Probe {
    pub fn is_over(&self) -> bool {
        self.has_read || self.is_slow
    }

    /// Reads objects of a page until a read has worked. Gives those that fail an obstacle, unless they have only
    /// changed since the listing, as any object may.
    pub async fn page(&mut self, watched: &Watched, page: &mut [Entry]) -> Result<(), ClientError> {
        let mut untried: Vec<usize> =
            (0..page.len()).filter(|at| page[*at].size > 0 && decide::obstacle(&page[*at]).is_none()).collect();
        for count in ROUNDS {
            if self.is_over() {
                break;
            }
            let tried = spread(&untried, count);
            untried.retain(|at| !tried.contains(at));
            let reads = try_join_all(tried.iter().map(|at| sample(watched, &page[*at]))).await?;
            for (at, read) in tried.into_iter().zip(reads) {
                self.has_read |= read == Ok(true);
                self.is_slow |= matches!(read, Err(ObjectError::Unavailable(_) | ObjectError::Busy { .. }));
                let why = match read {
                    Ok(_) => continue,
                    Err(ObjectError::NotFound(_)) => "a read does not find the version that the listing names".into(),
                    Err(error) => {
                        page[at].obstacle = Some("it cannot be read");
                        error.to_string()
                    }
                };
                self.failures.push(format!("{}: {why}", watched.source.name_of(&page[at].key)));
            }
        }
        Ok(())
    }

    /// # Errors
    /// Objects were tried, and none could be read.
    pub fn verdict(&self, watched: &Watched) -> Result<(), ClientError> {
        let Some(first) = self.failures.first().filter(|_| !self.has_read) else { return Ok(()) };
        Err(ClientError::Failed(format!(
            "nothing was changed: {} can be listed, but none of {} objects that were tried can be read. Check that the \
             credentials allow reads, or --exclude these objects. The first is {first}",
            watched.url(),
            self.failures.len()
        )))
    }
}
