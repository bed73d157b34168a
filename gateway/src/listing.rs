//! Listing: the keys below a prefix in the order of S3, a page at a time. A key that exists during the whole listing
//! is listed exactly once.

use crate::keys::{self, KEY_BYTES_MAX};
use crate::names::{Names, SMALL_MAX};
use crate::token::Token;
use crate::tree::{LIST_OK, Tree};
use bytes::Bytes;
use futures::future::{BoxFuture, try_join_all};
use holdfast_common::error::ClientError;
use holdfast_common::{HasIno, Ino};
use holdfast_proto::pb::{self, FileKind};

/// Files whose attributes are asked for at the same time.
const LOOKUPS_MAX: usize = 256;

/// What a client asks for.
#[derive(Clone, Debug, Default)]
pub struct Ask {
    pub prefix: String,
    /// Mostly a slash, or none. Never empty.
    pub delimiter: Option<String>,
    pub from: Token,
    pub max: usize,
}

/// A key with its file, or a common prefix without one.
pub type Item = (String, Option<pb::Attr>);

#[derive(Clone, Debug, Default)]
pub struct Page {
    pub items: Vec<Item>,
    /// The page is full, and more follows.
    pub next: Option<Token>,
}

struct Search<'a> {
    tree: &'a Tree,
    names: &'a Names,
    ask: &'a Ask,
    page: Page,
    /// Also directories without keys are common prefixes.
    shows_all: bool,
}

/// Lists a bucket. Directories above the prefix are not read, and those below it only if the user may.
pub async fn list(tree: &Tree, names: &Names, bucket: Ino, ask: &Ask) -> Result<Page, ClientError> {
    run(Search { tree, names, ask, page: Page::default(), shows_all: false }, bucket).await
}

/// Lists the directory of the buckets. A bucket exists also without keys.
pub(crate) async fn list_buckets(tree: &Tree, names: &Names, root: Ino, ask: &Ask) -> Result<Page, ClientError> {
    run(Search { tree, names, ask, page: Page::default(), shows_all: true }, root).await
}

async fn run(mut search: Search<'_>, bucket: Ino) -> Result<Page, ClientError> {
    let Search { tree, ask, .. } = search;
    let path = &ask.prefix[..ask.prefix.rfind('/').map_or(0, |at| at + 1)];
    if ask.max > 0
        && (path.is_empty() || keys::Key::parse(path).is_ok())
        && let Some(dir) = tree.walk(bucket, &keys::names(path.as_bytes())).await?
        && let Some(dir) = tree.attr(dir).await?
    {
        tree.require(&dir, LIST_OK).await?;
        search.dir(dir, path.to_owned()).await?;
    }
    Ok(search.page)
}

impl Ask {
    /// The smallest name in the directory `path` that can lead to a wanted key. None: all its keys were listed.
    fn first_name(&self, path: &str) -> Option<&str> {
        let after = match self.from.after.strip_prefix(path) {
            Some(rest) => rest.split_inclusive('/').next().unwrap_or_default(),
            None if *self.from.after < *path => "",
            None => return None,
        };
        Some(after.max(self.prefix.strip_prefix(path).unwrap_or_default()))
    }

    /// The key up to the delimiter, if there is one behind the prefix.
    fn common<'a>(&self, key: &'a str) -> Option<&'a str> {
        let (delimiter, rest) = (self.delimiter.as_deref()?, key.strip_prefix(&self.prefix)?);
        Some(&key[..self.prefix.len() + rest.find(delimiter)? + delimiter.len()])
    }
}

impl Search<'_> {
    fn dir(&mut self, dir: pb::Attr, path: String) -> BoxFuture<'_, Result<(), ClientError>> {
        Box::pin(async move {
            let ask = self.ask;
            let seen = ask.from.seen.iter().find(|(ino, _)| *ino == dir.ino).map(|(_, stamp)| *stamp);
            let begins = ask.prefix.strip_prefix(&path).unwrap_or_default();
            let mut next: Option<Box<str>> = ask.first_name(&path).map(Box::from);
            while let Some(from) = next {
                let window = self.names.of(self.tree, &dir, &from, seen).await?;
                let may_be_object = from.is_empty() && !path.is_empty();
                if may_be_object && self.tree.is_key(&dir, window.has_entries).await? {
                    self.add(&path, Some(dir));
                }
                let names = &window.names[window.names.partition_point(|name| *name < from)..];
                self.entries(dir.ino(), &path, &names[..names.partition_point(|name| name.starts_with(begins))])
                    .await?;
                if let Some(token) = &mut self.page.next {
                    token
                        .seen
                        .extend((window.names.len() > SMALL_MAX).then_some((dir.ino, seen.unwrap_or(window.stamp))));
                    break;
                }
                next = window.until.clone().filter(|name| name.starts_with(begins));
            }
            Ok(())
        })
    }

    async fn entries(&mut self, dir: Ino, path: &str, names: &[Box<str>]) -> Result<(), ClientError> {
        let is_hidden = |name: &str| path.is_empty() && keys::is_hidden(name.trim_end_matches('/').as_bytes());
        // The key before the page and the one after it are looked at too.
        for names in names.chunks(LOOKUPS_MAX.min(self.ask.max + 2)) {
            let mut lookups = Vec::new();
            for name in names {
                if path.len() + name.len() <= KEY_BYTES_MAX && !is_hidden(name) {
                    lookups.push(self.look_up(dir, format!("{path}{name}"), name));
                }
            }
            for (key, attr) in try_join_all(lookups).await?.into_iter().flatten() {
                match (self.ask.common(&key), attr) {
                    (Some(prefix), _) => self.add(prefix, None),
                    (None, Some(attr)) if key.ends_with('/') => {
                        if self.tree.may(&attr, LIST_OK).await? {
                            self.dir(attr, key).await?;
                        }
                    }
                    (None, Some(attr)) => self.add(&key, Some(attr)),
                    (None, None) => {}
                }
                if self.page.next.is_some() {
                    return Ok(());
                }
            }
        }
        Ok(())
    }

    /// The attributes behind a name, unless only the beginning of its key is wanted. None: no key has this name.
    async fn look_up(&self, dir: Ino, key: String, name: &str) -> Result<Option<Item>, ClientError> {
        let (name, kind) = name.strip_suffix('/').map_or((name, FileKind::Regular), |name| (name, FileKind::Directory));
        let is_common = self.ask.common(&key).is_some();
        if is_common && (kind == FileKind::Regular || self.shows_all) {
            return Ok(Some((key, None)));
        }
        let found = self.tree.lookup(dir, &Bytes::copy_from_slice(name.as_bytes())).await?;
        let Some(attr) = found.filter(|attr| attr.kind() == kind) else { return Ok(None) };
        if self.tree.vfs.is_unlisted(name.as_bytes(), kind, attr.ino()).await? {
            return Ok(None);
        }
        let is_shown = !is_common || self.tree.has_keys(attr.ino(), KEY_BYTES_MAX - key.len()).await?;
        Ok(is_shown.then_some((key, Some(attr))))
    }

    fn add(&mut self, key: &str, attr: Option<pb::Attr>) {
        let last = self.page.items.last().map_or(&self.ask.from.after, |(last, _)| last);
        if key <= last.as_str() {
            return;
        }
        match self.page.items.len() < self.ask.max {
            true => self.page.items.push((key.to_owned(), attr)),
            false => self.page.next = Some(Token::behind(Some(last.clone()))),
        }
    }
}
